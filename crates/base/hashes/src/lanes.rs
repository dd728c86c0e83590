//! The number of lanes that the processor hashes at once.

/// Bytes of a block.
pub const BLOCK_BYTES: usize = 64;

/// The number of lanes that the processor hashes at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Width {
    /// One lane after the other.
    One,
    /// Two lanes in turns.
    Two,
    /// Eight lanes.
    Eight,
    /// Sixteen lanes.
    Sixteen,
}

impl Width {
    /// The widest that this processor has.
    #[must_use]
    pub(crate) fn detect() -> Self {
        #[cfg(target_arch = "x86_64")]
        {
            if is_x86_feature_detected!("avx512f") {
                return Self::Sixteen;
            }
            if is_x86_feature_detected!("avx2") {
                return Self::Eight;
            }
        }
        #[cfg(target_arch = "aarch64")]
        if std::arch::is_aarch64_feature_detected!("neon") {
            return Self::Sixteen;
        }
        Self::One
    }

    /// Lanes of one call.
    #[must_use]
    pub const fn lanes(self) -> usize {
        match self {
            Self::One => 1,
            Self::Two => 2,
            Self::Eight => 8,
            Self::Sixteen => 16,
        }
    }

    /// Checks a call: a chain for each lane, no more lanes than there are, and each lane long enough.
    pub(crate) fn check<C>(self, chains: &[C], lanes: &[&[u8]], blocks: usize) {
        assert!(chains.len() == lanes.len() && lanes.len() <= self.lanes());
        assert!(lanes.iter().all(|lane| lane.len() >= blocks * BLOCK_BYTES));
    }
}

/// `N` lanes. The first one takes the place of those that are missing.
#[inline(always)]
pub(crate) fn filled<'l, const N: usize>(lanes: &[&'l [u8]]) -> [&'l [u8]; N] {
    assert!(!lanes.is_empty() && lanes.len() <= N);
    std::array::from_fn(|lane| lanes[if lane < lanes.len() { lane } else { 0 }])
}

/// Chaining values as columns: each word of all lanes side by side.
#[inline(always)]
pub(crate) fn columns<const N: usize, const W: usize>(chains: &[[u32; W]]) -> [[u32; N]; W] {
    let mut columns = [[0; N]; W];
    for (lane, chain) in chains.iter().enumerate() {
        (0..W).for_each(|word| columns[word][lane] = chain[word]);
    }
    columns
}

/// Columns as chaining values again.
#[inline(always)]
pub(crate) fn put_back<const N: usize, const W: usize>(
    columns: &[[u32; N]; W],
    chains: &mut [[u32; W]],
) {
    for (lane, chain) in chains.iter_mut().enumerate() {
        (0..W).for_each(|word| chain[word] = columns[word][lane]);
    }
}
