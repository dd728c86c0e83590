//! Which drives of a set lack versions that another one may hold alone.

use std::sync::Arc;

use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};

use crate::drives::SetDrives;

/// Items asked for at a time.
const PAGE: u32 = 1000;

/// The first drive but that of `gone` of which some drive knows that it lacks a version. What lacks nothing but `gone`'s shards
/// can do without them. This reads what the healers read in each of their passes, once.
///
/// # Errors
/// The slot of a drive that does not tell.
pub(super) async fn besides(drives: &Arc<SetDrives>, gone: usize) -> Result<Option<usize>, usize> {
    let others: Vec<_> = (0..usize::from(drives.n())).filter(|slot| *slot != gone).collect();
    among(drives, &others, 0).await
}

/// One of `slots` that lacks a version which more than `spare` of them lack.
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

/// The first of `slots` that lacks the item, after `spare` others that do.
fn excess(drives: &SetDrives, item: &PendingItem, slots: &[usize], spare: usize) -> Option<usize> {
    let route = drives.route(&item.key).ok()?;
    slots.iter().copied().filter(|slot| item.missing.has(route.shard_of(*slot))).nth(spare)
}
