//! Finds writes that may have taken effect while their events are not stored yet.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingKind};
use holdfast_types::{BucketId, Keyspace};

use crate::set::Set;

/// A drive with this many unsettled entries is assumed to have one in the given buckets.
const LISTED_MAX: u32 = 1000;

/// Whether a read quorum of each set replies, and no drive that replies has an unsettled object in
/// `buckets`. Every chosen entry is on one of those drives, and an entry is settled only after its
/// event is stored (INV-FEED-1).
pub(super) async fn are_settled(sets: &[Set], buckets: &BTreeSet<BucketId>) -> bool {
    !join_all(sets.iter().map(|set| is_settled(set, buckets))).await.contains(&false)
}

async fn is_settled(set: &Set, buckets: &BTreeSet<BucketId>) -> bool {
    let kind = PendingKind::Unsettled;
    let list = ListPending { kind, age_micros: 0, after: None, limit: LISTED_MAX };
    let slots = 0..usize::from(set.drives.n());
    let requests = slots.map(|slot| (slot, DriveRequest::ListPending(list.clone()))).collect();
    let mut replies = 0;
    for (_, reply) in set.drives.ask_slots(requests).await {
        let Ok(DriveReply::Pending(items)) = reply else { continue };
        let mut objects = items.iter().filter(|item| item.key.space == Keyspace::Object);
        if items.len() >= LISTED_MAX as usize || objects.any(|it| buckets.contains(&it.key.bucket))
        {
            return false;
        }
        replies += 1;
    }
    replies >= set.quorum().read()
}
