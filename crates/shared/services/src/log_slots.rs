//! Reads and writes the documents of the user directory's sign-in log, whose format and rules are
//! in [`sign_in_log`].

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, StoreError, api::Document};
use holdfast_iam::directory::{Directory, DirectoryError, sign_in_log};
use holdfast_types::OperationId;
use parking_lot::Mutex;

/// A *slot*: one of the documents that the log reuses in rotation. It is empty, with a nil version,
/// until it is first written.
#[derive(Clone)]
pub(crate) struct LogSlot {
    number: u64,
    version: OperationId,
    pub(crate) content: Bytes,
}

pub(crate) struct SignInLog {
    /// The name of the directory's document.
    document: &'static str,
    store: Arc<dyn ObjectStore>,
    /// Saves fetching the slot again while it is unchanged.
    last_read: Mutex<Option<LogSlot>>,
}

impl SignInLog {
    pub(crate) fn new(document: &'static str, store: Arc<dyn ObjectStore>) -> Self {
        Self { document, store, last_read: Mutex::default() }
    }

    /// Applies the entries that `directory` lacks.
    pub(crate) async fn apply(
        &self,
        mut directory: Arc<Directory>,
    ) -> Result<Arc<Directory>, StoreError> {
        while let Some(number) = sign_in_log::slot(&directory) {
            let slot = self.read(number).await?;
            sign_in_log::apply(&mut directory, &slot.content).map_err(|error| match error {
                DirectoryError::Overtaken => StoreError::Overloaded { message: error.to_string() },
                _ => StoreError::Internal { message: format!("{}: {error}", self.name_of(number)) },
            })?;
            if sign_in_log::slot(&directory) == Some(number) {
                break;
            }
        }
        Ok(directory)
    }

    pub(crate) async fn read(&self, number: u64) -> Result<LogSlot, StoreError> {
        let last = self.last_read.lock().clone().filter(|slot| slot.number == number);
        let known = last.as_ref().map_or(OperationId::NIL, |slot| slot.version);
        let slot = match (self.store.document(&self.name_of(number), known).await?, last) {
            (Document::Changed(version, content), _) => LogSlot { number, version, content },
            (Document::Unchanged, Some(last)) => last,
            _ => LogSlot { number, version: OperationId::NIL, content: Bytes::new() },
        };
        *self.last_read.lock() = Some(slot.clone());
        Ok(slot)
    }

    /// Stores `content` if the slot has not changed since it was read. Returns whether `content`
    /// was stored.
    pub(crate) async fn replace(
        &self,
        slot: &LogSlot,
        content: Vec<u8>,
    ) -> Result<bool, StoreError> {
        self.store.replace_document(&self.name_of(slot.number), slot.version, content.into()).await
    }

    /// The name of a slot's document. It starts with the name of the directory's document, so that
    /// a backup treats it as a part of the directory.
    fn name_of(&self, slot: u64) -> String {
        format!("{}/log-{slot:02x}", self.document)
    }
}
