//! The state of a coordinator, in one struct for each of its jobs. Nothing here waits or sends a
//! message; `coordinator` does that.
//!
//! The *machine* is the state machine from `holdfast_register` that the coordinator runs. A drive
//! is *silent* if the machine gets [`Reply::Silent`] for it, for example after a timeout.
//!
//! Drives are identified by shard index, except in [`DriveFailures::messages`].

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use holdfast_drive_api::{DriveError, InlineShard, Scope};
use holdfast_register::{Command, HolderMask, KeyView, Refusal, Reply, Round, entries_mut};
use holdfast_types::{
    Ballot, BucketPhase, BucketStamp, Drawn, Entry, ErrorClass, HybridTime, OperationId, SetEpoch,
};
use tokio::time::Instant;

use crate::drives::{SetDrives, describe, messages::Calls, reasons::FailureKinds};

use super::turns::{RandomWait, Turns};

/// The limit on the wait between ballots doubles up to this many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 6;

/// The initial limit on the wait between ballots: about one round trip with its flush.
const BACKOFF_MICROS: u64 = 2_000;

/// The longest wait between ballots.
const BACKOFF_MICROS_MAX: u64 = 500_000;

/// The state of the current ballot, and the constraints on the next one.
pub(super) struct BallotState {
    /// The set epoch of all commands under the current ballot. An Accept must not rely on a promise
    /// that was made under an older epoch.
    pub(super) epoch: SetEpoch,
    /// Every ballot is picked above this time. A move between pools sets it to the ballot time of
    /// the entry that it copies.
    pub(super) floor: HybridTime,
    /// When the current ballot was picked, in microseconds on the monotonic clock.
    drawn_at: u64,
    /// How far ahead of the clock the next ballot is picked. `WriteClient::record_destination`
    /// delays the Accept, and the ballot should still be the key's highest after that delay.
    lead_micros: u32,
    /// Set for a writer that takes turns with its competitors.
    pub(super) turns: Option<Turns>,
    /// Whether any ballot so far had to be far ahead of the clock. Requests then carry this flag,
    /// so that drives accept the ballot (INV-REG-7).
    ahead_of_clock: bool,
}

impl BallotState {
    pub(super) const fn new(epoch: SetEpoch) -> Self {
        Self {
            epoch,
            floor: HybridTime(0),
            drawn_at: 0,
            lead_micros: 0,
            turns: None,
            ahead_of_clock: false,
        }
    }

    /// A random wait before the ballot of `attempt`, which must not be the first, and must exceed
    /// `above`.
    pub(super) fn backoff(&mut self, drives: &SetDrives, above: Ballot, attempt: u32) -> Duration {
        // If a writer retries before its competitor can finish, they keep outbidding each other.
        // The limit on the wait therefore grows with the time that the last ballot took.
        let took = drives.clock.monotonic_micros().saturating_sub(self.drawn_at);
        let doublings = (attempt - 1).min(BACKOFF_DOUBLINGS_MAX);
        let most =
            (BACKOFF_MICROS << doublings).max(took * u64::from(attempt)).min(BACKOFF_MICROS_MAX);
        let wait = RandomWait { micros: drives.random.next_u64() % most, limit_micros: most };
        Duration::from_micros(match &mut self.turns {
            Some(turns) => turns.after_loss(above, attempt, wait, drives.clock.wall_micros()),
            None => wait.micros,
        })
    }

    /// The time that the next ballot has to exceed, if the machine needs one above `above`.
    pub(super) fn next_floor(&self, drives: &SetDrives, above: Ballot) -> HybridTime {
        let lead = match self.lead_micros {
            0 => HybridTime(0),
            lead => HybridTime::from_micros(drives.clock.wall_micros() + u64::from(lead)),
        };
        let floor = above.time.max(lead).max(self.floor);
        self.turns.map_or(floor, |turns| turns.floor(floor, drives.clock.wall_micros()))
    }

    /// Makes `drawn` the current ballot.
    pub(super) fn note_drawn(&mut self, drives: &SetDrives, drawn: Drawn) {
        self.drawn_at = drives.clock.monotonic_micros();
        self.ahead_of_clock |= drawn.ahead_of_clock;
    }

    /// Records that an Accept was delayed by `took_micros`, so that the next ballot is picked far
    /// enough ahead of the clock to allow for such a delay.
    pub(super) fn note_delay(&mut self, took_micros: u64) {
        self.lead_micros = (2 * took_micros).min(BACKOFF_MICROS_MAX) as u32;
    }

    /// The scope of a command under the current ballot.
    pub(super) fn scope(&self, drives: &SetDrives, bucket: BucketStamp) -> Scope {
        Scope { ahead_of_clock: self.ahead_of_clock, ..drives.scope_at(bucket, self.epoch) }
    }
}

/// The calls in flight, and how each drive has replied. A *round* is the commands of one
/// `Step::Send`.
pub(super) struct RoundState {
    /// The calls of this round and of earlier ones.
    pub(super) calls: Calls,
    current: Round,
    /// Replies that the machine has not seen yet. It gets them one by one, and each resulting step
    /// is carried out before the next reply.
    pub(super) replies: VecDeque<(Round, u8, Reply)>,
    /// The drives that were given a command in any round.
    pub(super) asked: HolderMask,
    /// The drives whose reply to the current round the machine has not seen yet.
    pub(super) unheard: HolderMask,
    /// The drive that replied last.
    pub(super) heard_last: Option<u8>,
    /// The drives that refused a ballot because they had restarted. A restarted drive treats every
    /// key as promised at its *ceiling*, a stored upper limit on its earlier promises.
    pub(super) restarted: HolderMask,
    /// Those of the `restarted` drives that stored the chosen entry through Install.
    pub(super) installed: HolderMask,
    /// The end of the current round's grace period, once that has begun.
    pub(super) grace_at: Option<Instant>,
    /// Whether to stop waiting for drives with the status `DriveStatus::Stuck`. They then count as
    /// silent, but only if the other drives are enough for another attempt.
    pub(super) leaves_stuck: bool,
    /// The drives that refused the machine's first round because the bucket is deleted.
    pub(super) after_deletion: HolderMask,
    /// The other drives that replied to the first round.
    pub(super) before_deletion: HolderMask,
}

impl RoundState {
    pub(super) fn new() -> Self {
        Self {
            calls: Calls::default(),
            current: Round(0),
            replies: VecDeque::new(),
            asked: HolderMask::default(),
            unheard: HolderMask::default(),
            heard_last: None,
            restarted: HolderMask::default(),
            installed: HolderMask::default(),
            grace_at: None,
            leaves_stuck: false,
            after_deletion: HolderMask::default(),
            before_deletion: HolderMask::default(),
        }
    }

    /// Starts a round, or continues the current one with further commands.
    pub(super) fn begin(&mut self, round: Round) {
        assert!(
            round >= self.current,
            "rounds never decrease, so that late replies can be recognized"
        );
        if round != self.current {
            self.unheard = HolderMask::default();
        }
        self.current = round;
        self.grace_at = None;
    }

    /// Records that the current round has a command for `shard`.
    pub(super) fn expect_reply(&mut self, shard: u8) {
        self.unheard = self.unheard.with(shard);
        self.asked = self.asked.with(shard);
    }

    /// Queues a reply that came from a drive.
    pub(super) fn receive(&mut self, round: Round, shard: u8, reply: Reply) {
        self.heard_last = Some(shard);
        if round == Round(1) {
            match &reply {
                Reply::Silent => {}
                Reply::Refused(Refusal::BucketOutdated { current })
                    if current.phase == BucketPhase::Deleted =>
                {
                    self.after_deletion = self.after_deletion.with(shard);
                }
                _ => self.before_deletion = self.before_deletion.with(shard),
            }
        }
        self.replies.push_back((round, shard, reply));
    }

    /// Queues `reply` for each of the current round's `commands`, instead of sending them.
    pub(super) fn reply_unsent(&mut self, commands: &[(u8, Command)], reply: &Reply) {
        for (shard, _) in commands {
            self.asked = self.asked.with(*shard);
            self.replies.push_back((self.current, *shard, reply.clone()));
        }
    }

    /// Queues silence for each drive that the machine still waits for.
    pub(super) fn time_out(&mut self) {
        assert!(
            !self.unheard.is_empty(),
            "a state machine waits only while replies are outstanding"
        );
        let silent = self.unheard.iter().map(|shard| (self.current, shard, Reply::Silent));
        self.replies.extend(silent);
    }

    /// Takes the next queued reply, which the caller must give to the machine.
    pub(super) fn next_reply(&mut self) -> Option<(Round, u8, Reply)> {
        let (round, shard, reply) = self.replies.pop_front()?;
        debug_assert!(self.asked.has(shard), "a reply comes only from a drive that got a request");
        if round == self.current {
            self.unheard = self.unheard.without(shard);
        }
        Some((round, shard, reply))
    }
}

/// The options of a read, and the shards that it has received. Other machines keep the defaults.
#[derive(Default)]
pub(super) struct ReadState {
    /// Whether replies should include inline shards.
    pub(super) wants_inline: bool,
    /// An entry that the reader already has. Drives confirm it in their replies to a Read, instead
    /// of sending it again.
    pub(super) known: Option<Box<Entry>>,
    /// Tombstones that the reader has resolved. They count as settled in all replies, because no
    /// drive flags one whose event is not stored yet (INV-FEED-1).
    pub(super) resolved_tombstones: BTreeSet<OperationId>,
    /// A reply that takes longer than this counts as silence, as long as the machine can still
    /// query other drives.
    pub(super) timeout: Option<Duration>,
    /// The inline shards that came with the replies.
    pub(super) inline: Vec<InlineShard>,
}

impl ReadState {
    /// Keeps the inline shards of a drive's reply, and adds what the reader knows to its view.
    pub(super) fn reply_of(&mut self, mut view: KeyView, inline: Vec<InlineShard>) -> Reply {
        if let Some(known) = &self.known {
            view.restore_known(known);
        }
        if !self.resolved_tombstones.is_empty() {
            for held in entries_mut(&mut view.registers) {
                held.settled |= self.resolved_tombstones.contains(&held.entry.operation);
            }
        }
        self.inline.extend(inline);
        Reply::View(view)
    }

    /// The number of inline shards of `operation` that have arrived.
    pub(super) fn inline_count(&self, operation: OperationId) -> usize {
        self.inline.iter().filter(|shard| shard.operation == operation).count()
    }
}

/// The refusals and errors of drives in all rounds. They decide whether a failed write is retried,
/// and which error the client gets.
#[derive(Default)]
pub(super) struct DriveFailures {
    /// The slot and description of each failure, for error messages.
    pub(super) messages: Vec<(usize, String)>,
    pub(super) reasons: FailureKinds,
    /// The newest set epoch that drives named.
    pub(super) outdated: Option<SetEpoch>,
    /// The drives that had no space.
    pub(super) full: HolderMask,
}

impl DriveFailures {
    /// Records the error of the drive in `slot`, and returns it as a reply for the machine.
    pub(super) fn note(&mut self, shard: u8, slot: usize, error: DriveError) -> Reply {
        self.messages.push((slot, describe(&error)));
        self.reasons.note(&error);
        match error {
            DriveError::Refused { refusal, .. } => {
                if let Refusal::SetOutdated { current } = refusal {
                    self.outdated = self.outdated.max(Some(current));
                }
                Reply::Refused(refusal)
            }
            DriveError::Failed { class: ErrorClass::Full, .. } => {
                self.full = self.full.with(shard);
                Reply::Full
            }
            DriveError::Failed { .. } => Reply::Silent,
        }
    }
}
