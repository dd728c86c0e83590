//! The time, tags and lock of a version at MinIO.
//!
//! MinIO's own replication changes them with a copy of the version onto itself. That copy erases a
//! retention or tags whose timestamp is not new, ignores compliance mode, and rewrites an encrypted
//! body. The ordinary S3 requests do none of this, so they are used wherever it matters.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use holdfast_engine_api::{
    ObjectMeta,
    attributes::encode_tags,
    bucket_lock::BucketLock,
    replication::{ChangeKind, LocalVersion},
};
use holdfast_remote::s3::S3Call;
use holdfast_sigv4::text::decode_query;
use holdfast_types::{HybridTime, ObjectLock, Retention, RetentionMode, replica};
use http::{HeaderMap, Method};

use super::{
    error::{SendError, SendResult},
    headers::{self, HeaderList, document, leaf, text},
    minio_default::gets_default,
    transfer::ChangeTransfer,
};

const TAGS: &str = "x-amz-tagging";
const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The last microsecond that RFC 3339 can express.
const MICROS_MAX: u64 = 253_402_300_799_999_999;

/// Marks a request as a replica write. MinIO ranks versions by their Last-Modified, so the
/// version's order is sent as that time.
pub(super) fn as_replica(call: S3Call, order: HybridTime) -> S3Call {
    let counter = order.0 - HybridTime::from_micros(order.micros()).0;
    let time = UNIX_EPOCH + Duration::from_nanos(order.micros() * 1000 + counter.min(999));
    without_time(call).header(replica::ORDER, humantime::format_rfc3339_nanos(time).to_string())
}

/// As [`as_replica`], for a request that stores no version yet.
pub(super) fn without_time(call: S3Call) -> S3Call {
    call.header(replica::REQUEST, "true").header("x-amz-replication-status", "REPLICA")
}

/// The headers that give a new version its tags and lock.
pub(super) fn of_new_version(meta: &ObjectMeta, lock: ObjectLock, now_micros: u64) -> HeaderList {
    let mut list = vec![(replica::ETAG, meta.etag.clone())];
    if !meta.tags.is_empty() {
        list.push((TAGS, encode_tags(&meta.tags)));
    }
    let lock = in_force(lock, now_micros);
    if let Some(retention) = lock.retention {
        list.push((MODE, retention.mode.name().to_owned()));
        list.push((UNTIL, date(retention.until_micros)));
    }
    list.extend(lock.legal_hold.map(|_| (HOLD, "ON".to_owned())));
    headers::owned(list)
}

/// Sends the attributes that differ from those that a HEAD has `found`. An attribute that never
/// changed at the source may have been changed at MinIO, so it is overwritten only by a change that
/// a repair job queued.
pub(super) async fn update(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    found: &HeaderMap,
) -> SendResult<()> {
    let meta = &state.meta;
    let is_ours = |time: u64| time != 0 || transfer.change.kind == ChangeKind::Repair;
    let now = transfer.now_micros();
    let ours = in_force(meta.lock, now);
    let theirs = in_force(without_default(found, Some(meta)), now);
    if is_ours(meta.times.tags) && !has_tags(found, &encode_tags(&meta.tags)) {
        Box::pin(put_tags(transfer, state, found)).await?;
    }
    if is_ours(meta.times.legal_hold) && ours.legal_hold != theirs.legal_hold {
        let status = leaf("Status", if ours.legal_hold.is_some() { "ON" } else { "OFF" });
        let body = document("LegalHold", &[status]);
        transfer.request_with(attribute_call(transfer, "legal-hold"), body).await?;
    }
    if is_ours(meta.times.retention) && ours.retention != theirs.retention {
        check_compliance(theirs.retention, ours.retention)?;
        let fields = ours.retention.map_or_else(Vec::new, |it| {
            vec![leaf("Mode", it.mode.name()), leaf("RetainUntilDate", &date(it.until_micros))]
        });
        let mut call = attribute_call(transfer, "retention");
        if theirs.retention.is_some_and(|old| !is_extended(old, ours.retention)) {
            call = call.header("x-amz-bypass-governance-retention", "true");
        }
        transfer.request_with(call, document("Retention", &fields)).await?;
    }
    Ok(())
}

/// Whether the response to a HEAD shows the parts of `lock` that are in force. If the version's
/// `record` is given, a default retention that the sender gave the replica is ignored.
pub(crate) fn has_lock_at_minio(
    found: &HeaderMap,
    lock: ObjectLock,
    record: Option<&ObjectMeta>,
    now_micros: u64,
) -> bool {
    in_force(without_default(found, record), now_micros) == in_force(lock, now_micros)
}

/// The lock in a response, without a default retention that the sender gave the replica.
fn without_default(found: &HeaderMap, record: Option<&ObjectMeta>) -> ObjectLock {
    let mut theirs = lock_in(found);
    if let Some(meta) = record.filter(|meta| gets_default(meta)) {
        theirs.retention.take_if(|it| BucketLock::may_be_default(*it, meta.modified_micros));
    }
    theirs
}

/// Fails if the version has a lock that was set at MinIO, or a compliance retention. MinIO itself
/// lets a replica delete remove any version.
pub(super) fn check_removable(transfer: &ChangeTransfer<'_>, found: &HeaderMap) -> SendResult<()> {
    let theirs = in_force(lock_in(found), transfer.now_micros());
    let removed = transfer.change.removed.as_ref();
    let (ours, times) = removed.map(|meta| (meta.lock, meta.times)).unwrap_or_default();
    check_compliance(theirs.retention, None)?;
    let is_known = |it: Retention| times.retention != 0 || is_extended(it, ours.retention);
    if theirs.retention.is_some_and(|it| !is_known(it)) {
        return Err(SendError::LockConflict("a retention was set there".to_owned()));
    }
    if theirs.legal_hold.is_some() && times.legal_hold == 0 {
        return Err(SendError::LockConflict("a legal hold was set there".to_owned()));
    }
    Ok(())
}

/// Sends the tags. Where it is safe, this first sends them with a copy of the version onto itself.
/// Only that copy stores the tags' timestamp, which MinIO sends back when the tags are removed
/// there.
async fn put_tags(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    found: &HeaderMap,
) -> SendResult<()> {
    let tags = &state.meta.tags;
    let is_plain = lock_in(found).is_empty() && !found.contains_key(headers::SSE);
    if is_plain && !tags.is_empty() && !state.version.is_null() {
        let call = as_replica(transfer.version_call(Method::PUT), state.order)
            .header("x-amz-copy-source", transfer.copy_source())
            .header("x-amz-tagging-directive", "REPLACE")
            .header(TAGS, encode_tags(tags))
            .header(replica::TAGS_TIME, date(state.meta.times.tags));
        transfer.request(call).await?;
    }
    // Always set the tags too, because MinIO erases them if it considers the copy stale.
    let call = attribute_call(transfer, "tagging");
    transfer.request_with(call, headers::tagging(tags)).await.map(drop)
}

/// An ordinary request, which MinIO does not replicate back.
fn attribute_call(transfer: &ChangeTransfer<'_>, name: &'static str) -> S3Call {
    transfer.version_call(Method::PUT).query(name, "").header(replica::REQUEST, "true")
}

pub(super) fn has_tags(found: &HeaderMap, encoded: &str) -> bool {
    let decoded = |query: &str| -> BTreeSet<Vec<Vec<u8>>> {
        let pair = |pair: &str| pair.splitn(2, '=').map(|it| decode_query(it).into()).collect();
        query.split('&').map(pair).collect()
    };
    // Older releases of MinIO show only the number of tags.
    let is_hidden = found.contains_key("x-amz-tagging-count") && !found.contains_key(TAGS);
    !is_hidden && decoded(text(found, TAGS)) == decoded(encoded)
}

fn check_compliance(theirs: Option<Retention>, ours: Option<Retention>) -> SendResult<()> {
    match theirs {
        Some(old) if old.mode == RetentionMode::Compliance && !is_extended(old, ours) => {
            let until = date(old.until_micros);
            Err(SendError::LockConflict(format!("it is in compliance mode until {until}")))
        }
        _ => Ok(()),
    }
}

fn is_extended(old: Retention, new: Option<Retention>) -> bool {
    new.is_some_and(|new| new.mode == old.mode && new.until_micros >= old.until_micros)
}

pub(crate) fn lock_in(found: &HeaderMap) -> ObjectLock {
    let until = humantime::parse_rfc3339(text(found, UNTIL)).ok();
    let until = until.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let mode = RetentionMode::named(&text(found, MODE).to_ascii_uppercase());
    let until_micros = until.map_or(MICROS_MAX, |until| until.as_micros() as u64);
    ObjectLock {
        retention: mode.map(|mode| Retention { mode, until_micros }),
        legal_hold: found.get(HOLD).map(|status| status.as_bytes().eq_ignore_ascii_case(b"ON")),
    }
}

/// The parts of a lock that protect the version. An expired retention is dropped, because MinIO
/// refuses past dates. Dates are rounded down to milliseconds, which is MinIO's precision.
fn in_force(lock: ObjectLock, now_micros: u64) -> ObjectLock {
    let rounded = |it: Retention| Retention { until_micros: it.until_micros / 1000 * 1000, ..it };
    ObjectLock {
        retention: lock.retention.map(rounded).filter(|it| it.until_micros > now_micros),
        legal_hold: lock.legal_hold.filter(|is_on| *is_on),
    }
}

pub(super) fn date(micros: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_micros(micros.min(MICROS_MAX));
    humantime::format_rfc3339_micros(time).to_string()
}
