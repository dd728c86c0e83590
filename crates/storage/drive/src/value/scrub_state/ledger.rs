//! [`Ledger`]: the shards that a scrub pass has yet to read (INV-SCRUB-1).

use bytes::Bytes;
use holdfast_drive_api::scrub::ShardCount;

use crate::value::LOCATION_SPACE;

/// Counts the shards that a pass still *owes*, that is, has yet to read. Every change of a shard
/// location is reported here, so the count is exact unless a sorted run is corrupt.
///
/// ```text
/// locations by key:   covered   |  current step  |  owed
///                             from             ahead
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ledger {
    from: Bytes,
    ahead: Bytes,
    step: ShardCount,
    owed: ShardCount,
}

impl Ledger {
    /// Starts a pass that owes all `live` shards.
    #[must_use]
    pub fn begin(live: ShardCount) -> Self {
        let from = Bytes::from_static(&[LOCATION_SPACE]);
        Self { ahead: from.clone(), from, step: ShardCount::default(), owed: live }
    }

    /// Resumes a pass at `from`, with no step in progress.
    pub(crate) fn at(from: Bytes, owed: ShardCount) -> Self {
        Self { ahead: from.clone(), from, step: ShardCount::default(), owed }
    }

    /// The key of the first location that is not covered yet.
    #[must_use]
    pub const fn from(&self) -> &Bytes {
        &self.from
    }

    /// The shards that are not covered yet, including those of the current step.
    #[must_use]
    pub const fn owed(&self) -> ShardCount {
        let mut all = self.owed;
        all.add(self.step);
        all
    }

    /// Records that a shard location was added.
    pub(crate) fn location_added(&mut self, key: &[u8], bytes: u64) {
        if key >= &self.ahead[..] {
            self.owed.add(ShardCount::one(bytes));
        } else if key >= &self.from[..] {
            self.step.add(ShardCount::one(bytes));
        }
    }

    /// Records that a shard location was removed.
    pub(crate) fn location_removed(&mut self, key: &[u8], bytes: u64) {
        if key >= &self.ahead[..] {
            self.owed.take(ShardCount::one(bytes));
        } else if key >= &self.from[..] {
            self.step.take(ShardCount::one(bytes));
        }
    }

    /// Starts a step over the locations up to `to`. `taken` counts the shards found there.
    ///
    /// # Panics
    /// If a step is in progress.
    pub fn step(&mut self, to: Bytes, taken: ShardCount) {
        assert!(
            self.from == self.ahead && to >= self.ahead,
            "scrub steps run one at a time and never move back"
        );
        self.ahead = to;
        self.owed.take(taken);
        self.step = taken;
    }

    /// Completes the step. Shards that were added to its range meanwhile count as covered.
    pub fn close(&mut self) {
        self.from = self.ahead.clone();
        self.step = ShardCount::default();
    }

    /// Abandons the step, so that its shards are owed again.
    pub fn reopen(&mut self) {
        self.ahead = self.from.clone();
        self.owed.add(std::mem::take(&mut self.step));
    }

    /// The state to resume from after a restart, which repeats the current step.
    #[must_use]
    pub(crate) fn at_restart(&self) -> Self {
        let mut settled = self.clone();
        settled.reopen();
        settled
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::codec::{Reader, Writer};

    use super::*;
    use crate::value::scrub_state::{LOCATIONS_END, ScrubState};

    fn key(n: u8) -> Bytes {
        Bytes::copy_from_slice(&[LOCATION_SPACE, n])
    }

    /// At its end, a pass owes exactly the live locations that it skipped, even if locations were
    /// added and removed meanwhile (INV-SCRUB-1).
    ///
    /// The test changes locations at random between the steps of a pass, which skips some of them
    /// in every second round. The state for a restart is checked too.
    #[test]
    fn what_is_passed_by_is_owed() {
        let mut state = 7_u64;
        let mut draw = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        for round in 0..2_000 {
            let mut live: std::collections::BTreeMap<Bytes, u64> =
                std::collections::BTreeMap::new();
            for _ in 0..draw(20) {
                live.insert(key(draw(64) as u8), 1 + draw(100));
            }
            let mut owed = ShardCount::default();
            live.values().for_each(|bytes| owed.add(ShardCount::one(*bytes)));
            let mut ledger = Ledger::begin(owed);
            let mut skipped = std::collections::BTreeMap::new();
            while ledger.from()[..] < LOCATIONS_END[..] {
                let from = ledger.from().clone();
                let to =
                    key((from.get(1).copied().unwrap_or(0)).saturating_add(1 + draw(20) as u8));
                let to = if to[1] >= 64 { Bytes::from_static(&LOCATIONS_END) } else { to };
                let mut taken = ShardCount::default();
                for (key, bytes) in live.range(from..to.clone()) {
                    if round % 2 == 1 && draw(4) == 0 {
                        skipped.insert(key.clone(), *bytes);
                    } else {
                        taken.add(ShardCount::one(*bytes));
                    }
                }
                let whole: u64 =
                    live.range(ledger.from().clone()..to.clone()).map(|(_, b)| b).sum();
                ledger.step(to, taken);
                assert!(whole >= taken.bytes);
                for _ in 0..draw(4) {
                    let at = key(draw(64) as u8);
                    match live.remove(&at) {
                        // Skipped locations are never removed, because the ledger cannot tell the
                        // removal of a skipped location from that of one that was read.
                        Some(bytes) if !skipped.contains_key(&at) => {
                            ledger.location_removed(&at, bytes);
                        }
                        Some(bytes) => drop(live.insert(at, bytes)),
                        None => {
                            ledger.location_added(&at, 5);
                            live.insert(at, 5);
                        }
                    }
                }
                if draw(5) == 0 {
                    let mut out = Writer::new();
                    let book = ScrubState { ledger: ledger.clone(), ..ScrubState::default() };
                    book.encode(&mut out);
                    let back = ScrubState::decode(&mut Reader::new(&out.into_bytes())).unwrap();
                    assert_eq!(back, book.at_restart());
                    assert_eq!(back.ledger.owed(), ledger.owed());
                }
                ledger.close();
            }
            let mut missed = ShardCount::default();
            skipped.values().for_each(|bytes| missed.add(ShardCount::one(*bytes)));
            assert_eq!(ledger.owed(), missed, "round {round}");
        }
    }
}
