//! [`UsedIds`]: the remote objects that the versions of a bucket use, in bounded memory.
//!
//! It holds the random halves of their IDs, by which a tier sorts its listing. If there are too
//! many, it keeps a range of them, and the check reads the bucket again for the next range.

/// The nonces from a given one on, as many as fit.
pub(crate) struct UsedIds {
    start: u64,
    /// The start of the next range, if the nonces did not fit.
    pub(crate) end: Option<u64>,
    capacity: usize,
    nonces: Vec<u64>,
    /// For each nonce, whether the tier has listed it. Empty until [`Self::finish`].
    listed: Vec<bool>,
}

impl UsedIds {
    pub(crate) const fn new(start: u64, capacity: usize) -> Self {
        Self { start, end: None, capacity, nonces: Vec::new(), listed: Vec::new() }
    }

    pub(crate) fn covers(&self, nonce: u64) -> bool {
        nonce >= self.start && self.end.is_none_or(|end| nonce < end)
    }

    pub(crate) fn add(&mut self, nonce: u64) {
        if self.covers(nonce) {
            self.nonces.push(nonce);
        }
        if self.nonces.len() == self.capacity {
            let end = *self.nonces.select_nth_unstable(self.capacity / 4 * 3).1;
            self.nonces.retain(|nonce| *nonce < end);
            self.end = Some(end);
        }
    }

    /// Ends the adding.
    pub(crate) fn finish(&mut self) {
        self.nonces.sort_unstable();
        self.nonces.dedup();
        self.listed = vec![false; self.nonces.len()];
    }

    /// Returns whether a version uses `nonce`, and notes whether the tier has that object.
    pub(crate) fn visit(&mut self, nonce: u64, is_listed: bool) -> bool {
        self.nonces.binary_search(&nonce).map(|at| self.listed[at] |= is_listed).is_ok()
    }

    pub(crate) fn has_unlisted(&self) -> bool {
        self.listed.contains(&false)
    }

    pub(crate) fn is_unlisted(&self, nonce: u64) -> bool {
        self.nonces.binary_search(&nonce).is_ok_and(|at| !self.listed[at])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A used object that no range shows as used would be marked for deletion.
    #[test]
    fn every_nonce_is_in_exactly_one_range() {
        let nonces: Vec<u64> =
            (0..100_u64).map(|it| it.wrapping_mul(0x9e37_79b9_7f4a_7c15)).collect();
        let mut found = Vec::new();
        let mut ranges = 0;
        let mut start = Some(0);
        while let Some(first) = start {
            let mut used = UsedIds::new(first, 16);
            nonces.iter().for_each(|nonce| used.add(*nonce));
            used.finish();
            assert!(used.nonces.len() < 16 && used.has_unlisted());
            for nonce in &nonces {
                assert_eq!(used.visit(*nonce, true), used.covers(*nonce));
                found.extend(used.covers(*nonce).then_some(*nonce));
            }
            assert!(!used.has_unlisted());
            (start, ranges) = (used.end, ranges + 1);
        }
        assert_eq!(found.len(), nonces.len());
        assert!(ranges <= 100 / 12 + 1, "{ranges}");
    }
}
