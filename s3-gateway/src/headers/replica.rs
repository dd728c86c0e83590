//! Parses the sender of a replica write, and the ID, times and ETag of its version.
//!
//! A *replica write* stores a version under the ID and time that it has in another store.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::{
    api::{Replica, ReplicaSender, SinglePart},
    attributes::AttributeTimes,
    checksum::Algorithm,
    meta::Checksum,
};
use holdfast_types::{
    HybridTime, VersionId,
    replica::{
        ACL_TIME, CHECK, ETAG, EXACT_ORDER, LEGAL_HOLD_TIME, MODIFIED, ORDER, OWNER, READ_TIME,
        RETENTION_TIME, SINGLE_PART, TAGS_TIME,
    },
};
use http::{HeaderMap, Uri};
use s3s::{S3Error, S3Result};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{error::invalid, query};

/// The longest ETag that is accepted: several times the length of any known store's ETags.
const ETAG_BYTES_MAX: usize = 128;

/// The length of an ETag that MinIO has encrypted, in hex.
const ENCRYPTED_ETAG_BYTES: usize = 96;

/// The start of the year 2100. The range of [`HybridTime`] ends soon after.
const NANOS_MAX: u64 = 4_102_444_800_000_000_000;

/// MinIO's replication sends this header with every request except parts and completions.
pub(crate) const STATUS: &str = "x-amz-replication-status";

/// The header that carries [`Replica::source`] in decimal. The name avoids `x-amz-` because older
/// releases refuse unknown headers with that prefix.
pub(crate) const SOURCE: &str = "x-holdfast-source";

/// Whether a replica write is a trial, which only checks that the write would be allowed.
pub(crate) fn is_trial(headers: &HeaderMap) -> bool {
    headers.contains_key(CHECK)
}

/// The kind of sender of a replica write. A trial without [`READ_TIME`] counts as MinIO's.
pub(crate) fn sender(uri: &Uri, headers: &HeaderMap, now_micros: u64) -> S3Result<ReplicaSender> {
    if let Some(read) = nanos(headers, READ_TIME)? {
        return Ok(ReplicaSender::Holdfast { read_micros: read / 1000 });
    }
    let query = query::pairs(uri.query().unwrap_or_default());
    let has = |name| query::value(&query, name).is_some();
    let completes_without_id = has("uploadId") && !has("partNumber") && !has("versionId");
    Ok(match headers.contains_key(STATUS) || is_trial(headers) || completes_without_id {
        true => ReplicaSender::Minio { arrival_micros: now_micros },
        false => ReplicaSender::Importer,
    })
}

/// The replica that these headers describe, without its tags, ACL and lock.
pub(crate) fn described(
    version: VersionId,
    sender: ReplicaSender,
    headers: &HeaderMap,
) -> S3Result<Replica> {
    let order = order(headers)?;
    // Cap the default Last-Modified, because the next receiver of this version would refuse a time
    // after 2099.
    let order_micros = order.micros().min(NANOS_MAX / 1000 - 1);
    Ok(Replica {
        version,
        order,
        modified_micros: nanos(headers, MODIFIED)?.map_or(order_micros, |nanos| nanos / 1000),
        etag: etag(headers)?,
        sender,
        state: None,
        single_part: parsed(headers, SINGLE_PART, "none or ALGORITHM:BASE64", single_part)?,
        source: parsed(headers, SOURCE, "a number", |text| text.parse().ok())?.unwrap_or(0),
    })
}

/// Parses the times at which the version's tags, ACL, retention and legal hold were last changed.
pub(crate) fn times(headers: &HeaderMap) -> S3Result<AttributeTimes> {
    let micros = |name| nanos(headers, name).map(|nanos| nanos.unwrap_or(0) / 1000);
    Ok(AttributeTimes {
        tags: micros(TAGS_TIME)?,
        acl: micros(ACL_TIME)?,
        retention: micros(RETENTION_TIME)?,
        legal_hold: micros(LEGAL_HOLD_TIME)?,
    })
}

/// The version's owner at the other site.
pub(crate) fn owner(headers: &HeaderMap) -> S3Result<Option<String>> {
    parsed(headers, OWNER, "Base64", |text| String::from_utf8(STANDARD.decode(text).ok()?).ok())
}

/// The version that a replica write is about.
pub(crate) fn version(uri: &Uri) -> S3Result<VersionId> {
    let query = query::pairs(uri.query().unwrap_or_default());
    let id = query::value(&query, "versionId").and_then(|id| id.parse().ok());
    id.ok_or_else(|| missing("a versionId that is null or a UUID"))
}

fn order(headers: &HeaderMap) -> S3Result<HybridTime> {
    if let Some(exact) = parsed(headers, EXACT_ORDER, "a number", |text| text.parse().ok())? {
        return Ok(HybridTime(exact));
    }
    let nanos = nanos(headers, ORDER)?.ok_or_else(|| missing(ORDER))?;
    // The low bits of a hybrid time are a counter, which is large enough for the remaining
    // nanoseconds.
    Ok(HybridTime(HybridTime::from_micros(nanos / 1000).0 + nanos % 1000))
}

fn single_part(text: &str) -> Option<SinglePart> {
    if text == "none" {
        return Some(SinglePart { checksum: None });
    }
    let (name, value) = text.split_once(':')?;
    let kind = Algorithm::by_name(name).filter(|kind| kind.parse_value(value).is_some())?;
    let checksum =
        Checksum { algorithm: kind.name().to_owned(), value: value.to_owned(), composite: false };
    Some(SinglePart { checksum: Some(checksum) })
}

fn nanos(headers: &HeaderMap, name: &str) -> S3Result<Option<u64>> {
    parsed(headers, name, "an RFC 3339 time from 1970 to 2099", |text| {
        let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
        u64::try_from(time.unix_timestamp_nanos()).ok().filter(|nanos| *nanos < NANOS_MAX)
    })
}

fn parsed<T>(
    headers: &HeaderMap,
    name: &str,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> S3Result<Option<T>> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let value = value.to_str().ok().and_then(parse);
    value.map(Some).ok_or_else(|| invalid("InvalidArgument", format!("{name} must be {expected}")))
}

pub(crate) fn etag(headers: &HeaderMap) -> S3Result<Option<String>> {
    let Some(value) = headers.get(ETAG) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    // When MinIO replicates an empty encrypted object, it sends the ETag without decrypting it.
    // With SSE-KMS, MinIO's clients see the last 32 digits of that value as the ETag. With SSE-S3,
    // they see the MD5 of the body.
    if text.len() == ENCRYPTED_ETAG_BYTES
        && headers.contains_key(STATUS)
        && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        let is_kms = headers.get("x-amz-server-side-encryption").is_some_and(|it| it == "aws:kms");
        return Ok(is_kms.then(|| text[ENCRYPTED_ETAG_BYTES - 32..].to_owned()));
    }
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
    if (1..=ETAG_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        return Ok(Some(text.to_owned()));
    }
    let message = format!("{ETAG} must have 1 to {ETAG_BYTES_MAX} ASCII characters and no quotes");
    Err(invalid("InvalidArgument", message))
}

fn missing(what: &str) -> S3Error {
    invalid("InvalidArgument", format!("a replica write needs {what}"))
}
