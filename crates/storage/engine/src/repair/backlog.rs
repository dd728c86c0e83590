//! [`Backlog`]: how far the healer reads the repair records of one drive in a pass.
//!
//! While a drive is offline, the others collect a repair record for every change it misses. None
//! can be healed, so reading them all in every pass would cost CPU without limit.
//!
//! | when | the pass reads |
//! |---|---|
//! | first pass, or a drive of the set went down, came back or was replaced | all records |
//! | the records fit one page | all records |
//! | otherwise | new records; every few passes also the next page, and more while repairs succeed |

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::PendingItem;
use holdfast_register::HolderMask;
use holdfast_types::SetEpoch;
use tokio::time::Instant;

use crate::{drives::SetDrives, task};

/// The most failed repairs of one drive that a sweep (see `workers`) retries. The others wait until
/// the page-by-page *walk* over all records reaches them again.
const FAILED_MAX: usize = 64;

/// What the healer remembers of one drive's repair records between passes.
#[derive(Default)]
pub(super) struct Backlog {
    /// The set's epoch and the slots that were up in the last pass.
    set_state: Option<(SetEpoch, HolderMask)>,
    /// Where the walk over all records continues.
    pub(super) cursor: Option<Bytes>,
    /// Whether the last page that was read was full.
    pub(super) is_long: bool,
    /// Repairs that failed although their drive is up.
    pub(super) failed: Vec<PendingItem>,
    /// The drive's lowest number of repair records, and when that number was first seen. It is
    /// tracked while other nodes are responsible for some of the records.
    pub(super) fewest: Option<(u64, Instant)>,
}

impl Backlog {
    /// Whether the set has changed since the last call. The walk starts again if so.
    pub(super) fn restart_on_change(&mut self, drives: &SetDrives) -> bool {
        let up = (0..drives.n()).filter(|slot| !drives.health.is_down(usize::from(*slot)));
        let up = up.fold(HolderMask::default(), HolderMask::with);
        let set_state = Some((drives.members.epoch(), up));
        let has_changed = self.set_state != set_state;
        if has_changed {
            *self = Self { set_state, ..Self::default() };
        }
        has_changed
    }

    /// Makes the next pass read all records, because this one was cut short.
    pub(super) fn restart(&mut self) {
        *self = Self::default();
    }

    /// Returns the time since the drive's record count last reached a new low. `count` is the
    /// current record count.
    pub(super) fn stalled_for(&mut self, count: u64) -> Duration {
        self.fewest.take_if(|(fewest, _)| count < *fewest);
        task::since(self.fewest.get_or_insert((count, task::after(Duration::ZERO))).1)
    }

    /// Keeps failed repairs for the next sweep, as many as fit.
    pub(super) fn retry_later(&mut self, failed: Vec<PendingItem>) {
        let room = FAILED_MAX - self.failed.len();
        self.failed.extend(failed.into_iter().take(room));
    }
}
