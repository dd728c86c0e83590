//! Documents of the cluster: registers of the registry that belong to no bucket, each read and
//! written whole.
//!
//! Every drive stores a whole copy ([`DOCUMENT_WIDTH`]). Older releases erasure-coded documents
//! like objects. The first node that reads such a document rewrites it in the background.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, OperationId, RegisterKey, VersionId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    api::Document,
    body::DOCUMENT_WIDTH,
    drives::question::Question,
    error::StoreError,
    set::{
        Set,
        draft::{Draft, DraftDecision, Fenced},
    },
    task,
};

use super::{Objects, digested::digested};

/// Times a document is looked for.
const LOOKS_MAX: u32 = 3;

/// A node waits this long before it retries the rewrite of an erasure-coded document.
const REWRITE_EVERY: Duration = Duration::from_secs(5);

/// Paces the rewrites of documents that an older release stored.
#[derive(Default)]
pub(super) struct DocumentUpgrades {
    /// By name: when the next rewrite may begin.
    next_at: Mutex<HashMap<String, Instant>>,
}

impl DocumentUpgrades {
    /// Starts to rewrite a document as whole copies, unless that was tried a moment ago.
    fn start(&self, objects: &Arc<Objects>, name: &str) {
        let mut next_at = self.next_at.lock();
        let is_early = next_at.get(name).is_some_and(|at| !task::until(*at).is_zero());
        let registry = objects.sets.at(objects.sets.layout().registry);
        if is_early || !registry.is_ok_and(|set| set.drives.is_writable()) {
            return;
        }
        next_at.insert(name.to_owned(), task::after(REWRITE_EVERY));
        let objects = objects.clone();
        let name = name.to_owned();
        task::detach(async move {
            if let Err(error) = rewrite(&objects, &name).await {
                tracing::debug!(name, %error, "rewriting a cluster document failed");
            }
        });
    }
}

/// Stores the same content again. A change that comes in between wins.
async fn rewrite(objects: &Objects, name: &str) -> Result<(), StoreError> {
    if let (Document::Changed(from, bytes), true) = look(objects, name, OperationId::NIL).await? {
        replace(objects, name, from, bytes).await?;
    }
    Ok(())
}

/// A document, unless it is as it was at `known`: that costs a read quorum a look at its register.
pub(super) async fn read(
    objects: &Arc<Objects>,
    upgrades: &DocumentUpgrades,
    name: &str,
    known: OperationId,
) -> Result<Document, StoreError> {
    let mut looks = 1;
    loop {
        match look(objects, name, known).await {
            // It may have been replaced between the look and the read.
            Err(_) if looks < LOOKS_MAX => looks += 1,
            found => {
                let (document, is_erasure_coded) = found?;
                if is_erasure_coded {
                    upgrades.start(objects, name);
                }
                return Ok(document);
            }
        }
    }
}

/// Reads a document once. Also returns whether it is erasure-coded.
async fn look(
    objects: &Objects,
    name: &str,
    known: OperationId,
) -> Result<(Document, bool), StoreError> {
    objects.sets.with_registry(|set, scope| look_in(set, scope, name, known)).await
}

async fn look_in(
    set: &Set,
    scope: BucketStamp,
    name: &str,
    known: OperationId,
) -> Result<(Document, bool), StoreError> {
    let key = RegisterKey::document(name);
    let route = set.drives.route(&key)?;
    let version = Some(VersionId::NULL);
    let question = |inline| Question { scope, route: route.clone(), version, inline };
    let there = |candidate: &Candidate| candidate.entry.kind == EntryKind::Put;
    let is_coded = |candidate: &Candidate| candidate.entry.data_shards() > DOCUMENT_WIDTH;
    match set.read(scope, &key, version).await?.filter(there) {
        None => return Ok((Document::Absent, false)),
        Some(found) if found.entry.operation == known => {
            return Ok((Document::Unchanged, is_coded(&found)));
        }
        Some(_) => {}
    }
    let question = question(true);
    let found = set.look(&question).await?.filter(|found| there(&found.candidate));
    let Some(found) = found else { return Ok((Document::Absent, false)) };
    let (operation, size) = (found.candidate.entry.operation, found.candidate.entry.body_len());
    let is_erasure_coded = is_coded(&found.candidate);
    let body = set.open_found(&question, found, 0..size).await?;
    let room = BytesMut::with_capacity(size as usize);
    let join = |mut whole: BytesMut, part: Bytes| async move {
        whole.extend_from_slice(&part);
        Ok(whole)
    };
    let whole = body.try_fold(room, join).await?;
    Ok((Document::Changed(operation, whole.freeze()), is_erasure_coded))
}

/// Writes a document whole, if nobody has since `from`.
pub(super) async fn replace(
    objects: &Objects,
    name: &str,
    from: OperationId,
    bytes: Bytes,
) -> Result<bool, StoreError> {
    objects.sets.with_registry(|set, scope| replace_in(set, scope, name, from, bytes.clone())).await
}

async fn replace_in(
    set: &Set,
    scope: BucketStamp,
    name: &str,
    from: OperationId,
    bytes: Bytes,
) -> Result<bool, StoreError> {
    let key = RegisterKey::document(name);
    let operation = OperationId::draw(set.drives.random.as_ref());
    let length = Some(bytes.len() as u64);
    let body = digested(stream::once(async { Ok(bytes) }).boxed(), None);
    let received = set.bodies.receive(scope, &key, operation, body, length).await?;
    let draft = Draft::record(operation, Bytes::new()).with_data(received.data);
    let draft = draft.of_client(Arc::new(Fenced));
    let decide = |current: Option<&Candidate>| {
        let there = current.filter(|found| found.entry.kind == EntryKind::Put);
        let met = there.map_or(OperationId::NIL, |found| found.entry.operation);
        Ok(match met {
            met if met == from => DraftDecision::Write(draft.clone(), true),
            met => DraftDecision::Keep(met == draft.operation),
        })
    };
    set.update(scope, key.clone(), VersionId::NULL, decide).await
}
