//! The arguments that are stored with a verification or repair job.

/// The arguments of a job: the destination's ID, and whether bodies are compared.
pub(super) const DESTINATION: &str = "destination";
pub(super) const CONTENT: &str = "content";

/// The argument that is `true` for a repair that nobody asked for. Every repair stores this
/// argument. Without it, a node of an older release that resumed the job would remove a standby's
/// extra versions.
pub(super) const AUTOMATIC: &str = "automatic";

/// The argument that holds a repair's [`Unmatched`] choice. `RESTORE` and `RESTORE_ALL` are the two
/// values with which the repair fetches versions from the destination.
pub(super) const UNMATCHED: &str = "unmatched";
pub(super) const RESTORE: &str = "restore";
pub(super) const RESTORE_ALL: &str = "restore-all";

/// What a repair does with a version that one side has deleted or lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmatched {
    /// Leaves the version. The recovery point stays unknown if the difference could make it false.
    Report,
    /// Leaves it, because the operator accepts the difference.
    Keep,
    /// Copies it to the side that lacks it.
    Restore,
    /// As `Restore`, and also fetches the versions whose deletion is not replicated.
    RestoreAll,
    /// Removes it if only the destination has it, and it came from this bucket.
    Remove,
}

impl Unmatched {
    /// The choice with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Report, Self::Keep, Self::Restore, Self::RestoreAll, Self::Remove]
            .into_iter()
            .find(|choice| choice.name() == name)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Report => "report",
            Self::Keep => "keep",
            Self::Restore => RESTORE,
            Self::RestoreAll => RESTORE_ALL,
            Self::Remove => "remove",
        }
    }
}
