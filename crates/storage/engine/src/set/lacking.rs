//! Reads the repair records of a set's drives to find drives that lack shards. The checks before a
//! drive is replaced use this.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};
use holdfast_types::BucketStamp;

use crate::drives::{SetDrives, read_query::ReadQuery};

/// The number of repair records in one request.
const PAGE: u32 = 1000;

/// The most entries that one check reads. If more of them lack too many shards for a version of
/// full width, the check fails until the healer has caught up.
const READS_MAX: usize = 1000;

const READS_AT_ONCE: usize = 32;

/// Returns the slot of a drive that lacks a shard of some version, apart from the drive in slot
/// `gone`, which is to be replaced. Versions that lack only the shard of `gone` are ignored,
/// because all their other shards exist. So are narrower versions with as many spare shards as
/// those. The result comes from the repair records of the other drives.
///
/// # Errors
/// The slot of a drive that does not list its repair records.
pub(super) async fn other_lacking_slot(
    drives: &Arc<SetDrives>,
    gone: usize,
) -> Result<Option<usize>, usize> {
    let others: Vec<_> = (0..usize::from(drives.n())).filter(|slot| *slot != gone).collect();
    among(drives, &others, 0).await
}

/// Finds a version that more than `spare` of the drives in `slots` lack, and returns the slot of
/// one of those drives.
///
/// `spare` is for a version with k data shards. One with fewer, such as a delete, may lack that
/// many more. Its repair can wait for an interrupted write of the same key, which only the rebuild
/// can give up (INV-MEMBER-8), so it must not hold up the rebuild without need.
///
/// # Errors
/// The slot of a drive that does not list its repair records.
pub(super) async fn among(
    drives: &Arc<SetDrives>,
    slots: &[usize],
    spare: usize,
) -> Result<Option<usize>, usize> {
    let mut suspects = BTreeMap::new();
    for &slot in slots {
        let mut after = None;
        loop {
            let (kind, age_micros) = (PendingKind::Repairs, 0);
            let list = ListPending { kind, age_micros, after: after.take(), limit: PAGE };
            let answers = drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await;
            let Some((_, Ok(DriveReply::Pending(page)))) = answers.into_iter().next() else {
                return Err(slot);
            };
            for item in &page {
                let Some(other) = excess(drives, item, slots, spare) else { continue };
                let record = (item.key.clone(), item.operation, item.missing.0);
                suspects.entry(record).or_insert_with(|| (slot, item.clone()));
                if suspects.len() > READS_MAX {
                    return Ok(Some(other));
                }
            }
            match page.last() {
                Some(last) if page.len() == PAGE as usize => after = Some(last.cursor.clone()),
                _ => break,
            }
        }
    }
    let full = drives.quorum.data();
    for batch in Vec::from_iter(suspects.into_values()).chunks(READS_AT_ONCE) {
        let reads = batch.iter().map(|(slot, item)| shards_needed(drives, *slot, item));
        for ((_, item), needed) in batch.iter().zip(join_all(reads).await) {
            let spare = spare + usize::from(full.saturating_sub(needed.unwrap_or(full)));
            if let Some(other) = excess(drives, item, slots, spare) {
                return Ok(Some(other));
            }
        }
    }
    Ok(None)
}

/// If more than `spare` of the drives in `slots` lack the item, returns the slot of one of them.
fn excess(drives: &SetDrives, item: &PendingItem, slots: &[usize], spare: usize) -> Option<usize> {
    let route = drives.route(&item.key).ok()?;
    slots.iter().copied().filter(|slot| item.missing.has(route.shard_of(*slot))).nth(spare)
}

/// The shards that restore the item's entry, according to the drive in `slot`.
async fn shards_needed(drives: &Arc<SetDrives>, slot: usize, item: &PendingItem) -> Option<u8> {
    let route = drives.route(&item.key).ok()?;
    let version = Some(item.version);
    let query = ReadQuery { scope: BucketStamp::UNFENCED, route, version, inline: false };
    let (_, reply) = drives.ask_slots(vec![(slot, query.request(drives))]).await.pop()?;
    let Ok(DriveReply::View { view, .. }) = reply else { return None };
    Some(view.registers.get(&item.version)?.of_operation(item.operation)?.entry.body_shards())
}
