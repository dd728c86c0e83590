//! Documents of the cluster: registers of the first set that belong to no bucket, each read and written whole.

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, OperationId, RegisterKey, VersionId};

use crate::{
    api::Document,
    drives::question::Question,
    error::StoreError,
    set::draft::{Draft, DraftDecision},
};

use super::{Objects, digested::digested};

const SCOPE: BucketStamp = BucketStamp::REGISTRY;

/// Times a document is looked for.
const LOOKS_MAX: u32 = 3;

/// A document, unless it is as it was at `known`: that costs a read quorum a look at its register.
pub(super) async fn read(
    objects: &Objects,
    name: &str,
    known: OperationId,
) -> Result<Document, StoreError> {
    let mut looks = 1;
    loop {
        match look(objects, name, known).await {
            // It may have been replaced between the look and the read.
            Err(_) if looks < LOOKS_MAX => looks += 1,
            found => return found,
        }
    }
}

async fn look(objects: &Objects, name: &str, known: OperationId) -> Result<Document, StoreError> {
    let key = RegisterKey::document(name);
    let set = objects.sets.first();
    let route = set.drives.route(&key)?;
    let version = Some(VersionId::NULL);
    let question = |inline| Question { scope: SCOPE, route: route.clone(), version, inline };
    let there = |candidate: &Candidate| candidate.entry.kind == EntryKind::Put;
    match set.read(SCOPE, &key, version).await?.filter(there) {
        None => return Ok(Document::Absent),
        Some(found) if found.entry.operation == known => return Ok(Document::Unchanged),
        Some(_) => {}
    }
    let question = question(true);
    let found = set.look(&question).await?.filter(|found| there(&found.candidate));
    let Some(found) = found else { return Ok(Document::Absent) };
    let (operation, size) = (found.candidate.entry.operation, found.candidate.entry.body_len());
    let body = objects.open_found(&question, found, 0..size).await?;
    let room = BytesMut::with_capacity(size as usize);
    let join = |mut whole: BytesMut, part: Bytes| async move {
        whole.extend_from_slice(&part);
        Ok(whole)
    };
    let whole = body.try_fold(room, join).await?;
    Ok(Document::Changed(operation, whole.freeze()))
}

/// Writes a document whole, if nobody has since `from`.
pub(super) async fn replace(
    objects: &Objects,
    name: &str,
    from: OperationId,
    bytes: Bytes,
) -> Result<bool, StoreError> {
    let key = RegisterKey::document(name);
    let set = objects.sets.first();
    let operation = objects.sets.draw_operation();
    let length = Some(bytes.len() as u64);
    let body = digested(stream::once(async { Ok(bytes) }).boxed(), None);
    let received = set.bodies.receive(SCOPE, &key, operation, body, length).await?;
    let draft = Draft::record(operation, Bytes::new()).with_data(received.data);
    let decide = |current: Option<&Candidate>| {
        let there = current.filter(|found| found.entry.kind == EntryKind::Put);
        let met = there.map_or(OperationId::NIL, |found| found.entry.operation);
        Ok(match met {
            met if met == from => DraftDecision::Write(draft.clone(), true),
            met => DraftDecision::Keep(met == operation),
        })
    };
    set.update(SCOPE, key.clone(), VersionId::NULL, decide).await
}
