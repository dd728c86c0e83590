//! The ID, times and ETag that a replica write keeps of a version.

use holdfast_engine::api::Replica;
use holdfast_types::{
    HybridTime, VersionId,
    replica::{ETAG, MODIFIED, ORDER},
};
use http::{HeaderMap, Uri};
use s3s::{S3Error, S3Result};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::minio_extensions::is_replica_write;
use crate::{error::invalid, query};

/// Several times what any store uses.
const ETAG_BYTES_MAX: usize = 128;

/// The start of the year 2100. A [`HybridTime`] ends soon after.
const NANOS_MAX: u64 = 4_102_444_800_000_000_000;

/// The replica that a request stores, if it is a replica write.
pub(crate) fn of(uri: &Uri, headers: &HeaderMap) -> S3Result<Option<Box<Replica>>> {
    is_replica_write(headers).then(|| described(uri, headers).map(Box::new)).transpose()
}

/// As [`of`], for a request that is known to be one.
pub(crate) fn described(uri: &Uri, headers: &HeaderMap) -> S3Result<Replica> {
    let order = nanos(headers, ORDER)?.ok_or_else(|| missing(ORDER))?;
    Ok(Replica {
        version: version(uri)?,
        // The counter below the microseconds has room for the nanoseconds.
        order: HybridTime(HybridTime::from_micros(order / 1000).0 + order % 1000),
        modified_micros: nanos(headers, MODIFIED)?.unwrap_or(order) / 1000,
        etag: etag(headers)?,
    })
}

/// The version that a replica write is about.
pub(crate) fn version(uri: &Uri) -> S3Result<VersionId> {
    let query = query::pairs(uri.query().unwrap_or_default());
    let id = query::value(&query, "versionId").and_then(|id| id.parse().ok());
    id.ok_or_else(|| missing("a versionId that is null or a UUID"))
}

fn nanos(headers: &HeaderMap, name: &str) -> S3Result<Option<u64>> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let time = value.to_str().ok().and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
    let nanos = time.and_then(|time| u64::try_from(time.unix_timestamp_nanos()).ok());
    nanos.filter(|nanos| *nanos < NANOS_MAX).map(Some).ok_or_else(|| {
        invalid("InvalidArgument", format!("{name} must be an RFC 3339 time from 1970 to 2099"))
    })
}

fn etag(headers: &HeaderMap) -> S3Result<Option<String>> {
    let Some(value) = headers.get(ETAG) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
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
