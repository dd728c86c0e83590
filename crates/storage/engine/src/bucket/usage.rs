//! The usage of buckets: the sum over all sets of what their drives have counted.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_drive_api::{DriveReply, DriveRequest};
use holdfast_engine_api::{
    StoreError,
    api::BucketReport,
    eviction::EvictingQuota,
    settings::{BucketSettings, Versioning},
};
use holdfast_register::bucket::Ownership;
use holdfast_types::{BucketId, BucketUsage, Keyspace, limits, remote_size::remote_size_in};

use crate::{
    drives::{SetDrives, describe, health::Wait, messages::Calls},
    set::{scan::ScanPosition, sets::Sets, transfer::scanned_bytes},
};

use super::{
    Buckets, LiveBucket,
    record::{BucketRecord, damaged},
};

/// The usage of all buckets, by name.
pub(crate) async fn usage_of_all(
    buckets: &Buckets,
) -> Result<BTreeMap<String, BucketReport>, StoreError> {
    let mut all = BTreeMap::new();
    let mut start = Some(Bytes::new());
    while let Some(from) = start {
        let page = buckets.sets.scan_buckets(from, None, limits::PAGE_KEYS_MAX).await?;
        let mut ids = Vec::new();
        let mut settings = Vec::new();
        for (key, candidate) in page.entries {
            let name = String::from_utf8_lossy(&key.name).into_owned();
            let record = BucketRecord::of(Some(&candidate)).map_err(|e| damaged(&name, e))?;
            if let Some(record) = record.filter(BucketRecord::is_visible) {
                ids.push(record.stamp().id);
                settings.push((name, record.settings()));
            }
        }
        for ((name, settings), usage) in
            settings.into_iter().zip(usage_of(&buckets.sets, &ids).await?)
        {
            all.insert(name, report(&settings, usage));
        }
        start = page.next;
    }
    Ok(all)
}

/// The usage of one bucket.
pub(crate) async fn usage_of_one(
    buckets: &Buckets,
    name: &str,
) -> Result<BucketReport, StoreError> {
    let record = buckets.record(name).await?.filter(BucketRecord::is_visible);
    let record = record.ok_or_else(|| StoreError::NoSuchBucket { bucket: name.to_owned() })?;
    let usage = usage_of(&buckets.sets, &[record.stamp().id]).await?[0];
    Ok(report(&record.settings(), usage))
}

fn report(settings: &BucketSettings, usage: BucketUsage) -> BucketReport {
    let is_versioned = settings.versioning() != Versioning::Unversioned;
    let evicts = EvictingQuota::of(&settings.texts).is_some();
    BucketReport { usage, quota: settings.quota(), evicts, is_versioned }
}

/// The usage of each of `buckets`.
///
/// # Errors
/// [`StoreError::Overloaded`] when no drive of some set reports the usage.
async fn usage_of(sets: &Sets, buckets: &[BucketId]) -> Result<Vec<BucketUsage>, StoreError> {
    let mut sums = vec![BucketUsage::default(); buckets.len()];
    if buckets.is_empty() {
        return Ok(sums);
    }
    let of_sets = sets.all().iter().map(|set| counts_of_set(&set.drives, buckets));
    for counts in try_join_all(of_sets).await? {
        for (at, sum) in sums.iter_mut().enumerate() {
            // Each drive of a set has every register. The median ignores the drives that are
            // behind, or that hold a failed write.
            let mut of_drives: Vec<BucketUsage> = counts.iter().map(|usage| usage[at]).collect();
            of_drives.sort_unstable();
            *sum += of_drives[of_drives.len() / 2];
        }
    }
    Ok(sums)
}

/// The size of a bucket. During a move between pools, objects in the range of keys that is being
/// moved may be counted twice. If `is_too_much` returns `true` for the sum, that range is scanned,
/// and the copies are subtracted.
pub(super) async fn bytes_of(
    buckets: &Buckets,
    live: &LiveBucket,
    is_too_much: impl Fn(u64) -> bool + Send,
) -> Result<u64, StoreError> {
    let ids = [live.stamp.id];
    let before = usage_of(&buckets.sets, &ids).await?[0].bytes;
    let window = live.ownership().and_then(Ownership::window);
    let Some(window) = window.filter(|_| is_too_much(before)) else { return Ok(before) };
    let mut copied = 0;
    for set in buckets.sets_in([window.from, window.to]) {
        let mut next =
            Some(ScanPosition { name: window.range.start.clone(), ..Default::default() });
        while let Some(start) = next {
            let end = window.range.end.clone();
            let page = set.scan_registers(live.stamp, Keyspace::Object, start, end).await;
            // The scan fails if the stamp is outdated, for example. A sum that is too high does no
            // harm then, because the caller reads the bucket's record again before it refuses a
            // write.
            let Ok(page) = page else { return Ok(before) };
            for (key, found) in &page.registers {
                if buckets.owner(live, &key.name).index() != set.index() {
                    copied += remote_size_in(&found.entry.metadata)
                        .unwrap_or_else(|| scanned_bytes(key.space, &found.entry));
                }
            }
            next = page.next;
        }
    }
    // The move may have added or removed copies during the scan, so use the lower sum.
    let after = usage_of(&buckets.sets, &ids).await?[0].bytes;
    Ok(before.min(after).saturating_sub(copied))
}

/// The usage of `buckets` according to each drive of a set that has counted it. Fails if no drive
/// has.
async fn counts_of_set(
    drives: &Arc<SetDrives>,
    buckets: &[BucketId],
) -> Result<Vec<Vec<BucketUsage>>, StoreError> {
    let up = (0..usize::from(drives.n())).filter(|slot| !drives.health.is_down(*slot));
    let mut calls = Calls::default();
    drives.send_slots(
        up.map(|slot| (slot, DriveRequest::Usage(buckets.to_vec()))).collect(),
        &mut calls,
    );
    let mut counts = Vec::new();
    let mut cause = "its drives are offline".to_owned();
    loop {
        let heard = if counts.is_empty() {
            calls.next().await
        } else {
            calls.next_within(drives.deadline(Wait::Liveness)).await
        };
        let Some((_, results)) = heard else { break };
        for (_, result) in results {
            match result {
                Ok(DriveReply::Usage(Some(usage))) if usage.len() == buckets.len() => {
                    counts.push(usage);
                }
                Ok(_) => "its drives are still counting".clone_into(&mut cause),
                Err(error) => cause = describe(&error),
            }
        }
    }
    if counts.is_empty() {
        let message = format!("the usage of set {} is unknown: {cause}", drives.index);
        return Err(StoreError::Overloaded { message });
    }
    Ok(counts)
}
