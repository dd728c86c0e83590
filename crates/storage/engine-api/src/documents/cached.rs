//! One node's copy of a cluster document, such as the users or the key ring.
//!
//! Concurrent callers share a read, and an unchanged document is neither fetched nor decoded again.
//! A read that fails or is cancelled leaves the copy and its age as they were. The
//! [`DocumentSource`] that holds the copy decides how old a copy may be, and what happens while the
//! document cannot be read.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use holdfast_types::{OperationId, seam::Clock};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::stored::StoredForm;
use crate::error::StoreError;

/// The component that holds a [`CachedDocument`] and knows its format.
pub trait DocumentSource<T>: Sync {
    /// Reads the document. `last` is the result of the previous read.
    fn fetch(
        &self,
        last: Option<DocumentCopy<T>>,
    ) -> impl Future<Output = Result<DocumentCopy<T>, StoreError>> + Send;
}

/// The result of one read of a document.
#[derive(Clone)]
pub struct DocumentCopy<T> {
    /// The decoded document.
    pub content: T,
    /// Changes with every write; nil if the document does not exist.
    pub version: OperationId,
    /// When the read began, by `Clock::boottime_micros`. The copy has every write that finished
    /// earlier.
    pub read_micros: u64,
    read_number: u64,
    /// The bytes, if a `DocumentFormat` has read them. A write takes the unknown fields from them.
    pub(super) stored: Option<Arc<StoredForm>>,
}

impl<T> DocumentCopy<T> {
    /// A copy that no cache holds yet.
    pub const fn new(version: OperationId, content: T) -> Self {
        Self { content, version, read_micros: 0, read_number: 0, stored: None }
    }

    /// Whether the document was ever written.
    pub fn exists(&self) -> bool {
        self.version != OperationId::NIL
    }
}

/// The cache of one document. Every access clones the `T`, so `T` should be cheap to clone.
pub struct CachedDocument<T> {
    clock: Arc<dyn Clock>,
    copy: RwLock<Option<DocumentCopy<T>>>,
    reads_begun: AtomicU64,
    /// Held during a read, so that one caller reads and the others wait for its result.
    reading: Mutex<()>,
}

impl<T: Clone + Send + Sync> CachedDocument<T> {
    /// An empty cache.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let reads_begun = AtomicU64::new(0);
        Self { clock, copy: RwLock::new(None), reads_begun, reading: Mutex::default() }
    }

    /// The result of the last successful read, however old it is.
    #[must_use]
    pub fn last_read(&self) -> Option<DocumentCopy<T>> {
        self.copy.read().clone()
    }

    /// The document, from a read that begins after this call.
    ///
    /// # Errors
    /// When it cannot be read or decoded.
    pub async fn read(
        &self,
        source: &impl DocumentSource<T>,
    ) -> Result<DocumentCopy<T>, StoreError> {
        let begun = self.reads_begun.load(Ordering::SeqCst);
        self.read_unless(source, |copy| copy.read_number > begun).await
    }

    /// The document, from a read that began at `since_micros` (by `Clock::boottime_micros`) or
    /// later.
    ///
    /// # Errors
    /// When the copy is older, and the document cannot be read or decoded.
    pub async fn read_since(
        &self,
        source: &impl DocumentSource<T>,
        since_micros: u64,
    ) -> Result<DocumentCopy<T>, StoreError> {
        let is_fresh = |copy: &DocumentCopy<T>| copy.read_micros >= since_micros;
        match self.last_read().filter(is_fresh) {
            Some(copy) => Ok(copy),
            // Boxed, because the future of every S3 request contains this future.
            None => Box::pin(self.read_unless(source, is_fresh)).await,
        }
    }

    async fn read_unless(
        &self,
        source: &impl DocumentSource<T>,
        is_fresh: impl Fn(&DocumentCopy<T>) -> bool,
    ) -> Result<DocumentCopy<T>, StoreError> {
        let _reading = self.reading.lock().await;
        let last = match self.last_read() {
            Some(copy) if is_fresh(&copy) => return Ok(copy),
            last => last,
        };
        let read_number = self.reads_begun.fetch_add(1, Ordering::SeqCst) + 1;
        let read_micros = self.clock.boottime_micros();
        let copy = DocumentCopy { read_micros, read_number, ..source.fetch(last).await? };
        *self.copy.write() = Some(copy.clone());
        Ok(copy)
    }
}
