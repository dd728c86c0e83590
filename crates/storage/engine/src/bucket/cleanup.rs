//! What deleted buckets leave behind on drives that were away when they were deleted (INV-BUCKET-4).
//!
//! ```text
//! buckets that local drives hold --not in the registry--> what do the drives of their sets know?
//!                                                           | Deleting or Deleted: tell the local ones
//!                                                           `-- else: nothing is touched
//! ```
//!
//! Two things must come together before anything is erased: the registry does not know the incarnation
//! any more, *and* drives were told of its deletion. A registry that was lost erases nothing.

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

/// Buckets asked for in one listing.
const PAGE: usize = 1_000;

/// Tells this node's drives, now and then, which buckets are gone.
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

/// Tells the drives of `node` which of the buckets that they hold something of are gone: a drive
/// that was away when a bucket was deleted erases what it holds of it (INV-BUCKET-4).
///
/// The registry had a bucket before any drive heard of it, under a name that never changes, and has
/// no incarnation twice. So an id that drives know, and that a scan of the registry begun after they
/// were asked does not show, is not coming back.
///
/// # Errors
/// [`StoreError`] when the registry's set cannot answer.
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
    // Drives know a stamp of the registry once it has moved.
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
        if !is_reported(drives, bucket).await {
            tracing::info!(%bucket, "bucket is unknown to the registry, and was not deleted");
            return;
        }
        tracing::info!(%bucket, drive = %drives.place(slot), "notified a drive of a bucket \
             deletion");
        let gone = DriveRequest::InstallBucket(drives.scope(BucketStamp::gone(bucket)));
        // What fails is told again by the next sweep.
        drives.ask_slots(vec![(slot, gone)]).await;
    }
}

/// The incarnations that the registry knows, in whatever phase. Overdue deletions and creations are
/// completed.
async fn registered_buckets(buckets: &Buckets) -> Result<BTreeSet<BucketId>, StoreError> {
    let mut ids = BTreeSet::new();
    for (name, record) in buckets.records().await? {
        ids.insert(record.stamp().id);
        let under_way = record.phase() != BucketPhase::Live;
        if under_way && record.registration().is_overdue(buckets.sets.now_micros()) {
            buckets.settled(&name).await?;
        }
    }
    Ok(ids)
}

/// Buckets that one drive does not know to be deleted; none when it does not answer.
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

/// Whether drives of the set were told that the bucket is going, or gone, and nothing newer.
async fn is_reported(drives: &Arc<SetDrives>, bucket: BucketId) -> bool {
    // Below every epoch: a drive that knows the bucket says what it knows.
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
