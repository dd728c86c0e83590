//! Reads the XML body of DeleteObjects, CompleteMultipartUpload and similar requests, and verifies
//! its declared length and digests before s3s parses it.

use bytes::Bytes;
use holdfast_engine_api::StoreError;

use crate::{
    body::{
        integrity_headers::IntegrityHeaders, memory_budget::HeldBytes, request_body::RequestBody,
        upload_body::UploadBody,
    },
    error::rejected,
    extra_checksums,
    xml::schema,
};

/// The size limit. It fits DeleteObjects with 1,000 keys of 1,024 bytes, each byte written as an
/// entity of six characters.
pub(crate) const BYTES_MAX: usize = 8 << 20;

/// The number of copies in memory: as received, in s3s's buffer, and as the operation's input.
const COPIES: usize = 3;

/// Reads and verifies the XML. Its memory is charged to `held`, which the caller must keep until
/// the response.
///
/// # Errors
/// When the body is too long, fails verification, has unsupported elements, or exceeds the memory
/// budget.
pub(crate) async fn read(
    incoming: RequestBody,
    announced: IntegrityHeaders,
    held: &mut HeldBytes,
) -> Result<Bytes, StoreError> {
    let too_long = || rejected("MaxMessageLengthExceeded", "");
    if announced.length.is_some_and(|length| length > BYTES_MAX as u64) {
        return Err(too_long());
    }
    let body = UploadBody::new(incoming, announced);
    let xml = held.collect(body, BYTES_MAX, COPIES).await?.ok_or_else(too_long)?;
    let xml = extra_checksums::for_s3s(xml);
    Ok(schema::check(&xml)?.map_or(xml, Bytes::from))
}
