//! Reads the bodies of admin requests into memory, within the caller's memory allowance.

use bytes::Bytes;
use holdfast_admin_api::{ApiRoute, BodyFormat};
use holdfast_iam::directory::limits::DOCUMENT_BYTES_MAX;
use holdfast_s3_gateway::admin::{
    AdminRequestBody,
    error::{AdminResult, invalid},
};

use crate::users::{import::ARCHIVE_BYTES_MAX, invalid_body};

/// The default size limit of a body, which is the same as MinIO's.
const BODY_BYTES_MAX: usize = 256 << 10;

/// A body is in memory this many times: as received, decrypted, and parsed.
const COPIES: usize = 3;

/// The size of the body that a route accepts, and the memory that it needs.
#[derive(Clone, Copy)]
pub(crate) struct BodyLimit {
    bytes_max: usize,
    copies: usize,
    is_archive: bool,
}

impl BodyLimit {
    pub(crate) const DEFAULT: Self =
        Self { bytes_max: BODY_BYTES_MAX, copies: COPIES, is_archive: false };
    /// Fits the largest key ring as indented JSON, or a provisioning file with thousands of
    /// buckets.
    pub(crate) const LARGE: Self = Self { bytes_max: 8 << 20, ..Self::DEFAULT };
    /// Fits the largest user directory in hexadecimal, and the message around it.
    pub(crate) const SITE_MESSAGE: Self =
        Self { bytes_max: 2 * DOCUMENT_BYTES_MAX + BODY_BYTES_MAX, copies: 1, is_archive: false };
    pub(crate) const ARCHIVE: Self =
        Self { bytes_max: ARCHIVE_BYTES_MAX, copies: 1, is_archive: true };
}

/// Reads the body of a request, and verifies its signature, length and hash.
pub(crate) async fn read(incoming: &mut AdminRequestBody, limit: BodyLimit) -> AdminResult<Bytes> {
    let BodyLimit { bytes_max, copies, is_archive } = limit;
    let body = incoming.collect(bytes_max, copies).await?;
    let body = body.ok_or_else(|| {
        let message = format!("the body of this request must not exceed {bytes_max} bytes");
        invalid("EntityTooLarge", message)
    })?;
    if is_archive {
        incoming.hold_unpacked(holdfast_archive::unpacked_bytes_max(&body))?;
    }
    Ok(body)
}

/// Parses a body in the format of its route.
pub(crate) fn decode<R, Q: BodyFormat>(_: &ApiRoute<R, Q>, body: &Bytes) -> AdminResult<Q::Value> {
    Q::decode(body).map_err(|error| invalid_body(&error, "InvalidArgument"))
}
