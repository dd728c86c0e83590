//! Gives up erasure sets that are permanently lost
//! (`docs/internals/protocol/moves.md`, "Lost sets").
//!
//! A *window* is a range of keys that a node, its *mover*, is copying to another pool.
//!
//! 1. The layout names the sets as lost. Their keys return 503 until step 4.
//! 2. Each bucket's record notes the loss.
//! 3. In open windows, the copies of the lost sets' keys are removed.
//! 4. The layout gives those keys to other sets.
//!
//! After a crash, any node repeats steps 2 to 4. It skips the steps that a bucket's record shows as
//! done.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, MapId};
use holdfast_register::{Candidate, Verdict, bucket::MoveWindow};
use holdfast_types::{
    BucketId, BucketPhase, EntryKind, Keyspace, RegisterKey, SetIndex, view::BucketLoss,
};

use crate::{
    bucket::{Buckets, record::BucketRecord},
    set::{
        Set,
        draft::{Draft, DraftDecision, Original},
        sets::Sets,
    },
};

use super::subject::{BUCKET_SPACES, bounds_in};

/// The number of buckets that are updated at once, and of copies that are removed at once in each.
const WRITES_AT_ONCE: usize = 16;

/// The most steps that are taken for one bucket before the work is left to the next call. Three are
/// enough unless movers or clients change its record meanwhile.
const STEPS_MAX: usize = 20;

/// Declares sets lost, and gives their keys to other sets.
pub struct LostSets {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
}

impl LostSets {
    /// The buckets that have keys in these sets.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn buckets_in(&self, sets: &[SetIndex]) -> Result<Vec<BucketLoss>, StoreError> {
        let records = self.buckets.records().await?;
        let layout = self.sets.read_layout().await?;
        let mut shares = BTreeMap::new();
        let mut losses = Vec::new();
        for (bucket, record) in records.into_iter().filter(|(_, record)| record.is_visible()) {
            let mut loss = BucketLoss { bucket, share_min: 1.0, share_max: 0.0 };
            for map in record.ownership().maps().map(MapId) {
                let share = *shares.entry(map).or_insert_with(|| layout.share_of_sets(map, sets));
                loss.share_min = loss.share_min.min(share);
                loss.share_max = loss.share_max.max(share);
            }
            if loss.share_max > 0.0 {
                losses.push(loss);
            }
        }
        Ok(losses)
    }

    /// Step 1, for active sets of one pool. The caller checks that the sets are dead.
    ///
    /// # Errors
    /// When the layout has changed since `planned_on`, or the registry is in one of the sets or
    /// has no write quorum.
    #[dyn_async]
    pub async fn declare_lost(
        &self,
        planned_on: &Layout,
        sets: &[SetIndex],
    ) -> Result<(), StoreError> {
        let refused = |message: String| StoreError::InvalidRequest { message };
        let registry = self.sets.detach_registry(sets).await?;
        let declare = |now: &Layout| {
            if sets.iter().all(|set| now.is_lost(*set)) {
                return Ok(now.clone());
            }
            if now.generation != planned_on.generation {
                let message = "the pools were changed at the same time; check them and retry";
                return Err(refused(message.to_owned()));
            }
            let registry = if sets.contains(&now.registry) { registry } else { now.registry };
            let next = Layout { registry, ..now.clone() }.with_loss(sets);
            next.map_err(|error| refused(error.to_string()))
        };
        self.sets.change_layout(&declare).await.map(drop)
    }

    /// Steps 2 to 4 for all lost sets. Several nodes may do this at once.
    ///
    /// # Errors
    /// When another set that is needed has no write quorum.
    #[dyn_async]
    pub async fn finish_losses(&self) -> Result<(), StoreError> {
        let layout = self.sets.read_layout().await?;
        let lost: Vec<SetIndex> = layout.losses.iter().flat_map(|loss| loss.sets.clone()).collect();
        // A mover may have started to move the registry again before it learned of the loss.
        self.sets.detach_registry(&lost).await?;
        if !layout.has_pending_loss() {
            return Ok(());
        }
        let release = |(name, record): (String, BucketRecord)| async move {
            self.release_bucket(layout, &name, record.stamp().id).await
        };
        let buckets = stream::iter(self.buckets.records().await?).map(Ok);
        buckets.try_for_each_concurrent(WRITES_AT_ONCE, release).await?;
        let redirect = |now: &Layout| match now.has_pending_loss() {
            false => Ok(now.clone()),
            true if now.losses == layout.losses => Ok(now.with_losses_redirected()),
            true => Err(StoreError::Overloaded {
                message: "more sets were abandoned at the same time; retry".to_owned(),
            }),
        };
        self.sets.change_layout(&redirect).await.map(drop)
    }

    /// Steps 2 and 3 for one bucket.
    async fn release_bucket(
        &self,
        layout: &Layout,
        name: &str,
        id: BucketId,
    ) -> Result<(), StoreError> {
        for _ in 0..STEPS_MAX {
            let record = self.buckets.record(name).await?;
            let Some(record) = record.filter(|it| it.stamp().id == id) else { return Ok(()) };
            match self.release_step(layout, name, &record).await {
                Ok(true) => return Ok(()),
                Ok(false)
                | Err(
                    StoreError::BucketChanged { .. }
                    | StoreError::SetChanged { .. }
                    | StoreError::ConditionalConflict,
                ) => {}
                Err(error) => return Err(error),
            }
        }
        let message = format!("the record of bucket {name} keeps changing; retry");
        Err(StoreError::Overloaded { message })
    }

    /// Takes the step that follows from a bucket's record. Returns true if no step was left.
    async fn release_step(
        &self,
        layout: &Layout,
        name: &str,
        record: &BucketRecord,
    ) -> Result<bool, StoreError> {
        if record.phase() == BucketPhase::Deleting {
            return self.buckets.settled(name).await.map(|_| false);
        }
        let loss = layout.losses.last().map_or(0, |loss| loss.map.0);
        let ownership = record.ownership();
        let is_stuck = |window: &&MoveWindow| {
            sets_of(layout, window).into_iter().any(|set| layout.is_lost(set))
        };
        let stuck = ownership.window().filter(is_stuck);
        let mut next = record.clone();
        next.loss_known = loss.max(record.loss_known);
        if stuck.is_some() {
            if record.loss_known < loss {
                // Take the window from its mover, whose sources and targets are outdated now.
                let taken = ownership.taken_over(self.sets.draw_operation());
                let next = next.owned_as(&taken.expect("there is a window"));
                return self.replace_record(name, record, next).await.map(|()| false);
            }
            // The new stamp makes drives refuse the writes of movers. After step 3, it also stops a
            // slower node that is still removing copies.
            self.buckets.install_stamp(record.stamp()).await?;
        }
        if record.loss_cleared >= loss {
            return Ok(true);
        }
        if let Some(window) = stuck {
            let mut sets = sets_of(layout, window);
            sets.retain(|set| !layout.is_lost(*set));
            for set in sets {
                for space in BUCKET_SPACES {
                    self.remove_copies(layout, record, window, self.sets.at(set)?, space).await?;
                }
            }
        }
        next.loss_cleared = loss;
        self.replace_record(name, record, next).await.map(|()| false)
    }

    /// Removes from `set` the copies of those keys in a window that a lost set owns. Clients may
    /// have replaced or deleted the originals since, so a copy must never be served (INV-LOSS-2).
    async fn remove_copies(
        &self,
        layout: &Layout,
        record: &BucketRecord,
        window: &MoveWindow,
        set: &Set,
        space: Keyspace,
    ) -> Result<(), StoreError> {
        let stamp = record.stamp();
        let ownership = &record.ownership();
        let remove = |(key, found): (RegisterKey, Candidate)| async move {
            let name = key.placing_name().map_err(|error| damaged(&key, &error))?;
            let owner = layout.set_for_name(MapId(ownership.map_of(&name)), stamp.id, &name);
            let is_gone =
                found.verdict == Verdict::Settled && found.entry.kind == EntryKind::Tombstone;
            if owner.is_some_and(|owner| layout.is_lost(owner)) && !is_gone {
                let tombstone = Draft::tombstone(self.sets.draw_operation());
                let register = (&key, found.version);
                Box::pin(set.write_copy(stamp, register, tombstone, Original::default())).await?;
            }
            Ok::<(), StoreError>(())
        };
        let (start, end) = bounds_in(space, &window.range);
        let mut next = Some(start);
        while let Some(start) = next {
            let page = set.scan_registers(stamp, space, start, end.clone()).await?;
            let registers = stream::iter(page.registers).map(Ok);
            registers.try_for_each_concurrent(WRITES_AT_ONCE, remove).await?;
            next = page.next;
        }
        Ok(())
    }

    /// Writes a bucket's record under the next epoch, unless it has changed since `seen`.
    async fn replace_record(
        &self,
        name: &str,
        seen: &BucketRecord,
        mut next: BucketRecord,
    ) -> Result<(), StoreError> {
        // A bucket that is being created gets its next epoch when it becomes live.
        next.epoch += u64::from(seen.phase() == BucketPhase::Live);
        let draft = Draft::record(self.sets.draw_operation(), next.to_bytes(self.sets.level()));
        let key = RegisterKey::bucket(name);
        let decide = |current: Option<&Candidate>| {
            let stored = BucketRecord::of(current).map_err(|error| damaged(&key, &error))?;
            Ok(match stored.as_ref() == Some(seen) {
                true => DraftDecision::Write(draft.clone(), ()),
                false => DraftDecision::Keep(()),
            })
        };
        self.sets.update_registry(&key, decide).await
    }
}

/// The sources and targets of a window; none if it was opened under a newer layout.
fn sets_of(layout: &Layout, window: &MoveWindow) -> Vec<SetIndex> {
    let both = layout.sets_in(MapId(window.from)).zip(layout.sets_in(MapId(window.to)));
    let (mut sets, targets) = both.unwrap_or_default();
    sets.extend(targets);
    sets.sort_unstable();
    sets.dedup();
    sets
}
