//! A comparison: one pass over the indexes of a set's drives, from its stored position.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{self, Either},
    stream,
};
use holdfast_drive_api::Gap;
use holdfast_engine_api::StoreError;
use holdfast_register::{HolderMask, ShardStatus};
use parking_lot::Mutex;

use crate::{
    background::{COMPARISON, isolate},
    repair::{
        compare::{ComparedRegister, IndexMerge},
        comparison_record::{ComparisonRecord, PassRecord},
        quarantine::Quarantine,
        rebuild::display_name,
        stamps::StampCache,
        throttle::Throttle,
    },
    set::Set,
};

use super::{
    check::{CheckResult, Outcome, RegisterCheck, Trigger},
    sample::{SampleResult, ShardSampler},
    suspects::{follow_scrubs, scrubbed_since},
};

/// How often the position is stored. A restart repeats about this much work.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// If nothing in a page was healed, the pass rests this many times as long as the page took.
const REST_FACTOR: u32 = 4;

/// The longest time that a pass rests, because a page can take very long if a drive hangs.
const REST_MAX: Duration = Duration::from_secs(10);

/// An error message is truncated to this many characters, to keep the stored record small.
const ERROR_CHARS_MAX: usize = 500;

pub(super) struct ComparisonPass<'a> {
    pub(super) set: &'a Set,
    pub(super) quarantine: &'a Quarantine,
    pub(super) throttle: &'a Arc<Throttle>,
    pub(super) progress: Mutex<PassRecord>,
}

/// The slots whose drives are offline or being rebuilt.
pub(super) fn unusable_slots(set: &Set) -> Vec<usize> {
    let drives = &set.drives;
    let slots = 0..usize::from(drives.n());
    slots.filter(|slot| drives.health.is_down(*slot) || drives.slot(*slot).rebuilding).collect()
}

impl ComparisonPass<'_> {
    /// Works until the pass is finished, or another node has taken it over.
    pub(super) async fn run(&self) -> Result<(), StoreError> {
        let mut scan = pin!(self.scan());
        let scanned = loop {
            if let Ok(scanned) = tokio::time::timeout(SAVE_EVERY, &mut scan).await {
                break scanned;
            }
            match future::select(&mut scan, Box::pin(self.save(false))).await {
                Either::Left((scanned, saving)) => break saving.await.and(scanned),
                Either::Right((Ok(true), _)) => {}
                Either::Right((saved, _)) => return saved.map(drop),
            }
        };
        self.save(scanned.is_ok()).await?;
        scanned
    }

    /// Stores the progress. Returns whether the stored record still has a running pass of this
    /// node.
    async fn save(&self, is_finished: bool) -> Result<bool, StoreError> {
        let mut pass = {
            let mut progress = self.progress.lock();
            progress.revision += 1;
            progress.clone()
        };
        if is_finished {
            pass.totals.scrubbed_since = scrubbed_since(self.set).await;
            pass.totals.finished_at = self.set.drives.clock.wall_micros() / 1_000_000;
            tracing::info!(set = %self.set.index(), result = ?pass.totals, "compared the drives");
        }
        let is_own = |record: &ComparisonRecord| {
            record.current.as_ref().is_some_and(|it| it.totals.node == pass.totals.node)
        };
        let change = |record: &mut ComparisonRecord| match (is_own(record), is_finished) {
            (false, _) => {}
            (true, false) => record.current = Some(pass.clone()),
            (true, true) => {
                record.current = None;
                let is_continued = record.requested || !record.suspects.is_empty();
                let mut last = PassRecord { is_continued, ..pass.clone() };
                let spare = self.spare_without(record.suspect_slots());
                note_spare(&mut last, spare, spare);
                record.last = Some(last);
                if !is_continued {
                    record.reported = Default::default();
                    record.restored_floor.take_if(|_| pass.totals.drives_unseen == 0);
                }
            }
        };
        Ok(is_own(&ComparisonRecord::update(self.set, &change).await?))
    }

    async fn scan(&self) -> Result<(), StoreError> {
        let clock = &self.set.drives.clock;
        let mut sampler = ShardSampler::new(self.set);
        loop {
            self.throttle.wait_while_paused().await;
            let begun = clock.monotonic_micros();
            let (comparison, mut page) = self.list_page().await?;
            let Some(last) = page.last() else {
                note_unseen(&mut self.progress.lock(), sampler.unread_drives());
                return Ok(());
            };
            let mut next = last.key.encode_register(last.version);
            next.push(0);
            let entries = page.len() as u64;
            let samples = sampler.pick(&page);
            page.retain(|compared| !self.count_if_intact(&comparison, compared));
            let has_healed = self.check_all(page).await;
            let sampled = sampler.read(samples).await;
            self.note_samples(&sampled).await?;
            {
                let mut progress = self.progress.lock();
                progress.position = next;
                progress.totals.entries += entries;
            }
            if !has_healed {
                let took = Duration::from_micros(clock.monotonic_micros().saturating_sub(begun));
                tokio::time::sleep((took * REST_FACTOR).min(REST_MAX)).await;
            }
        }
    }

    async fn note_samples(&self, result: &SampleResult) -> Result<(), StoreError> {
        if result.corrupt > 0 {
            let seen = ComparisonRecord::read(self.set).await?;
            Box::pin(follow_scrubs(self.set, &seen, result.corrupt_slots)).await?;
        }
        let pass = &mut self.progress.lock();
        pass.totals.shards_sampled += result.shards;
        pass.totals.shards_corrupt += result.corrupt;
        let spare = self.spare_without(result.corrupt_slots);
        note_spare(pass, spare, spare);
        Ok(())
    }

    /// The number of spare shards (those beyond the number needed to read), assuming that all
    /// shards in the slots `suspects` are corrupt. The result is at least 0, because a negative
    /// number would claim that an entry is known to be unreadable.
    fn spare_without(&self, suspects: HolderMask) -> i32 {
        self.set.quorum().parity().saturating_sub(suspects.count()).into()
    }

    /// Lists the next page. Each page starts a new merge, so that a drive that has returned is
    /// included again.
    async fn list_page(&self) -> Result<(IndexMerge, Vec<ComparedRegister>), StoreError> {
        let drives = &self.set.drives;
        let first = self.progress.lock().position.clone().into();
        let mut comparison = IndexMerge::new(self.set, Gap { first, end: None });
        for slot in unusable_slots(self.set) {
            comparison.leave_out(slot, "it is offline or being rebuilt");
        }
        let page = comparison.next().await;
        let failures = comparison.failures();
        let have = drives.n() - failures.len() as u8;
        if have < drives.quorum.read() {
            return Err(drives.below_quorum(drives.quorum.read(), have, &failures));
        }
        note_unseen(&mut self.progress.lock(), comparison.incomplete_count());
        Ok((comparison, page))
    }

    /// Returns true if the indexes alone show that the register needs no check, and then records
    /// its spare shards if its head is settled.
    fn count_if_intact(&self, comparison: &IndexMerge, compared: &ComparedRegister) -> bool {
        // A write that is not settled yet is left to the resolver (see `repair::workers`).
        let Some(head) = compared.head().filter(|head| head.settled) else { return true };
        // An index covers only the first parts of a multipart object, so such an object needs a
        // check.
        let has_parts = head.data_shards > 0 && head.shard != ShardStatus::Present;
        let whole = compared.whole(head.operation);
        let lacks =
            |slot| !whole.contains(&slot) && comparison.why_not_covered(slot, compared).is_none();
        if has_parts || (0..usize::from(self.set.drives.n())).any(lacks) {
            return false;
        }
        let spare = whole.len() as i32 - i32::from(head.data_shards.max(1));
        note_spare(&mut self.progress.lock(), spare, spare);
        true
    }

    /// Returns whether any register was healed.
    async fn check_all(&self, registers: Vec<ComparedRegister>) -> bool {
        let Self { set, quarantine, throttle, .. } = *self;
        let stamps = &StampCache::default();
        let check = &RegisterCheck { set, quarantine, stamps, throttle, trigger: Trigger::Pass };
        let checks = stream::iter(registers).map(|compared| async move {
            let _turn = throttle.turn().await;
            let checking = check.run(&compared.key, compared.version);
            (isolate(&set.drives.runner, COMPARISON, checking).await, compared)
        });
        let mut checks = Box::pin(checks.buffer_unordered(throttle.width()));
        let mut has_healed = false;
        while let Some((result, compared)) = checks.next().await {
            let pass = &mut self.progress.lock();
            match result {
                Ok(None) => {}
                Ok(Some(checked)) => {
                    has_healed |= matches!(checked.outcome, Outcome::Healed | Outcome::Removed);
                    note_checked(pass, &compared, &checked);
                }
                Err(error) => {
                    note_spare(pass, compared.margin(), compared.margin());
                    note_degraded(pass, &compared, &error.to_string());
                }
            }
        }
        has_healed
    }
}

fn note_checked(pass: &mut PassRecord, compared: &ComparedRegister, checked: &CheckResult) {
    note_unseen(pass, checked.unseen);
    match &checked.outcome {
        Outcome::Intact => {}
        Outcome::Healed => pass.totals.healed += 1,
        Outcome::Removed => pass.totals.removed += 1,
        Outcome::Degraded(why) => note_degraded(pass, compared, why),
        Outcome::Unrecoverable => pass.totals.unrecoverable += 1,
    }
    let Some([before, after]) = checked.shards else { return };
    note_spare(pass, before.spare, after.spare);
    match checked.outcome {
        Outcome::Healed if checked.was_unrecorded => pass.expected.add(before.shortfall),
        // `remaining` decides which nodes have to stay up, so it omits versions that are unreadable
        // anyway.
        Outcome::Degraded(_) if after.spare + i32::from(checked.unseen) >= 0 => {
            pass.remaining.add(after.shortfall);
        }
        _ => {}
    }
}

fn note_degraded(pass: &mut PassRecord, compared: &ComparedRegister, why: &str) {
    pass.totals.degraded += 1;
    let error = format!("{}: {why}", display_name(&compared.key));
    pass.totals.error = error.chars().take(ERROR_CHARS_MAX).collect();
}

fn note_spare(pass: &mut PassRecord, before: i32, after: i32) {
    pass.totals.spare_shards_found = pass.totals.spare_shards_found.min(before);
    pass.totals.spare_shards = pass.totals.spare_shards.min(after);
}

fn note_unseen(pass: &mut PassRecord, drives: u8) {
    pass.totals.drives_unseen = pass.totals.drives_unseen.max(drives.into());
}
