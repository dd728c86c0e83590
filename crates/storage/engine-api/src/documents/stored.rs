//! Reads and conditional writes of a document's bytes.
//!
//! A *twin* is a second document that holds a part of version 1, and that version 2 includes. The
//! first write of version 2 *closes* the twin before it replaces the document: it gives the twin
//! version 2 and leaves its content. Every earlier write to the twin is therefore merged, and every
//! later one fails and is retried on the document. After a crash between the two steps, readers
//! still find all content, and the next writer takes the second step.

use bytes::Bytes;
use holdfast_types::OperationId;
use serde_json::Value;

use super::envelope::{self, has_header, malformed};
use crate::{api::Document, error::StoreError, object_store::ObjectStore};

/// The version of a twin that is closed.
const CLOSED: usize = 2;

/// A document as it was read, with its twin if it still has one.
pub(super) struct StoredForm {
    main: RawDocument,
    twin: Option<RawDocument>,
}

struct RawDocument {
    name: String,
    version: OperationId,
    bytes: Option<Bytes>,
}

impl StoredForm {
    /// Fetches only the content that has changed since `last`.
    pub(super) async fn read(
        store: &dyn ObjectStore,
        name: String,
        twin: Option<&str>,
        last: Option<&Self>,
    ) -> Result<Self, StoreError> {
        let main = RawDocument::read(store, name, last.map(|last| &last.main)).await?;
        let Some(name) = twin.filter(|_| !main.has_header()) else {
            return Ok(Self { main, twin: None });
        };
        let last = last.and_then(|last| last.twin.as_ref());
        Ok(Self { main, twin: Some(RawDocument::read(store, name.to_owned(), last).await?) })
    }

    pub(super) const fn version(&self) -> OperationId {
        self.main.version
    }

    pub(super) const fn has_twin(&self) -> bool {
        self.twin.is_some()
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        let versions = |it: &Self| (it.main.version, it.twin.as_ref().map(|twin| twin.version));
        versions(self) == versions(other)
    }

    pub(super) fn has_closed_twin(&self) -> bool {
        self.twin.as_ref().is_some_and(RawDocument::has_header)
    }

    /// The stored bytes or, with a twin, the JSON array of both documents.
    pub(super) fn bytes(&self) -> Result<Option<Bytes>, StoreError> {
        let Some(twin) = &self.twin else { return Ok(self.main.bytes.clone()) };
        let pieces: [&[u8]; 5] = [b"[", self.main.json()?, b",", twin.json()?, b"]"];
        Ok(Some(pieces.concat().into()))
    }

    /// Stores `bytes`, which have the form of [`Self::bytes`] or a later version. Returns `false`
    /// if another writer came first. The twin may have been written even then.
    pub(super) async fn replace(
        &self,
        store: &dyn ObjectStore,
        bytes: Vec<u8>,
    ) -> Result<bool, StoreError> {
        let Some(twin) = &self.twin else { return self.main.replace(store, bytes).await };
        if has_header(&bytes) {
            let closed = envelope::wrap(CLOSED, twin.json()?.to_vec());
            let is_closed = twin.has_header() || twin.replace(store, closed).await?;
            return Ok(is_closed && self.main.replace(store, bytes).await?);
        }
        let [main_json, twin_json]: [Value; 2] =
            serde_json::from_slice(&bytes).map_err(malformed)?;
        for (document, json) in [(twin, twin_json), (&self.main, main_json)] {
            let old: Value = serde_json::from_slice(document.json()?).map_err(malformed)?;
            if old != json && !document.replace(store, json.to_string().into_bytes()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl RawDocument {
    async fn read(
        store: &dyn ObjectStore,
        name: String,
        last: Option<&Self>,
    ) -> Result<Self, StoreError> {
        let known = last.map_or(OperationId::NIL, |last| last.version);
        let (version, bytes) = match (store.document(&name, known).await?, last) {
            (Document::Changed(version, bytes), _) => (version, Some(bytes)),
            (Document::Unchanged, Some(last)) => (known, last.bytes.clone()),
            _ => (OperationId::NIL, None),
        };
        Ok(Self { name, version, bytes })
    }

    fn has_header(&self) -> bool {
        self.bytes.as_deref().is_some_and(has_header)
    }

    /// The content of a twin, or of a document that has one.
    fn json(&self) -> Result<&[u8], StoreError> {
        let stored = self.bytes.as_deref().unwrap_or(b"null");
        Ok(envelope::open(&self.name, CLOSED, stored)?.1)
    }

    async fn replace(&self, store: &dyn ObjectStore, bytes: Vec<u8>) -> Result<bool, StoreError> {
        store.replace_document(&self.name, self.version, bytes.into()).await
    }
}
