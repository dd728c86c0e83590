//! Sends Settle for chosen operations, which the set's actor collects into batches.
//!
//! If a Settle does not arrive, the drives keep the entry unsettled, and their node resolves it
//! after `resolve_after`. A lost Settle therefore loses no data.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_drive_api::{DriveError, DriveRequest, SettleBatch, SettleItem};
use holdfast_register::{HolderMask, Refusal};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, OperationId, VersionId, limits, quorum::DRIVES_MAX,
};

use crate::drives::{SetDrives, messages::Calls, placement::Route};

/// The most operations in one batch. In the worst case, each needs its own request to every drive.
pub(super) const BATCH_NOTES_MAX: usize = limits::BATCH_REQUESTS_MAX / DRIVES_MAX as usize;

/// An operation that was chosen, and the drives that hold its shards.
#[derive(Clone, Debug)]
pub(crate) struct Chosen {
    pub(crate) route: Route,
    pub(crate) scope: BucketStamp,
    pub(crate) version: VersionId,
    pub(crate) operation: OperationId,
    /// Empty for a revision of a version whose shards are all lost (INV-REF-2).
    pub(crate) holders: HolderMask,
}

/// Sends Settle to all drives that are up, in one message for each node, and waits for the replies.
///
/// If drives refuse a bucket's Settles because the bucket has a newer stamp, those Settles are sent
/// once more with that stamp. Without this, the writes just before each step of a move would stay
/// unsettled until the resolver ran, and the space that they free would stay in use until then.
pub(crate) async fn settle(drives: &Arc<SetDrives>, mut notes: Vec<Chosen>) {
    assert!(notes.len() <= BATCH_NOTES_MAX, "all notes fit in one message");
    let newer = send(drives, &notes).await;
    notes.retain_mut(|note| {
        let current = newer.get(&note.scope.id).filter(|it| it.epoch > note.scope.epoch);
        current.map(|current| note.scope = *current).is_some()
    });
    if !notes.is_empty() {
        send(drives, &notes).await;
    }
}

/// Sends the Settles once. Returns the newer stamps of live buckets that drives put in refusals.
async fn send(drives: &Arc<SetDrives>, notes: &[Chosen]) -> BTreeMap<BucketId, BucketStamp> {
    let mut calls = Calls::default();
    drives.send_slots(batched_requests(drives, notes), &mut calls);
    let mut newer = BTreeMap::new();
    while let Some((_, results)) = calls.next().await {
        for (_, result) in results {
            if let Err(DriveError::Refused { refusal: Refusal::BucketOutdated { current }, .. }) =
                result
                && current.phase == BucketPhase::Live
            {
                let known: &mut BucketStamp = newer.entry(current.id).or_insert(current);
                known.epoch = known.epoch.max(current.epoch);
            }
        }
    }
    newer
}

/// Groups the operations that have the same bucket stamp and go to the same drives. For each group,
/// builds one `SettleBatch` request to each of those drives.
fn batched_requests(drives: &SetDrives, notes: &[Chosen]) -> Vec<(usize, DriveRequest)> {
    let mut groups: Vec<((BucketStamp, HolderMask), Vec<SettleItem>)> = Vec::new();
    for Chosen { route, scope, version, operation, holders } in notes {
        let slots = drives.seen(route).up.iter().map(|shard| route.slot_of(shard) as u8);
        let to = (*scope, slots.fold(HolderMask::default(), HolderMask::with));
        let register = route.key.encode_register(*version).into();
        let item = SettleItem { register, operation: *operation, holders: *holders };
        match groups.iter_mut().rfind(|(group, _)| *group == to) {
            Some((_, items)) if items.len() < SettleBatch::ITEMS_MAX => items.push(item),
            _ => groups.push((to, vec![item])),
        }
    }
    let mut requests = Vec::with_capacity(groups.len() * usize::from(drives.n()));
    for ((stamp, slots), items) in groups {
        let scope = drives.scope(stamp);
        let batch = SettleBatch { scope, set_size: drives.n(), items: items.into() };
        let request = |slot| (usize::from(slot), DriveRequest::SettleBatch(batch.clone()));
        requests.extend(slots.iter().map(request));
    }
    requests
}
