//! Reads and writes the documents of the user directory's log, whose format and rules are in
//! [`change_log`].

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, StoreError, api::Document};
use holdfast_iam::directory::{Directory, DirectoryError, SealingKeys, change_log};
use holdfast_types::OperationId;
use parking_lot::Mutex;

/// A *slot*: one of the documents that the log reuses in rotation. It has no content, and a nil
/// version, until it is created.
#[derive(Clone)]
pub(crate) struct LogSlot {
    number: u64,
    version: OperationId,
    pub(crate) content: Option<Bytes>,
}

pub(crate) struct LogSlots {
    /// The name of the directory's document.
    document: &'static str,
    store: Arc<dyn ObjectStore>,
    /// Saves fetching the slot again while it is unchanged.
    last_read: Mutex<Option<LogSlot>>,
}

impl LogSlots {
    pub(crate) fn new(document: &'static str, store: Arc<dyn ObjectStore>) -> Self {
        Self { document, store, last_read: Mutex::default() }
    }

    /// Applies the entries that `directory` lacks. If it stops at a page that cannot be applied,
    /// returns the name of that document and the reason.
    pub(crate) async fn apply(
        &self,
        directory: &mut Arc<Directory>,
        keys: Option<&SealingKeys>,
    ) -> Result<Option<(String, DirectoryError)>, StoreError> {
        while let Some(number) = change_log::slot(directory) {
            let slot = self.read(number).await?;
            if let Err(error) = change_log::apply(directory, slot.content.as_deref(), keys) {
                return Ok(Some((self.name_of(number), error)));
            }
            if change_log::slot(directory) == Some(number) {
                break;
            }
        }
        Ok(None)
    }

    pub(crate) async fn read(&self, number: u64) -> Result<LogSlot, StoreError> {
        let last = self.last_read.lock().clone().filter(|slot| slot.number == number);
        let known = last.as_ref().map_or(OperationId::NIL, |slot| slot.version);
        let slot = match (self.store.document(&self.name_of(number), known).await?, last) {
            (Document::Changed(version, bytes), _) => {
                LogSlot { number, version, content: Some(bytes) }
            }
            (Document::Unchanged, Some(last)) => last,
            _ => LogSlot { number, version: OperationId::NIL, content: None },
        };
        *self.last_read.lock() = Some(slot.clone());
        Ok(slot)
    }

    /// Stores `content` if the slot has not changed since it was read. Returns whether `content`
    /// was stored.
    pub(crate) async fn replace(&self, slot: &LogSlot, content: Bytes) -> Result<bool, StoreError> {
        self.store.replace_document(&self.name_of(slot.number), slot.version, content).await
    }

    /// Creates a slot, unless it exists.
    pub(crate) async fn create(&self, number: u64) -> Result<(), StoreError> {
        let slot = self.read(number).await?;
        if slot.content.is_none() {
            self.replace(&slot, Bytes::from_static(change_log::UNUSED_SLOT)).await?;
        }
        Ok(())
    }

    /// Removes the entries of the pages that `directory`, which is stored, has replaced.
    pub(crate) async fn erase_before(&self, directory: &Directory) -> Result<(), StoreError> {
        for number in 0..change_log::LOG_SLOTS {
            let slot = self.read(number).await?;
            let content = slot.content.as_deref().unwrap_or_default();
            if let Some(erased) = change_log::erased(directory, content) {
                self.replace(&slot, erased.into()).await?;
            }
        }
        Ok(())
    }

    /// The name of a slot's document. It starts with the name of the directory's document, so that
    /// a backup treats it as a part of the directory.
    fn name_of(&self, slot: u64) -> String {
        format!("{}/log-{slot:02x}", self.document)
    }
}
