//! Finds the buckets that have multipart uploads, without a request for each bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    sync::Arc,
};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingKind};
use holdfast_engine_api::StoreError;
use holdfast_types::BucketId;

use crate::{drives::SetDrives, set::sets::Sets};

use super::Buckets;

/// The number of buckets requested from a drive at once. The drive may return fewer.
const PAGE: u32 = 1_000;

/// The names of the buckets that may have uploads, in order. If the drives cannot list them,
/// those are all buckets.
pub(crate) async fn buckets_with_uploads(buckets: &Buckets) -> Result<Vec<String>, StoreError> {
    let Some(ids) = ids_with_uploads(&buckets.sets).await else {
        return Ok(buckets.records().await?.into_iter().map(|(name, _)| name).collect());
    };
    // A bucket is in the registry before any drive learns of it, its name never changes, and
    // its ID is never reused. So the registry is read only for an ID that is new here.
    let mut known = buckets.upload_bucket_names.lock().clone();
    if ids.iter().any(|id| !known.contains_key(id)) {
        let records = buckets.records().await?.into_iter();
        known = records.map(|(name, record)| (record.stamp().id, Some(name))).collect();
    }
    let named: BTreeMap<_, _> =
        ids.into_iter().map(|id| (id, known.remove(&id).flatten())).collect();
    let names: BTreeSet<String> = named.values().flatten().cloned().collect();
    *buckets.upload_bucket_names.lock() = named;
    Ok(names.into_iter().collect())
}

async fn ids_with_uploads(sets: &Sets) -> Option<BTreeSet<BucketId>> {
    let of_sets = join_all(sets.all().iter().map(|set| ids_in_set(&set.drives))).await;
    let of_sets: Vec<_> = of_sets.into_iter().collect::<Option<_>>()?;
    Some(of_sets.into_iter().flatten().collect())
}

/// The lists of a read quorum, which has every acknowledged upload. `None` without a quorum.
async fn ids_in_set(drives: &Arc<SetDrives>) -> Option<Vec<BucketId>> {
    let rebuilding: Vec<usize> = drives.members.now().set.rebuilding().collect();
    let slots = (0..usize::from(drives.n()))
        .filter(|slot| !drives.health.is_down(*slot) && !rebuilding.contains(slot));
    let lists: FuturesUnordered<_> = slots.map(|slot| ids_on_drive(drives, slot)).collect();
    let need = usize::from(drives.quorum.read());
    let lists: Vec<_> = lists.filter_map(ready).take(need).collect().await;
    (lists.len() == need).then(|| lists.concat())
}

async fn ids_on_drive(drives: &Arc<SetDrives>, slot: usize) -> Option<Vec<BucketId>> {
    let mut ids = Vec::new();
    let mut after = None;
    loop {
        let kind = PendingKind::UploadBuckets;
        let list = ListPending { kind, age_micros: 0, after, limit: PAGE };
        let mut asked = drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await;
        let (_, Ok(DriveReply::Pending(page))) = asked.pop()? else { return None };
        let Some(last) = page.last() else { return Some(ids) };
        after = Some(last.cursor.clone());
        ids.extend(page.iter().map(|item| item.key.bucket));
    }
}
