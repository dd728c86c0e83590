//! Compares what clients see on both sides, with ListObjectsV2 and HeadObject. It knows nothing of
//! versions and their order, so it does not share the assumptions of the code that copies them.

use bytes::Bytes;
use futures::{Stream, stream};
use holdfast_remote::s3::{
    CallError, ListedPage, ListingCursor, PageMarker, PagedLister, PooledClient, S3Call,
    XmlElement, expect_root,
};
use http::Method;

use super::{details::url_decoded, source::header_text};

/// An unusual page size, so that pages end at different keys than in the listing that was used for
/// copying. A faulty server may skip keys at the boundary between two pages.
const PAGE_KEYS: &str = "997";

/// A bucket on either side, as a client sees it.
pub(super) struct VisibleBucket<'a> {
    pub(super) http: &'a PooledClient,
    pub(super) name: &'a str,
}

pub(super) struct VisibleObject {
    key: String,
    size: String,
    etag: String,
}

/// A key about which the two listings disagree.
pub(super) struct DisputedKey {
    pub(super) key: String,
    at_source: Option<VisibleObject>,
}

/// The keys whose entries differ between the two listings. These include keys that a listing omits
/// or has out of order, so each must be checked with [`confirm_difference`].
pub(super) fn disputed_keys<'a>(
    source: &'a VisibleBucket<'a>,
    destination: &'a VisibleBucket<'a>,
    prefix: &'a str,
) -> impl Stream<Item = Result<DisputedKey, CallError>> {
    let cursors = (ListingCursor::new(source, prefix), ListingCursor::new(destination, prefix));
    stream::try_unfold(cursors, |(mut source, mut destination)| async move {
        loop {
            let (left, right) = futures::try_join!(source.peek(), destination.peek())?;
            let Some(key) = left.into_iter().chain(right).min().map(str::to_owned) else {
                return Ok(None);
            };
            let at_source = source.take(&key).await?.pop();
            let copy = destination.take(&key).await?.pop();
            if describe_difference(at_source.as_ref(), copy.as_ref()).is_some() {
                return Ok(Some((DisputedKey { key, at_source }, (source, destination))));
            }
        }
    })
}

/// Checks a disputed key with HEAD requests, and describes the difference if there is one.
pub(super) async fn confirm_difference(
    source: &VisibleBucket<'_>,
    destination: &VisibleBucket<'_>,
    disputed: &DisputedKey,
) -> Result<Option<&'static str>, CallError> {
    let copy = destination.head(&disputed.key).await?;
    Ok(match &disputed.at_source {
        Some(listed) => describe_difference(Some(listed), copy.as_ref()),
        None => describe_difference(source.head(&disputed.key).await?.as_ref(), copy.as_ref()),
    })
}

fn describe_difference(
    original: Option<&VisibleObject>,
    copy: Option<&VisibleObject>,
) -> Option<&'static str> {
    match (original, copy) {
        (None, None) => None,
        (Some(_), None) => Some("clients see it at the source, but not here"),
        (None, Some(_)) => Some("clients see it here, but not at the source"),
        (Some(original), Some(copy)) => {
            let is_same = original.size == copy.size
                && (original.etag.is_empty() || original.etag == copy.etag);
            (!is_same).then_some("clients see a different size or ETag here than at the source")
        }
    }
}

impl VisibleBucket<'_> {
    async fn head(&self, key: &str) -> Result<Option<VisibleObject>, CallError> {
        let call = S3Call::new(Method::HEAD, &format!("/{}/{key}", self.name));
        let head = self.http.probe(&call, &[404]).await?;
        Ok(head.status.is_success().then(|| VisibleObject {
            key: key.to_owned(),
            size: header_text(&head.headers, "content-length").to_owned(),
            etag: header_text(&head.headers, "etag").trim_matches('"').to_owned(),
        }))
    }
}

impl PagedLister for VisibleBucket<'_> {
    type Row = VisibleObject;

    fn name(row: &VisibleObject) -> (&str, &str) {
        (&row.key, "")
    }

    async fn list(
        &self,
        prefix: &str,
        (token, after): PageMarker,
    ) -> Result<ListedPage<VisibleObject>, CallError> {
        let call = S3Call::new(Method::GET, &format!("/{}", self.name))
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("max-keys", PAGE_KEYS)
            .optional("prefix", prefix)
            .optional("continuation-token", &token)
            .optional("start-after", &after);
        let list = expect_root(&self.http.fetch(&call, Bytes::new()).await?, "ListBucketResult")?;
        let decode =
            if list.text_of("EncodingType") == "url" { url_decoded } else { str::to_owned };
        let object = |row: &XmlElement| VisibleObject {
            key: decode(row.text_of("Key")),
            size: row.text_of("Size").to_owned(),
            etag: row.text_of("ETag").trim_matches('"').to_owned(),
        };
        let rows = list.children.iter().filter(|row| row.name == "Contents").map(object);
        let next = (list.text_of("NextContinuationToken").to_owned(), String::new());
        Ok((rows.collect(), (list.text_of("IsTruncated") == "true").then_some(next)))
    }

    fn marker_after(&self, key: &str) -> Option<PageMarker> {
        Some((String::new(), key.to_owned()))
    }
}
