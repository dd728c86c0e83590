//! Documents through which nodes share work: protobuf messages whose names have a common prefix. A
//! node uses conditional writes to take a task and to finish it. Pool moves and rebuilds use these
//! documents.

use bytes::Bytes;
use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, Keyspace, OperationId};

use super::{
    Set,
    draft::{Draft, DraftDecision},
    record_documents,
    scan::{ScanPosition, prefix_end},
};

/// A corrupt document counts as absent, but one of an unknown version does not.
pub(crate) fn decode<T: Default>(
    format: &DocumentFormat<T>,
    found: Option<&Candidate>,
) -> Result<Option<T>, StoreError> {
    match record_documents::bytes_of(found).map(|bytes| format.decode(Some(bytes))) {
        Some(Err(StoreError::Internal { .. })) => Ok(None),
        decoded => decoded.transpose(),
    }
}

/// Builds the decision of a conditional write. If `replaces` accepts the stored document, the write
/// stores `next`, or removes the document if `next` is `None`. The write returns whether `replaces`
/// accepted the stored document.
pub(crate) fn replace_if<T: Default + Sync>(
    format: DocumentFormat<T>,
    operation: OperationId,
    next: Option<&T>,
    replaces: impl Fn(Option<&T>) -> bool + Send + Sync,
) -> impl Fn(Option<&Candidate>) -> Result<DraftDecision<bool>, StoreError> + Send + Sync {
    move |current| {
        if !replaces(decode(&format, current)?.as_ref()) {
            return Ok(DraftDecision::Keep(false));
        }
        let draft = match next {
            Some(next) => record_documents::draft(&format, current, next, operation)?,
            None => Draft::tombstone(operation),
        };
        Ok(DraftDecision::Write(draft, true))
    }
}

/// The documents below `prefix`. Open writes are not resolved, because resolving would outbid their
/// writers.
pub(crate) async fn list<T: Default>(
    format: DocumentFormat<T>,
    set: &Set,
    stamp: BucketStamp,
    prefix: &str,
) -> Result<Vec<T>, StoreError> {
    let end = prefix_end(prefix.as_bytes()).map(Bytes::from);
    let mut next = Some(ScanPosition { name: prefix.to_owned().into(), ..ScanPosition::default() });
    let mut documents = Vec::new();
    while let Some(start) = next {
        let page = set.scan_registers(stamp, Keyspace::Document, start, end.clone()).await?;
        for (_, found) in &page.registers {
            documents.extend(decode(&format, Some(found))?);
        }
        next = page.next;
    }
    Ok(documents)
}
