//! Makes the buckets' records match the stamps that drives know.
//!
//! | The drives know | The record | Result |
//! |---|---|---|
//! | that the bucket was deleted | exists | The record is deleted. |
//! | a newer epoch, so they refuse all requests | exists | The record gets a higher epoch. |
//! | a live bucket | is lost | The bucket gets a record under a new name. |

use std::collections::BTreeMap;

use holdfast_drive_api::{DriveRequest, Issued};
use holdfast_engine_api::{StoreError, error::damaged, settings::VERSIONING};
use holdfast_register::{Candidate, bucket::Ownership};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, RegisterKey, VersionId,
    bucket::RECOVERED_PREFIX,
    view::{LossKind, LossView},
};

use super::drives::tables;
use crate::{
    bucket::{Buckets, record::BucketRecord},
    set::{
        draft::{Draft, DraftDecision},
        sets::Sets,
    },
};

/// Stamps that are sent to a drive in one message.
const STAMPS_AT_ONCE: usize = 256;

type StampsById = BTreeMap<BucketId, BucketStamp>;

/// The names of the buckets that can be read now, by ID.
pub(super) async fn names(buckets: &Buckets) -> BTreeMap<String, String> {
    buckets.names().await.into_iter().map(|(id, name)| (id.to_string(), name)).collect()
}

/// The newest stamp of each bucket, except the registry's own stamp.
pub(super) fn newest_stamps<'a>(tables: impl IntoIterator<Item = &'a Issued>) -> StampsById {
    let mut merged = Issued::default();
    for table in tables {
        merged.absorb(table.clone());
    }
    merged.buckets.into_iter().filter(|it| it.id != BucketId::NIL).map(|it| (it.id, it)).collect()
}

/// Whether the newest value of a bucket's register deletes or replaces a bucket that still exists
/// in an older value. `values` are sorted newest first.
pub(super) fn was_deleted(values: &[Candidate]) -> bool {
    let mut ids = values.iter().map(|value| {
        let stamp = BucketRecord::of(Some(value)).ok()??.stamp();
        (stamp.phase != BucketPhase::Deleted).then_some(stamp.id)
    });
    let newest = ids.next().flatten();
    ids.flatten().any(|id| Some(id) != newest)
}

pub(super) async fn check(
    sets: &Sets,
    buckets: &Buckets,
    losses: &mut Vec<LossView>,
) -> Result<(), StoreError> {
    let mut unregistered = cluster_stamps(sets).await;
    for (name, record) in buckets.records().await? {
        let stamp = unregistered.remove(&record.stamp().id);
        let Some(stamp) = stamp.filter(|stamp| stamp.epoch.0 > record.epoch) else { continue };
        if catch_up(sets, &name, stamp).await? {
            let is_deleted = stamp.phase == BucketPhase::Deleted;
            let outcome = if is_deleted { LossKind::Deleted } else { LossKind::Reverted };
            losses.push(report(&name, outcome));
        }
    }
    // Query the stamps again, so that a bucket that a client has deleted during the scan is not
    // mistaken for one without a record.
    let stamps = cluster_stamps(sets).await;
    unregistered.retain(|id, it| it.phase == BucketPhase::Live && stamps.get(id) == Some(it));
    for stamp in unregistered.into_values() {
        losses.push(report(&register(sets, buckets, stamp).await?, LossKind::Renamed));
    }
    spread(sets, &stamps).await;
    Ok(())
}

fn report(bucket: &str, outcome: LossKind) -> LossView {
    let loss = LossView::of(&RegisterKey::bucket(bucket), VersionId::NULL, outcome);
    tracing::warn!(?loss, "an operator accepted a loss");
    loss
}

async fn cluster_stamps(sets: &Sets) -> StampsById {
    let mut merged = Issued::default();
    for set in sets.all() {
        set.drives.fetch_membership().await;
        tables(set).await.into_values().for_each(|table| merged.absorb(table));
    }
    newest_stamps([&merged])
}

/// Rewrites or deletes a record that is older than `stamp`. Returns false if it is not older.
async fn catch_up(sets: &Sets, name: &str, stamp: BucketStamp) -> Result<bool, StoreError> {
    let key = RegisterKey::bucket(name);
    let decide = |current: Option<&Candidate>| {
        let record = BucketRecord::of(current).map_err(|error| damaged(&key, &error))?;
        let record = record.filter(|it| it.stamp().id == stamp.id && it.epoch < stamp.epoch.0);
        let Some(record) = record else { return Ok(DraftDecision::Keep(false)) };
        let operation = sets.draw_operation();
        if stamp.phase == BucketPhase::Deleted {
            return Ok(DraftDecision::Write(Draft::tombstone(operation), true));
        }
        let record = BucketRecord { epoch: stamp.epoch.0 + 1, ..record };
        Ok(DraftDecision::Write(Draft::record(operation, record.to_bytes(sets.level())), true))
    };
    sets.update_registry(&key, decide).await
}

/// Creates a record for a bucket whose record is lost, and returns the bucket's new name.
async fn register(
    sets: &Sets,
    buckets: &Buckets,
    stamp: BucketStamp,
) -> Result<String, StoreError> {
    let name = format!("{RECOVERED_PREFIX}{}", stamp.id);
    let mut record = BucketRecord::creating(stamp.id, "", sets.now_micros())
        .owned_as(&Ownership::uniform(sets.layout().goal().0));
    record.epoch = stamp.epoch.0 + 1;
    record.phase = BucketPhase::Live as u32;
    record.deadline_micros = 0;
    // It is unknown whether the bucket has versions. Suspended versioning is right in both cases.
    record.settings.insert(VERSIONING.to_owned(), "Suspended".to_owned());
    let key = RegisterKey::bucket(&name);
    let decide = |current: Option<&Candidate>| match BucketRecord::of(current) {
        Ok(None) => {
            let bytes = record.to_bytes(sets.level());
            Ok(DraftDecision::Write(Draft::record(sets.draw_operation(), bytes), ()))
        }
        _ => Err(StoreError::BucketExists { bucket: name.clone() }),
    };
    sets.update_registry(&key, decide).await?;
    buckets.install_stamp(record.stamp()).await?;
    Ok(name)
}

/// Sends each drive the stamps that it lacks, so that nodes drop outdated buckets from their
/// caches. A drive that misses one learns it from a later request.
async fn spread(sets: &Sets, stamps: &StampsById) {
    for set in sets.all() {
        for (slot, table) in tables(set).await {
            let known = newest_stamps([&table]);
            let lacking = stamps.values().filter(|stamp| known.get(&stamp.id) != Some(stamp));
            let requests: Vec<_> = lacking
                .map(|stamp| (slot, DriveRequest::InstallBucket(set.drives.scope(*stamp))))
                .collect();
            for chunk in requests.chunks(STAMPS_AT_ONCE) {
                set.drives.ask_slots(chunk.to_vec()).await;
            }
        }
    }
}
