//! The health of a set's drives as requests see it, and how long they wait for a drive.
//!
//! Health is only advice: a drive believed to be up may be silent, and one believed to be down may
//! be back. Health affects the number of data shards of new versions and the time to a response,
//! but no guarantee depends on it. The set's actor decides the health, and requests read the
//! [`HealthView`] that the actor published last. `health_view` defines the states *down*, *away*
//! and *stuck*.
//!
//! Every deadline after which a drive counts as slow is a [`Wait`]:
//!
//! ```text
//! Spare < Liveness < Stuck < Call < Transport     Stream: time without a byte
//! ```

use std::{
    sync::{
        Arc,
        atomic::{
            AtomicU16, AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
    time::Duration,
};

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, DriveResult};
use holdfast_register::HolderMask;
use holdfast_types::{ErrorClass, quorum::DRIVES_MAX};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

use crate::knobs::Knobs;

use super::{health_view::HealthView, latency::SharedLatencies};

/// Each drive has a latency threshold above which a reply is late (see `latency`). The set's
/// threshold is capped at this multiple of the median over the drives that are up.
const SPREAD: u32 = 4;

/// The deadlines for waiting on a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// Until a reply of this kind is late. A spare drive is then queried as well.
    Spare(ReplyKind),
    /// Until the drive's node gets a liveness probe.
    Liveness,
    /// How long a drive may make no progress before later requests treat it as down.
    Stuck,
    /// Until a call fails. The transport enforces this deadline.
    Call,
    /// Twice [`Self::Call`], in case the transport does not enforce that deadline.
    Transport,
    /// Until a stream that transfers no byte counts as dead.
    Stream,
}

/// The health of the drives of one set, by slot.
pub(crate) struct SetHealth {
    /// The bits of a [`HealthView`]. Requests read it without a lock, so they do not contend.
    view: AtomicU64,
    /// The slots whose drives were last seen without free space. Requests record this themselves.
    /// A full drive is up: it serves reads and deletes, and is still offered its shards.
    full: AtomicU16,
    away_confirmed_at: Mutex<Option<Instant>>,
    /// The recent latencies, by slot and [`ReplyKind`]. Requests record these statistics
    /// themselves.
    latencies: Vec<[SharedLatencies; 3]>,
    knobs: Arc<Knobs>,
    /// Notified whenever a new view is published.
    changed: Notify,
}

/// The kinds of replies that readers wait for. Each has its own latency statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyKind {
    /// A key's registers.
    Look = 0,
    /// A block of a shard.
    Block = 1,
    /// A page of a scan.
    Page = 2,
}

impl ReplyKind {
    /// The kind of the reply to `request`, if readers wait for it.
    pub(crate) const fn of(request: &DriveRequest) -> Option<Self> {
        match request {
            DriveRequest::Read(_) => Some(Self::Look),
            DriveRequest::Scan(_) => Some(Self::Page),
            _ => None,
        }
    }
}

impl SetHealth {
    pub(super) fn new(slots: usize, knobs: Arc<Knobs>) -> Self {
        // A node is probed before its drives count as stuck, and that happens before a call fails.
        debug_assert!(knobs.silent_after <= knobs.stuck_after && knobs.stuck_after <= knobs.call);
        Self {
            view: AtomicU64::new(HealthView::default().to_bits()),
            full: AtomicU16::new(0),
            away_confirmed_at: Mutex::default(),
            latencies: (0..slots).map(|_| Default::default()).collect(),
            knobs,
            changed: Notify::new(),
        }
    }

    /// The health of all drives at this moment.
    pub(crate) fn view(&self) -> HealthView {
        HealthView::from_bits(self.view.load(Acquire))
    }

    /// Replaces the view, and wakes the writers that wait for drives.
    pub(super) fn publish(&self, view: HealthView, away_confirmed_at: Option<Instant>) {
        *self.away_confirmed_at.lock() = away_confirmed_at;
        self.view.store(view.to_bits(), Release);
        self.changed.notify_waiters();
    }

    /// How long to wait. `local` returns the slots of this node's drives.
    pub(super) fn deadline(&self, wait: Wait, local: impl FnOnce() -> HolderMask) -> Duration {
        match wait {
            Wait::Spare(kind) => self.spare_after(kind, local),
            Wait::Liveness => self.knobs.silent_after,
            Wait::Stuck => self.knobs.stuck_after,
            Wait::Call => self.knobs.call,
            Wait::Transport => self.knobs.call * 2,
            Wait::Stream => self.knobs.stream_idle,
        }
    }

    /// The time after which a reply is late. The drives that are up form a local and a remote
    /// group, and this is the higher of the two groups' median thresholds (see `latency`). Either
    /// group may be slower, as remote drives are further away and local ones get more requests at
    /// once. [`SPREAD`] caps the result, so that a few slow drives cannot raise it much even if
    /// they are a whole group.
    fn spare_after(&self, kind: ReplyKind, local: impl FnOnce() -> HolderMask) -> Duration {
        let is_quick = |of_drive: &[SharedLatencies; 3]| {
            of_drive[kind as usize].late().is_some_and(|late| late <= self.knobs.hedge_min)
        };
        if self.latencies.iter().all(is_quick) {
            return self.knobs.hedge_min;
        }
        let view = self.view();
        let up = (0..self.latencies.len() as u8).filter(|slot| !view.is_down((*slot).into()));
        let up = up.fold(HolderMask::default(), HolderMask::with);
        let near = up.intersection(local());
        let away = near.iter().fold(up, HolderMask::without);
        let unknown = self.knobs.hedge_unknown;
        let of = |slots: HolderMask| {
            if slots.is_empty() {
                Duration::ZERO
            } else {
                self.late(kind, slots).unwrap_or(unknown)
            }
        };
        let late = of(near).max(of(away));
        let usual = self.late(kind, up).unwrap_or(unknown);
        late.min(SPREAD * usual).max(self.knobs.hedge_min)
    }

    /// The time by which the drives that are away will have been probed again. It is set only if
    /// some of them went away well before others, as in a rolling restart. The drives that went
    /// away first may then be serving again.
    pub(crate) fn away_confirmed_at(&self) -> Option<Instant> {
        *self.away_confirmed_at.lock()
    }

    /// Waits for the next view. The future sees changes from when it is enabled or first polled.
    pub(crate) fn on_change(&self) -> Notified<'_> {
        self.changed.notified()
    }

    pub(crate) fn is_stuck(&self, slot: usize) -> bool {
        self.view().is_stuck(slot)
    }

    pub(crate) fn is_down(&self, slot: usize) -> bool {
        self.view().is_down(slot)
    }

    /// Whether the drive is slow. A slow drive gets a message of its own, so that it does not delay
    /// its node's other drives. Readers also query it after the drives that are not slow.
    pub(crate) fn is_slow(&self, slot: usize) -> bool {
        self.view().is_slow(slot)
    }

    pub(crate) fn down_count(&self) -> u8 {
        self.view().down_count()
    }

    /// Whether a new body must do without the drive's shard, because the drive is down or full.
    pub(crate) fn takes_no_shard(&self, slot: usize) -> bool {
        self.is_down(slot) || HolderMask(self.full.load(Relaxed)).has(slot as u8)
    }

    /// Records what a reply shows of its drive's free space.
    pub(super) fn note_space(&self, slot: usize, result: &DriveResult) {
        let is_full = match result {
            Err(DriveError::Failed { class: ErrorClass::Full, .. }) => true,
            // A drive that is closed or being reopened reports no capacity.
            Ok(DriveReply::Facts(facts)) => facts.free_bytes == 0 && facts.capacity_bytes > 0,
            _ => return,
        };
        if is_full {
            self.full.fetch_or(1 << slot, Relaxed);
        } else {
            self.full.fetch_and(!(1 << slot), Relaxed);
        }
    }

    /// The median of the thresholds after which a reply of `kind` is late, over the drives in
    /// `slots`. Of two middle values it takes the lower, so one slow drive cannot raise it. `None`
    /// while there are too few samples.
    fn late(&self, kind: ReplyKind, slots: HolderMask) -> Option<Duration> {
        let of = |slot: u8| self.latencies[usize::from(slot)][kind as usize].late();
        let mut seen = [Duration::ZERO; DRIVES_MAX as usize];
        let mut count = 0;
        for late in slots.iter().filter_map(of) {
            seen[count] = late;
            count += 1;
        }
        let seen = &mut seen[..count];
        seen.sort_unstable();
        seen.get(seen.len().saturating_sub(1) / 2).copied()
    }

    /// Records how long a reply took.
    pub(crate) fn sample(&self, slot: usize, kind: ReplyKind, took: Duration) {
        self.latencies[slot][kind as usize].sample(took);
    }
}
