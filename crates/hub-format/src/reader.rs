//! Reading and listing the hub's bucket.

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallError, ListedPage, ListingCursor, PageMarker, PagedLister, expect_root,
};
use holdfast_sigv4::text::decode_query;

use crate::{Repository, is_commit};

/// What nodes read of a tag, so that a large object in its place is not loaded into memory.
pub const TAG_RANGE: &str = "bytes=0-99";

/// Sends one user's GET requests to the hub's bucket.
#[dyn_async]
pub trait HubReader: Send + Sync {
    /// The body of a successful response. An empty `key` stands for the bucket.
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError>;
}

/// The commit that a tag points to; `None` if there is no valid tag of that name.
///
/// # Errors
/// When the request fails.
pub async fn read_tag(
    reader: &dyn HubReader,
    repository: &Repository,
    tag: &str,
) -> Result<Option<String>, CallError> {
    let body = match reader.get(&repository.tag_key(tag), &[]).await {
        Err(error) if error.has_code("NoSuchKey") || error.has_code("InvalidRange") => {
            return Ok(None);
        }
        body => body?,
    };
    let commit = str::from_utf8(body.trim_ascii()).ok();
    Ok(commit.filter(|commit| is_commit(commit)).map(str::to_owned))
}

/// An object or a common prefix in a listing.
pub struct HubObject {
    /// The key, without the prefix of the listing.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// With its quotes.
    pub etag: String,
    pub(crate) modified: String,
}

/// A listing that fetches its pages as they are needed.
pub struct HubListing<'a>(ListingCursor<HubLister<'a>>);

struct HubLister<'a> {
    reader: &'a dyn HubReader,
    is_shallow: bool,
}

impl<'a> HubListing<'a> {
    /// Lists all objects below `prefix`.
    pub fn new(reader: &'a dyn HubReader, prefix: String) -> Self {
        Self(ListingCursor::new(HubLister { reader, is_shallow: false }, &prefix))
    }

    /// Lists subdirectories, as paths that end with `/`, instead of their objects.
    #[must_use]
    pub fn shallow(mut self) -> Self {
        self.0.lister.is_shallow = true;
        self
    }

    /// The next entry; `None` at the end.
    ///
    /// # Errors
    /// When a request fails.
    pub async fn next_entry(&mut self) -> Result<Option<HubObject>, CallError> {
        self.0.next_row().await
    }
}

impl PagedLister for HubLister<'_> {
    type Row = HubObject;

    fn name(row: &HubObject) -> (&str, &str) {
        (&row.path, "")
    }

    async fn list(
        &self,
        prefix: &str,
        (token, _): PageMarker,
    ) -> Result<ListedPage<HubObject>, CallError> {
        let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
        query.extend(self.is_shallow.then_some(("delimiter", "/")));
        query.extend((!token.is_empty()).then_some(("continuation-token", token.as_str())));
        let root = expect_root(&self.reader.get("", &query).await?, "ListBucketResult")?;
        let entries = root.children.iter().filter_map(|entry| {
            let key = decode_query(&entry.child("Key").or(entry.child("Prefix"))?.text);
            Some(HubObject {
                path: str::from_utf8(&key).ok()?.strip_prefix(prefix)?.to_owned(),
                size: entry.text_of("Size").parse().unwrap_or(0),
                etag: entry.text_of("ETag").to_owned(),
                modified: entry.text_of("LastModified").to_owned(),
            })
        });
        let next = (root.text_of("NextContinuationToken").to_owned(), String::new());
        Ok((entries.collect(), (root.text_of("IsTruncated") == "true").then_some(next)))
    }
}
