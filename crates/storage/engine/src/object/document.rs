//! Reads and writes cluster documents. Each is a register in the registry's set that belongs to no
//! bucket, and is read and written whole.
//!
//! Every drive stores a whole copy ([`DOCUMENT_WIDTH`]). Older releases erasure-coded documents
//! like objects. The first node that reads such a document rewrites it in the background.
//!
//! If a set has only one drive, that drive stores the entries of documents twice, but shards only
//! once. In such a set, a document that fits is therefore *embedded* in its entry's metadata, which
//! gives the content two copies. Larger sets do not embed documents, because every check for a
//! change would send the content over the network.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{StoreError, api::Document};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketStamp, Entry, EntryKind, OperationId, RegisterKey, VersionId, limits,
    view::ACCEPT_COMMAND,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    body::DOCUMENT_WIDTH,
    drives::read_query::ReadQuery,
    set::{
        Set,
        draft::{Draft, DraftDecision},
        registry::RegistryWriter,
    },
    task,
};

use super::{Objects, digested::undigested};

/// The most attempts to read a document.
const LOOKS_MAX: u32 = 3;

/// A node waits this long before it retries the rewrite of a document.
const REWRITE_EVERY: Duration = Duration::from_secs(5);

/// Precedes an embedded document, so that its content is not mistaken for a lock record or an event
/// note.
const EMBEDDED: &[u8] = b"HFDOC1";

/// The content of a document that is stored in its entry.
#[must_use]
pub fn embedded_document(entry: &Entry) -> Option<Bytes> {
    entry.metadata.starts_with(EMBEDDED).then(|| entry.metadata.slice(EMBEDDED.len()..))
}

fn should_embed(set: &Set, len: u64) -> bool {
    let fits = len <= limits::PLAIN_METADATA_BYTES_MAX as u64;
    set.drives.n() == 1 && fits
}

/// Whether a document would now be stored in another form.
fn needs_rewrite(set: &Set, entry: &Entry) -> bool {
    if entry.metadata.starts_with(EMBEDDED) {
        return set.drives.n() > 1;
    }
    entry.data_shards() > DOCUMENT_WIDTH || should_embed(set, entry.body_len())
}

/// Paces the rewrites of documents that an older release stored.
#[derive(Default)]
pub(super) struct DocumentUpgrades {
    /// The earliest time of the next rewrite, by document name.
    next_at: Mutex<HashMap<String, Instant>>,
}

impl DocumentUpgrades {
    /// Starts to rewrite a document in the current form, unless that was tried a moment ago.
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

/// Stores the same content again in the current form, unless the document changes meanwhile.
async fn rewrite(objects: &Objects, name: &str) -> Result<(), StoreError> {
    if let (Document::Changed(from, bytes), true) = look(objects, name, OperationId::NIL).await? {
        replace(objects, name, from, bytes).await?;
    }
    Ok(())
}

/// Reads a document. If it still has the version `known`, this costs only a quorum read of its
/// register.
pub(super) async fn read(
    objects: &Arc<Objects>,
    upgrades: &DocumentUpgrades,
    name: &str,
    known: OperationId,
) -> Result<Document, StoreError> {
    let mut looks = 1;
    loop {
        match look(objects, name, known).await {
            // The document may have been replaced between the reads of its entry and its body.
            Err(_) if looks < LOOKS_MAX => looks += 1,
            found => {
                let (document, is_outdated) = found?;
                if is_outdated {
                    upgrades.start(objects, name);
                }
                return Ok(document);
            }
        }
    }
}

/// Reads a document once. Also returns whether it needs a rewrite.
async fn look(
    objects: &Objects,
    name: &str,
    known: OperationId,
) -> Result<(Document, bool), StoreError> {
    let look = |set, scope| async move {
        read_from_set(set, scope, name, known).await.map_err(|error| explain(set, name, error))
    };
    objects.sets.with_registry(look).await
}

/// Adds the document's name and the fix to `error` if all drives are up, and yet the content could
/// not be read.
fn explain(set: &Set, name: &str, mut error: StoreError) -> StoreError {
    if let StoreError::BelowQuorum { detail, .. } = &mut error
        && set.drives.health.down_count() == 0
        && !detail.contains(ACCEPT_COMMAND)
    {
        let fix = format!("if it is corrupt, {ACCEPT_COMMAND} shows how to continue without it");
        *detail = format!("cannot read the cluster record {name} ({fix}) {detail}");
    }
    error
}

async fn read_from_set(
    set: &Set,
    scope: BucketStamp,
    name: &str,
    known: OperationId,
) -> Result<(Document, bool), StoreError> {
    let key = RegisterKey::document(name);
    let route = set.drives.route(&key)?;
    let version = Some(VersionId::NULL);
    let query = |inline| ReadQuery { scope, route: route.clone(), version, inline };
    let there = |candidate: &Candidate| candidate.entry.kind == EntryKind::Put;
    match set.read(scope, &key, version).await?.filter(there) {
        None => return Ok((Document::Absent, false)),
        Some(found) if found.entry.operation == known => {
            return Ok((Document::Unchanged, needs_rewrite(set, &found.entry)));
        }
        Some(_) => {}
    }
    let query = query(true);
    let found = set.read_with_inline(&query).await?.filter(|found| there(&found.candidate));
    let Some(found) = found else { return Ok((Document::Absent, false)) };
    let (operation, size) = (found.candidate.entry.operation, found.candidate.entry.body_len());
    let is_outdated = needs_rewrite(set, &found.candidate.entry);
    if let Some(content) = embedded_document(&found.candidate.entry) {
        return Ok((Document::Changed(operation, content), is_outdated));
    }
    let body = set.open_found(&query, found, 0..size).await?;
    let room = BytesMut::with_capacity(size as usize);
    let join = |mut whole: BytesMut, part: Bytes| async move {
        whole.extend_from_slice(&part);
        Ok(whole)
    };
    let whole = body.try_fold(room, join).await?;
    Ok((Document::Changed(operation, whole.freeze()), is_outdated))
}

/// Replaces a document if it still has the version `from`. Returns whether it was replaced.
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
    let length = bytes.len() as u64;
    let draft = if should_embed(set, length) {
        Draft::record(operation, [EMBEDDED, &bytes[..]].concat().into())
    } else {
        let body = undigested(stream::once(async { Ok(bytes) }).boxed());
        let received = set.bodies.receive(scope, &key, operation, body, Some(length)).await?;
        Draft::record(operation, Bytes::new()).with_data(received.data)
    };
    let draft = draft.of_client(Arc::new(RegistryWriter));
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
