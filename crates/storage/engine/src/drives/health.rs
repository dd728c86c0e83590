//! The health of a set's drives as requests see it, and how long they wait for a drive.
//!
//! Health is only advice: a drive believed to be up may be silent, and one believed to be down may
//! be back. It affects the width of new versions and the time to a response, and no guarantee.
//! The set's actor decides it, and requests read the [`HealthView`] that it published last.
//!
//! Every deadline that says "this drive is slow" is a [`Wait`]:
//!
//! ```text
//! Spare < Sign < Stuck < Call < Carrier     Stream: without a byte
//! ```

use std::{
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Release},
        },
    },
    time::Duration,
};

use holdfast_drive_api::DriveRequest;
use holdfast_register::HolderMask;
use holdfast_types::quorum::DRIVES_MAX;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

use crate::knobs::Knobs;

use super::{health_view::HealthView, latency::SharedLatencies};

/// An answer may take at most so many times as long as usual before it is late.
const SPREAD: u32 = 4;

/// How long somebody waits for a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// Until an answer of this kind is late: then a spare is asked as well.
    Spare(AnswerKind),
    /// Until its node is asked for a sign of life.
    Sign,
    /// How long a drive may make no progress before later requests treat it as down.
    Stuck,
    /// Until a call has failed: the carrier keeps this deadline.
    Call,
    /// Until a carrier that keeps no deadline is given up.
    Carrier,
    /// Until a stream that moves no byte is dead.
    Stream,
}

/// The health of the drives of one set, by slot.
pub(crate) struct SetHealth {
    /// A [`HealthView`]. Reading it writes to no memory that requests share.
    view: AtomicU64,
    away_confirmed_at: Mutex<Option<Instant>>,
    /// By slot and [`AnswerKind`]. Requests record these statistics themselves.
    latencies: Vec<[SharedLatencies; 3]>,
    knobs: Arc<Knobs>,
    /// Notified when drives go down or come back.
    changed: Notify,
}

/// Kinds of answers that readers wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerKind {
    /// What is held for a key.
    Look = 0,
    /// A block of a shard.
    Block = 1,
    /// A page of a scan.
    Page = 2,
}

impl AnswerKind {
    /// What the answer to a request is, if readers wait for it.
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
        // A node is asked for a sign before its drives are given up, and they are before the call is.
        debug_assert!(knobs.silent_after <= knobs.stuck_after && knobs.stuck_after <= knobs.call);
        Self {
            view: AtomicU64::new(HealthView::default().to_bits()),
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

    /// How long to wait. `local` returns the slots whose drives are of this node.
    pub(super) fn deadline(&self, wait: Wait, local: impl FnOnce() -> HolderMask) -> Duration {
        match wait {
            Wait::Spare(kind) => self.spare_after(kind, local),
            Wait::Sign => self.knobs.silent_after,
            Wait::Stuck => self.knobs.stuck_after,
            Wait::Call => self.knobs.call,
            Wait::Carrier => self.knobs.call * 2,
            Wait::Stream => self.knobs.stream_idle,
        }
    }

    /// When an answer is late, by what was seen of the drives that are up: when one of another node would be, and one of
    /// this node. Either may take longer: others are further away, and this node is asked for more at once. But a few slow
    /// drives make nobody patient, though they be all that a node has.
    fn spare_after(&self, kind: AnswerKind, local: impl FnOnce() -> HolderMask) -> Duration {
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

    /// If some drives went away well before others, they may have been restarted since. Returns the
    /// time by which a probe will have found them.
    pub(crate) fn away_confirmed_at(&self) -> Option<Instant> {
        *self.away_confirmed_at.lock()
    }

    /// Waits for the next view; counts from when it is enabled or first polled.
    pub(crate) fn on_change(&self) -> Notified<'_> {
        self.changed.notified()
    }

    pub(crate) fn is_stuck(&self, slot: usize) -> bool {
        self.view().is_stuck(slot)
    }

    pub(crate) fn is_down(&self, slot: usize) -> bool {
        self.view().is_down(slot)
    }

    /// A slow drive gets a message of its own, so that it holds up no sibling, and readers prefer
    /// other drives.
    pub(crate) fn is_slow(&self, slot: usize) -> bool {
        self.view().is_slow(slot)
    }

    pub(crate) fn down_count(&self) -> u8 {
        self.view().down_count()
    }

    /// When an answer of `kind` is late among drives `slots`: the median of what is late for each of
    /// them, the lower one of two, which a slow one cannot raise. `None` while too little was seen.
    fn late(&self, kind: AnswerKind, slots: HolderMask) -> Option<Duration> {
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

    /// Learns how long an answer took.
    pub(crate) fn sample(&self, slot: usize, kind: AnswerKind, took: Duration) {
        self.latencies[slot][kind as usize].sample(took);
    }
}
