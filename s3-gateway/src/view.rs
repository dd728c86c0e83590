//! [`BucketView`], the hook through which the model hub shapes its bucket for S3 clients.
//!
//! A *view* shows objects under keys where they are not stored, and protects the objects that it
//! shows. It checks no permissions: the gateway authorizes each request for the key that the client
//! has named.

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_engine_api::{
    StoreError,
    api::{DeleteKey, GetObject, ListObjects, ObjectPage},
};
use holdfast_macros::dyn_async;
use holdfast_types::OperationId;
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

    /// Fails if a client's write would change what the view shows, or needs a part of the quota
    /// that the view has promised to others.
    async fn check_write(&self, write: &ViewedWrite<'_>) -> Result<(), StoreError>;

    /// Whether the view may ever refuse a client's deletion of this key.
    fn guards(&self, key: &str) -> bool;

    /// Deletes the keys that the view does not need, and sees to it that it does not start to need
    /// them meanwhile. Returns for each key the reason why it was left, if it was.
    async fn delete_unneeded(
        &self,
        deletion: &ViewedDeletion<'_>,
    ) -> Result<Vec<Option<String>>, StoreError>;
}

/// Deletes the keys at these positions. Returns false if the outcome for one of them is unknown.
pub type DeleteKeysAt<'a> =
    dyn Fn(Vec<usize>) -> BoxFuture<'a, Result<bool, StoreError>> + Sync + 'a;

/// An authorized deletion of some keys.
pub struct ViewedDeletion<'a> {
    /// The keys.
    pub keys: &'a [DeleteKey],
    /// The headers of the client's request; `None` for a lifecycle rule.
    pub headers: Option<&'a HeaderMap>,
    /// Carries it out. Each key is passed at most once.
    pub delete: &'a DeleteKeysAt<'a>,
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
    /// Whether this process has sent it on behalf of a client.
    pub is_local: bool,
    /// Where the size of the new object can be found; `None` if the request does not store it yet.
    pub size: Option<WriteSize>,
}

/// The source of a new object's size.
pub enum WriteSize {
    /// The request has announced this many bytes.
    Announced(u64),
    /// It is that of the object that is copied.
    OfSource(Box<GetObject>),
    /// It is that of the upload that is completed.
    OfUpload(OperationId),
}
