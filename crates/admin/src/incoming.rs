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

/// An exported key ring with the most versions that it can have, indented.
const KEY_RING_BYTES_MAX: usize = 8 << 20;

/// A provisioning file with thousands of buckets and policies.
const MANIFEST_BYTES_MAX: usize = 8 << 20;

/// The largest user directory in hexadecimal, and the message around it.
const SITE_MESSAGE_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX + BODY_BYTES_MAX;

/// A body is held this many times: as it came, as it was sealed in, and as what it says.
const COPIES: usize = 3;

/// Reads the body of a call, whose signature, length and hash are compared on the way.
pub(crate) async fn read(incoming: &mut AdminRequestBody, call: &str) -> AdminResult<Bytes> {
    let (bytes_max, copies) = match takes_archive(call) {
        true => (ARCHIVE_BYTES_MAX, 1),
        false if call == "kms/import" => (KEY_RING_BYTES_MAX, COPIES),
        false if call == "apply" => (MANIFEST_BYTES_MAX, COPIES),
        false if call == "site/link" => (SITE_MESSAGE_BYTES_MAX, 1),
        false => (BODY_BYTES_MAX, COPIES),
    };
    let body = incoming.collect(bytes_max, copies).await?;
    let body = body.ok_or_else(|| {
        let message = format!("the body of this request must not exceed {bytes_max} bytes");
        invalid("EntityTooLarge", message)
    })?;
    if takes_archive(call) {
        incoming.hold_unpacked(holdfast_archive::unpacked_bytes_max(&body))?;
    }
    Ok(body)
}

fn takes_archive(call: &str) -> bool {
    matches!(call, "import-iam" | "import-iam-v2" | "users/import" | "import-bucket-metadata")
}
