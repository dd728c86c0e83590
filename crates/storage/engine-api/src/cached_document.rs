//! One node's copy of a cluster document, such as the users or the key ring.
//!
//! Concurrent callers share a read, and an unchanged document is neither fetched nor decoded again.
//! A read that fails or is cancelled leaves the copy and its age as they were. The
//! [`DocumentOwner`] that holds the copy decides how old a copy may be, and what happens while the
//! document cannot be read.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use holdfast_types::{OperationId, seam::Clock};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use crate::{api::Document, error::StoreError, object_store::ObjectStore};

/// The most attempts at a change that keeps losing against concurrent writers.
pub const ATTEMPTS_MAX: u32 = 32;

/// The component that holds a [`CachedDocument`] and knows its format.
pub trait DocumentOwner<T>: Sync {
    /// The store that has the document.
    ///
    /// # Errors
    /// When the node is stopping.
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError>;

    /// Parses the stored form. `None` means that the document does not exist.
    fn decode(&self, bytes: Option<Bytes>) -> impl Future<Output = Result<T, StoreError>> + Send;

    /// Adds to `content` any data that the owner stores outside the document. This is the last step
    /// of every read, even if the document is unchanged.
    fn complete(&self, content: T) -> impl Future<Output = Result<T, StoreError>> + Send
    where
        T: Send,
    {
        std::future::ready(Ok(content))
    }

    /// Produces the stored form.
    fn encode(&self, content: &T) -> impl Future<Output = Result<Vec<u8>, StoreError>> + Send;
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
}

/// The cache of one document. Every access clones the `T`, so `T` should be cheap to clone.
pub struct CachedDocument<T> {
    name: &'static str,
    clock: Arc<dyn Clock>,
    copy: RwLock<Option<DocumentCopy<T>>>,
    reads_begun: AtomicU64,
    /// Held during a read, so that one caller reads and the others wait for its result.
    reading: Mutex<()>,
}

impl<T: Clone + Send + Sync> CachedDocument<T> {
    /// An empty cache of the document `name`.
    #[must_use]
    pub fn new(name: &'static str, clock: Arc<dyn Clock>) -> Self {
        let reads_begun = AtomicU64::new(0);
        Self { name, clock, copy: RwLock::new(None), reads_begun, reading: Mutex::default() }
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
    pub async fn read(&self, owner: &impl DocumentOwner<T>) -> Result<DocumentCopy<T>, StoreError> {
        let begun = self.reads_begun.load(Ordering::SeqCst);
        self.read_unless(owner, |copy| copy.read_number > begun).await
    }

    /// The document, from a read that began at `since_micros` (by `Clock::boottime_micros`) or
    /// later.
    ///
    /// # Errors
    /// When the copy is older, and the document cannot be read or decoded.
    pub async fn read_since(
        &self,
        owner: &impl DocumentOwner<T>,
        since_micros: u64,
    ) -> Result<DocumentCopy<T>, StoreError> {
        let is_fresh = |copy: &DocumentCopy<T>| copy.read_micros >= since_micros;
        match self.last_read().filter(is_fresh) {
            Some(copy) => Ok(copy),
            // Boxed, because the future of every S3 request contains this future.
            None => Box::pin(self.read_unless(owner, is_fresh)).await,
        }
    }

    /// Applies `edit` to the newest content and stores the result, and retries if another writer
    /// came first. The cached copy shows the change only after the next read.
    ///
    /// # Errors
    /// If `edit` fails, if the document cannot be read or written, or if other writers came first
    /// in all [`ATTEMPTS_MAX`] attempts.
    pub async fn change<R, E: From<StoreError>>(
        &self,
        owner: &impl DocumentOwner<T>,
        edit: impl Fn(&mut T) -> Result<R, E>,
    ) -> Result<R, E> {
        for _ in 0..ATTEMPTS_MAX {
            let mut copy = self.read(owner).await?;
            let outcome = edit(&mut copy.content)?;
            if self.replace(owner, copy.version, &copy.content).await? {
                return Ok(outcome);
            }
        }
        Err(self.contended().into())
    }

    /// Stores `content` if the document still has `version`. Returns whether it was stored.
    ///
    /// # Errors
    /// When it cannot be encoded or written.
    pub async fn replace(
        &self,
        owner: &impl DocumentOwner<T>,
        version: OperationId,
        content: &T,
    ) -> Result<bool, StoreError> {
        let bytes = owner.encode(content).await?;
        owner.store()?.replace_document(self.name, version, bytes.into()).await
    }

    /// The error for a change that lost against other writers.
    pub(crate) fn contended(&self) -> StoreError {
        let message = format!("cluster document {} was changed concurrently; retry", self.name);
        StoreError::Overloaded { message }
    }

    async fn read_unless(
        &self,
        owner: &impl DocumentOwner<T>,
        is_fresh: impl Fn(&DocumentCopy<T>) -> bool,
    ) -> Result<DocumentCopy<T>, StoreError> {
        let _reading = self.reading.lock().await;
        let last = match self.last_read() {
            Some(copy) if is_fresh(&copy) => return Ok(copy),
            last => last,
        };
        let read_number = self.reads_begun.fetch_add(1, Ordering::SeqCst) + 1;
        let read_micros = self.clock.boottime_micros();
        let known = last.as_ref().map_or(OperationId::NIL, |copy| copy.version);
        let (version, content) = match (owner.store()?.document(self.name, known).await?, last) {
            (Document::Changed(version, bytes), _) => (version, owner.decode(Some(bytes)).await?),
            (Document::Unchanged, Some(last)) => (known, last.content),
            _ => (OperationId::NIL, owner.decode(None).await?),
        };
        let content = owner.complete(content).await?;
        let copy = DocumentCopy { content, version, read_micros, read_number };
        *self.copy.write() = Some(copy.clone());
        Ok(copy)
    }
}
