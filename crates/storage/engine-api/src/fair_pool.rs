//! [`FairPool`] shares a limited resource, such as memory, among users. Waiting users are served
//! round-robin.
//!
//! A user who already holds something gets more only while they hold at most [`HELD_PER_FREE`]
//! times the amount that would stay free. With small requests, a single user can therefore take
//! about three quarters, and the next user does not have to wait.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use holdfast_types::limits;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    wait_queue::AdmissionRefusal,
    waits::{DriveWaits, UserHash},
};

const HELD_PER_FREE: usize = 3;

/// The priority of a request in its user's queue: started requests are served before new ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestPriority {
    /// The request is in the middle of its body, and waits without a time limit.
    Started,
    /// The request is refused if the wait is too long. It is also refused if the queue is full and
    /// already has a request of the same user.
    New,
}

/// A position in a user's queue.
type QueueTicket = (RequestPriority, u64);

/// A resource that is divided among users, and the queue of requests for it.
#[derive(Debug)]
pub struct FairPool {
    capacity: usize,
    waiting_max: usize,
    ledger: Mutex<PoolLedger>,
}

#[derive(Debug, Default)]
struct PoolLedger {
    free: usize,
    /// The amount that each user holds. Users that hold nothing have no entry.
    held: BTreeMap<UserHash, usize>,
    /// The queues of the waiting users, in the order in which they are served.
    turns: VecDeque<UserQueue>,
    tickets: u64,
}

#[derive(Debug)]
struct UserQueue {
    user: UserHash,
    requests: BTreeMap<QueueTicket, (usize, oneshot::Sender<()>)>,
}

/// A part of a pool, returned when this is dropped.
#[derive(Debug)]
pub struct PoolGrant {
    pool: Arc<FairPool>,
    user: UserHash,
    amount: usize,
    /// Set while the request may still be in the queue.
    ticket: Option<QueueTicket>,
}

/// A [`FairPool`] from which each request takes one slot.
pub struct UserSlots(Arc<FairPool>);

impl UserSlots {
    /// Creates `slots` slots, but at least one, with a queue for `waiting_max` requests.
    #[must_use]
    pub fn new(slots: usize, waiting_max: usize) -> Self {
        Self(FairPool::new(slots.max(1), waiting_max))
    }

    /// Takes a slot for the request's user if that needs no waiting.
    #[must_use]
    pub fn try_take(&self, request: &DriveWaits) -> Option<PoolGrant> {
        self.0.try_take(request.user(), 1)
    }

    /// Waits for a slot for the request's user.
    ///
    /// # Errors
    /// When the wait is too long, or the queue is full and already has a request of this user.
    pub async fn take(&self, request: &DriveWaits) -> Result<PoolGrant, AdmissionRefusal> {
        self.0.take(request.user(), 1, RequestPriority::New).await
    }
}

impl FairPool {
    /// A pool of `capacity` units. Once `waiting_max` requests wait, a new request is refused if
    /// its user already has one waiting.
    pub fn new(capacity: usize, waiting_max: usize) -> Arc<Self> {
        assert!(capacity > 0, "a pool's capacity is not zero");
        let ledger = Mutex::new(PoolLedger { free: capacity, ..PoolLedger::default() });
        Arc::new(Self { capacity, waiting_max, ledger })
    }

    /// Takes `amount` if that needs no waiting.
    pub fn try_take(self: &Arc<Self>, user: UserHash, amount: usize) -> Option<PoolGrant> {
        let is_taken = self.ledger.lock().try_take(user, amount);
        is_taken.then(|| PoolGrant { pool: self.clone(), user, amount, ticket: None })
    }

    /// Waits for `amount`, or for the whole pool if that is less. Safe to cancel.
    pub async fn take(
        self: &Arc<Self>,
        user: UserHash,
        amount: usize,
        seniority: RequestPriority,
    ) -> Result<PoolGrant, AdmissionRefusal> {
        let amount = amount.min(self.capacity);
        if let Some(grant) = self.try_take(user, amount) {
            return Ok(grant);
        }
        let (sender, served) = oneshot::channel();
        let ticket = self.enqueue(user, amount, seniority, sender)?;
        let mut grant = PoolGrant { pool: self.clone(), user, amount, ticket: Some(ticket) };
        let served = match seniority {
            RequestPriority::Started => Ok(served.await),
            RequestPriority::New => tokio::time::timeout(limits::ADMISSION_WAIT, served).await,
        };
        served
            .map_err(|_| AdmissionRefusal::Late)?
            .expect("a request stays queued while its grant exists");
        grant.ticket = None;
        Ok(grant)
    }

    fn enqueue(
        &self,
        user: UserHash,
        amount: usize,
        seniority: RequestPriority,
        sender: oneshot::Sender<()>,
    ) -> Result<QueueTicket, AdmissionRefusal> {
        let mut ledger = self.ledger.lock();
        let waiting: usize = ledger.turns.iter().map(|queue| queue.requests.len()).sum();
        let is_full = seniority == RequestPriority::New && waiting >= self.waiting_max;
        ledger.tickets += 1;
        let ticket = (seniority, ledger.tickets);
        match ledger.turn_of(user) {
            Some(_) if is_full => return Err(AdmissionRefusal::Full),
            Some(turn) => {
                ledger.turns[turn].requests.insert(ticket, (amount, sender));
            }
            // A queue that other users have filled still takes this user's first request.
            None => {
                let requests = BTreeMap::from([(ticket, (amount, sender))]);
                ledger.turns.push_back(UserQueue { user, requests });
            }
        }
        ledger.serve();
        Ok(ticket)
    }

    /// The units that are granted at present.
    pub fn taken(&self) -> usize {
        self.capacity - self.ledger.lock().free
    }
}

impl PoolLedger {
    fn turn_of(&self, user: UserHash) -> Option<usize> {
        self.turns.iter().position(|queue| queue.user == user)
    }

    /// Whether a user that holds nothing is waiting. Users that hold something then get no more, so
    /// that their small requests cannot starve a large request of the waiting user.
    fn has_starved_user(&self) -> bool {
        self.turns.iter().any(|queue| !self.held.contains_key(&queue.user))
    }

    fn allows(&self, user: UserHash, amount: usize, has_starved_user: bool) -> bool {
        let Some(left) = self.free.checked_sub(amount) else { return false };
        let held = self.held.get(&user);
        held.is_none_or(|held| !has_starved_user && *held <= left.saturating_mul(HELD_PER_FREE))
    }

    fn try_take(&mut self, user: UserHash, amount: usize) -> bool {
        if amount == 0 {
            return true;
        }
        if self.turn_of(user).is_some() || !self.allows(user, amount, self.has_starved_user()) {
            return false;
        }
        self.charge(user, amount);
        true
    }

    fn charge(&mut self, user: UserHash, amount: usize) {
        self.free -= amount;
        *self.held.entry(user).or_default() += amount;
    }

    fn release(&mut self, user: UserHash, amount: usize) {
        self.free += amount;
        let held = self.held.get_mut(&user).expect("the user was charged");
        *held -= amount;
        if *held == 0 {
            self.held.remove(&user);
        }
    }

    /// Removes a request from the queue. Returns false if it has been served.
    fn withdraw(&mut self, user: UserHash, ticket: QueueTicket) -> bool {
        let Some(turn) = self.turn_of(user) else { return false };
        let was_waiting = self.turns[turn].requests.remove(&ticket).is_some();
        if self.turns[turn].requests.is_empty() {
            self.turns.remove(turn);
        }
        was_waiting
    }

    /// Grants requests as long as any fits. A user that was served moves to the back of `turns`.
    fn serve(&mut self) {
        while let Some(turn) = self.next_turn() {
            let mut queue = self.turns.remove(turn).expect("the queue was just found");
            let (_, (amount, sender)) = queue.requests.pop_first().expect("no queue is empty");
            self.charge(queue.user, amount);
            // If the request was just cancelled, dropping its `PoolGrant` releases the amount.
            let _ = sender.send(());
            if !queue.requests.is_empty() {
                self.turns.push_back(queue);
            }
        }
    }

    fn next_turn(&self) -> Option<usize> {
        let has_starved_user = self.has_starved_user();
        self.turns.iter().position(|queue| {
            let first = queue.requests.values().next();
            first.is_some_and(|(amount, _)| self.allows(queue.user, *amount, has_starved_user))
        })
    }
}

impl PoolGrant {
    /// The units that it holds.
    pub const fn amount(&self) -> usize {
        self.amount
    }

    /// Grows the grant to at least `amount` if that needs no waiting. Returns whether it has that
    /// much.
    pub fn try_grow_to(&mut self, amount: usize) -> bool {
        if amount > self.amount && self.pool.ledger.lock().try_take(self.user, amount - self.amount)
        {
            self.amount = amount;
        }
        self.amount >= amount
    }

    /// Whether a request waits for this grant's pool.
    pub fn is_contested(&self) -> bool {
        !self.pool.ledger.lock().turns.is_empty()
    }
}

impl Drop for PoolGrant {
    fn drop(&mut self) {
        if self.amount == 0 {
            return;
        }
        let mut ledger = self.pool.ledger.lock();
        let was_waiting = self.ticket.is_some_and(|ticket| ledger.withdraw(self.user, ticket));
        if !was_waiting {
            ledger.release(self.user, self.amount);
        }
        ledger.serve();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};

    use super::*;

    #[test]
    fn one_user_leaves_a_share_for_the_next() {
        let pool = FairPool::new(100, 0);
        let held: Vec<_> = std::iter::from_fn(|| pool.try_take(UserHash::of("a"), 1)).collect();
        assert_eq!(held.len(), 75);
        assert!(pool.try_take(UserHash::of("b"), 25).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn users_take_turns_and_started_requests_go_first() {
        let pool = &FairPool::new(1, 10);
        let order = &Mutex::new(Vec::new());
        let all = pool.try_take(UserHash::of("a"), 1);
        let requests = ["a1", "a2", "a3", "b1", "b2"].map(|name| async move {
            let seniority =
                if name == "a3" { RequestPriority::Started } else { RequestPriority::New };
            let _grant = pool.take(UserHash::of(&name[..1]), 1, seniority).await.unwrap();
            order.lock().push(name);
        });
        futures::join!(join_all(requests), async { drop(all) });
        assert_eq!(*order.lock(), ["a3", "b1", "a1", "b2", "a2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn refused_and_cancelled_requests_hold_nothing() {
        let pool = FairPool::new(10, 1);
        let take = |name| pool.take(UserHash::of(name), 99, RequestPriority::New);
        let all = take("a").await.unwrap();
        let mut waiting = Box::pin(take("a"));
        assert!(waiting.as_mut().now_or_never().is_none() && all.is_contested());
        assert_eq!(take("a").await.unwrap_err(), AdmissionRefusal::Full);
        assert_eq!(take("b").await.unwrap_err(), AdmissionRefusal::Late);
        drop(all);
        assert_eq!(pool.taken(), 10);
        drop(waiting);
        assert_eq!(pool.taken(), 0);
    }
}
