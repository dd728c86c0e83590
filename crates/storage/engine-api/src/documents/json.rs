//! A cached cluster document, whose changes are retried if another node came first.

use std::sync::Arc;

use holdfast_types::seam::Clock;
use tokio::sync::Mutex;

use super::{
    cached::{CachedDocument, DocumentCopy, DocumentSource},
    format::{ATTEMPTS_MAX, DocumentFormat},
};
use crate::{error::StoreError, object_store::ObjectStore};

/// A cluster document in JSON. Until it is first written, reads return `T::default()`.
pub struct JsonDocument<T> {
    format: DocumentFormat<T>,
    suffix: String,
    store: Arc<dyn ObjectStore>,
    cache: CachedDocument<Arc<T>>,
    /// Serializes this node's writers, which would otherwise make each other retry.
    writing: Mutex<()>,
}

impl<T: Clone + Default + Send + Sync> JsonDocument<T> {
    /// Creates a handle for the document, without reading it.
    #[must_use]
    pub fn new(
        format: DocumentFormat<T>,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let cache = CachedDocument::new(clock);
        Self { format, suffix: String::new(), store, cache, writing: Mutex::default() }
    }

    /// Selects one of many documents of the format, by the end of its name.
    #[must_use]
    pub fn with_suffix(self, suffix: String) -> Self {
        Self { suffix, ..self }
    }

    /// The newest content.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read(&self) -> Result<Arc<T>, StoreError> {
        Ok(self.cache.read(self).await?.content)
    }

    /// The content from a read that began at `since_micros` (by `Clock::boottime_micros`) or later.
    ///
    /// # Errors
    /// When the cached copy is older, and the document cannot be read.
    pub async fn read_since(&self, since_micros: u64) -> Result<Arc<T>, StoreError> {
        Ok(self.cache.read_since(self, since_micros).await?.content)
    }

    /// The content from the last successful read, however old it is.
    #[must_use]
    pub fn last_read(&self) -> Option<Arc<T>> {
        self.cache.last_read().map(|copy| copy.content)
    }

    /// As [`Self::read`], for a later [`Self::replace`].
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read_copy(&self) -> Result<DocumentCopy<Arc<T>>, StoreError> {
        self.cache.read(self).await
    }

    /// Stores `content` if the document has not changed since `old`. Returns whether it was stored.
    /// The cached copy shows the change only after the next read.
    ///
    /// # Errors
    /// When it cannot be written.
    pub async fn replace(
        &self,
        old: &DocumentCopy<Arc<T>>,
        content: &T,
    ) -> Result<bool, StoreError> {
        self.format.replace(&*self.store, old, content).await
    }

    /// Applies `edit` to the newest content, stores the result if it differs, and returns it.
    /// `edit` may be called again on a content that already has its change.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub async fn change(&self, edit: &(dyn Fn(&mut T) + Sync)) -> Result<Arc<T>, StoreError>
    where
        T: PartialEq,
    {
        let _writing = self.writing.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let old = self.read_copy().await?;
            let mut new = old.content.clone();
            edit(Arc::make_mut(&mut new));
            if new == old.content && !self.format.can_merge(&*self.store, &old) {
                return Ok(new);
            }
            match self.replace(&old, &new).await {
                Ok(true) => return Ok(new),
                Ok(false) | Err(StoreError::Unknown { .. } | StoreError::ConditionalConflict) => {}
                Err(error) => return Err(error),
            }
        }
        Err(self.format.contended())
    }

    /// As [`Self::change`], for an edit that can fail or has a result. A write whose outcome is
    /// unknown is not retried.
    ///
    /// # Errors
    /// When `edit` fails, or the document cannot be read or written.
    pub async fn try_change<R, E: From<StoreError>>(
        &self,
        edit: impl Fn(&mut T) -> Result<R, E>,
    ) -> Result<R, E> {
        let _writing = self.writing.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let mut copy = self.read_copy().await?;
            let outcome = edit(Arc::make_mut(&mut copy.content))?;
            if self.replace(&copy, &copy.content).await? {
                return Ok(outcome);
            }
        }
        Err(self.format.contended().into())
    }
}

impl<T: Default + Send + Sync> DocumentSource<Arc<T>> for JsonDocument<T> {
    async fn fetch(
        &self,
        last: Option<DocumentCopy<Arc<T>>>,
    ) -> Result<DocumentCopy<Arc<T>>, StoreError> {
        self.format.fetch(&*self.store, &self.suffix, last).await
    }
}
