//! [`BucketView`], the hook through which the model hub shapes its bucket for S3 clients.
//!
//! A *view* shows objects under keys where they are not stored, and protects the objects that it
//! shows. It checks no permissions: the gateway authorizes each request for the key that the client
//! has named.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{DeleteKey, ListObjects, ObjectPage},
};
use holdfast_macros::dyn_async;
use http::HeaderMap;

/// The view of one bucket.
#[dyn_async]
pub trait BucketView: Send + Sync {
    /// The bucket's name.
    fn bucket(&self) -> &str;

    /// What a key stands for; `None` if the view has no such key.
    async fn resolve(
        &self,
        key: &str,
        reader: ViewReader,
    ) -> Result<Option<ViewedObject>, StoreError>;

    /// What a listing shows instead of the stored objects, or beside them.
    async fn list(
        &self,
        list: &ListObjects,
        reader: ViewReader,
    ) -> Result<ViewedListing, StoreError>;

    /// If the key is that of a *content*, an object that stores a file under its hash, the
    /// directory in which the view shows it.
    fn directory_of_content(&self, key: &str) -> Option<String>;

    /// The keys that are known to show a content; `None` if it is certain that no key does.
    async fn keys_of_content(&self, key: &str) -> Result<Option<Vec<String>>, StoreError>;

    /// Notes that an authorized client has read a key of the view, or listed such a prefix.
    fn note_read(&self, key: &str);

    /// Fails if a client's write would change what the view shows.
    async fn check_write(&self, write: &ViewedWrite<'_>) -> Result<(), StoreError>;

    /// For each key, the reason why it may not be deleted now, if there is one. `is_expiry` is set
    /// for the deletions of lifecycle rules.
    async fn refuse_deletes(
        &self,
        keys: &[DeleteKey],
        is_expiry: bool,
    ) -> Result<Vec<Option<String>>, StoreError>;
}

/// The sender of a read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ViewReader {
    /// Any client.
    Client,
    /// `adminctl`, which records a file as stored wherever it finds one. Release 0.5 would lose the
    /// files that a commit shares if it saw them in that commit's directory.
    Writer,
}

/// A key of a view.
pub enum ViewedObject {
    /// It stands for the object with this key, which may be the key itself.
    StoredAt(String),
    /// It is listed, but cannot be read for this reason.
    Unavailable(String),
}

/// A view's part in a listing.
pub enum ViewedListing {
    /// The whole page.
    Page(ObjectPage),
    /// Common prefixes to merge with the stored keys, in order. If there are more than a page can
    /// take, it has at least one more than that.
    Prefixes(Vec<Bytes>),
}

/// A client's request that creates or replaces an object.
pub struct ViewedWrite<'a> {
    /// The object's key.
    pub key: &'a str,
    /// The name of the S3 operation.
    pub operation: &'a str,
    /// The request's headers.
    pub headers: &'a HeaderMap,
    /// Whether it copies the object onto itself, which keeps its bytes.
    pub is_self_copy: bool,
}
