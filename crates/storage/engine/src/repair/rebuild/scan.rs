//! One pass over one key range: the indexes are compared, and each register that a new drive lacks
//! is restored in a task of its own, on each runtime in turn.
//!
//! The *urgent pass* restores the versions with the lowest *margin*, the number of spare shards.
//! The *proof* is the last pass of a rebuild, which compares all registers again.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::Gap;
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_types::view::DegradedVersionView;
use parking_lot::Mutex;

use crate::{
    background::{REBUILD, is_failure, isolate},
    repair::{
        compare::{ComparedRegister, IndexMerge},
        quarantine::QuarantinedVersion,
    },
    task::TaskGroup,
};

use super::{
    Rebuild, display_name,
    key_repair::RebuildOutcome,
    plan::{COMPARE_WORK, RebuildPass, restore_work},
};

/// The most failed registers that are remembered for a retry. With more, the whole proof is
/// repeated.
const FAILED_MAX: usize = 1024;

pub(super) struct RangeScan {
    rebuild: Arc<Rebuild>,
    pass: RebuildPass,
    range: Gap,
    state: Mutex<ScanState>,
}

#[derive(Default)]
struct ScanState {
    /// The first register that has not been compared.
    next: Bytes,
    /// Registers in flight, and those that failed because a new drive went offline.
    unfinished: BTreeSet<Bytes>,
    failures: ScanFailures,
}

/// The registers that could not be restored.
#[derive(Default)]
pub(super) struct ScanFailures {
    pub(super) count: usize,
    /// The first `FAILED_MAX` of them.
    pub(super) registers: Vec<Bytes>,
    pub(super) last_error: String,
    /// Whether any of them failed for a reason other than having to wait for a drive.
    has_failure: bool,
    /// The new drives that lack any of them.
    pub(super) slots: BTreeSet<usize>,
}

/// A register that new drives lack.
struct MissingRegister {
    compared: ComparedRegister,
    /// Whether the indexes of all drives of the set covered this register.
    is_shown: bool,
    /// A description of the register for operators. It is set only during the proof, and only if
    /// drives other than the new ones lack the register too.
    short: Option<DegradedVersionView>,
}

impl RangeScan {
    pub(super) fn new(rebuild: Arc<Rebuild>, pass: RebuildPass, range: Gap) -> Arc<Self> {
        let state = Mutex::new(ScanState { next: range.first.clone(), ..ScanState::default() });
        Arc::new(Self { rebuild, pass, range, state })
    }

    /// The register from which another scan would have to continue.
    pub(super) fn position(&self) -> Bytes {
        let state = self.state.lock();
        state.unfinished.first().unwrap_or(&state.next).clone()
    }

    /// Scans the range, and fails if a new drive goes offline. Otherwise the range is finished, and
    /// the inner result says whether enough drives have listed their indexes (INV-MEMBER-2).
    pub(super) async fn run(
        self: Arc<Self>,
    ) -> Result<(ScanFailures, Result<(), StoreError>), StoreError> {
        let mut comparison = IndexMerge::new(&self.rebuild.set, self.range.clone());
        let mut repairs = TaskGroup::default();
        let scanned = self.scan(&mut comparison, &mut repairs).await;
        while repairs.next().await.is_some() {}
        scanned?;
        self.check_online(&comparison)?;
        let shown = self.rebuild.slots.iter().try_for_each(|slot| comparison.check(*slot));
        let failures = std::mem::take(&mut self.state.lock().failures);
        Ok((failures, shown))
    }

    async fn scan(
        self: &Arc<Self>,
        comparison: &mut IndexMerge,
        repairs: &mut TaskGroup<()>,
    ) -> Result<(), StoreError> {
        let throttle = &self.rebuild.all.throttle;
        while let page = comparison.next().await
            && !page.is_empty()
        {
            throttle.wait_while_paused().await;
            self.check_online(comparison)?;
            let usual_margin = self.usual_margin();
            let mut next = Vec::new();
            for compared in page {
                next = compared.key.encode_register(compared.version);
                let is_proof = self.pass == RebuildPass::Proof;
                let short = is_proof.then(|| self.short(comparison, &compared)).flatten();
                let is_due = self.rebuild.slots.iter().any(|slot| compared.is_lacking(*slot))
                    && (self.pass != RebuildPass::Urgent
                        || compared.margin() < usual_margin
                        || compared.has_short_write());
                if !is_due {
                    self.count(&compared, RebuildOutcome::Whole(0), short);
                    continue;
                }
                let turn = throttle.turn().await;
                self.check_online(comparison)?;
                let register = Bytes::from(next.clone());
                self.state.lock().begin(register.clone());
                let lacking =
                    MissingRegister { is_shown: comparison.is_shown(&compared), compared, short };
                let scan = self.clone();
                repairs.spread(&self.rebuild.set.drives.runner, async move {
                    Box::pin(scan.restore(register, lacking)).await;
                    drop(turn);
                });
                while repairs.try_next().is_some() {}
            }
            next.push(0);
            self.state.lock().next = next.into();
            self.rebuild.publish();
        }
        Ok(())
    }

    async fn restore(&self, register: Bytes, lacking: MissingRegister) {
        let MissingRegister { compared, is_shown, short } = lacking;
        let repairing = async {
            match self.rebuild.repair(&compared).await {
                Err(error) if is_shown => self.rebuild.handle_failed_repair(&compared, error).await,
                repaired => repaired,
            }
        };
        match isolate(&self.rebuild.set.drives.runner, REBUILD, repairing).await {
            Ok(repaired) => self.count(&compared, repaired, short),
            Err(error) => {
                tracing::debug!(key = ?compared.key, %error, "rebuild: key deferred");
                let failures = &mut self.state.lock().failures;
                failures.count += 1;
                failures.has_failure |= is_failure(&error);
                failures
                    .slots
                    .extend(self.rebuild.slots.iter().filter(|it| compared.is_lacking(**it)));
                failures.last_error = format!("{}: {error}", display_name(&compared.key));
                if failures.registers.len() < FAILED_MAX {
                    failures.registers.push(register.clone());
                }
                if self.offline_slot().is_some() {
                    return;
                }
            }
        }
        self.state.lock().unfinished.remove(&register);
        self.rebuild.publish();
    }

    fn offline_slot(&self) -> Option<usize> {
        let Rebuild { set, slots, .. } = &*self.rebuild;
        slots.iter().copied().find(|slot| set.drives.health.is_down(*slot))
    }

    /// Fails if a new drive is offline. Every further register would fail too, and the stored
    /// position would move past them.
    fn check_online(&self, comparison: &IndexMerge) -> Result<(), StoreError> {
        let mut failures = comparison.failures();
        failures.retain(|(slot, _)| self.rebuild.slots.contains(slot));
        if failures.is_empty() && self.state.lock().failures.count > 0 {
            failures.extend(self.offline_slot().map(|slot| (slot, "it is offline".to_owned())));
        }
        match failures.is_empty() {
            true => Ok(()),
            false => Err(self.rebuild.set.drives.below_quorum(1, 0, &failures)),
        }
    }

    /// The spare shards of a version that has a shard on every drive except the new ones.
    fn usual_margin(&self) -> i32 {
        i32::from(self.rebuild.set.quorum().parity()) - self.rebuild.slots.len() as i32
    }

    fn count(
        &self,
        compared: &ComparedRegister,
        repaired: RebuildOutcome,
        short: Option<DegradedVersionView>,
    ) {
        let is_proof = self.pass == RebuildPass::Proof;
        let mut progress = self.rebuild.progress.lock();
        progress.tally.seen += 1;
        let is_restored = matches!(repaired, RebuildOutcome::Whole(1..));
        // Do not count the work of the urgent pass twice. If the urgent pass has restored a
        // register, its margin now includes the shards on the new drives, so the threshold includes
        // them too.
        let was_urgent = compared.margin() < self.usual_margin() + self.rebuild.slots.len() as i32;
        let is_credited = is_restored || (self.pass == RebuildPass::All && !was_urgent);
        progress.tally.work += if is_credited { restore_work(compared) } else { COMPARE_WORK };
        match repaired {
            RebuildOutcome::Whole(bytes) => {
                progress.tally.bytes += bytes;
                progress.tally.restored += u64::from(bytes > 0);
                if is_proof {
                    progress.count_version(short);
                }
            }
            // A version that cannot be restored is quarantined, and does not keep the new drives
            // from becoming counting drives.
            RebuildOutcome::Lost(operation, census, error) if is_proof => {
                let why = format!("too few shards are left to restore it: {error}");
                let Rebuild { all, set, .. } = &*self.rebuild;
                let now = set.drives.clock.wall_micros();
                let entry = QuarantinedVersion::new(operation, now, &census, why.clone());
                all.quarantine.enter(compared.key.clone(), compared.version, entry);
                let key = display_name(&compared.key);
                progress.count_version(Some(DegradedVersionView {
                    key,
                    good: census.good.into(),
                    why,
                }));
            }
            RebuildOutcome::Lost(..) | RebuildOutcome::Skipped => {}
        }
    }

    /// Describes which drives other than the new ones lack a version, and why. `None` if none does.
    fn short(
        &self,
        comparison: &IndexMerge,
        compared: &ComparedRegister,
    ) -> Option<DegradedVersionView> {
        let Rebuild { set, slots, .. } = &*self.rebuild;
        let whole = compared.whole(compared.head()?.operation);
        let lacking = (0..usize::from(set.drives.n()))
            .filter(|slot| !slots.contains(slot) && !whole.contains(slot));
        let why: Vec<String> = lacking
            .map(|slot| {
                let cause = comparison
                    .why_not_covered(slot, compared)
                    .unwrap_or("its shard is not there yet");
                format!("{}: {cause}", set.drives.address(slot))
            })
            .collect();
        if why.is_empty() {
            return None;
        }
        let good = u32::from(set.drives.n()) - why.len() as u32;
        Some(DegradedVersionView { key: display_name(&compared.key), good, why: why.join("; ") })
    }
}

impl ScanState {
    fn begin(&mut self, register: Bytes) {
        self.next = register.clone();
        self.unfinished.insert(register);
    }
}

impl ScanFailures {
    /// Returns an error that describes the failures, if there are any.
    pub(super) fn check(&self) -> Result<(), WorkerError> {
        if self.count == 0 {
            return Ok(());
        }
        let why = format!("{} versions are not restored yet: {}", self.count, self.last_error);
        Err(if self.has_failure { WorkerError::Failed(why) } else { WorkerError::Waiting(why) })
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.has_failure |= other.has_failure;
        self.slots.extend(other.slots);
        self.registers.extend(other.registers);
        self.registers.truncate(FAILED_MAX);
        if other.count > 0 {
            self.last_error = other.last_error;
        }
    }
}
