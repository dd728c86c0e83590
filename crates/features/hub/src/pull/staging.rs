//! The pieces of a fetch. They are objects, because the parts of an open upload cannot be read.

use std::ops::Range;

use bytes::Bytes;
use holdfast_hub_format::HubListing;
use holdfast_remote::s3::CallError;
use http::Method;

use super::record::FetchRecord;
use crate::bucket::{ObjectIdentity, ServedBucket, has_status};

/// The pieces from the start of the file to the first gap.
pub(super) async fn list(
    bucket: &ServedBucket,
    record: &FetchRecord,
) -> Result<Vec<Range<u64>>, CallError> {
    let mut listing = HubListing::new(bucket, record.pieces_prefix());
    let mut pieces = Vec::new();
    let mut offset = 0;
    while let Some(piece) = listing.next_entry().await?
        && record.pieces_prefix() + &piece.path == record.piece_key(offset)
    {
        pieces.push(offset..offset + piece.size);
        offset += piece.size;
    }
    Ok(pieces)
}

/// Aborts the record's upload, and deletes its pieces unless they can be continued.
pub(super) async fn clean(bucket: &ServedBucket, record: &FetchRecord) -> Result<(), CallError> {
    if let Some(upload) = &record.upload {
        let query = [("uploadId", upload.as_str())];
        match bucket.send(Method::DELETE, &record.file_key(), &query, &[], Bytes::new()).await {
            Err(error) if !has_status(&error, 404) => return Err(error),
            _ => {}
        }
    }
    let mut listing = HubListing::new(bucket, record.pieces_prefix());
    while record.is_discarded
        && let Some(piece) = listing.next_entry().await?
    {
        let key = record.pieces_prefix() + &piece.path;
        let object = bucket.find(Method::HEAD, &key).await?.as_ref().map(ObjectIdentity::of);
        if let Some(object) = object {
            bucket.delete(&key, &object).await?;
        }
    }
    Ok(())
}
