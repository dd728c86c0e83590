//! The number of lanes that the processor hashes at once, and helpers that arrange lanes for vector
//! registers.
//!
//! A *lane* is one of the streams that are hashed together. Its *chaining value* is the state of
//! its hash between two blocks.

/// The size of a block of MD5 and SHA-256.
pub const BLOCK_BYTES: usize = 64;

/// The number of lanes that the processor hashes at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Width {
    /// One lane after the other.
    One,
    /// Two lanes, with their instructions interleaved.
    Two,
    /// Eight lanes.
    Eight,
    /// Sixteen lanes.
    Sixteen,
}

impl Width {
    /// The largest width that this processor's vector instructions support.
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

    /// The most lanes that one call can hash.
    #[must_use]
    pub const fn lanes(self) -> usize {
        match self {
            Self::One => 1,
            Self::Two => 2,
            Self::Eight => 8,
            Self::Sixteen => 16,
        }
    }

    /// Asserts that each lane has a chaining value and at least `blocks` blocks, and that the lanes
    /// fit this width.
    pub(crate) fn check<C>(self, chains: &[C], lanes: &[&[u8]], blocks: usize) {
        assert!(chains.len() == lanes.len() && lanes.len() <= self.lanes());
        assert!(lanes.iter().all(|lane| lane.len() >= blocks * BLOCK_BYTES));
    }
}

/// Pads `lanes` to `N` lanes by repeating the first one.
#[inline(always)]
pub(crate) fn filled<'l, const N: usize>(lanes: &[&'l [u8]]) -> [&'l [u8]; N] {
    assert!(!lanes.is_empty() && lanes.len() <= N);
    std::array::from_fn(|lane| lanes[if lane < lanes.len() { lane } else { 0 }])
}

/// Transposes chaining values into columns. A column has the same word of every lane.
#[inline(always)]
pub(crate) fn columns<const N: usize, const W: usize>(chains: &[[u32; W]]) -> [[u32; N]; W] {
    let mut columns = [[0; N]; W];
    for (lane, chain) in chains.iter().enumerate() {
        (0..W).for_each(|word| columns[word][lane] = chain[word]);
    }
    columns
}

/// The inverse of [`columns`]. The words of padding lanes are discarded.
#[inline(always)]
pub(crate) fn store_columns<const N: usize, const W: usize>(
    columns: &[[u32; N]; W],
    chains: &mut [[u32; W]],
) {
    for (lane, chain) in chains.iter_mut().enumerate() {
        (0..W).for_each(|word| chain[word] = columns[word][lane]);
    }
}
