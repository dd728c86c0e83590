//! The incidents that put the last copy of an object at risk, and the setups in which they happen.

use crate::simulate::selection::Replication;

/// The event that a run is built around.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    Full,
    Unreadable,
    /// A side starts from an older snapshot of all its drives.
    Restore(Remedy),
    /// A side abandons its second pool.
    Abandon(Remedy),
    Mistake,
    Rename,
    Expire,
}

/// How the operator recovers from a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The destination has the loss, and gets the objects again.
    Resend,
    /// The standby has the loss, and is promoted before it gets them.
    FailOver,
    /// A repair fetches the versions that the source has lost.
    Fetch,
    /// The primary has the loss, and rejoins after the standby is promoted.
    KeepStandby,
    /// The source continues without the lost objects.
    KeepSource,
}

impl Incident {
    /// Whether a mirror has `--delete`. Without it, the mirror keeps what the source has given up.
    pub(super) fn mirrors_deletes(self) -> bool {
        match self {
            Self::Full | Self::Unreadable => true,
            Self::Restore(remedy) | Self::Abandon(remedy) => remedy == Remedy::Fetch,
            Self::Mistake | Self::Rename => true,
            Self::Expire => false,
        }
    }
}

impl Remedy {
    pub(super) fn losing_side(self) -> usize {
        usize::from(matches!(self, Self::Resend | Self::FailOver))
    }
}

/// The setup and the incident of a kind of run. Consecutive turns cover all its cases.
pub(super) fn case_of(kind: Replication, turn: usize) -> (Replication, Option<Incident>) {
    use Remedy::{FailOver, Fetch, KeepSource, KeepStandby, Resend};
    use Replication::{Mirror, OneWay, Site, TwoWay};
    let losses = [
        (Site, KeepSource),
        (Site, Resend),
        (OneWay, Fetch),
        (Site, KeepStandby),
        (OneWay, Resend),
        (Mirror, KeepSource),
        (Mirror, Resend),
        (TwoWay, Fetch),
        (TwoWay, Resend),
        (Site, Fetch),
        (Mirror, Fetch),
    ];
    let (setup, remedy) = losses[turn % losses.len()];
    match kind {
        Replication::Full => ([Site, Mirror][turn % 2], Some(Incident::Full)),
        Replication::Unreadable => ([Site, OneWay, Mirror][turn % 3], Some(Incident::Unreadable)),
        // A restored primary is read-only, so it cannot fetch. Another case takes that turn.
        Replication::Restore if (setup, remedy) == (Site, Fetch) => {
            (Site, Some(Incident::Restore(FailOver)))
        }
        Replication::Restore => (setup, Some(Incident::Restore(remedy))),
        Replication::Abandon => (setup, Some(Incident::Abandon(remedy))),
        Replication::Mistake => (Site, Some(Incident::Mistake)),
        Replication::Rename => ([OneWay, Site, Mirror][turn % 3], Some(Incident::Rename)),
        Replication::Expire => ([Site, Mirror, OneWay][turn % 3], Some(Incident::Expire)),
        _ => (kind, None),
    }
}
