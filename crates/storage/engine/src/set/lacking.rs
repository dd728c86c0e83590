//! Reads the repair records of a set's drives to find drives that lack shards. The checks before a
//! drive is replaced use this.

use std::sync::Arc;

use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};

use crate::drives::SetDrives;

/// The number of repair records in one request.
const PAGE: u32 = 1000;

/// Returns the slot of a drive that lacks a shard of some version, apart from the drive in slot
/// `gone`, which is to be replaced. Versions that lack only the shard of `gone` are ignored,
/// because all their other shards exist. The result comes from the repair records of the other
/// drives.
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
/// # Errors
/// The slot of a drive that does not list its repair records.
pub(super) async fn among(
    drives: &Arc<SetDrives>,
    slots: &[usize],
    spare: usize,
) -> Result<Option<usize>, usize> {
    for &slot in slots {
        let mut after = None;
        loop {
            let (kind, age_micros) = (PendingKind::Repairs, 0);
            let list = ListPending { kind, age_micros, after: after.take(), limit: PAGE };
            let answers = drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await;
            let Some((_, Ok(DriveReply::Pending(page)))) = answers.into_iter().next() else {
                return Err(slot);
            };
            if let Some(other) = page.iter().find_map(|item| excess(drives, item, slots, spare)) {
                return Ok(Some(other));
            }
            match page.last() {
                Some(last) if page.len() == PAGE as usize => after = Some(last.cursor.clone()),
                _ => break,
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
