//! The listings of both sides, merged by key. The listings are read page by page, and their keys
//! are returned in batches.

use std::{collections::VecDeque, time::UNIX_EPOCH};

use holdfast_engine_api::api::{ListObjects, ListVersions, ListedVersion};
use holdfast_jobs::{JobError, retry_outages};
use holdfast_remote::s3::{
    CallError, ListedPage, ListingCursor, PageMarker, PagedLister, XmlElement,
};
use holdfast_services::destinations::DestinationKind;
use holdfast_sigv4::text::decode_query;
use holdfast_types::{VersionId, limits::PAGE_KEYS_MAX};
use http::Method;

use super::{
    compare::{PairedVersions, VersionSummary},
    pair::{BucketPair, remote_error},
};
use crate::refused_keys::is_key_refusal;

/// A batch ends at this many versions, or at this many bytes if bodies are compared.
const BATCH_VERSIONS: usize = 1000;
const BATCH_BYTES: u64 = 4 << 30;

/// The size of the first page when one key is looked up.
const LOOKUP_VERSIONS: usize = 16;

/// A page of the destination's listing. The marker for the next page consists of a key and either a
/// version ID or a continuation token.
type RemotePage = ListedPage<(String, VersionSummary)>;

pub(super) struct PairListing<'a> {
    originals: OriginalCursor<'a>,
    copies: CopyCursor<'a>,
    /// The highest key so far.
    pub(super) position: String,
}

impl<'a> PairListing<'a> {
    pub(super) fn new(pair: &'a BucketPair, after: &str) -> Self {
        let prefix = pair.scope.prefix();
        // A verification also counts the versions that the prefix leaves out.
        let own_prefix = if pair.is_repair { prefix } else { "" };
        Self {
            originals: OriginalCursor::new(pair, own_prefix, after, PAGE_KEYS_MAX),
            copies: CopyCursor::new(pair, prefix, after, PAGE_KEYS_MAX),
            position: after.to_owned(),
        }
    }

    /// The next keys, each with all its versions; `None` at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Vec<PairedVersions>>, JobError> {
        let pair = self.originals.pair;
        // Fails once the destination is removed.
        pair.context.destination(&pair.destination.id).await?;
        let mut batch = Vec::new();
        let mut versions = 0;
        let mut bytes = 0;
        while versions < BATCH_VERSIONS && !(pair.compares_content && bytes >= BATCH_BYTES) {
            let heads = [self.originals.peek().await?, self.copies.peek().await?];
            let Some(key) = heads.into_iter().flatten().min().map(str::to_owned) else { break };
            let originals = self.originals.take(&key).await?;
            let copies = self.copies.take(&key).await?;
            if key > self.position {
                self.position.clone_from(&key);
            } else if !originals_of(pair, &key).await?.is_empty() {
                // SeaweedFS lists some keys out of order. This key was already compared.
                continue;
            }
            versions += originals.len().max(copies.len()).max(1);
            bytes += originals.iter().map(|version| version.object.meta.size).sum::<u64>();
            batch.push(PairedVersions { key, originals, copies });
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}

/// The present versions of one key on both sides. For a mirror, the copy is only a placeholder,
/// which the comparison replaces with the result of a HEAD request.
pub(super) async fn look_up(pair: &BucketPair, key: String) -> Result<PairedVersions, JobError> {
    let originals = originals_of(pair, &key).await?;
    let copies = match pair.is(DestinationKind::Mirror) {
        true => vec![VersionSummary::default()],
        false => CopyCursor::new(pair, &key, "", LOOKUP_VERSIONS).take(&key).await?,
    };
    Ok(PairedVersions { key, originals, copies })
}

async fn originals_of(pair: &BucketPair, key: &str) -> Result<Vec<ListedVersion>, JobError> {
    OriginalCursor::new(pair, key, "", LOOKUP_VERSIONS).take(key).await
}

struct OriginalCursor<'a> {
    pair: &'a BucketPair,
    page: VecDeque<ListedVersion>,
    next: Option<ListVersions>,
}

impl<'a> OriginalCursor<'a> {
    fn new(pair: &'a BucketPair, prefix: &str, after: &str, limit: usize) -> Self {
        let list = ListObjects {
            bucket: pair.bucket.clone(),
            prefix: prefix.to_owned().into(),
            after: after.to_owned().into(),
            limit,
            with_attributes: true,
            ..ListObjects::default()
        };
        Self { pair, page: VecDeque::new(), next: Some(ListVersions { list, after_version: None }) }
    }

    async fn peek(&mut self) -> Result<Option<&str>, JobError> {
        if let Some(request) = self.next.take_if(|_| self.page.is_empty()) {
            let store = &self.pair.context.store;
            let page = Box::pin(retry_outages(|| store.list_versions(request.clone()))).await?;
            self.page = page.versions.into();
            self.next = page.next.map(|(after, after_version)| {
                let list = ListObjects { after, limit: PAGE_KEYS_MAX, ..request.list };
                ListVersions { list, after_version }
            });
        }
        let key = self.page.front().map(|version| str::from_utf8(&version.object.key));
        key.transpose()
            .map_err(|_| JobError::Other("the source has a key that is not UTF-8".into()))
    }

    /// The next versions that belong to `key`. A mirror has only the current object.
    async fn take(&mut self, key: &str) -> Result<Vec<ListedVersion>, JobError> {
        let takes_all = !self.pair.is(DestinationKind::Mirror);
        let mut versions = Vec::new();
        while self.peek().await? == Some(key) {
            let next = self.page.pop_front();
            versions.extend(next.filter(|it| takes_all || (it.is_latest && !it.is_delete_marker)));
        }
        Ok(versions)
    }
}

struct CopyCursor<'a>(ListingCursor<CopyLister<'a>>);

impl<'a> CopyCursor<'a> {
    fn new(pair: &'a BucketPair, prefix: &str, after: &str, first_limit: usize) -> Self {
        Self(ListingCursor::new(CopyLister { pair, after: after.to_owned(), first_limit }, prefix))
    }

    async fn peek(&mut self) -> Result<Option<&str>, JobError> {
        self.0.peek().await.map_err(remote_error)
    }

    async fn take(&mut self, key: &str) -> Result<Vec<VersionSummary>, JobError> {
        let rows = self.0.take(key).await.map_err(remote_error)?;
        Ok(rows.into_iter().map(|row| row.version).collect())
    }
}

struct CopyRow {
    key: String,
    id: String,
    version: VersionSummary,
}

struct CopyLister<'a> {
    pair: &'a BucketPair,
    after: String,
    first_limit: usize,
}

impl PagedLister for CopyLister<'_> {
    type Row = CopyRow;

    const LOOP_ADVICE: &'static str = "bypass any proxy in front of the destination";

    fn name(row: &CopyRow) -> (&str, &str) {
        (&row.key, &row.id)
    }

    async fn list(
        &self,
        prefix: &str,
        mut marker: PageMarker,
    ) -> Result<ListedPage<CopyRow>, CallError> {
        let mut limit = PAGE_KEYS_MAX;
        if marker == PageMarker::default() {
            marker.0.clone_from(&self.after);
            limit = self.first_limit;
        }
        let (rows, next) = Box::pin(self.fetch(prefix, &marker, limit)).await?;
        let rows = rows.into_iter().map(|(key, version)| CopyRow {
            key,
            id: version.id.to_string(),
            version,
        });
        Ok((rows.collect(), next))
    }
}

impl CopyLister<'_> {
    async fn fetch(
        &self,
        prefix: &str,
        (key, within): &PageMarker,
        limit: usize,
    ) -> Result<RemotePage, CallError> {
        let pair = self.pair;
        let destination = &pair.destination;
        let call = pair.call(Method::GET, "").optional("prefix", &destination.remote_key(prefix));
        let call = call.query("encoding-type", "url").query("max-keys", limit.to_string());
        let (call, root) = if pair.is(DestinationKind::Mirror) {
            let after = if key.is_empty() { String::new() } else { destination.remote_key(key) };
            let call = call.query("list-type", "2").optional("start-after", &after);
            (call.optional("continuation-token", within), "ListBucketResult")
        } else {
            let digests = if pair.is(DestinationKind::Minio) { "" } else { "true" };
            let call = call.query("versions", "").optional("digests", digests);
            let call = call.optional("key-marker", key).optional("version-id-marker", within);
            (call, "ListVersionsResult")
        };
        match pair.fetch_xml(&call, root).await {
            Ok(list) => read_page(&list, &destination.remote_prefix)
                .ok_or_else(|| CallError::Invalid("the destination's listing is malformed".into())),
            // A new bucket reaches the standby a moment later.
            Err(error) if pair.is(DestinationKind::Site) && error.has_code("NoSuchBucket") => {
                Ok(RemotePage::default())
            }
            Err(error) if key.is_empty() && is_key_refusal(&error) => Ok(RemotePage::default()),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn read_page(list: &XmlElement, remote_prefix: &str) -> Option<RemotePage> {
    let is_encoded = list.text_of("EncodingType") == "url";
    let decoded = |key: &str| match is_encoded {
        true => String::from_utf8_lossy(&decode_query(key)).into_owned(),
        false => key.to_owned(),
    };
    let mut rows = Vec::new();
    for row in &list.children {
        let version = match row.name.as_str() {
            "Contents" => VersionSummary::default(),
            "Version" => read_version(row, false)?,
            "DeleteMarker" => read_version(row, true)?,
            _ => continue,
        };
        let key = decoded(&row.child("Key")?.text).strip_prefix(remote_prefix)?.to_owned();
        // A directory marker for a mirror's prefix is not a copy.
        rows.extend((!key.is_empty()).then_some((key, version)));
    }
    let within = ["NextVersionIdMarker", "NextContinuationToken"].map(|name| list.text_of(name));
    let next = (decoded(list.text_of("NextKeyMarker")), within.concat());
    Some((rows, (list.text_of("IsTruncated") == "true").then_some(next)))
}

fn read_version(row: &XmlElement, is_marker: bool) -> Option<VersionSummary> {
    let modified = humantime::parse_rfc3339(row.text_of("LastModified")).ok()?;
    Some(VersionSummary {
        id: row.text_of("VersionId").parse::<VersionId>().ok()?,
        is_marker,
        size: if is_marker { 0 } else { row.text_of("Size").parse().ok()? },
        etag: row.text_of("ETag").trim_matches('"').to_owned(),
        modified_millis: modified.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()?,
        attributes: row.text_of("AttributesDigest").to_owned(),
        ..VersionSummary::default()
    })
}

#[cfg(test)]
mod tests {
    use holdfast_remote::s3::expect_root;
    use holdfast_types::seam::{Random as _, SeededRandom};

    use super::*;

    const PAGE: &str = "<L><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
        <NextKeyMarker>a+%2B</NextKeyMarker><NextVersionIdMarker>null</NextVersionIdMarker>\
        <Version><Key>a+%2B</Key><VersionId>null</VersionId><Size>7</Size><ETag>\"e\"</ETag>\
        <LastModified>1970-01-01T00:00:01.500Z</LastModified></Version></L>";

    fn read(xml: &[u8]) -> Option<RemotePage> {
        read_page(&expect_root(xml, "L").ok()?, "")
    }

    #[test]
    fn a_page_is_decoded_and_a_damaged_row_is_never_left_out() {
        let (rows, next) = read(PAGE.as_bytes()).unwrap();
        assert_eq!((&*rows[0].0, rows[0].1.size, rows[0].1.modified_millis), ("a +", 7, 1500));
        assert_eq!(next, Some(("a +".to_owned(), "null".to_owned())));
        let random = SeededRandom::new(1);
        for _ in 0..5000 {
            let mut damaged = PAGE.as_bytes().to_vec();
            damaged[(random.next_u128() % PAGE.len() as u128) as usize] = random.next_u128() as u8;
            assert!(read(&damaged).is_none_or(|(rows, _)| rows.len() == 1));
        }
    }
}
