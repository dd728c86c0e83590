//! [`BallotBounds`]: the highest ballot that a key may hold in its older versions.
//!
//! A drive refuses ballots below the highest one that it accepted for a key (INV-REG-2), but it
//! reads only the key's newest versions. The write that created an older version has a lower ballot
//! than the newest versions, so it can be ignored. A later write to an older version, such as its
//! deletion, can have the key's highest ballot, so such writes are tracked here (INV-VERSION-4).

use std::{collections::HashMap, mem};

use holdfast_register::KeyState;
use holdfast_types::{Ballot, VersionId};
use xxhash_rust::xxh3::xxh3_64;

/// The number of keys in each of the two maps, `newer` and `older`. Both together take about 6 MB.
const KEYS_MAX: usize = 50_000;

/// Ballots of the writes to existing versions.
pub(crate) struct BallotBounds {
    /// The minimum bound of every key that has versions. It covers the writes that were evicted
    /// from `older`, and the writes from before the drive opened.
    floor: Ballot,
    /// The bounds of recently written keys, by the hash of the encoded key. A hash collision can
    /// only raise a bound.
    newer: HashMap<u64, Ballot>,
    older: HashMap<u64, Ballot>,
    /// The last batch that raised a bound.
    basis: u64,
}

impl BallotBounds {
    /// The bounds of a drive that has accepted nothing above `highest`.
    pub fn new(highest: Ballot) -> Self {
        Self { floor: highest, newer: HashMap::new(), older: HashMap::new(), basis: 0 }
    }

    /// Notes that an entry was stored under `ballot` in `batch`.
    pub fn note(&mut self, key: &[u8], version: VersionId, ballot: Ballot, batch: u64) {
        if version.is_null() || version == VersionId::of(ballot) {
            return;
        }
        if self.newer.len() >= KEYS_MAX {
            let forgotten = mem::replace(&mut self.older, mem::take(&mut self.newer));
            self.floor = forgotten.into_values().fold(self.floor, Ballot::max);
        }
        let bound = self.newer.entry(xxh3_64(key)).or_default();
        *bound = ballot.max(*bound);
        self.basis = self.basis.max(batch);
    }

    /// Raises the promise in `state` to the key's bound, if the key has versions. Returns the batch
    /// that a reply with this bound must wait for.
    pub fn apply(&self, key: &[u8], state: &mut KeyState) -> u64 {
        if state.registers.last().is_none_or(|(version, _)| version.is_null()) {
            return 0;
        }
        let hash = xxh3_64(key);
        let known = [&self.newer, &self.older].into_iter().filter_map(|keys| keys.get(&hash));
        let bound = known.copied().max();
        state.promise = state.promise.max(self.floor).max(bound.unwrap_or_default());
        bound.map_or(0, |_| self.basis)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_register::RegisterState;
    use holdfast_types::HybridTime;

    use super::*;

    /// A key's bound never falls when the key is forgotten, and recent writes do not affect other
    /// keys. The test writes to more keys than `newer` and `older` hold together.
    #[test]
    fn forgotten_keys_are_covered_by_the_floor() {
        let ballot = |n: usize| Ballot { time: HybridTime(n as u64), ..Ballot::ZERO };
        let count = 3 * KEYS_MAX;
        let mut bounds = BallotBounds::new(Ballot::ZERO);
        (1..=count).for_each(|n| bounds.note(&n.to_be_bytes(), VersionId(1), ballot(n), 1));
        let bound = |n: usize| {
            let mut state = KeyState::default();
            state.registers.insert(VersionId(1), RegisterState::default());
            bounds.apply(&n.to_be_bytes(), &mut state);
            state.promise
        };
        assert!((1..=count).all(|n| bound(n) == ballot(n.max(KEYS_MAX))));
        assert_eq!(bound(0), ballot(KEYS_MAX));
    }
}
