//! Deletes the remote objects that no version uses (INV-TIER-3).
//!
//! A check that finds such an object writes a *mark* beside it. A check `keep_days` later reads
//! the version that the object's label names, and deletes the object unless that version uses it or
//! still could. The listings of the bucket thus decide only when an object is looked at.

use holdfast_types::BucketId;

use crate::{
    error::TierError,
    format::RemoteId,
    listing::RemoteRow,
    moved::CurrentNames,
    names::{RemoteKind, parse_key},
    tiers::{TierLink, Tiers},
};

/// What a tier lists under one ID.
#[derive(Debug)]
pub(crate) struct RemoteEntry {
    pub(crate) id: RemoteId,
    /// `None` if there are only marks.
    pub(crate) size: Option<u64>,
    pub(crate) is_archived: bool,
    marks: Vec<u64>,
}

/// The times that a check goes by, in microseconds.
#[derive(Clone, Copy)]
pub(crate) struct CheckTimes {
    pub(crate) began: u64,
    pub(crate) day: u64,
    /// How long an unused object stays.
    pub(crate) keep: u64,
}

/// The next step for an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CleanupStep {
    /// It is used, or its transition may still be running.
    Leave,
    /// Its marks are wrong, or have outlived their object.
    Unmark,
    Mark,
    /// It is marked, and its time has not come.
    Wait,
    Delete,
}

impl RemoteEntry {
    /// `None` if no tier has written these keys.
    pub(crate) fn of(rows: &[RemoteRow]) -> Option<Self> {
        let (id, _) = parse_key(&rows.first()?.key)?;
        let mut entry = Self { id, size: None, is_archived: false, marks: Vec::new() };
        for row in rows {
            match parse_key(&row.key)?.1 {
                RemoteKind::Object => {
                    (entry.size, entry.is_archived) = (Some(row.size), row.is_archived);
                }
                RemoteKind::Mark(micros) => entry.marks.push(micros),
            }
        }
        Some(entry)
    }

    pub(crate) fn next_step(&self, is_used: bool, times: CheckTimes) -> CleanupStep {
        let is_new = self.id.micros.abs_diff(times.began) < times.day;
        match self.marks.iter().max() {
            None if is_used || is_new => CleanupStep::Leave,
            None => CleanupStep::Mark,
            Some(_) if is_used || self.size.is_none() => CleanupStep::Unmark,
            Some(_) if self.has_waited(times.keep, times) => CleanupStep::Delete,
            Some(_) => CleanupStep::Wait,
        }
    }

    fn has_waited(&self, micros: u64, times: CheckTimes) -> bool {
        self.marks.iter().all(|mark| mark.saturating_add(micros) <= times.began)
    }
}

/// Carries out a step in the directory of `bucket`. Returns whether the object was deleted.
pub(crate) async fn clean_up(
    tiers: &Tiers,
    link: &TierLink,
    names: &CurrentNames,
    (bucket, entry): (BucketId, &RemoteEntry),
    (step, times): (CleanupStep, CheckTimes),
) -> Result<bool, TierError> {
    let tier = &link.bucket;
    if matches!(step, CleanupStep::Leave | CleanupStep::Wait)
        || tiers.obstacle(&link.record).await?.is_some()
    {
        return Ok(false);
    }
    if step == CleanupStep::Mark {
        tier.put_empty(&tier.root.mark(bucket, entry.id, tiers.now_micros())).await?;
        return Ok(false);
    }
    let is_overdue = entry.has_waited(2 * times.keep, times);
    let is_unused = step == CleanupStep::Delete
        && match prove_unused(tiers, link, names, (bucket, entry)).await {
            // Without a label there is no version to ask. The object was unused in two checks,
            // and a transition whose label fails its verification never uses its object.
            Err(TierError::Corrupt) if is_overdue => true,
            Err(TierError::Missing) if is_overdue && entry.is_archived => true,
            Err(error) if error.is_loss() => return Ok(false),
            outcome => outcome?,
        };
    if is_unused {
        tier.delete(&tier.root.object(bucket, entry.id)).await?;
        tracing::debug!(rare_path = "tier orphan deleted", "deleted an unused remote object");
    }
    for micros in &entry.marks {
        tier.delete(&tier.root.mark(bucket, entry.id, *micros)).await?;
    }
    Ok(is_unused)
}

/// Whether no version uses the object, and none ever will.
async fn prove_unused(
    tiers: &Tiers,
    link: &TierLink,
    names: &CurrentNames,
    (bucket, entry): (BucketId, &RemoteEntry),
) -> Result<bool, TierError> {
    let mut label = link.bucket.label((bucket, entry.id), entry.size.unwrap_or(0)).await?;
    // Only an accepted loss renames a bucket, and that pauses any check with older `names`.
    if let Some(name) = names.get(&label.bucket_id) {
        label.name.bucket.clone_from(name);
    }
    let Some(mut found) = tiers.config.exchange.find(&label.name).await? else {
        return Ok(true);
    };
    // Only this write can be replaced by the object's transition, whose node may be stalled.
    if found.state().operation == label.operation {
        found.seal().await?;
        let Some(sealed) = tiers.config.exchange.find(&label.name).await? else {
            return Ok(true);
        };
        found = sealed;
    }
    Ok(found.state().meta.remote.as_deref().is_none_or(|it| RemoteId::of(it) != entry.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::TierRoot;

    #[test]
    fn an_object_is_deleted_only_after_its_newest_mark_has_waited() {
        use CleanupStep::{Delete, Leave, Mark, Unmark, Wait};
        let times = CheckTimes { began: 100, day: 1, keep: 7 };
        let root = TierRoot::new("p.q/", 1);
        // When it was uploaded, whether it exists, its marks, and whether it is used.
        let cases: [(u64, bool, &[u64], bool, CleanupStep); 8] = [
            (5, true, &[], true, Leave),
            (100, true, &[], false, Leave),
            (99, true, &[], false, Mark),
            (5, true, &[94], false, Wait),
            (5, true, &[10, 94], false, Wait),
            (5, true, &[93], false, Delete),
            (5, true, &[10], true, Unmark),
            (5, false, &[10], false, Unmark),
        ];
        for (micros, exists, marks, is_used, expected) in cases {
            let id = RemoteId { nonce: 3, micros };
            let marks = marks.iter().map(|micros| root.mark(BucketId(2), id, *micros));
            let keys = exists.then(|| root.object(BucketId(2), id)).into_iter().chain(marks);
            let rows =
                Vec::from_iter(keys.map(|key| RemoteRow { key, size: 1, is_archived: false }));
            let entry = RemoteEntry::of(&rows).unwrap();
            assert_eq!(entry.next_step(is_used, times), expected, "{entry:?}");
        }
    }
}
