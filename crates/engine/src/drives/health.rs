//! What a set knows of its drives: which are down, which are slow, and how long anybody waits for them.
//!
//! Advice only: a drive believed to be up may be silent, one believed to be down may be back. Nothing
//! that is promised rests on it but the width of new versions and how fast an answer comes.
//!
//! ```text
//!   up --unavailable---------------------------> away, and down --an answer or a probe--> up
//!   up --2 deadlines in a row------------------> down ------------an answer or a probe--> up
//!   up --no answer for long--------------------> stuck, and down --a probe--------------> up
//! ```
//! A drive whose device hangs still answers what is in its memory: that does not bring it back. One that is away is known not to
//! serve; others that are down may only be busy, and writers that cannot do without them wait a while for them.
//!
//! Every deadline that says "this drive is slow" is a [`Wait`]:
//!
//! ```text
//! Spare < Sign < Stuck < Call < Carrier     Stream: without a byte
//! ```

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_drive_api::{DriveError, DriveRequest, DriveResult};
use holdfast_types::ErrorClass;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

use crate::{knobs::Knobs, task};

use super::latency::Latencies;

/// Deadlines missed in a row before a drive counts as known down. One may be a hiccup.
const MISSED_MAX: u32 = 2;

/// An answer may take at most so many times as long as usual before it is late.
const SPREAD: u32 = 4;

/// How long somebody waits for a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    /// Until an answer of this kind is late: then a spare is asked as well.
    Spare(AnswerKind),
    /// Until its node is asked for a sign of life.
    Sign,
    /// Until the drive counts as down for whoever comes later.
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
    slots: Vec<SlotHealth>,
    knobs: Arc<Knobs>,
    /// Told when drives are taken for stuck, come back, or are known to be away.
    changed: Notify,
}

#[derive(Default)]
struct SlotHealth {
    down: AtomicBool,
    /// Down for it did not answer for long.
    stuck: AtomicBool,
    /// Down for it, or its node, said that it does not serve, or nobody is there.
    away: AtomicBool,
    /// When it last went away.
    away_since: Mutex<Option<Instant>>,
    missed: AtomicU32,
    /// Its node says that it is slow against its siblings.
    slow: AtomicBool,
    /// Its node is being asked for a word.
    asking: AtomicBool,
    /// By [`AnswerKind`].
    latencies: [Mutex<Latencies>; 3],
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
        let slots = (0..slots).map(|_| SlotHealth::default()).collect();
        Self { slots, knobs, changed: Notify::new() }
    }

    /// How long to wait. `is_near` tells the slots whose drives are of this node.
    pub(super) fn deadline(&self, wait: Wait, is_near: impl Fn(usize) -> bool) -> Duration {
        match wait {
            Wait::Spare(kind) => self.spare_after(kind, is_near),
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
    fn spare_after(&self, kind: AnswerKind, is_near: impl Fn(usize) -> bool) -> Duration {
        let up = (0..self.slots.len()).filter(|slot| !self.is_down(*slot));
        let (near, away): (Vec<usize>, Vec<usize>) = up.partition(|slot| is_near(*slot));
        let unknown = self.knobs.hedge_unknown;
        let of = |slots: &[usize]| {
            if slots.is_empty() {
                Duration::ZERO
            } else {
                self.late(kind, slots).unwrap_or(unknown)
            }
        };
        let late = of(&near).max(of(&away));
        let usual = self.late(kind, &[near, away].concat()).unwrap_or(unknown);
        late.min(SPREAD * usual).max(self.knobs.hedge_min)
    }

    /// Learns from an answer. True when the drive has just gone down.
    pub(crate) fn observe(&self, slot: usize, result: &DriveResult) -> bool {
        match result {
            Err(DriveError::Failed { class: ErrorClass::Unavailable, .. }) => self.mark_away(slot),
            Err(DriveError::Failed { class: ErrorClass::TimedOut, .. }) => {
                let missed = self.slots[slot].missed.fetch_add(1, Relaxed) + 1;
                missed >= MISSED_MAX && self.mark_down(slot)
            }
            _ => {
                self.slots[slot].missed.store(0, Relaxed);
                if !self.slots[slot].stuck.load(Relaxed) {
                    self.mark_up(slot);
                }
                false
            }
        }
    }

    /// True when it was believed to be up.
    pub(crate) fn mark_down(&self, slot: usize) -> bool {
        let was_up = !self.slots[slot].down.swap(true, Relaxed);
        if was_up {
            self.slots[slot].away.store(false, Relaxed);
        }
        was_up
    }

    /// Down until a probe says that it is back. True when it was believed to be up.
    pub(crate) fn mark_stuck(&self, slot: usize) -> bool {
        self.slots[slot].stuck.store(true, Relaxed);
        self.mark_down(slot)
    }

    /// Down, and nobody needs to wait for it. True when it was believed to be up.
    pub(crate) fn mark_away(&self, slot: usize) -> bool {
        let was_up = self.mark_down(slot);
        self.note_away(slot);
        was_up
    }

    /// If some drives went away well before others, they may have been restarted since. Returns the
    /// time by which a probe will have found them.
    pub(crate) fn away_confirmed_at(&self) -> Option<Instant> {
        let away = self.slots.iter().filter(|slot| slot.away.load(Relaxed));
        let since: Vec<Instant> = away.filter_map(|slot| *slot.away_since.lock()).collect();
        let first = *since.iter().min()?;
        let last = *since.iter().max()?;
        (last - first >= self.knobs.probe_every).then(|| last + 2 * self.knobs.probe_every)
    }

    /// Takes note that a drive which is down is away.
    pub(crate) fn note_away(&self, slot: usize) {
        if !self.slots[slot].away.swap(true, Relaxed) {
            *self.slots[slot].away_since.lock() = Some(task::after(Duration::ZERO));
            self.tell_changed();
        }
    }

    /// Wakes writers that wait for drives: they look again at how these fare.
    pub(crate) fn tell_changed(&self) {
        self.changed.notify_waiters();
    }

    /// Until the next [`Self::tell_changed`]; counts from when it is enabled or first polled.
    pub(crate) fn on_change(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// False when the node of the drive is being asked for a word already.
    pub(crate) fn begin_asking(&self, slot: usize) -> bool {
        !self.slots[slot].asking.swap(true, Relaxed)
    }

    pub(crate) fn end_asking(&self, slot: usize) {
        self.slots[slot].asking.store(false, Relaxed);
    }

    /// True when it was believed to be down.
    pub(crate) fn mark_up(&self, slot: usize) -> bool {
        self.slots[slot].missed.store(0, Relaxed);
        self.slots[slot].stuck.store(false, Relaxed);
        self.slots[slot].away.store(false, Relaxed);
        let was_down =
            self.slots[slot].down.load(Relaxed) && self.slots[slot].down.swap(false, Relaxed);
        if was_down {
            self.tell_changed();
        }
        was_down
    }

    pub(crate) fn is_stuck(&self, slot: usize) -> bool {
        self.slots[slot].stuck.load(Relaxed)
    }

    pub(crate) fn is_down(&self, slot: usize) -> bool {
        self.slots[slot].down.load(Relaxed)
    }

    /// Whether the drive missed its last deadline, or is slow against its siblings: it gets a message of its
    /// own, so that it holds up no sibling, and readers prefer others.
    pub(crate) fn is_slow(&self, slot: usize) -> bool {
        let slot = &self.slots[slot];
        slot.missed.load(Relaxed) > 0 || slot.slow.load(Relaxed)
    }

    /// Takes note of what the drive's node says.
    pub(crate) fn set_slow(&self, slot: usize, slow: bool) {
        self.slots[slot].slow.store(slow, Relaxed);
    }

    pub(crate) fn down_count(&self) -> u8 {
        self.slots.iter().filter(|slot| slot.down.load(Relaxed)).count() as u8
    }

    /// Of those that are down, the ones that nobody needs to wait for.
    pub(crate) fn away_count(&self) -> u8 {
        let is_away = |slot: &&SlotHealth| slot.down.load(Relaxed) && slot.away.load(Relaxed);
        self.slots.iter().filter(is_away).count() as u8
    }

    /// When an answer of `kind` is late among drives `slots`: the median of what is late for each of
    /// them, the lower one of two, which a slow one cannot raise. `None` while too little was seen.
    fn late(&self, kind: AnswerKind, slots: &[usize]) -> Option<Duration> {
        let of = |slot: &usize| self.slots[*slot].latencies[kind as usize].lock().late();
        let mut seen: Vec<Duration> = slots.iter().filter_map(of).collect();
        seen.sort_unstable();
        seen.get(seen.len().saturating_sub(1) / 2).copied()
    }

    /// Learns how long an answer took.
    pub(crate) fn sample(&self, slot: usize, kind: AnswerKind, took: Duration) {
        self.slots[slot].latencies[kind as usize].lock().sample(took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_drive_api::DriveReply;
    use holdfast_types::DriveId;

    /// Goal: the table of the module's drawing. Method: feed answers of each kind.
    #[tokio::test]
    async fn a_drive_goes_down_by_refusal_to_serve_or_repeated_silence_and_comes_back_by_an_answer()
    {
        let failed = |class| Err(DriveError::failed(DriveId(1), class, "test"));
        let health = SetHealth::new(2, Arc::default());
        assert!(!health.observe(0, &failed(ErrorClass::TimedOut)));
        assert!(health.is_slow(0) && !health.is_down(0));
        assert!(health.observe(0, &failed(ErrorClass::TimedOut)));
        assert!(health.is_down(0));
        assert!(health.observe(1, &failed(ErrorClass::Unavailable)));
        assert!(!health.observe(1, &failed(ErrorClass::Unavailable)), "down only once");
        assert_eq!(health.down_count(), 2);
        health.observe(1, &Ok(DriveReply::Done));
        health.observe(0, &failed(ErrorClass::Full));
        assert_eq!(health.down_count(), 0);
        assert!(health.mark_stuck(0));
        health.observe(0, &Ok(DriveReply::Done));
        assert!(health.is_down(0), "what it answers from memory says nothing of its device");
        assert!(health.mark_up(0) && !health.is_down(0), "a probe does");
    }
}
