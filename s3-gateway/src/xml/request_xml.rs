//! Reads the XML of DeleteObjects, CompleteMultipartUpload and similar requests, and compares it with what was
//! announced, before s3s makes an operation's input of it.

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

/// The longest XML: DeleteObjects with 1,000 keys of 1,024 bytes, each byte written as an entity of six.
pub(crate) const BYTES_MAX: usize = 8 << 20;

/// The XML is held this many times: as it came, as s3s reads it, and as the operation's input.
const COPIES: usize = 3;

/// Reads the XML. `held` has the memory for it, and is kept until the request is answered.
///
/// # Errors
/// What is wrong with it, that it asks for more than its operation does, or that there is no memory for it.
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
    schema::check(&xml)?;
    Ok(xml)
}
