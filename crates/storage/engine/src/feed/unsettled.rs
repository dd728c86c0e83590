//! Finds writes that may have taken effect while their events are not stored yet.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingKind};
use holdfast_types::{BucketId, Keyspace};

use crate::set::Set;

/// A drive with this many unsettled entries is not searched further, and is assumed to have an
/// unsettled entry in the buckets that are being checked.
const LISTED_MAX: u32 = 1000;

/// Whether a read quorum of each set replies, and no drive that replies has an unsettled object in
/// `buckets`. If so, all events are stored: every chosen entry is on one of those drives, and an
/// entry is settled only after its event is stored (INV-FEED-1).
pub(super) async fn are_settled(sets: &[Set], buckets: &BTreeSet<BucketId>) -> bool {
    !join_all(sets.iter().map(|set| is_settled(set, buckets))).await.contains(&false)
}

async fn is_settled(set: &Set, buckets: &BTreeSet<BucketId>) -> bool {
    let kind = PendingKind::Unsettled;
    let list = ListPending { kind, age_micros: 0, after: None, limit: LISTED_MAX };
    let slots = 0..usize::from(set.drives.n());
    let requests = slots.map(|slot| (slot, DriveRequest::ListPending(list.clone()))).collect();
    let mut replies = 0;
    for (slot, reply) in set.drives.ask_slots(requests).await {
        let Ok(DriveReply::Pending(items)) = reply else { continue };
        let mut objects = items.iter().filter(|item| item.key.space == Keyspace::Object);
        if items.len() >= LISTED_MAX as usize || objects.any(|it| buckets.contains(&it.key.bucket))
        {
            return false;
        }
        // A drive that is being rebuilt may lack the entries of the drive that it replaces.
        replies += u8::from(!set.drives.slot(slot).rebuilding);
    }
    replies >= set.quorum().read()
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveId, SetIndex};

    use super::*;
    use crate::testing::cluster;

    #[tokio::test(start_paused = true)]
    async fn a_drive_that_is_being_rebuilt_is_not_part_of_the_quorum() {
        let (engine, nodes) = cluster(4, 1);
        let old = nodes[0].drives()[0];
        let fresh = DriveId(0xf5e5);
        nodes[0].wipe(old, fresh);
        engine.membership.replace_drive(SetIndex(0), old, fresh).await.unwrap();
        engine.membership.admit_drive(SetIndex(0), fresh).await.unwrap();
        nodes[1].set_all_down(true);
        assert!(are_settled(engine.sets().all(), &BTreeSet::new()).await);
        nodes[2].set_all_down(true);
        assert!(!are_settled(engine.sets().all(), &BTreeSet::new()).await);
    }
}
