//! The conversion between the values of one kind of document and its stored bytes.

use std::sync::Arc;

use holdfast_types::ClusterLevel;
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    cached::DocumentCopy,
    envelope::{self, DocumentMigration, malformed},
    stored::StoredForm,
    unknown_fields,
};
use crate::{error::StoreError, object_store::ObjectStore};

/// The most attempts at a change that keeps losing against concurrent writers.
pub const ATTEMPTS_MAX: u32 = 32;

/// One kind of cluster document. A document that does not exist has the content `T::default()`.
pub struct DocumentFormat<T> {
    /// The document's name or, if there are many of this kind, the start of their names.
    pub name: &'static str,
    parse: fn(&[u8]) -> Result<T, StoreError>,
    print: fn(&T) -> Result<Vec<u8>, StoreError>,
    carry: fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>,
    replacement: Option<fn() -> T>,
    migrations: &'static [DocumentMigration],
    twin: Option<&'static str>,
}

impl<T: Serialize + DeserializeOwned> DocumentFormat<T> {
    /// A document in JSON.
    #[must_use]
    pub const fn json(name: &'static str) -> Self {
        Self::checked_json(name, parse_json::<T>, print_json::<T>)
    }
}

impl<T: Message + Default> DocumentFormat<T> {
    /// A document that is a protobuf message.
    #[must_use]
    pub const fn protobuf(name: &'static str) -> Self {
        let format = Self::checked_json(name, parse_protobuf::<T>, print_protobuf::<T>);
        Self { carry: unknown_fields::carry_protobuf, ..format }
    }
}

impl<T> DocumentFormat<T> {
    /// A document in JSON whose type has its own parser and printer.
    pub(crate) const fn checked_json(
        name: &'static str,
        parse: fn(&[u8]) -> Result<T, StoreError>,
        print: fn(&T) -> Result<Vec<u8>, StoreError>,
    ) -> Self {
        let carry = unknown_fields::carry_json;
        Self { name, parse, print, carry, replacement: None, migrations: &[], twin: None }
    }

    /// Reads a corrupt document as `replacement()` instead of failing. A document of an unknown
    /// version is not corrupt.
    #[must_use]
    pub const fn replacing_corrupt(self, replacement: fn() -> T) -> Self {
        Self { replacement: Some(replacement), ..self }
    }

    /// Sets the steps from version 1 to the version of `T`, oldest first.
    #[must_use]
    pub const fn with_migrations(self, migrations: &'static [DocumentMigration]) -> Self {
        Self { migrations, ..self }
    }

    /// Declares that version 1 is stored as two documents. The first migration gets them as the
    /// array `[document, twin]`, with `null` for one that does not exist.
    #[must_use]
    pub const fn with_twin(self, twin: &'static str) -> Self {
        Self { twin: Some(twin), ..self }
    }

    /// The stored form of `content` at this cluster level, with the unknown fields of `replaced`.
    ///
    /// # Errors
    /// When `replaced` has an unknown version, or `content` is invalid.
    pub fn encode(
        &self,
        content: &T,
        replaced: Option<&[u8]>,
        level: ClusterLevel,
    ) -> Result<Vec<u8>, StoreError> {
        let newest = self.migrations.len() + 1;
        let mut new = (self.print)(content)?;
        let (version, body) = envelope::open(self.name, newest, replaced.unwrap_or_default())?;
        if replaced.is_some()
            && let Ok(stored) = envelope::raise(&self.migrations[version - 1..], body)
            && let Ok(known) = (self.parse)(&stored).and_then(|old| (self.print)(&old))
            && known[..] != stored[..]
        {
            new = (self.carry)(&stored, &known, &new).unwrap_or(new);
        }
        // A stored version proves its level, even to a node that has not heard of the raise.
        match self.migrations.last().filter(|last| level < last.level && version < newest) {
            Some(last) => Ok(envelope::wrap(newest - 1, envelope::convert(last.lower, &new)?)),
            None => Ok(envelope::wrap(newest, new)),
        }
    }

    /// Stores `content` if the document has not changed since this format read `old`. Returns
    /// whether it was stored.
    ///
    /// # Errors
    /// When it cannot be encoded or written.
    pub async fn replace<C>(
        &self,
        store: &dyn ObjectStore,
        old: &DocumentCopy<C>,
        content: &T,
    ) -> Result<bool, StoreError> {
        let stored = old.stored.as_deref().expect("a format has read the copy");
        // A closed twin proves the level of its migration, even to a node that has not heard of it.
        let proven = self.migrations.first().filter(|_| stored.has_closed_twin());
        let level = store.level().max(proven.map_or(ClusterLevel::FLOOR, |step| step.level));
        let bytes = self.encode(content, stored.bytes()?.as_deref(), level)?;
        Box::pin(stored.replace(store, bytes)).await
    }

    /// Whether `copy` is from two documents that a write would merge.
    pub(super) fn can_merge<C>(&self, store: &dyn ObjectStore, copy: &DocumentCopy<C>) -> bool {
        copy.exists()
            && copy.stored.as_deref().is_some_and(StoredForm::has_twin)
            && self.migrations.first().is_some_and(|step| store.level() >= step.level)
    }

    /// The error for a change that lost against other writers.
    pub(crate) fn contended(&self) -> StoreError {
        let message = format!("cluster document {} was changed concurrently; retry", self.name);
        StoreError::Overloaded { message }
    }
}

impl<T: Default> DocumentFormat<T> {
    /// Parses the stored form. `None` means that the document does not exist.
    ///
    /// # Errors
    /// When it has an unknown version, or is corrupt and the format has no replacement.
    pub fn decode(&self, stored: Option<&[u8]>) -> Result<T, StoreError> {
        let Some(stored) = stored else { return Ok(T::default()) };
        let (version, body) = envelope::open(self.name, self.migrations.len() + 1, stored)?;
        let body = envelope::raise(&self.migrations[version - 1..], body);
        match (body.and_then(|body| (self.parse)(&body)), self.replacement) {
            (Err(_), Some(replacement)) => Ok(replacement()),
            (Err(StoreError::Internal { message }), None) => {
                Err(malformed(format!("cannot read cluster document {}: {message}", self.name)))
            }
            (outcome, _) => outcome,
        }
    }

    /// Reads the document, without a cache.
    ///
    /// # Errors
    /// When it cannot be read or decoded.
    pub async fn read(&self, store: &dyn ObjectStore) -> Result<DocumentCopy<T>, StoreError> {
        self.fetch(store, "", None).await
    }

    /// As [`Self::read`], for the document whose name ends with `suffix`.
    ///
    /// # Errors
    /// When it cannot be read or decoded.
    pub async fn read_one(
        &self,
        store: &dyn ObjectStore,
        suffix: &str,
    ) -> Result<DocumentCopy<T>, StoreError> {
        self.fetch(store, suffix, None).await
    }

    /// As [`Self::read_one`], but returns `last` if the document has not changed since.
    pub(crate) async fn fetch<C: From<T>>(
        &self,
        store: &dyn ObjectStore,
        suffix: &str,
        last: Option<DocumentCopy<C>>,
    ) -> Result<DocumentCopy<C>, StoreError> {
        let name = [self.name, suffix].concat();
        let known = last.as_ref().and_then(|copy| copy.stored.clone());
        let stored = Box::pin(StoredForm::read(store, name, self.twin, known.as_deref())).await?;
        if let Some(last) = last.filter(|_| known.is_some_and(|known| known.is_same(&stored))) {
            return Ok(last);
        }
        let content = self.decode(stored.bytes()?.as_deref())?;
        let mut copy = DocumentCopy::new(stored.version(), C::from(content));
        copy.stored = Some(Arc::new(stored));
        Ok(copy)
    }
}

/// A [`DocumentFormat`] of any type. Each crate lists its formats in a constant `DOCUMENTS`, so
/// that one test can check them all.
pub trait AnyDocumentFormat {
    /// See [`DocumentFormat::name`].
    fn name(&self) -> &'static str;

    /// The bytes that a change writes over `stored` if its result is the content of `edited`.
    ///
    /// # Errors
    /// When one of them cannot be decoded.
    fn rewrite(&self, stored: &[u8], edited: &[u8]) -> Result<Vec<u8>, StoreError>;
}

impl<T: Default> AnyDocumentFormat for DocumentFormat<T> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn rewrite(&self, stored: &[u8], edited: &[u8]) -> Result<Vec<u8>, StoreError> {
        self.encode(&self.decode(Some(edited))?, Some(stored), ClusterLevel::NEWEST)
    }
}

fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(malformed)
}

fn print_json<T: Serialize>(content: &T) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(content).map_err(malformed)
}

fn parse_protobuf<T: Message + Default>(bytes: &[u8]) -> Result<T, StoreError> {
    T::decode(bytes).map_err(malformed)
}

fn print_protobuf<T: Message>(content: &T) -> Result<Vec<u8>, StoreError> {
    Ok(content.encode_to_vec())
}
