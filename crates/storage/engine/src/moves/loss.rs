//! Versions that a move cannot read: the operator's consent to give them up, and their stored list
//! (INV-MOVE-9).
//!
//! The parent module defines *mover*, *blocker* and *hand-over*.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{StoreError, error::damaged, meta::ListedMeta};
use holdfast_register::{Candidate, bucket::KeyRange};
use holdfast_types::{
    BucketStamp, EntryKind, Keyspace, RegisterKey, VersionId,
    codec::CodecError,
    moves::{LostVersion, LostVersionPage},
};
use prost::Message;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    bucket::{
        LiveBucket,
        move_document::{Blocker, MoveDocument, edit_progress, read_progress},
    },
    set::{
        Set,
        census::Census,
        draft::{Draft, DraftDecision},
        scan::prefix_end,
        space::SetSpace,
    },
};

use super::{Moves, subject::bounds_in};

/// The names of the list's documents begin with this.
const LIST_PREFIX: &str = "move/lost/";

/// The most versions in one document, so that it stays below 1 MiB even with the longest keys.
const RECORDS_PER_DOCUMENT: usize = 256;

/// The paths of drives that did not reply, by their IDs.
type SilentDrives = BTreeMap<String, String>;

/// One document of the list. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
struct LossDocument {
    #[prost(string, tag = "1")]
    bucket: String,
    #[prost(message, repeated, tag = "2")]
    records: Vec<LossRecord>,
}

/// A version or part that was given up.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct LossRecord {
    /// The encoded key and version of its register.
    #[prost(bytes = "bytes", tag = "1")]
    register: Bytes,
    /// The time in the version's order, which distinguishes it from later writes to the register.
    #[prost(uint64, tag = "2")]
    order: u64,
    #[prost(string, tag = "3")]
    version_id: String,
    #[prost(uint64, tag = "4")]
    size: u64,
    #[prost(string, tag = "5")]
    etag: String,
    #[prost(uint64, tag = "6")]
    modified_micros: u64,
}

impl LossRecord {
    pub(super) fn of(key: &RegisterKey, Candidate { version, entry, .. }: &Candidate) -> Self {
        let record = Self {
            register: key.encode_register(*version).into(),
            order: entry.order.time.0,
            size: entry.body_len(),
            modified_micros: entry.order.time.micros(),
            ..Self::default()
        };
        match ListedMeta::from_bytes(&entry.metadata) {
            Ok(meta) if key.space == Keyspace::Object => {
                let version_id = meta.version_id(*version).to_string();
                let ListedMeta { size, etag, modified_micros, .. } = meta;
                Self { version_id, size, etag, modified_micros, ..record }
            }
            _ => record,
        }
    }

    pub(super) fn object_key(&self) -> Option<Bytes> {
        RegisterKey::decode_register(&self.register).ok()?.0.placing_name().ok()
    }
}

/// See [`Moves::accept_loss`].
pub(super) async fn accept_loss(moves: &Moves) -> Result<String, StoreError> {
    let goal = moves.sets.read_layout().await?.goal().0;
    let mut progress = read_progress(&moves.buckets).await?;
    progress.aim_at(goal, moves.sets.now_micros());
    if progress.paused {
        return Err(no_effect("moves are paused; run `adminctl pool resume` first"));
    }
    let offline = confirm_loss(moves, &progress.blockers).await?;
    let lost: Vec<String> = offline.keys().cloned().collect();
    let serving = serving_among(moves, &lost).await;
    let accept = |progress: &mut MoveDocument| {
        if progress.goal == goal {
            progress.accepts_loss = true;
            progress.lost_drives.clone_from(&lost);
            progress.stopped_drives.clone_from(&lost);
            progress.stopped_drives.retain(|drive| !serving.contains(drive));
            progress.blockers.iter_mut().for_each(|blocker| blocker.retry_micros = 0);
        }
    };
    if edit_progress(&moves.buckets, accept).await?.goal != goal {
        return Err(no_effect("a newer command has replaced the move"));
    }
    let paths: Vec<String> = offline.into_values().collect();
    let without = if paths.is_empty() { "" } else { " without " };
    Ok(format!(
        "this move gives up the versions that cannot be read{without}{}; \
         `adminctl pool lost-versions` lists them once they are deleted",
        paths.join(", ")
    ))
}

/// Withdraws the operator's consent for drives that are back, so that no version is given up when
/// such a drive next restarts.
pub(super) async fn forget_returned_drives(
    moves: &Moves,
    progress: &MoveDocument,
) -> Result<(), StoreError> {
    if progress.stopped_drives.is_empty() {
        return Ok(());
    }
    let returned = serving_among(moves, &progress.stopped_drives).await;
    let forget = |progress: &mut MoveDocument| {
        progress.lost_drives.retain(|drive| !returned.contains(drive));
        progress.stopped_drives.retain(|drive| !returned.contains(drive));
    };
    if !returned.is_empty() {
        edit_progress(&moves.buckets, forget).await?;
    }
    Ok(())
}

/// The IDs in `ids` whose drives serve requests now.
async fn serving_among(moves: &Moves, ids: &[String]) -> Vec<String> {
    let mut serving = Vec::new();
    for set in moves.sets.all() {
        let id_of = |slot: usize| set.drives.slot(slot).drive.to_string();
        let slots = (0..set.drives.n().into()).filter(|slot| ids.contains(&id_of(*slot))).collect();
        let replies = SetSpace::of_slots(set, slots).await;
        serving.extend(replies.0.iter().map(|(slot, _)| id_of(*slot)));
    }
    serving
}

/// Fails unless some blocker is a version with too few shards. Returns the unresponsive drives,
/// which might have the missing shards.
async fn confirm_loss(moves: &Moves, blockers: &[Blocker]) -> Result<SilentDrives, StoreError> {
    let mut checks = Vec::new();
    for Blocker { bucket, key, .. } in blockers.iter().filter(|it| !it.key.is_empty()) {
        checks.push(moves.buckets.with_live(bucket, move |live| shortage_of_key(moves, live, key)));
    }
    let mut confirmed: Option<SilentDrives> = None;
    let mut cause = blockers.first().map(|blocker| blocker.cause.clone());
    for check in join_all(checks).await {
        match check {
            Ok(Some(silent)) => confirmed.get_or_insert_default().extend(silent),
            Ok(None) => {}
            Err(error) => cause = Some(error.to_string()),
        }
    }
    confirmed.ok_or_else(|| match cause {
        Some(cause) => no_effect(&format!(
            "the drives confirm no lost version, and the move is retried after this error: {cause}"
        )),
        None => no_effect(
            "no unreadable version blocks the move; retry when `adminctl pool status` names one",
        ),
    })
}

/// The first [`shortage`] among the versions and parts of an object key.
async fn shortage_of_key(
    moves: &Moves,
    live: LiveBucket,
    key: &str,
) -> Result<Option<SilentDrives>, StoreError> {
    let set = moves.buckets.owner(&live, key.as_bytes());
    set.drives.writable().await?;
    for space in [Keyspace::Object, Keyspace::Part] {
        let (start, end) = bounds_in(space, &KeyRange::single(key.as_bytes()));
        let mut next = Some(start);
        while let Some(start) = next {
            let page = set.scan_registers(live.stamp, space, start, end.clone()).await?;
            for (key, found) in &page.registers {
                if let Some(silent) = shortage(set, live.stamp, key, found).await? {
                    // A mover gives up only a version whose register it can read.
                    set.read(live.stamp, key, Some(found.version)).await?;
                    return Ok(Some(silent));
                }
            }
            next = page.next;
        }
    }
    Ok(None)
}

/// See [`Moves::lost_versions`].
pub(super) async fn lost_versions(
    moves: &Moves,
    marker: &str,
) -> Result<LostVersionPage, StoreError> {
    let mut start = LIST_PREFIX.as_bytes().to_vec();
    start.extend(hex::decode(marker).map_err(|_| StoreError::InvalidArgument {
        message: "the marker is not the `next` of an earlier page".to_owned(),
    })?);
    let end = prefix_end(LIST_PREFIX.as_bytes()).map(Bytes::from);
    let page = moves.sets.with_registry(|set, stamp| {
        set.scan(stamp, Keyspace::Document, start.clone().into(), end.clone(), 1)
    });
    let page = page.await?;
    let mut versions = Vec::new();
    for (key, found) in page.entries {
        let LossDocument { bucket, records } = LossDocument::decode(found.entry.metadata)
            .map_err(|_| damaged(&key, &CodecError::Unknown("list of lost versions")))?;
        for lost in join_all(records.into_iter().map(|it| lost_version(moves, &bucket, it))).await {
            versions.extend(lost.map_err(|error| damaged(&key, &error))?);
        }
    }
    let next = page.next.and_then(|it| it.strip_prefix(LIST_PREFIX.as_bytes()).map(hex::encode));
    Ok(LostVersionPage { versions, next })
}

/// A record as operators see it. `None` if the version still exists, because the hand-over
/// that deletes it has not happened.
async fn lost_version(
    moves: &Moves,
    bucket: &str,
    record: LossRecord,
) -> Result<Option<LostVersion>, CodecError> {
    let LossRecord { register, order, version_id, size, etag, modified_micros } = record;
    let (register, version) = RegisterKey::decode_register(&register)?;
    let name = register.placing_name()?;
    let read = |live| current_order(moves, live, &name, (&register, version));
    if moves.buckets.with_live(bucket, read).await == Ok(Some(order)) {
        return Ok(None);
    }
    let bucket = bucket.to_owned();
    let key = String::from_utf8_lossy(&name).into_owned();
    let part = register.upload_parts().ok().and_then(|(_, _, part)| part);
    Ok(Some(LostVersion { bucket, key, version_id, part, size, etag, modified_micros }))
}

/// The `order.time` of a register's current entry, if that entry is an object or a part.
async fn current_order(
    moves: &Moves,
    live: LiveBucket,
    name: &[u8],
    (key, version): (&RegisterKey, VersionId),
) -> Result<Option<u64>, StoreError> {
    if live.stamp.id != key.bucket {
        return Ok(None);
    }
    let set = moves.buckets.set_of(&live, name).await?;
    let found = set.read(live.stamp, key, Some(version)).await?;
    Ok(found.filter(|it| it.entry.kind == EntryKind::Put).map(|it| it.entry.order.time.0))
}

/// If the drives that reply have too few shards of a version, returns the drives that did not
/// reply.
pub(super) async fn shortage(
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
    found: &Candidate,
) -> Result<Option<SilentDrives>, StoreError> {
    let census = Census::take(set, stamp, (key, found.version), found.entry.operation).await?;
    let drives = &set.drives;
    let route = drives.route(key)?;
    let silent = (0..drives.n()).filter(|shard| !census.heard.has(*shard));
    let slots = silent.map(|shard| route.slot_of(shard));
    let named = slots.map(|slot| (drives.slot(slot).drive.to_string(), drives.address(slot)));
    Ok((census.held > 0 && census.good < census.need).then(|| named.collect()))
}

/// Adds `records` to the list. A document is named by its content, so this can be repeated.
pub(super) async fn store(
    moves: &Moves,
    bucket: &str,
    records: &[LossRecord],
) -> Result<(), StoreError> {
    for records in records.chunks(RECORDS_PER_DOCUMENT) {
        let document = LossDocument { bucket: bucket.to_owned(), records: records.to_vec() };
        let bytes = document.encode_to_vec();
        let key = RegisterKey::document(&format!("{LIST_PREFIX}{:032x}", xxh3_128(&bytes)));
        let draft = Draft::record(moves.sets.draw_operation(), bytes.into());
        moves.sets.update_registry(&key, |_| Ok(DraftDecision::Write(draft.clone(), ()))).await?;
    }
    Ok(())
}

fn no_effect(why: &str) -> StoreError {
    StoreError::InvalidRequest { message: format!("nothing was given up: {why}") }
}
