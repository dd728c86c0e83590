//! The key ranges of a rebuild, and the documents in the set through which nodes share them.
//!
//! ```text
//! set/rebuild/plan        the new drives and the bounds of the ranges
//! set/rebuild/range/NNN   the pass and position in one range, and the node that works on it
//! ```
//!
//! The documents only save time. The *proof*, the last pass of a rebuild, compares all registers
//! again and does not rely on them (INV-MEMBER-2).

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_drive_api::Gap;
use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_types::{BucketStamp, DriveId, OperationId, RegisterKey, VersionId};
use prost::Message;

use crate::{
    drives::{cork, preference},
    repair::{
        compare::{ComparedRegister, IndexMerge},
        throttle::Throttle,
    },
    set::{Set, task_documents},
};

pub(crate) const PLAN: DocumentFormat<RebuildPlan> = DocumentFormat::protobuf("set/rebuild/plan");
pub(crate) const RANGES: DocumentFormat<RangeTask> = DocumentFormat::protobuf("set/rebuild/range/");

/// The fixed cost of restoring a register. Work is measured in bytes of objects, so this is the
/// size of a body that costs about as much.
const RESTORE_WORK: u64 = 32 << 10;

/// The cost of comparing what the drives' indexes show of a register, in the same unit.
pub(super) const COMPARE_WORK: u64 = 1 << 10;

/// The least work in each range but the last, as a multiple of `Knobs::move_task_bytes`. That knob
/// is the size of the smallest task of a pool move.
const RANGE_TASKS_MIN: u64 = 4;

/// A large set has between one and two times this many ranges for each node, so that fast nodes can
/// take more than slow ones.
const RANGES_PER_NODE: usize = 6;

/// How a rebuild is divided. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RebuildPlan {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(bytes = "vec", repeated, tag = "2")]
    drives: Vec<Vec<u8>>,
    /// The registers at which the second and later ranges begin.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    bounds: Vec<Bytes>,
    #[prost(uint64, tag = "4")]
    pub(super) registers: u64,
    /// The sum of [`restore_work`].
    #[prost(uint64, tag = "5")]
    pub(super) work: u64,
}

/// The passes over a range, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, prost::Enumeration)]
pub(super) enum RebuildPass {
    /// Restores the versions that are most at risk. They have fewer spare shards than the set's
    /// parity minus the number of new drives.
    Urgent = 0,
    /// Restores the others.
    All = 1,
    /// Compares everything once more and restores what is left. It is never shared.
    Proof = 2,
}

/// Counters of finished registers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct RangeTally {
    /// Registers compared in the current pass.
    #[prost(uint64, tag = "1")]
    pub(super) seen: u64,
    /// The work of all passes so far.
    #[prost(uint64, tag = "2")]
    pub(super) work: u64,
    #[prost(uint64, tag = "3")]
    pub(super) restored: u64,
    /// Bytes of shards restored to each drive.
    #[prost(uint64, tag = "4")]
    pub(super) bytes: u64,
}

/// The state of one range. A range without a document of the current plan has not been started.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RangeTask {
    #[prost(uint64, tag = "1")]
    pub(super) plan: u64,
    #[prost(uint32, tag = "2")]
    pub(super) index: u32,
    /// The first pass that is not finished.
    #[prost(enumeration = "RebuildPass", tag = "3")]
    pub(super) pass: i32,
    /// The register below which `pass` is finished.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) position: Bytes,
    /// The node that has taken the range.
    #[prost(uint32, optional, tag = "5")]
    pub(super) worker: Option<u32>,
    /// Incremented by every save, which shows other nodes that the worker is alive.
    #[prost(uint64, tag = "6")]
    pub(super) revision: u64,
    #[prost(message, required, tag = "7")]
    pub(super) tally: RangeTally,
    /// Whether the worker is serving clients. The other nodes then throttle their repairs too,
    /// because those clients' requests also use their drives.
    #[prost(bool, tag = "8")]
    pub(super) has_clients: bool,
    /// Why the last worker could not finish the range.
    #[prost(string, tag = "9")]
    pub(super) error: String,
}

/// The estimated work of restoring a register.
pub(super) fn restore_work(compared: &ComparedRegister) -> u64 {
    RESTORE_WORK + compared.head().map_or(0, |head| head.body_bytes)
}

impl RangeTally {
    pub(super) const fn add(&mut self, other: Self) {
        self.seen += other.seen;
        self.work += other.work;
        self.restored += other.restored;
        self.bytes += other.bytes;
    }
}

impl RebuildPlan {
    /// Divides the index of one counting drive into ranges of about equal work.
    pub(super) async fn create(
        set: &Set,
        drives: &[DriveId],
        throttle: &Throttle,
    ) -> Result<Self, StoreError> {
        let mut comparison = IndexMerge::new(set, Gap { first: Bytes::new(), end: None });
        for slot in preference::for_page(&set.drives).into_iter().skip(1) {
            comparison.leave_out(slot, "one index is enough");
        }
        let drives = drives.iter().map(|drive| drive.to_bytes().to_vec()).collect();
        let mut plan = Self { id: set.drives.random.next_u64(), drives, ..Self::default() };
        let bounds_max = 2 * RANGES_PER_NODE * node_count(set);
        let mut step = RANGE_TASKS_MIN * set.drives.knobs.move_task_bytes;
        let mut filled = 0;
        while let page = comparison.next().await
            && !page.is_empty()
        {
            throttle.wait_while_paused().await;
            for compared in page {
                if filled >= step {
                    plan.bounds.push(compared.key.encode_register(compared.version).into());
                    filled = 0;
                }
                if plan.bounds.len() == bounds_max {
                    plan.bounds = plan.bounds.into_iter().skip(1).step_by(2).collect();
                    step = step.saturating_mul(2);
                }
                filled += restore_work(&compared);
                plan.work += restore_work(&compared);
                plan.registers += 1;
            }
        }
        match comparison.failures() {
            failures if failures.len() < usize::from(set.drives.n()) => Ok(plan),
            _ => Err(set.drives.below_quorum(1, 0, &[])),
        }
    }

    pub(super) async fn read(set: &Set) -> Result<Option<Self>, StoreError> {
        let key = RegisterKey::document(PLAN.name);
        let found = set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL)).await?;
        task_documents::decode(&PLAN, found.as_ref())
    }

    /// Stores the plan, unless another node has replaced `earlier` meanwhile.
    pub(super) async fn store(&self, set: &Set, earlier: Option<&Self>) -> Result<(), StoreError> {
        write(set, PLAN, "", Some(self), |stored| stored == earlier).await.map(drop)
    }

    /// Removes the stored plan and all its ranges, unless the set is still being rebuilt.
    pub(super) async fn remove_finished(set: &Set) -> Result<(), StoreError> {
        let Some(plan) = Self::read(set).await? else { return Ok(()) };
        if set.membership().rebuilding().next().is_some() {
            return Ok(());
        }
        let tasks = RangeTask::list(set).await?;
        let removals: Vec<_> = tasks.iter().map(|task| task.remove(set)).collect();
        cork::gathered(try_join_all(removals)).await?;
        write(set, PLAN, "", None, |stored| stored == Some(&plan)).await.map(drop)
    }

    pub(super) fn includes(&self, drive: DriveId) -> bool {
        self.drives.iter().any(|it| it[..] == drive.to_bytes())
    }

    /// The slots of the plan's drives, if all of them are online and still being rebuilt.
    pub(super) fn ready_slots(&self, set: &Set) -> Option<Vec<usize>> {
        let members = set.membership();
        let is_ready = |slot: &usize| {
            self.includes(members.drives[*slot].drive) && !set.drives.health.is_down(*slot)
        };
        let slots: Vec<usize> = members.rebuilding().filter(is_ready).collect();
        (!slots.is_empty() && slots.len() == self.drives.len()).then_some(slots)
    }

    pub(super) fn ranges(&self) -> Vec<Gap> {
        let firsts = [Bytes::new()].into_iter().chain(self.bounds.iter().cloned());
        let ends = self.bounds.iter().cloned().map(Some).chain([None]);
        firsts.zip(ends).map(|(first, end)| Gap { first, end }).collect()
    }

    /// The state of each range, given the stored documents.
    pub(super) fn tasks(&self, stored: &[RangeTask]) -> Vec<RangeTask> {
        let task = |index| {
            let found = stored.iter().find(|it| it.plan == self.id && it.index == index);
            found.cloned().unwrap_or(RangeTask { plan: self.id, index, ..RangeTask::default() })
        };
        (0..=self.bounds.len() as u32).map(task).collect()
    }
}

impl RangeTask {
    /// Lists the stored ranges. A listing needs the registry's current stamp, so this retries with
    /// the stamp that the drives report.
    pub(super) async fn list(set: &Set) -> Result<Vec<Self>, StoreError> {
        let mut stamp = BucketStamp::REGISTRY;
        loop {
            match task_documents::list(RANGES, set, stamp, RANGES.name).await {
                Err(StoreError::BucketChanged { current }) if current.epoch > stamp.epoch => {
                    stamp = current;
                }
                listed => return listed,
            }
        }
    }

    async fn remove(&self, set: &Set) -> Result<bool, StoreError> {
        self.write(set, None, |stored| stored == Some(self)).await
    }

    /// Stores `next` for this range if `replaces` accepts the stored document.
    pub(super) async fn write(
        &self,
        set: &Set,
        next: Option<&Self>,
        replaces: impl Fn(Option<&Self>) -> bool + Send + Sync,
    ) -> Result<bool, StoreError> {
        write(set, RANGES, &format!("{:03}", self.index), next, replaces).await
    }
}

/// The number of nodes with drives in the set.
pub(super) fn node_count(set: &Set) -> usize {
    let mut nodes: Vec<_> = set.drives.members.now().slots.iter().map(|slot| slot.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes.len()
}

async fn write<T: Default + Sync>(
    set: &Set,
    format: DocumentFormat<T>,
    suffix: &str,
    next: Option<&T>,
    replaces: impl Fn(Option<&T>) -> bool + Send + Sync,
) -> Result<bool, StoreError> {
    let operation = OperationId::draw(set.drives.random.as_ref());
    let key = RegisterKey::document(&[format.name, suffix].concat());
    let decide = task_documents::replace_if(format, operation, next, replaces);
    Box::pin(set.update(BucketStamp::UNFENCED, key, VersionId::NULL, decide)).await
}
