//! Bodies of calls, read whole within the memory that the caller may hold.

use bytes::Bytes;
use holdfast_iam::directory::limits::DOCUMENT_BYTES_MAX;
use holdfast_s3_gateway::admin::{
    AdminRequestBody,
    error::{AdminResult, invalid},
};

use crate::users::import::ARCHIVE_BYTES_MAX;

/// The longest body of a call. MinIO takes as much.
const BODY_BYTES_MAX: usize = 256 << 10;

/// A body is held this many times: as it came, as it was sealed in, and as what it says.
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
    /// The largest key ring, indented, or a provisioning file with thousands of buckets.
    pub(crate) const LARGE: Self = Self { bytes_max: 8 << 20, ..Self::DEFAULT };
    /// The largest user directory in hexadecimal, and the message around it.
    pub(crate) const SITE_MESSAGE: Self =
        Self { bytes_max: 2 * DOCUMENT_BYTES_MAX + BODY_BYTES_MAX, copies: 1, is_archive: false };
    pub(crate) const ARCHIVE: Self =
        Self { bytes_max: ARCHIVE_BYTES_MAX, copies: 1, is_archive: true };
}

/// Reads the body of a call, whose signature, length and hash are compared on the way.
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
