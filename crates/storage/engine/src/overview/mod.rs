//! Reports for operators: the cluster and its drives, the progress of repairs, and the locations of
//! an object's shards.
//!
//! The cluster view is collected from the drives on each request, and is returned even if drives
//! are offline.

mod cluster;
mod footprints;
mod object;
pub(crate) mod repairs;
pub(crate) mod reserve;
mod shares;

use std::{collections::BTreeMap, sync::Arc};

use holdfast_drive_api::{DriveReply, DriveRequest};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    Footprint, VersionId,
    sabotage::{Bug, planted},
    view::{ClusterView, HealView, ObjectView, PendingRepairs, WorkerView},
};
use parking_lot::Mutex;

use crate::{
    bucket::{Buckets, LiveBucket},
    moves::Moves,
    object::check_key,
    repair::{
        rebuild::Rebuilds,
        redundancy::Comparisons,
        reencode::Reencoder,
        workers::{WorkerStatus, Workers},
    },
    set::sets::Sets,
};

/// Collects the reports for operators.
pub struct Overview {
    pub(crate) sets: Arc<Sets>,
    pub(crate) moves: Arc<Moves>,
    buckets: Arc<Buckets>,
    workers: Arc<Workers>,
    rebuilds: Arc<Rebuilds>,
    comparisons: Arc<Comparisons>,
    pub(crate) reencoder: Arc<Reencoder>,
    shares: Mutex<shares::DriveShares>,
    repairs: tokio::sync::Mutex<repairs::RepairWatch>,
}

impl Overview {
    pub(crate) fn new(
        buckets: &Arc<Buckets>,
        workers: &Arc<Workers>,
        rebuilds: &Arc<Rebuilds>,
        comparisons: &Arc<Comparisons>,
        reencoder: &Arc<Reencoder>,
        moves: &Arc<Moves>,
    ) -> Arc<Self> {
        let repairs = tokio::sync::Mutex::default();
        Arc::new(Self {
            sets: buckets.sets.clone(),
            moves: moves.clone(),
            buckets: buckets.clone(),
            workers: workers.clone(),
            rebuilds: rebuilds.clone(),
            comparisons: comparisons.clone(),
            reencoder: reencoder.clone(),
            shares: Mutex::default(),
            repairs,
        })
    }

    /// The current state of the cluster.
    #[dyn_async]
    pub async fn cluster(&self) -> ClusterView {
        // Fetch the memberships. A node normally learns of a change when a drive refuses one of its
        // requests, but an idle node may not have sent any.
        self.sets.fetch_memberships().await;
        let request = DriveRequest::Facts;
        let facts = async {
            let answers = self.sets.ask_every_drive(&request).await;
            let unhealed = Box::pin(self.comparisons.find_unhealed(&answers)).await;
            (answers, unhealed)
        };
        let ((answers, unhealed), unread) = tokio::join!(facts, self.comparisons.refresh());
        let mut view =
            cluster::view(&self.sets, answers, &mut self.shares.lock(), self.moves.needs());
        self.comparisons.describe(&mut view, &unread, &unhealed);
        view
    }

    /// As [`Self::cluster`], with only what the drives report about themselves, and only the free
    /// space that is certain. A drive counts a new volume twice until it measures its disk again.
    pub(crate) async fn drives(&self) -> ClusterView {
        let mut answers = self.sets.ask_every_drive(&DriveRequest::Facts).await;
        for answer in answers.values_mut() {
            if let Ok(DriveReply::Facts(facts)) = answer {
                facts.free_bytes = facts.device.volume_free_bytes.unwrap_or(facts.free_bytes);
            }
        }
        cluster::view(&self.sets, answers, &mut self.shares.lock(), self.moves.needs())
    }

    /// The repairs that should finish before the node with the URL `node` stops.
    #[dyn_async]
    pub async fn repairs_before_stop(&self, node: &str) -> Vec<PendingRepairs> {
        self.repairs.lock().await.before_stop(&self.sets, node).await
    }

    /// The footprint of the objects in each active pool, by the pool's index.
    #[dyn_async]
    pub async fn footprints(&self) -> BTreeMap<usize, Footprint> {
        footprints::of_pools(&self.sets).await
    }

    /// The status of this process's repair work.
    #[must_use]
    pub fn heal(&self) -> HealView {
        if planted(Bug::WaitHidden) {
            return HealView { node: self.sets.local_name(), ..HealView::default() };
        }
        let (paused, bytes_per_second) = self.rebuilds.pause_and_limit();
        let worker = |status: WorkerStatus| WorkerView {
            name: status.name.to_owned(),
            doing: format!("{:?}", status.state).to_lowercase(),
            done: status.done,
            left: status.left,
            error: status.error,
        };
        HealView {
            node: self.sets.local_name(),
            paused,
            bytes_per_second,
            rebuilds: self.rebuilds.views(),
            workers: self.workers.statuses().into_iter().map(worker).collect(),
            reencoding: self.reencoder.views(),
            error: String::new(),
        }
    }

    /// The microseconds since this process last healed anything, or `None` if it never has.
    #[must_use]
    pub fn healed_ago_micros(&self) -> Option<u64> {
        let healed = self.sets.all().iter().filter_map(|set| set.drives.healed_micros()).max()?;
        Some(self.sets.seams.clock.monotonic_micros().saturating_sub(healed))
    }

    /// Where a version of an object is stored, by default the current one.
    ///
    /// # Errors
    /// If the key is too long, the bucket or the version does not exist, or the version cannot be
    /// read from a quorum. A delete marker counts as [`StoreError::NoSuchKey`].
    #[dyn_async]
    pub async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        version: Option<VersionId>,
    ) -> Result<ObjectView, StoreError> {
        check_key(key)?;
        let work = |live: LiveBucket| async move {
            object::locate(self.buckets.set_of(&live, key).await?, live.stamp, bucket, key, version)
                .await
        };
        self.buckets.with_live(bucket, work).await
    }
}
