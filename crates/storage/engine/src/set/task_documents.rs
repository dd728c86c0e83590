//! Documents through which nodes share work: protobuf messages whose names have a common prefix. A
//! node uses conditional writes to take a task and to finish it. Pool moves and rebuilds use these
//! documents.

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, Keyspace, OperationId};
use prost::Message;

use super::{
    Set,
    draft::{Draft, DraftDecision},
    scan::{ScanPosition, prefix_end},
};

/// A document that cannot be decoded counts as absent.
pub(crate) fn decode<T: Message + Default>(found: &Candidate) -> Option<T> {
    let live = Some(&found.entry).filter(|entry| entry.kind == EntryKind::Put)?;
    T::decode(&live.metadata[..]).ok()
}

/// Builds the decision of a conditional write. If `replaces` accepts the stored document, the write
/// stores `next`, or removes the document if `next` is `None`. The write returns whether `replaces`
/// accepted the stored document.
pub(crate) fn replace_if<T: Message + Default>(
    operation: OperationId,
    next: Option<&T>,
    replaces: impl Fn(Option<&T>) -> bool + Send + Sync,
) -> impl Fn(Option<&Candidate>) -> Result<DraftDecision<bool>, StoreError> + Send + Sync {
    let draft = match next {
        Some(next) => Draft::record(operation, next.encode_to_vec().into()),
        None => Draft::tombstone(operation),
    };
    move |current| match replaces(current.and_then(decode).as_ref()) {
        true => Ok(DraftDecision::Write(draft.clone(), true)),
        false => Ok(DraftDecision::Keep(false)),
    }
}

/// The documents below `prefix`. Open writes are not resolved, because resolving would outbid their
/// writers.
pub(crate) async fn list<T: Message + Default>(
    set: &Set,
    stamp: BucketStamp,
    prefix: &str,
) -> Result<Vec<T>, StoreError> {
    let end = prefix_end(prefix.as_bytes()).map(Bytes::from);
    let mut next = Some(ScanPosition { name: prefix.to_owned().into(), ..ScanPosition::default() });
    let mut documents = Vec::new();
    while let Some(start) = next {
        let page = set.scan_registers(stamp, Keyspace::Document, start, end.clone()).await?;
        documents.extend(page.registers.iter().filter_map(|(_, found)| decode(found)));
        next = page.next;
    }
    Ok(documents)
}
