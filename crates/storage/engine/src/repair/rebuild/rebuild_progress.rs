//! [`RebuildProgress`]: what a rebuild has done so far, and how operators see it.
//!
//! The *proof* is the last pass of a rebuild, which compares all registers again.

use holdfast_types::view::{DegradedVersionView, RebuildView};

use super::plan::{COMPARE_WORK, RangeTally, RebuildPass, RebuildPlan};

/// The most incomplete versions that a proof lists. Further ones are only counted.
const SHORT_MAX: usize = 100;

#[derive(Default)]
pub(super) struct RebuildProgress {
    pub(super) tally: RangeTally,
    /// `None` until the first pass starts.
    pass: Option<RebuildPass>,
    registers: u64,
    /// The estimated work of all passes.
    work: u64,
    /// The time and the counters from which rates are measured.
    start: Option<(u64, RangeTally)>,
    /// The versions that the proof has found on all drives.
    whole: u64,
    short_count: u64,
    short: Vec<DegradedVersionView>,
}

impl RebuildProgress {
    /// Starts measuring progress on `plan`. `tally` is the work that is already done.
    pub(super) const fn start(&mut self, plan: &RebuildPlan, tally: RangeTally, now: u64) {
        self.registers = plan.registers;
        self.work = plan.work + 2 * COMPARE_WORK * plan.registers;
        self.tally = tally;
        self.start = Some((now, tally));
    }

    pub(super) fn begin_pass(&mut self, pass: RebuildPass) {
        self.pass = Some(pass);
        self.tally.seen = 0;
        self.whole = 0;
        self.short_count = 0;
        self.short.clear();
    }

    /// Counts a version in the proof. `short` describes the version if some drives lack it.
    pub(super) fn count_version(&mut self, short: Option<DegradedVersionView>) {
        let Some(short) = short else {
            self.whole += 1;
            return;
        };
        self.short_count += 1;
        if self.short.len() < SHORT_MAX {
            self.short.push(short);
        }
    }

    pub(super) fn show(&self, view: &mut RebuildView, now: u64) {
        let phase = match self.pass {
            None => "starting",
            Some(RebuildPass::Urgent) => "urgent",
            Some(RebuildPass::All) => "all",
            Some(RebuildPass::Proof) => "proof",
        };
        phase.clone_into(&mut view.phase);
        view.seen = self.tally.seen;
        view.registers = self.registers.max(view.seen);
        view.restored = self.tally.restored;
        view.bytes = self.tally.bytes;
        view.whole = self.whole;
        view.short_count = self.short_count;
        view.versions = self.whole + self.short_count;
        view.short.clone_from(&self.short);
        view.progressed(now);
        let Some((since, before)) = self.start else { return };
        let micros = u128::from(now.saturating_sub(since).max(1));
        let bytes = u128::from(self.tally.bytes.saturating_sub(before.bytes));
        view.rate = (bytes * 1_000_000 / micros) as u64;
        // The proof is the last pass, so the view's own estimate for it is the time to completion.
        if self.pass != Some(RebuildPass::Proof) {
            let done = u128::from(self.tally.work.saturating_sub(before.work));
            let left = u128::from(self.work.saturating_sub(self.tally.work));
            // Give no estimate before any bytes were restored, because comparing indexes says
            // little about the speed of restoring.
            let micros_left = (micros * left).checked_div(done).filter(|_| bytes > 0);
            view.seconds_left = micros_left.map(|it| it.div_ceil(1_000_000) as u64);
        }
    }
}
