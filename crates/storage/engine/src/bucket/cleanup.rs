//! Erases deleted buckets from drives that were offline during the deletion (INV-BUCKET-4).
//!
//! Each node periodically lists the bucket IDs that its drives know. It notifies a drive that a
//! bucket is deleted only if both of these are true:
//!
//! - The registry does not have the ID.
//! - The newest stamp that the drives of the set have for the ID is `Deleting` or `Deleted`.
//!
//! Because of the second condition, the loss of the registry erases nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, ListPending, PendingKind, Read};
use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_register::{KeyExtent, Refusal, bucket::is_deleted};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, NodeIndex, RegisterKey, SetIndex,
};

use crate::{background::worker_error, drives::SetDrives};

use super::Buckets;

/// The number of buckets requested from a drive at once.
const PAGE: usize = 1_000;

/// Starts the worker that periodically calls [`clean_up`].
pub(crate) fn start(buckets: &Arc<Buckets>, node: NodeIndex) {
    let seams = &buckets.sets.seams;
    let pause = seams.knobs.buckets_every;
    seams.runner.start_after_pause(BucketCleanup { buckets: Arc::downgrade(buckets), node, pause });
}

struct BucketCleanup {
    buckets: Weak<Buckets>,
    node: NodeIndex,
    pause: Duration,
}

#[dyn_async]
impl Worker for BucketCleanup {
    fn name(&self) -> &'static str {
        "bucket-cleanup"
    }

    fn pause(&self) -> Duration {
        self.pause
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some(buckets) = self.buckets.upgrade() else { return Ok(()) };
        clean_up(&buckets, self.node).await.map_err(worker_error)
    }

    fn is_finished(&self) -> bool {
        self.buckets.strong_count() == 0
    }
}

/// Notifies the drives of `node` of the deleted buckets that they still know. The drives then erase
/// their data of those buckets (INV-BUCKET-4).
///
/// A bucket is in the registry before any drive learns of it, its name never changes, and its ID is
/// never reused. The registry is scanned after the drives were queried, so an ID that the scan
/// lacks will never be in the registry again.
///
/// # Errors
/// When the registry cannot be read, or an overdue creation or deletion cannot be completed.
pub(crate) async fn clean_up(buckets: &Buckets, node: NodeIndex) -> Result<(), StoreError> {
    let mut known: BTreeMap<BucketId, Vec<(SetIndex, usize)>> = BTreeMap::new();
    for set in buckets.sets.all() {
        let members = set.drives.members.now();
        let slots = &members.slots;
        for slot in (0..slots.len()).filter(|slot| slots[*slot].node == node) {
            for bucket in known_buckets(&set.drives, slot).await {
                known.entry(bucket).or_default().push((set.index(), slot));
            }
        }
    }
    // The nil ID is the registry's own. Drives have a stamp for it once the registry has moved.
    known.remove(&BucketId::NIL);
    if known.is_empty() {
        return Ok(());
    }
    let registered = registered_buckets(buckets).await?;
    known.retain(|bucket, _| !registered.contains(bucket));
    for (bucket, places) in known {
        erase_gone(buckets, bucket, places).await;
    }
    Ok(())
}

async fn erase_gone(buckets: &Buckets, bucket: BucketId, places: Vec<(SetIndex, usize)>) {
    for (index, slot) in places {
        let drives = &buckets.sets.every()[index.get()].drives;
        if !drives_show_deletion(drives, bucket).await {
            tracing::info!(%bucket, "bucket is unknown to the registry, and was not deleted");
            return;
        }
        tracing::info!(%bucket, drive = %drives.address(slot), "notified a drive of a bucket \
             deletion");
        let gone = DriveRequest::InstallBucket(drives.scope(BucketStamp::gone(bucket)));
        // If this fails, the next round repeats it.
        drives.ask_slots(vec![(slot, gone)]).await;
    }
}

/// The IDs of all buckets in the registry, in any phase. Also completes overdue creations and
/// deletions.
async fn registered_buckets(buckets: &Buckets) -> Result<BTreeSet<BucketId>, StoreError> {
    let mut ids = BTreeSet::new();
    for (name, record) in buckets.records().await? {
        ids.insert(record.stamp().id);
        let is_in_progress = record.phase() != BucketPhase::Live;
        if is_in_progress && record.registration().is_overdue(buckets.sets.now_micros()) {
            buckets.settled(&name).await?;
        }
    }
    Ok(ids)
}

/// The buckets that one drive knows and does not consider deleted. The list is incomplete if the
/// drive stops replying.
async fn known_buckets(drives: &Arc<SetDrives>, slot: usize) -> Vec<BucketId> {
    let mut buckets: Vec<BucketId> = Vec::new();
    let mut after = None;
    loop {
        let (kind, limit) = (PendingKind::Buckets, PAGE as u32);
        let list = ListPending { kind, age_micros: 0, after: after.take(), limit };
        let asked = drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await;
        let Some((_, Ok(DriveReply::Pending(page)))) = asked.into_iter().next() else { break };
        after = page.last().map(|last| last.cursor.clone());
        buckets.extend(page.iter().map(|item| item.key.bucket));
        if page.len() < PAGE {
            break;
        }
    }
    buckets
}

/// Whether the newest stamp that the set's drives have for the bucket is `Deleting` or `Deleted`.
async fn drives_show_deletion(drives: &Arc<SetDrives>, bucket: BucketId) -> bool {
    // This epoch is below every real one, so a drive that knows the bucket refuses the read, and
    // reports its own stamp.
    let epoch = BucketEpoch(0);
    let stamp = BucketStamp { id: bucket, epoch, phase: BucketPhase::Live };
    let request = |slot: usize| {
        let key = RegisterKey::object(bucket, Bytes::new());
        let read = Read {
            scope: drives.scope(stamp),
            key,
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        (slot, DriveRequest::Read(read))
    };
    let answers = drives.ask_slots((0..usize::from(drives.n())).map(request).collect()).await;
    let known = answers.into_iter().filter_map(|(_, answer)| match answer {
        Err(DriveError::Refused {
            refusal: Refusal::BucketOutdated { current } | Refusal::BucketNotLive { current },
            ..
        }) => Some(current),
        _ => None,
    });
    is_deleted(known)
}
