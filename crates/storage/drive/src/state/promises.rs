//! [`Promises`]: the drive's promises, and its memory of the operations that it recently accepted.
//!
//! A restart loses both, and that is safe. The drive then treats every key as promised at the
//! *promise ceiling*, a durable upper limit on all promises, and replies "unknown" about operations
//! from before [`Promises::since`].

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_register::{KeyState, Remembered, state::MEMORY_MAX};
use holdfast_types::{Ballot, HybridTime, OperationId, limits};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::id_map::IdMap;

use super::pieces::ChunkedQueue;

/// The most keys with a promise of their own, which limits the memory to about 20 MB. At the limit,
/// all promises are replaced by one floor for the whole drive. An Accept removes its promise, so
/// only abandoned writes accumulate.
const PROMISES_MAX: usize = 100_000;

/// The default limit on remembered accepts: about 70 MB, regardless of the length of the keys.
///
/// A fast drive reaches the limit before the oldest accepts expire, and evicts them. An eviction
/// affects one group of keys (see [`GROUPS`]). For those keys, the drive replies "unknown" about
/// operations that are at least as old as the evicted accept. Such replies are rare, because
/// writers ask about their operations within seconds.
pub(crate) const REMEMBERED_MAX: usize = 400_000;

/// The number of groups that keys are hashed into. Each group notes the latest accept that was
/// evicted from it.
const GROUPS: usize = 4096;

/// The number of maps that `Promises::last` is split into. Requests wait while a map is resized, so
/// each map must stay small.
const PARTS: usize = 256;

/// The lowest limit on remembered accepts, and the combined capacity below which the maps of
/// `Promises::last` are not shrunk.
const ROOM_MIN: usize = 1024;

/// The most expired accepts that one call removes, which takes a few milliseconds.
const FORGOTTEN_AT_ONCE: usize = 50_000;

/// The promises and the remembered accepts of one drive.
pub(crate) struct Promises {
    /// Every key is treated as promised at this ballot or higher.
    pub floor: Ballot,
    /// All accepts since this time are remembered, except for the evicted ones that `forgot`
    /// covers.
    pub since: HybridTime,
    promises: HashMap<Bytes, Ballot>,
    /// The remembered accepts, oldest first. They are numbered consecutively from `first`.
    accepts: ChunkedQueue<Accepted>,
    first: u64,
    /// The number of each key's latest accept, by the hash of the key.
    last: Vec<IdMap<u128, u64>>,
    /// The latest ballot time that was evicted from each group of keys. Empty until the first
    /// eviction.
    forgot: Vec<HybridTime>,
    accepts_max: usize,
    seed: u64,
}

/// An encoded key with its hash.
#[derive(Clone, Copy)]
pub(crate) struct PromiseKey<'a> {
    encoded: &'a [u8],
    id: u128,
}

/// One remembered accept. The accepts of a key form a linked list, from the newest to the oldest.
struct Accepted {
    /// The hash of the key, which is much shorter than the key can be.
    key: u128,
    /// The number of the key's previous accept, which may already be forgotten.
    previous: Option<u64>,
    /// The latest ballot time among the key's previous accepts.
    before: HybridTime,
    /// `None` if the operation's shard was lost.
    what: Option<Remembered>,
}

impl Accepted {
    /// The latest ballot time among this accept and the key's previous ones.
    fn latest(&self) -> HybridTime {
        self.what.map_or(self.before, |what| what.ballot.time.max(self.before))
    }
}

impl Promises {
    /// Marks the memory as complete for all time. Only for a drive that has never accepted
    /// anything.
    pub(crate) fn with_complete_memory(mut self) -> Self {
        self.since = HybridTime::default();
        self
    }

    pub fn new(floor: Ballot, since: HybridTime) -> Self {
        Self {
            floor,
            since,
            promises: HashMap::new(),
            accepts: ChunkedQueue::new(),
            first: 0,
            last: vec![IdMap::default(); PARTS],
            forgot: Vec::new(),
            accepts_max: REMEMBERED_MAX,
            // Seeded, so that clients cannot choose keys whose hashes collide.
            seed: since.0,
        }
    }

    /// Sets the limit on remembered accepts.
    pub(crate) fn remembering(self, accepts_max: usize) -> Self {
        Self { accepts_max: accepts_max.max(ROOM_MIN), ..self }
    }

    /// The highest ballot promised for any key.
    pub fn highest(&self) -> Ballot {
        self.promises.values().copied().max().unwrap_or_default().max(self.floor)
    }

    /// Fills in a key's promise in `state`, and its remembered accepts with ballot times from
    /// `since` on. Only the key's latest [`MEMORY_MAX`] accepts are considered.
    pub fn complete(&self, key: &[u8], since: HybridTime, state: &mut KeyState) {
        state.promise = self.promises.get(key).copied().unwrap_or_default();
        let key = self.id(key);
        state.forgot = self.forgot.get(group(key)).copied().unwrap_or_default();
        state.memory.clear();
        let recent = self.accepts_of(key).take_while(|accepted| accepted.latest() >= since);
        for (count, accepted) in recent.enumerate() {
            if count == MEMORY_MAX {
                state.forgot = state.forgot.max(accepted.latest());
                break;
            }
            state.memory.extend(accepted.what.filter(|what| what.ballot.time >= since));
        }
        state.memory.reverse();
    }

    /// Like [`Self::complete`], but fills in only the accepts under `ballot`, so that a repeated
    /// Accept can be recognized. This is cheap even for a busy key, because the search stops at the
    /// accepts that are older than `ballot`.
    pub(crate) fn complete_at(&self, key: PromiseKey<'_>, ballot: Ballot, state: &mut KeyState) {
        state.promise = self.promises.get(key.encoded).copied().unwrap_or_default();
        let recalled = self.accepts_of(key.id).take(MEMORY_MAX);
        let late = recalled.take_while(|accepted| accepted.latest() >= ballot.time);
        state.memory = late
            .filter_map(|accepted| accepted.what)
            .filter(|what| what.ballot == ballot)
            .collect();
    }

    /// Hashes an encoded key once for several calls.
    pub(crate) fn key<'a>(&self, encoded: &'a [u8]) -> PromiseKey<'a> {
        PromiseKey { encoded, id: self.id(encoded) }
    }

    fn id(&self, key: &[u8]) -> u128 {
        xxh3_128_with_seed(key, self.seed)
    }

    fn accept(&self, number: u64) -> Option<&Accepted> {
        self.accepts.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// The remembered accepts of a key, newest first.
    fn accepts_of(&self, key: u128) -> impl Iterator<Item = &Accepted> {
        let last = self.last[part(key)].get(&key).and_then(|last| self.accept(*last));
        std::iter::successors(last, |accepted| self.accept(accepted.previous?))
    }

    /// Remembers a promise.
    pub fn promise(&mut self, key: Bytes, ballot: Ballot) {
        debug_assert!(ballot >= self.floor, "nothing is promised below the floor");
        if self.promises.len() >= PROMISES_MAX {
            let highest = self.promises.drain().map(|(_, promise)| promise).max();
            self.floor = self.floor.max(highest.unwrap_or_default());
        }
        self.promises.insert(key, ballot);
    }

    /// Remembers an accepted operation. Removes the key's promise if that is at or below the
    /// entry's ballot, because the stored entry now refuses the same ballots.
    pub fn accepted(&mut self, key: PromiseKey<'_>, what: Remembered) {
        if self.promises.get(key.encoded).is_some_and(|promise| *promise <= what.ballot) {
            self.promises.remove(key.encoded);
        }
        if self.accepts.len() >= self.accepts_max
            && let Some(oldest) = self.forget_oldest()
        {
            // Record the eviction only for the key's group. Raising `since` would make the replies
            // for all keys "unknown" until `since` is older than the clock skew limit.
            self.forgot.resize(GROUPS, HybridTime::default());
            let forgot = &mut self.forgot[group(oldest.key)];
            *forgot = oldest.latest().max(*forgot);
        }
        let key = key.id;
        let number = self.first + self.accepts.len() as u64;
        let previous = self.last[part(key)].insert(key, number);
        let before = previous.and_then(|number| self.accept(number)).map(Accepted::latest);
        let before = before.unwrap_or_default();
        self.accepts.push(Accepted { key, previous, before, what: Some(what) });
        assert!(self.accepts.len() <= self.accepts_max, "the list of accepts is within its limit");
    }

    /// Forgets that an operation was accepted, because its shard was lost before it was settled
    /// (INV-REG-4). The memory then counts as complete only from `now` on.
    pub fn lost(&mut self, key: &[u8], operation: OperationId, now: HybridTime) {
        self.since = self.since.max(now);
        let key = self.id(key);
        let mut next = self.last[part(key)].get(&key).copied();
        while let Some(at) = next.and_then(|number| number.checked_sub(self.first)) {
            let Some(accepted) = self.accepts.get_mut(at as usize) else { break };
            accepted.what = accepted.what.filter(|what| what.operation != operation);
            next = accepted.previous;
        }
    }

    /// Forgets all accepts. The memory then counts as complete only from `now` on.
    pub(crate) fn forget_all(&mut self, now: HybridTime) {
        self.since = self.since.max(now);
        self.first += self.accepts.len() as u64;
        self.accepts = ChunkedQueue::new();
        self.last.iter_mut().for_each(HashMap::clear);
    }

    /// Removes expired accepts, up to [`FORGOTTEN_AT_ONCE`] of them.
    pub fn forget(&mut self, now: HybridTime) {
        let horizon = HybridTime::from_micros(now.micros().saturating_sub(limits::MEMORY_MICROS));
        for _ in 0..FORGOTTEN_AT_ONCE {
            // An accept whose shard was lost has no time, and nothing in it needs to be kept.
            let is_old = |accepted: &Accepted| accepted.what.is_none_or(|what| what.at < horizon);
            let Some(oldest) = self.accepts.get(0).filter(|oldest| is_old(oldest)) else { break };
            self.since = oldest.what.map_or(self.since, |what| self.since.max(what.at.tick()));
            self.forget_oldest();
        }
        self.give_back();
    }

    fn forget_oldest(&mut self) -> Option<Accepted> {
        let oldest = self.accepts.pop()?;
        let last = &mut self.last[part(oldest.key)];
        if last.get(&oldest.key) == Some(&self.first) {
            last.remove(&oldest.key);
        }
        self.first += 1;
        Some(oldest)
    }

    /// Shrinks the maps, which would otherwise keep the capacity that a burst of writes needed.
    fn give_back(&mut self) {
        for last in &mut self.last {
            let left = last.len().max(ROOM_MIN / PARTS);
            if last.capacity() > 8 * left {
                last.shrink_to(2 * left);
            }
        }
    }
}

/// The index of the map in `Promises::last` that contains `key`.
const fn part(key: u128) -> usize {
    key as usize % PARTS
}

/// The index of a key's group in `Promises::forgot`.
const fn group(key: u128) -> usize {
    key as usize % GROUPS
}

#[cfg(test)]
mod tests {
    use holdfast_types::WriterId;

    use super::*;

    fn at(micros: u64) -> HybridTime {
        HybridTime::from_micros(micros)
    }

    fn remembered(n: u64) -> Remembered {
        let ballot = Ballot { generation: 1, time: at(n), writer: WriterId(1) };
        Remembered { operation: OperationId(n.into()), ballot, at: at(n + 5) }
    }

    fn state(promises: &Promises, key: &[u8]) -> KeyState {
        let mut state = KeyState::default();
        promises.complete(key, HybridTime::default(), &mut state);
        state
    }

    #[test]
    fn a_prepare_gets_only_the_accepts_since_its_first_ballot() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        (1..=1000)
            .chain([7, 1001])
            .for_each(|n| promises.accepted(promises.key(b"key"), remembered(n)));
        let mut state = KeyState::default();
        promises.complete(b"key", at(999), &mut state);
        assert_eq!(state.memory, [999, 1000, 1001].map(remembered));
        assert!(state.forgot < at(999));
    }

    /// Accepts are remembered until they expire, and the memory that a burst of them needed is
    /// freed afterwards.
    #[test]
    fn room_for_a_burst_is_released() {
        let begun = 1_000_000;
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        (0..50_000_u32)
            .for_each(|n| promises.accepted(promises.key(&n.to_be_bytes()), remembered(begun)));
        let knows = |promises: &Promises| {
            state(promises, &7_u32.to_be_bytes()).memory == [remembered(begun)]
        };
        let over = remembered(begun).at.micros() + limits::MEMORY_MICROS;
        promises.forget(at(over));
        let room = |promises: &Promises| promises.last.iter().map(HashMap::capacity).sum::<usize>();
        assert!(knows(&promises) && room(&promises) >= 50_000);
        promises.forget(at(over + 1));
        assert!(!knows(&promises) && promises.since > remembered(begun).at);
        let left = room(&promises).max(promises.accepts.capacity());
        assert!(left <= 8 * ROOM_MIN, "room for {left}");
    }

    /// `complete_at` finds an accept if and only if `complete` reports it. The test uses one key
    /// whose ballots arrive out of order, and some of whose shards are lost.
    #[test]
    fn an_accept_is_known_among_those_as_late() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        let times: Vec<u64> = (1..=300).map(|n| n * 11 % 301).collect();
        times.iter().for_each(|n| promises.accepted(promises.key(b"key"), remembered(*n)));
        (1..=300).step_by(9).for_each(|n| promises.lost(b"key", OperationId(n), at(2000)));
        let whole = state(&promises, b"key").memory;
        for n in 1..=301 {
            let mut judged = KeyState::default();
            promises.complete_at(promises.key(b"key"), remembered(n).ballot, &mut judged);
            assert_eq!(
                judged.memory.contains(&remembered(n)),
                whole.contains(&remembered(n)),
                "{n}"
            );
            assert!(judged.memory.len() <= 1, "{n}");
        }
        assert_eq!(whole.len(), 300 - 34);
    }

    /// With more accepts than fit, the drive still knows the latest ones, and treats an evicted
    /// accept as unknown instead of denying it. The test adds ten times as many accepts as fit, on
    /// about 500 keys.
    #[test]
    fn what_has_no_room_is_unknown_not_denied() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        promises.accepts_max = 2_000;
        let key = |n: u64| (n * n % 1009).to_be_bytes();
        let count = 20_000;
        (1..=count).for_each(|n| promises.accepted(promises.key(&key(n)), remembered(n)));
        assert_eq!((promises.accepts.len(), promises.since), (2_000, HybridTime::default()));
        for n in 1..=count {
            let state = state(&promises, &key(n));
            let knows = state.memory.contains(&remembered(n));
            assert_eq!(knows, n > count - 2_000, "{n}");
            // `forgot` must cover an evicted accept. Otherwise, the memory would count as complete,
            // and the drive would deny the accept.
            assert!(knows || at(n) <= state.forgot, "{n} is denied");
            assert!(n <= count - 2_000 || at(n) > state.forgot, "{n} is of the last ones");
        }
    }

    /// For a key with 1,000 accepts, only the last `MEMORY_MAX` are reported, which limits the cost
    /// of a busy key. An accept whose shard was lost is not reported.
    #[test]
    fn of_a_busy_key_the_last_accepts_are_told() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        (1..=1000).for_each(|n| promises.accepted(promises.key(b"key"), remembered(n)));
        let recalled = state(&promises, b"key");
        let last: Vec<_> = (1001 - MEMORY_MAX as u64..=1000).map(remembered).collect();
        assert_eq!((recalled.memory, recalled.forgot), (last, at(1000 - MEMORY_MAX as u64)));
        promises.lost(b"key", OperationId(900), at(2000));
        let recalled = state(&promises, b"key");
        assert!(!recalled.memory.contains(&remembered(900)) && promises.since == at(2000));
        assert!(state(&promises, b"other").memory.is_empty());
    }
}
