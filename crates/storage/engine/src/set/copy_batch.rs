//! [`CopyBatches`]: a mover's writes to many versions of one key, under one promise. A *mover*
//! copies a bucket's keys to another pool.
//!
//! Ballots belong to a key, so concurrent writes to its versions would outbid each other. The
//! writes that wait for a key therefore form a batch, and get adjacent ballots:
//!
//! ```text
//! leader:    Prepare b --+             +--> Accept b
//! follower:  Read -------+- all ready -+--> Accept b + 2     one message for each node
//! follower:  Read -------+             +--> Accept b + 4
//! ```
//!
//! No other writer's ballot is between them, so the promise of `b` forces every later write above
//! all of them (INV-MOVE-10). Safety does not depend on the order in which drives get the Accepts.
//! Each write keeps its own state machine, and any retry is a batch of one with its own Prepare.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Weak},
};

use futures::channel::oneshot;
use holdfast_register::Command;
use holdfast_types::{Ballot, Drawn, HybridTime, OperationId, RegisterKey, SetEpoch, WriterId};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedMutexGuard};

use super::Set;

/// The distance between the ballots of a batch. It is two, because the ballot directly above an
/// entry must stay unused: a comparison writes a tombstone with that ballot to drives that missed
/// the entry's deletion (INV-PURGE-3).
const BALLOT_STEP: u128 = 2;

/// The low bits of the writer ID that number the ballots of a batch. The others are random.
const POSITION_BITS: u32 = 32;

/// The keys of one set that this node's movers are writing.
#[derive(Clone, Default)]
pub(super) struct CopyBatches(Arc<Mutex<HashMap<RegisterKey, KeyQueue>>>);

/// The batches of one key, which run one after the other.
#[derive(Default)]
struct KeyQueue {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// The newest batch that writes may share.
    shared: Weak<CopyBatch>,
    members: usize,
}

/// One coordinator's part in the batches of its key.
pub(super) struct BatchedWrite {
    may_share: bool,
    member: Option<Member>,
}

#[derive(Default)]
struct CopyBatch {
    state: Mutex<BatchState>,
    started: OnceCell<StartedBatch>,
}

#[derive(Default)]
struct BatchState {
    /// In the order of the members' ballots. The first member is the leader.
    phases: Vec<MemberPhase>,
    floor: HybridTime,
    is_closed: bool,
    is_promised: bool,
}

enum MemberPhase {
    Reading,
    /// The member waits for this signal to send its Accepts.
    Ready(oneshot::Sender<()>),
    Sending,
    /// The member has sent its Accepts, or left without sending them.
    Done,
}

struct StartedBatch {
    first: Drawn,
    /// The set epoch that all members use, because a promise is valid only for Accepts under the
    /// same epoch.
    epoch: SetEpoch,
    _lock: OwnedMutexGuard<()>,
}

/// One write in a batch. The next batch starts when all members have been dropped.
struct Member {
    batches: CopyBatches,
    key: RegisterKey,
    lock: Arc<tokio::sync::Mutex<()>>,
    batch: Arc<CopyBatch>,
    position: usize,
}

impl BatchedWrite {
    /// Only a first attempt `may_share` a batch, because a retry needs the replies to a Prepare.
    pub(super) const fn new(may_share: bool) -> Self {
        Self { may_share, member: None }
    }

    /// Joins a batch and waits for its start. Returns a ballot above `floor`, and its set epoch.
    pub(super) async fn draw(
        &mut self,
        set: &Set,
        key: &RegisterKey,
        floor: HybridTime,
    ) -> (Drawn, SetEpoch) {
        let member = set.coordination.copies.join(key, floor, mem::take(&mut self.may_share));
        let member = &*self.member.insert(member);
        let started = member.batch.started.get_or_init(|| member.start_batch(set)).await;
        let mut drawn = started.first;
        drawn.ballot.writer.0 += BALLOT_STEP * member.position as u128;
        (drawn, started.epoch)
    }

    /// Waits until a round may be sent, and turns a follower's Prepares into Reads.
    ///
    /// Fails with the round's ballot if the round has Accepts and the drives have not promised the
    /// leader's ballot. It also fails if a follower tries to adopt any entry but its `own`, because
    /// the register may have changed since the follower's Read.
    pub(super) async fn admit(
        &self,
        commands: &mut [(u8, Command)],
        own: Option<OperationId>,
    ) -> Result<(), Ballot> {
        let member = self.member.as_ref().expect("a ballot is drawn before each round");
        let is_leader = member.position == 0;
        match commands.first() {
            Some((_, Command::Accept { entry, .. })) => {
                let is_allowed = is_leader || own == Some(entry.operation);
                if !(is_allowed && member.wait_to_send().await) {
                    return Err(entry.ballot);
                }
            }
            _ if is_leader => {}
            _ => commands.iter_mut().for_each(|(_, command)| *command = Command::Read),
        }
        Ok(())
    }

    /// Lets the next member send, if the round that was just sent had the Accepts.
    pub(super) fn note_sent(&self) {
        let Some(member) = &self.member else { return };
        let mut state = member.batch.state.lock();
        if matches!(state.phases[member.position], MemberPhase::Sending) {
            state.advance(member.position, MemberPhase::Done);
        }
    }

    /// Gives up the current ballot.
    pub(super) fn leave(&mut self) {
        self.member = None;
    }
}

impl CopyBatches {
    fn join(&self, key: &RegisterKey, floor: HybridTime, may_share: bool) -> Member {
        let mut queues = self.0.lock();
        let queue = queues.entry(key.clone()).or_default();
        queue.members += 1;
        let mut batch = queue.shared.upgrade().filter(|_| may_share).unwrap_or_default();
        let position = loop {
            let position = batch.state.lock().add(floor);
            match position {
                Some(position) => break position,
                None => batch = Arc::default(),
            }
        };
        if may_share {
            queue.shared = Arc::downgrade(&batch);
        }
        let lock = queue.lock.clone();
        Member { batches: self.clone(), key: key.clone(), lock, batch, position }
    }
}

impl Member {
    async fn start_batch(&self, set: &Set) -> StartedBatch {
        let lock = self.lock.clone().lock_owned().await;
        // Yield for as long as writes keep joining, because the writers of the previous batch are
        // about to send their next writes.
        let mut size = 0;
        while size < self.batch_size() {
            size = self.batch_size();
            tokio::task::yield_now().await;
        }
        let mut state = self.batch.state.lock();
        state.is_closed = true;
        let epoch = set.drives.members.epoch();
        let mut first = set.draw_above(state.floor);
        if state.phases.len() > 1 {
            // Use a random range of writer IDs, because the IDs next to this process's own ID
            // belong to its other ballots.
            let random = WriterId::draw(set.drives.random.as_ref());
            first.ballot.writer = WriterId(random.0 << POSITION_BITS);
        }
        StartedBatch { first, epoch, _lock: lock }
    }

    fn batch_size(&self) -> usize {
        self.batch.state.lock().phases.len()
    }

    /// Waits for this member's turn to send its Accepts. Returns whether the drives have promised
    /// the leader's ballot.
    async fn wait_to_send(&self) -> bool {
        let (signal, signalled) = oneshot::channel();
        {
            let mut state = self.batch.state.lock();
            // The leader's machine asks for Accepts only after R drives have promised.
            state.is_promised |= self.position == 0;
            state.advance(self.position, MemberPhase::Ready(signal));
        }
        signalled.await.is_ok() && self.batch.state.lock().is_promised
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.batch.state.lock().advance(self.position, MemberPhase::Done);
        let mut queues = self.batches.0.lock();
        let queue = queues.get_mut(&self.key).expect("a queue stays while it has members");
        queue.members -= 1;
        if queue.members == 0 {
            queues.remove(&self.key);
        }
    }
}

impl BatchState {
    /// Returns the new member's position, unless the batch has started.
    fn add(&mut self, floor: HybridTime) -> Option<usize> {
        if self.is_closed {
            return None;
        }
        self.floor = self.floor.max(floor);
        self.phases.push(MemberPhase::Reading);
        Some(self.phases.len() - 1)
    }

    /// Changes a member's phase. Once no member is reading, the members send their Accepts one by
    /// one, lowest ballot first.
    fn advance(&mut self, position: usize, phase: MemberPhase) {
        self.phases[position] = phase;
        if self.phases.iter().any(|it| matches!(it, MemberPhase::Reading | MemberPhase::Sending)) {
            return;
        }
        if let Some(next) = self.phases.iter_mut().find(|it| matches!(it, MemberPhase::Ready(_)))
            && let MemberPhase::Ready(signal) = mem::replace(next, MemberPhase::Sending)
        {
            // A cancelled member passes the signal on when it is dropped.
            let _ = signal.send(());
        }
    }
}
