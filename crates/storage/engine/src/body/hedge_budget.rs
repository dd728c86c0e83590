//! [`HedgeBudget`] limits *hedged* reads: the extra blocks that are read because others are
//! slightly late. On busy nodes many blocks are late, and reading more would delay them further.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// One extra block is allowed for this many ordinary ones, which is 5 %.
const BLOCKS_PER_HEDGE: u64 = 20;

/// The extra blocks that may be read in a burst: a few stripes.
const BURST_BLOCKS: u64 = 64;

/// The budget of one erasure set.
#[derive(Default)]
pub(crate) struct HedgeBudget {
    /// How many more ordinary blocks must be read to make up for the hedges so far.
    debt: AtomicU64,
    /// When the drive in each slot last delivered a block, in microseconds on the monotonic clock.
    delivered_at: [AtomicU64; 16],
}

impl HedgeBudget {
    /// Reduces the debt after `blocks` ordinary blocks were read. If there is no debt, this does
    /// not write to shared memory.
    pub(super) fn earn(&self, blocks: u64) {
        let repay = |debt: u64| (debt > 0).then(|| debt.saturating_sub(blocks));
        let _ = self.debt.fetch_update(Relaxed, Relaxed, repay);
    }

    pub(super) fn record_delivery(&self, slot: usize, now_micros: u64) {
        self.delivered_at[slot].store(now_micros, Relaxed);
    }

    /// Whether the drive in `slot` has delivered a block to any GET since `micros`.
    pub(super) fn has_delivered_since(&self, slot: usize, micros: u64) -> bool {
        self.delivered_at[slot].load(Relaxed) > micros
    }

    /// Pays for extra blocks, if the budget is not used up.
    pub(super) fn try_spend(&self, blocks: u64) -> bool {
        let borrow = |debt: u64| {
            (debt < BURST_BLOCKS * BLOCKS_PER_HEDGE).then_some(debt + blocks * BLOCKS_PER_HEDGE)
        };
        self.debt.fetch_update(Relaxed, Relaxed, borrow).is_ok()
    }
}
