//! [`Promises`]: what a restart forgets, which is promises and the memory of accepted operations. The promise ceiling and
//! `since` make forgetting safe.

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_register::{KeyState, Remembered, state::MEMORY_MAX};
use holdfast_types::{Ballot, HybridTime, OperationId, limits};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{id_map::IdMap, pieces::Pieces};

/// Promises kept by key; beyond them all become a floor for the whole drive. Bounds memory at some
/// 20 MB; promises that led to an Accept are not kept, so only abandoned writes count.
const PROMISES_MAX: usize = 100_000;

/// Accepts remembered unless the node says otherwise, whatever their keys' lengths: some 70 MB. A fast drive takes more in the time they are to be
/// remembered for; the oldest are forgotten then, and the drive says "unknown" of operations as old as these, where their
/// keys' names fall together. Who asks does so within seconds: of these it still knows.
pub(crate) const REMEMBERED_MAX: usize = 400_000;

/// Groups of keys by what was forgotten before its time.
const GROUPS: usize = 4096;

/// Parts of the table of keys. It has some million: one that is full grows alone, for requests wait meanwhile.
const PARTS: usize = 256;

/// Accepts for which there is always room.
const ROOM_MIN: usize = 1024;

/// Accepts forgotten at once when their time is over: a few milliseconds.
const FORGOTTEN_AT_ONCE: usize = 50_000;

/// Promises and memory.
pub(crate) struct Promises {
    /// Everything is promised at least here.
    pub floor: Ballot,
    /// Since when the memory is complete, but for what `forgot` tells.
    pub since: HybridTime,
    promises: HashMap<Bytes, Ballot>,
    /// Accepts remembered, oldest first, numbered from `first` on.
    accepts: Pieces<Accepted>,
    first: u64,
    /// The number of each key's last accept.
    last: Vec<IdMap<u128, u64>>,
    /// By group of keys: the latest ballot time that was forgotten before its time. Empty when none was.
    forgot: Vec<HybridTime>,
    accepts_max: usize,
    seed: u64,
}

/// An accept of a key.
struct Accepted {
    /// The checksum of its name: names are long.
    key: u128,
    /// The number of the one before it; that may be forgotten, and there need be none.
    previous: Option<u64>,
    /// The latest ballot time of those before it.
    before: HybridTime,
    /// `None`: its shard was lost.
    what: Option<Remembered>,
}

impl Accepted {
    /// The latest ballot time of this one and those before it.
    fn latest(&self) -> HybridTime {
        self.what.map_or(self.before, |what| what.ballot.time.max(self.before))
    }
}

impl Promises {
    /// The same of a drive that has not accepted anything before.
    pub(crate) fn since_ever(mut self) -> Self {
        self.since = HybridTime::default();
        self
    }

    pub fn new(floor: Ballot, since: HybridTime) -> Self {
        Self {
            floor,
            since,
            promises: HashMap::new(),
            accepts: Pieces::new(),
            first: 0,
            last: vec![IdMap::default(); PARTS],
            forgot: Vec::new(),
            accepts_max: REMEMBERED_MAX,
            // So that nobody chooses names whose checksums are alike.
            seed: since.0,
        }
    }

    /// With room for so many accepts.
    pub(crate) fn remembering(self, accepts_max: usize) -> Self {
        Self { accepts_max: accepts_max.max(ROOM_MIN), ..self }
    }

    /// The highest ballot promised for any key.
    pub fn highest(&self) -> Ballot {
        self.promises.values().copied().max().unwrap_or_default().max(self.floor)
    }

    /// Adds a key's promise to its state, and its last accepts with ballots from `since` on.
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

    /// Adds only what an Accept at `ballot` is judged by: whether it was taken before. Few of a busy key's accepts are as late
    /// as a new one, so few are looked at.
    pub(crate) fn complete_at(&self, key: &[u8], ballot: Ballot, state: &mut KeyState) {
        state.promise = self.promises.get(key).copied().unwrap_or_default();
        let recalled = self.accepts_of(self.id(key)).take(MEMORY_MAX);
        let late = recalled.take_while(|accepted| accepted.latest() >= ballot.time);
        state.memory = late
            .filter_map(|accepted| accepted.what)
            .filter(|what| what.ballot == ballot)
            .collect();
    }

    fn id(&self, key: &[u8]) -> u128 {
        xxh3_128_with_seed(key, self.seed)
    }

    fn accept(&self, number: u64) -> Option<&Accepted> {
        self.accepts.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }

    /// What is remembered of a key, newest first.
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

    /// Remembers an accepted operation. A promise at or below its ballot is kept by the entry.
    pub fn accepted(&mut self, key: &[u8], what: Remembered) {
        if self.promises.get(key).is_some_and(|promise| *promise <= what.ballot) {
            self.promises.remove(key);
        }
        if self.accepts.len() >= self.accepts_max
            && let Some(oldest) = self.forget_oldest()
        {
            // Not for all keys by `since`: that lets no operation be judged until clocks cannot differ by as much as it is old.
            self.forgot.resize(GROUPS, HybridTime::default());
            let forgot = &mut self.forgot[group(oldest.key)];
            *forgot = oldest.latest().max(*forgot);
        }
        let key = self.id(key);
        let number = self.first + self.accepts.len() as u64;
        let previous = self.last[part(key)].insert(key, number);
        let before = previous.and_then(|number| self.accept(number)).map(Accepted::latest);
        let before = before.unwrap_or_default();
        self.accepts.push(Accepted { key, previous, before, what: Some(what) });
        assert!(self.accepts.len() <= self.accepts_max, "the memory has its bound");
    }

    /// Forgets that an operation was accepted, for its shard was lost before it was settled (INV-REG-4): from
    /// `now` on the memory is complete again.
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

    /// Forgets all that was accepted: from `now` on the memory is complete again.
    pub(crate) fn forget_all(&mut self, now: HybridTime) {
        self.since = self.since.max(now);
        self.first += self.accepts.len() as u64;
        self.accepts = Pieces::new();
        self.last.iter_mut().for_each(HashMap::clear);
    }

    /// Forgets what is too old.
    pub fn forget(&mut self, now: HybridTime) {
        let horizon = HybridTime::from_micros(now.micros().saturating_sub(limits::MEMORY_MICROS));
        for _ in 0..FORGOTTEN_AT_ONCE {
            // One whose shard was lost has no time of its own any more: the next one tells.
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

    /// After a burst the tables would stay as long as its memory was.
    fn give_back(&mut self) {
        for last in &mut self.last {
            let left = last.len().max(ROOM_MIN / PARTS);
            if last.capacity() > 8 * left {
                last.shrink_to(2 * left);
            }
        }
    }
}

/// The part of the table that a key is in.
const fn part(key: u128) -> usize {
    key as usize % PARTS
}

/// The group of a key.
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
        (1..=1000).chain([7, 1001]).for_each(|n| promises.accepted(b"key", remembered(n)));
        let mut state = KeyState::default();
        promises.complete(b"key", at(999), &mut state);
        assert_eq!(state.memory, [999, 1000, 1001].map(remembered));
        assert!(state.forgot < at(999));
    }

    /// Goal: what was accepted is remembered for its time, and the room for it is given back afterwards. Method: a burst of
    /// keys, looked at within the time and behind it.
    #[test]
    fn room_for_a_burst_is_given_back() {
        let begun = 1_000_000;
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        (0..50_000_u32).for_each(|n| promises.accepted(&n.to_be_bytes(), remembered(begun)));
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

    /// Goal: an Accept is judged by all that matters to it. Method: accepts of one key whose ballots do not come in order, some of
    /// them lost; each, and one that never was, beside the whole memory.
    #[test]
    fn an_accept_is_known_among_those_as_late() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        let times: Vec<u64> = (1..=300).map(|n| n * 11 % 301).collect();
        times.iter().for_each(|n| promises.accepted(b"key", remembered(*n)));
        (1..=300).step_by(9).for_each(|n| promises.lost(b"key", OperationId(n), at(2000)));
        let whole = state(&promises, b"key").memory;
        for n in 1..=301 {
            let mut judged = KeyState::default();
            promises.complete_at(b"key", remembered(n).ballot, &mut judged);
            assert_eq!(
                judged.memory.contains(&remembered(n)),
                whole.contains(&remembered(n)),
                "{n}"
            );
            assert!(judged.memory.len() <= 1, "{n}");
        }
        assert_eq!(whole.len(), 300 - 34);
    }

    /// Goal: with more accepts than there is memory for, a drive still knows of the last ones that it knows all about their keys,
    /// and of none that was forgotten that it never was. Method: ten times as many as fit, on some thousand keys; each key's
    /// memory, with what it says it forgot, beside all there was.
    #[test]
    fn what_has_no_room_is_unknown_not_denied() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        promises.accepts_max = 2_000;
        let key = |n: u64| (n * n % 1009).to_be_bytes();
        let count = 20_000;
        (1..=count).for_each(|n| promises.accepted(&key(n), remembered(n)));
        assert_eq!((promises.accepts.len(), promises.since), (2_000, HybridTime::default()));
        for n in 1..=count {
            let state = state(&promises, &key(n));
            let knows = state.memory.contains(&remembered(n));
            assert_eq!(knows, n > count - 2_000, "{n}");
            // Asked since its ballot: a memory without it would deny it, were it called complete.
            assert!(knows || at(n) <= state.forgot, "{n} is denied");
            assert!(n <= count - 2_000 || at(n) > state.forgot, "{n} is of the last ones");
        }
    }

    /// Goal: a key that is written all the time costs its writers no more than others, and what was lost is not vouched for.
    /// Method: a thousand accepts of one key.
    #[test]
    fn of_a_busy_key_the_last_accepts_are_told() {
        let mut promises = Promises::new(Ballot::default(), HybridTime::default());
        (1..=1000).for_each(|n| promises.accepted(b"key", remembered(n)));
        let recalled = state(&promises, b"key");
        let last: Vec<_> = (1001 - MEMORY_MAX as u64..=1000).map(remembered).collect();
        assert_eq!((recalled.memory, recalled.forgot), (last, at(1000 - MEMORY_MAX as u64)));
        promises.lost(b"key", OperationId(900), at(2000));
        let recalled = state(&promises, b"key");
        assert!(!recalled.memory.contains(&remembered(900)) && promises.since == at(2000));
        assert!(state(&promises, b"other").memory.is_empty());
    }
}
