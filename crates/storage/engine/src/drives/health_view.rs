//! [`HealthView`]: the health of a set's drives at one moment, and how events change it.
//!
//! ```text
//!  up --timeout--> late --timeout--> down ---------a reply or a probe--> up
//!  any --unavailable---------------> away ---------a reply or a probe--> up
//!  any --no progress for long------> stuck --------a probe-------------> up
//! ```
//!
//! Requests avoid a drive that is down, away or stuck. A drive that is away is known not to serve.
//! A drive that is down or stuck may only be busy, so writers that need it wait a while. A drive
//! whose device hangs still replies from memory, so a reply does not bring a stuck drive back. Only
//! a probe does, even if the drive is both stuck and away.

use holdfast_drive_api::{DriveError, DriveReply, DriveResult};
use holdfast_types::{ErrorClass, quorum::DRIVES_MAX};

/// The bits of one slot: three for its [`DriveStatus`], and [`SUSPECT`].
const SLOT_BITS: usize = 4;

/// The drive's node reports that it is slow compared with its *siblings*, the node's other drives.
const SUSPECT: u64 = 0b1000;

const STATUS: u64 = 0b0111;

const _: () = assert!(DRIVES_MAX as usize * SLOT_BITS <= u64::BITS as usize);

/// An observation about a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HealthEvent {
    /// It replied to a request, possibly with an error.
    Replied,
    /// It missed a deadline.
    TimedOut,
    /// It or its node replied that it does not serve, or the node refused the connection.
    Unavailable,
    /// Its device has stopped completing I/O, an upload to it has stalled, or its node is silent.
    Stuck,
    /// A probe found it healthy.
    ProbedHealthy,
    /// A probe found that it does not serve.
    ProbedAway,
    /// Its node reported whether it is slow compared with its siblings.
    Surveyed { is_suspect: bool },
}

impl HealthEvent {
    pub(super) const fn of(result: &DriveResult) -> Self {
        match result {
            Err(DriveError::Failed { class: ErrorClass::Unavailable, .. }) => Self::Unavailable,
            Err(DriveError::Failed { class: ErrorClass::TimedOut, .. }) => Self::TimedOut,
            Ok(DriveReply::Facts(facts)) if !facts.state.serves() => Self::Unavailable,
            _ => Self::Replied,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DriveStatus {
    Up,
    /// It missed one deadline, which may be a hiccup.
    Late,
    Down,
    Away,
    Stuck,
    StuckAndAway,
}

impl DriveStatus {
    const ALL: [Self; 6] =
        [Self::Up, Self::Late, Self::Down, Self::Away, Self::Stuck, Self::StuckAndAway];

    const fn after(self, event: HealthEvent) -> Self {
        use HealthEvent as Event;
        match (self, event) {
            (_, Event::ProbedHealthy) | (Self::Late | Self::Down | Self::Away, Event::Replied) => {
                Self::Up
            }
            (Self::Up, Event::TimedOut) => Self::Late,
            (Self::Late, Event::TimedOut) => Self::Down,
            (Self::Up | Self::Late, Event::Unavailable)
            | (Self::Down, Event::Unavailable | Event::ProbedAway) => Self::Away,
            (Self::Up | Self::Late | Self::Down, Event::Stuck) => Self::Stuck,
            (Self::Away, Event::Stuck) | (Self::Stuck, Event::Unavailable | Event::ProbedAway) => {
                Self::StuckAndAway
            }
            _ => self,
        }
    }
}

/// The health of all drives of a set, by slot. It fits one word, so it is published atomically.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct HealthView(u64);

impl HealthView {
    pub(super) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    pub(super) const fn to_bits(self) -> u64 {
        self.0
    }

    /// The view after an event of the drive in `slot`.
    pub(super) const fn after(self, slot: usize, event: HealthEvent) -> Self {
        let suspect = match event {
            HealthEvent::Surveyed { is_suspect: true } => SUSPECT,
            HealthEvent::Surveyed { is_suspect: false } => 0,
            _ => self.bits(slot) & SUSPECT,
        };
        let bits = self.status(slot).after(event) as u64 | suspect;
        let shift = slot * SLOT_BITS;
        Self(self.0 & !((STATUS | SUSPECT) << shift) | (bits << shift))
    }

    pub(crate) const fn is_down(self, slot: usize) -> bool {
        !matches!(self.status(slot), DriveStatus::Up | DriveStatus::Late)
    }

    pub(crate) const fn is_stuck(self, slot: usize) -> bool {
        matches!(self.status(slot), DriveStatus::Stuck | DriveStatus::StuckAndAway)
    }

    pub(super) const fn is_away(self, slot: usize) -> bool {
        matches!(self.status(slot), DriveStatus::Away | DriveStatus::StuckAndAway)
    }

    /// Whether the drive misses deadlines, or is slow compared with its siblings.
    pub(crate) const fn is_slow(self, slot: usize) -> bool {
        let is_late =
            matches!(self.status(slot), DriveStatus::Late | DriveStatus::Down | DriveStatus::Stuck);
        is_late || self.bits(slot) & SUSPECT != 0
    }

    pub(crate) fn down_count(self) -> u8 {
        (0..usize::from(DRIVES_MAX)).filter(|slot| self.is_down(*slot)).count() as u8
    }

    /// The number of drives that are known not to serve, so that no writer needs to wait for them.
    pub(super) fn away_count(self) -> u8 {
        (0..usize::from(DRIVES_MAX)).filter(|slot| self.is_away(*slot)).count() as u8
    }

    const fn bits(self, slot: usize) -> u64 {
        self.0 >> (slot * SLOT_BITS)
    }

    const fn status(self, slot: usize) -> DriveStatus {
        DriveStatus::ALL[(self.bits(slot) & STATUS) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_follows_the_table_of_transitions() {
        use DriveStatus::{Away, Down, Late, Stuck, StuckAndAway as Both, Up};
        let table = [
            (HealthEvent::Replied, [Up, Up, Up, Up, Stuck, Both]),
            (HealthEvent::TimedOut, [Late, Down, Down, Away, Stuck, Both]),
            (HealthEvent::Unavailable, [Away, Away, Away, Away, Both, Both]),
            (HealthEvent::Stuck, [Stuck, Stuck, Stuck, Both, Stuck, Both]),
            (HealthEvent::ProbedHealthy, [Up; 6]),
            (HealthEvent::ProbedAway, [Up, Late, Away, Away, Both, Both]),
            (HealthEvent::Surveyed { is_suspect: true }, DriveStatus::ALL),
        ];
        for (event, expected) in table {
            assert_eq!(DriveStatus::ALL.map(|status| status.after(event)), expected, "{event:?}");
        }
    }

    #[test]
    fn an_event_changes_only_its_own_slot() {
        let view = HealthView::default()
            .after(15, HealthEvent::Surveyed { is_suspect: true })
            .after(15, HealthEvent::Unavailable)
            .after(14, HealthEvent::TimedOut)
            .after(0, HealthEvent::Stuck);
        assert_eq!((view.down_count(), view.away_count()), (2, 1));
        assert!(view.is_slow(14) && !view.is_down(14) && !view.is_slow(13) && view.is_stuck(0));
        let back = view.after(15, HealthEvent::Replied);
        assert!(!back.is_down(15) && back.is_slow(15) && back.is_stuck(0));
        assert!(!back.after(15, HealthEvent::Surveyed { is_suspect: false }).is_slow(15));
    }
}
