//! Limits on the work that policies can cause.
//!
//! Tenants write policies and anonymous clients write headers, so both sides of a comparison are
//! untrusted. Work is counted in steps of roughly a nanosecond each, and a decision that runs out
//! of steps is a denial.
//!
//! A *decision* is one permission check. Every decision has an allowance of its own, so one
//! expensive bucket policy cannot starve the other decisions of a ListBuckets request. What a
//! decision needs beyond that comes from a reserve that the whole request shares.

use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Steps that every decision has. Ten ordinary policies need less than a thousand.
const DECISION_STEPS_FREE: usize = 32 << 10;

/// The most steps of one decision. This is enough to check a 1,024-byte object key against a
/// maximum-size identity policy, unless most of its patterns search the whole key.
pub const DECISION_STEPS_MAX: usize = 2 << 20;

/// Steps that the decisions of one request share, on top of their own allowances.
pub const REQUEST_STEPS_MAX: usize = 16 << 20;

/// The reserve of steps of one request.
#[derive(Debug, Default)]
pub struct Budget {
    spent: AtomicUsize,
}

impl Budget {
    /// Starts to count the steps of one decision.
    pub(crate) fn meter(&self) -> StepMeter {
        let reserve = REQUEST_STEPS_MAX.saturating_sub(self.spent());
        StepMeter {
            used: Cell::new(0),
            limit: DECISION_STEPS_MAX.min(DECISION_STEPS_FREE + reserve),
        }
    }

    /// Charges a finished decision to the reserve.
    pub(crate) fn charge(&self, meter: &StepMeter) {
        let steps = meter.used().min(meter.limit).saturating_sub(DECISION_STEPS_FREE);
        if steps > 0 {
            self.spent.fetch_add(steps, Ordering::Relaxed);
        }
    }

    /// Steps taken from the reserve so far.
    #[must_use]
    pub fn spent(&self) -> usize {
        self.spent.load(Ordering::Relaxed)
    }
}

/// Counts the steps of one decision.
///
/// Once the meter is exhausted, patterns report a match, so that the loops over them end at once.
/// The caller must check [`Self::is_exhausted`] before it uses a result.
pub(crate) struct StepMeter {
    used: Cell<usize>,
    limit: usize,
}

impl StepMeter {
    /// For comparisons with short, trusted texts.
    pub(crate) const fn unlimited() -> Self {
        Self { used: Cell::new(0), limit: usize::MAX }
    }

    /// Counts work that is about to be done, and returns whether it exceeds the limit.
    pub fn exceeds(&self, steps: usize) -> bool {
        self.used.set(self.used.get().saturating_add(steps));
        self.is_exhausted()
    }

    pub fn is_exhausted(&self) -> bool {
        self.used.get() > self.limit
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }
}
