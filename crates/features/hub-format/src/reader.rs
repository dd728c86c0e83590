//! Reading and listing the hub's bucket.

use std::{fmt, time::UNIX_EPOCH};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallError, ListedPage, ListingCursor, PageMarker, PagedLister, expect_root,
};
use holdfast_sigv4::text::decode_query;

use crate::{RefKind, Repository, VERIFIED_HEADER, is_commit, refs::REF_KIND_HEADER};

/// The byte range that nodes read from a tag's object, so that a large object in its place is not
/// loaded into memory.
pub const TAG_RANGE: &str = "bytes=0-99";

/// A tag's last commits, the newest first, as `COMMIT:FILES:BYTES` with spaces between them.
/// `FILES` and `BYTES` count the files that were stored when the tag moved to that commit. They
/// tell a replica when those files have arrived.
pub const HISTORY_HEADER: &str = "x-amz-meta-hub-history";

/// Sends one user's GET requests to the hub's bucket.
#[dyn_async]
pub trait HubReader: Send + Sync {
    /// The body of a successful response. An empty `key` stands for the bucket.
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError>;
}

/// The content of a tag's object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubTag {
    /// The commit that it points to.
    pub commit: String,
    /// Whether the tag was fetched from the upstream hub, and may move when it moves there.
    pub follows_upstream: bool,
}

impl HubTag {
    const FOLLOWS: &str = " upstream";

    /// `None` if the content is not valid.
    #[must_use]
    pub fn parse(body: &[u8]) -> Option<Self> {
        let text = str::from_utf8(body.trim_ascii()).ok()?;
        let commit = text.strip_suffix(Self::FOLLOWS).unwrap_or(text);
        is_commit(commit).then(|| Self { commit: commit.into(), follows_upstream: commit != text })
    }
}

impl fmt::Display for HubTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.commit, if self.follows_upstream { Self::FOLLOWS } else { "" })
    }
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
    Ok(HubTag::parse(&body).map(|tag| tag.commit))
}

/// An object or a common prefix in a listing.
#[derive(Default)]
pub struct HubObject {
    /// The key, without the prefix of the listing.
    pub path: String,
    /// The object's size in bytes.
    pub size: u64,
    /// The object's ETag, with its quotes.
    pub etag: String,
    /// When it was written, as in RFC 3339.
    pub modified: String,
    /// The value of [`VERIFIED_HEADER`], if the listing has metadata.
    pub(crate) verified: String,
    /// The value of [`HISTORY_HEADER`], if the listing has metadata.
    pub(crate) history: String,
    /// The value of [`REF_KIND_HEADER`], if the listing has metadata.
    pub(crate) ref_kind: Option<RefKind>,
}

impl HubObject {
    /// When the object was written, in seconds since 1970.
    pub(crate) fn modified_seconds(&self) -> Result<u64, CallError> {
        let time = humantime::parse_rfc3339(&self.modified).map_err(|why| {
            CallError::Invalid(format!("the listing has no valid time for {}: {why}", self.path))
        })?;
        Ok(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
    }
}

/// A listing that fetches its pages as they are needed.
pub struct HubListing<'a>(ListingCursor<HubLister<'a>>);

struct HubLister<'a> {
    reader: &'a dyn HubReader,
    is_shallow: bool,
    has_metadata: bool,
    has_small_pages: bool,
}

impl<'a> HubListing<'a> {
    /// Lists all objects below `prefix`.
    pub fn new(reader: &'a dyn HubReader, prefix: String) -> Self {
        let lister =
            HubLister { reader, is_shallow: false, has_metadata: false, has_small_pages: false };
        Self(ListingCursor::new(lister, &prefix))
    }

    /// Also lists the values of [`VERIFIED_HEADER`] and [`HISTORY_HEADER`].
    pub(crate) fn with_metadata(mut self) -> Self {
        self.0.lister.has_metadata = true;
        self
    }

    /// For a caller that needs only the first entries.
    pub(crate) fn in_small_pages(mut self) -> Self {
        self.0.lister.has_small_pages = true;
        self
    }

    /// Lists only one directory level. Each subdirectory is one entry, whose path ends with `/`.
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
        // S3 clients see the files of a commit in its directory, wherever they are stored.
        query.push(("stored", "true"));
        query.extend(self.is_shallow.then_some(("delimiter", "/")));
        query.extend(self.has_metadata.then_some(("metadata", "true")));
        query.extend(self.has_small_pages.then_some(("max-keys", "8")));
        query.extend((!token.is_empty()).then_some(("continuation-token", token.as_str())));
        let root = expect_root(&self.reader.get("", &query).await?, "ListBucketResult")?;
        let entries = root.children.iter().filter_map(|entry| {
            let key = decode_query(&entry.child("Key").or(entry.child("Prefix"))?.text);
            let metadata = |name: &str| {
                let mut all = entry.child("UserMetadata").into_iter().flat_map(|it| &it.children);
                let found = all.find(|it| it.name.eq_ignore_ascii_case(name));
                found.map(|it| it.text.clone()).unwrap_or_default()
            };
            Some(HubObject {
                verified: metadata(VERIFIED_HEADER),
                history: metadata(HISTORY_HEADER),
                ref_kind: RefKind::parse(&metadata(REF_KIND_HEADER)),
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
