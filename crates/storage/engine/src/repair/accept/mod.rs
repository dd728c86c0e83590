//! The engine's part of `adminctl drive accept`: making a set's drives agree after some of them
//! have lost acknowledged writes (INV-ACCEPT-1). Every step is safe to repeat.
//!
//! | module | holds |
//! |---|---|
//! | `plan` | which sets need the command, and what they may lose |
//! | `drives` | requests to which every drive of a set must reply |
//! | `register` | giving all drives the newest value of a register that can be restored |
//! | `buckets` | making the buckets' records match the stamps on the drives |

mod buckets;
mod drives;
mod plan;
mod register;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_drive_api::{DriveRequest, Filled, Gap, MemberRequest};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::HolderMask;
use holdfast_types::{
    BucketPhase, Keyspace, ScrubOrder, SetEpoch, SetIndex,
    view::{AcceptPlan, AcceptProgress, InspectedDrive},
};

use self::{drives::AllDrives, register::Reconciliation};
use super::{
    compare::{ComparedRegister, IndexMerge},
    redundancy::Comparisons,
};
use crate::{
    bucket::Buckets,
    set::membership::{Membership, SetMembership},
};

/// The position after all objects, uploads and parts, where the registers of the `Records` step
/// begin.
const RECORDS: &[u8] = &[Keyspace::Bucket as u8];

/// A `Records` or `Objects` step returns after about this time.
const STEP_MICROS: u64 = 2_000_000;

/// Keys that are reconciled at once.
const KEYS_AT_ONCE: usize = 64;

/// One step of the command for one set. The variants are in the order in which the steps run.
#[derive(Clone, Debug)]
pub enum AcceptStep {
    /// Raises the set's epoch.
    Begin {
        /// Whether the drives also give up their corrupt key ranges.
        has_lost_ranges: bool,
    },
    /// Reconciles the next batch of buckets, cluster records and events, from the given position or
    /// from the start. All sets finish this step before any set starts `Objects`, because lost
    /// objects are reported with their bucket's name.
    Records(Option<Bytes>),
    /// The same for objects, uploads and parts.
    Objects(Option<Bytes>),
    /// Makes the drives' replies count towards read quorums again in the key ranges that `Begin`
    /// gave up. The value is the epoch that `Begin` returned.
    CloseRanges(SetEpoch),
    /// Starts the checks of the set's shards.
    Verify,
}

/// Carries out the steps of the command.
pub struct Acceptance {
    pub(crate) membership: Arc<Membership>,
    pub(crate) comparisons: Arc<Comparisons>,
    pub(crate) buckets: Arc<Buckets>,
}

impl Acceptance {
    /// Plans the command from the nodes' reports. `silent` has the nodes that sent none, each with
    /// the reason. If the whole cluster `is_restored` from a backup, the plan covers every set.
    #[dyn_async]
    pub async fn plan(
        &self,
        found: &[InspectedDrive],
        silent: &BTreeMap<String, String>,
        is_restored: bool,
    ) -> AcceptPlan {
        let Self { membership, buckets, .. } = self;
        plan::Planner { membership, buckets, found, silent, is_restored }.run().await
    }

    /// Takes one step. Only empty drives and those that are being rebuilt may be absent.
    #[dyn_async]
    pub async fn step(&self, set: SetIndex, empty_slots: u16, step: AcceptStep) -> AcceptProgress {
        let mut progress = AcceptProgress::default();
        if let Err(error) = self.try_step(set, HolderMask(empty_slots), step, &mut progress).await {
            progress.error = error.to_string();
        }
        progress
    }

    /// Makes the buckets' records match the drives, once all accepted sets are reconciled.
    #[dyn_async]
    pub async fn check_buckets(&self) -> AcceptProgress {
        let mut progress = AcceptProgress::default();
        match buckets::check(&self.membership.sets, &self.buckets, &mut progress.losses).await {
            Ok(()) => progress.buckets = buckets::names(&self.buckets).await,
            Err(error) => progress.error = error.to_string(),
        }
        progress
    }

    async fn try_step(
        &self,
        set: SetIndex,
        empty: HolderMask,
        step: AcceptStep,
        progress: &mut AcceptProgress,
    ) -> Result<(), StoreError> {
        let all = AllDrives { set: self.membership.sets.at(set)?, empty };
        all.set.drives.fetch_membership().await;
        match step {
            AcceptStep::Begin { has_lost_ranges } => {
                progress.epoch = begin(all, has_lost_ranges).await?.0;
            }
            AcceptStep::Records(from) => {
                let over = Gap { first: from.unwrap_or_else(|| RECORDS.into()), end: None };
                reconcile(all, over, &BTreeMap::new(), progress).await?;
            }
            AcceptStep::Objects(from) => {
                let first = from.unwrap_or_else(|| vec![Keyspace::Object as u8].into());
                let over = Gap { first, end: Some(RECORDS.into()) };
                reconcile(all, over, &buckets::names(&self.buckets).await, progress).await?;
            }
            AcceptStep::CloseRanges(begun) => {
                let epoch = all.set.drives.members.epoch();
                let known = drives::unfilled_ranges(all.set).await;
                let close = |slot: usize| {
                    let ranges = known.get(&slot).into_iter().flatten();
                    let ranges = ranges.filter(|range| range.epoch < begun).cloned().collect();
                    DriveRequest::Member(MemberRequest::Filled(Filled { epoch, ranges }))
                };
                all.ask(&close).await?;
            }
            AcceptStep::Verify => {
                all.ask(&|_| DriveRequest::Scrub(ScrubOrder::Start)).await?;
                self.comparisons.request_after_restore(set).await?;
            }
        }
        Ok(())
    }
}

/// Reconciles the registers in `over` until the step's time is up.
async fn reconcile(
    all: AllDrives<'_>,
    over: Gap,
    names: &BTreeMap<String, String>,
    progress: &mut AcceptProgress,
) -> Result<(), StoreError> {
    let tables = drives::tables(all.set).await;
    all.check_replied(|slot| tables.contains_key(&slot))?;
    let stamps = buckets::newest_stamps(tables.values());
    let is_deleted = |it: &ComparedRegister| {
        stamps.get(&it.key.bucket).is_some_and(|stamp| stamp.phase == BucketPhase::Deleted)
    };
    let reconciliation = Reconciliation { all, tables: &tables, names };
    let mut comparison = IndexMerge::new(all.set, over);
    let clock = &all.set.drives.clock;
    let deadline = clock.monotonic_micros() + STEP_MICROS;
    loop {
        let mut batch = comparison.next().await;
        all.check(&comparison.failures())?;
        let Some(last) = batch.last() else {
            progress.next = None;
            return Ok(());
        };
        progress.next = Some(hex::encode(last.key.encode_register(last.version)) + "00");
        progress.compared += batch.len() as u64;
        batch.retain(|it| !is_deleted(it) && !reconciliation.is_agreed(it));
        // An object must refer to its parts on every drive before the parts' registers are deleted.
        let keyspaces: Vec<_> = batch.chunk_by(|a, b| a.key.space == b.key.space).collect();
        for keyspace in keyspaces {
            reconcile_keys(&reconciliation, keyspace, progress).await?;
        }
        if clock.monotonic_micros() > deadline {
            return Ok(());
        }
    }
}

/// Raises the epoch, so that no request from before the loss can complete a quorum.
async fn begin(all: AllDrives<'_>, has_lost_ranges: bool) -> Result<SetEpoch, StoreError> {
    all.ask(&|_| DriveRequest::Member(MemberRequest::Membership)).await?;
    let issue = drives::issue_of(&SetMembership(all.set).renew_after_loss(has_lost_ranges).await?);
    if has_lost_ranges {
        // This voids the records that older sorted runs hold in the ranges (INV-FILL-1).
        all.ask(&|_| DriveRequest::Member(MemberRequest::Fill(issue.clone()))).await?;
    }
    Ok(issue.epoch)
}

async fn reconcile_keys(
    reconciliation: &Reconciliation<'_>,
    registers: &[ComparedRegister],
    progress: &mut AcceptProgress,
) -> Result<(), StoreError> {
    let keys = registers.chunk_by(|a, b| a.key == b.key);
    let work: Vec<_> = keys.map(|versions| reconciliation.run(versions)).collect();
    let done: Vec<_> = stream::iter(work).buffered(KEYS_AT_ONCE).collect().await;
    let mut outcome = Ok(());
    for (losses, result) in done {
        progress.losses.extend(losses);
        outcome = outcome.and(result);
    }
    outcome
}
