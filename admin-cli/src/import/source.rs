//! Reads a bucket of the source. The import never changes the source: it sends a server only GET
//! and HEAD requests, and only reads files.
//!
//! A *local source* is MinIO's drives or the output of `holdfastd salvage`. The *details* of a
//! version are its metadata, tags, retention and legal hold.

use std::{cell::RefCell, collections::BTreeSet, ops::Range, rc::Rc, sync::Arc};

use bytes::Bytes;
use holdfast_minio_drives::MinioKey;
use holdfast_remote::s3::{
    CallBody, CallError, ListedPage, PageMarker, PagedLister, PooledClient, S3Call, ServerRole,
    XmlElement, expect_root, retrying,
};
use holdfast_types::VersionId;
use http::{HeaderMap, Method, Response, header};
use hyper::body::Incoming;
use md5::{Digest as _, Md5};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};

use super::{
    details::parse_micros,
    drives::{VersionOnDrives, listed_micros},
    local::{BucketInFiles, VersionInFiles},
    omission::SourceOmission,
    rows::{SourceVersion, ids_of, is_derived, read_page},
    salvage::{SalvageLine, SalvageOutput},
    server::ImportSource,
    unknown::UnknownKind,
};

impl SourceVersion {
    /// The rows of a key on the drives: its versions, newest first, and then its problems.
    fn of_drives(found: MinioKey) -> Vec<Self> {
        let row = Self { key: found.key, ..Self::default() };
        let versions = found.versions.into_iter().enumerate().map(|(at, stored)| {
            let (source_id, id) = ids_of(&stored.id);
            let version = VersionOnDrives::new(stored);
            let is_delete_marker = version.stored.is_delete_marker();
            Self {
                source_id,
                id,
                modified_micros: listed_micros(version.stored.modified_nanos),
                is_delete_marker,
                is_latest: at == 0,
                size: version.stored.size(),
                etag: version.text("etag"),
                listed: (!is_delete_marker).then(|| version.details()),
                local: Some(Rc::new(VersionInFiles::Drives(Box::new(version)))),
                ..row.clone()
            }
        });
        let problem = |(source_id, error)| Self {
            source_id,
            unread: Some(SourceOmission::from(error)),
            ..row.clone()
        };
        versions.chain(found.problems.into_iter().map(problem)).collect()
    }

    /// The rows of a salvage's lines: each version that is imported, and each problem.
    fn of_salvage(output: &Arc<SalvageOutput>, lines: Vec<SalvageLine>) -> Vec<Self> {
        let mut rows = Vec::new();
        for line in lines {
            let (source_id, id) = ids_of(&line.version_id);
            let row = Self { key: line.key.clone(), source_id, ..Self::default() };
            rows.extend(line.omission().map(|it| Self { unread: Some(it), ..row.clone() }));
            if line.is_imported() {
                rows.push(Self {
                    id,
                    modified_micros: parse_micros(&line.last_modified).unwrap_or(0),
                    is_delete_marker: line.delete_marker,
                    is_latest: line.is_latest,
                    size: line.size,
                    etag: line.etag.clone(),
                    is_malformed: line.is_malformed(),
                    listed: (!line.delete_marker).then(|| line.details()),
                    local: Some(Rc::new(VersionInFiles::Salvage(output.clone(), Box::new(line)))),
                    ..row
                });
            }
        }
        rows
    }

    /// The versions of one key in a local source, newest first.
    pub(super) fn of_local_key(bucket: &BucketInFiles, key: &str) -> Result<Vec<Self>, CallError> {
        let mut rows = match bucket {
            BucketInFiles::Drives(bucket) => Self::of_drives(bucket.key(key)?),
            BucketInFiles::Salvage(bucket) => Self::of_salvage(&bucket.output, bucket.key(key)?),
        };
        rows.retain(|row| row.unread.is_none());
        Ok(rows)
    }

    pub(super) fn keeps_its_id(&self) -> bool {
        !is_derived(self.id) || self.source_id == self.id.to_string()
    }
}

pub(super) struct SourceBucket<'a> {
    pub(super) server: &'a ImportSource,
    pub(super) name: &'a str,
    pub(super) local: Option<BucketInFiles>,
    /// Its `VersioningConfiguration`.
    pub(super) versioning: XmlElement,
    /// False if the bucket has no versioning, or if the server reports that object lock is not set
    /// or not implemented.
    pub(super) may_have_locks: bool,
    /// The values of `--accept-unknown`.
    pub(super) acceptable: &'a [UnknownKind],
    /// The values in `acceptable` that this pass has needed.
    pub(super) accepted: RefCell<BTreeSet<UnknownKind>>,
}

impl<'a> SourceBucket<'a> {
    pub(super) async fn read(
        server: &'a ImportSource,
        name: &'a str,
        acceptable: &'a [UnknownKind],
    ) -> Result<Self, CallError> {
        let local = server.local_bucket(name)?;
        let (versioning, may_have_locks) = match &local {
            Some(bucket) => match &bucket.document("versioning")?.unwrap_or_default()[..] {
                [] => (XmlElement::default(), false),
                xml => (expect_root(xml, "VersioningConfiguration")?, true),
            },
            None => Self::request_versioning(server, name).await?,
        };
        let accepted = RefCell::default();
        Ok(Self { server, name, local, versioning, may_have_locks, acceptable, accepted })
    }

    /// The bucket's versioning, and whether it may have object lock.
    async fn request_versioning(
        server: &ImportSource,
        name: &str,
    ) -> Result<(XmlElement, bool), CallError> {
        let path = format!("/{name}");
        let is_unsupported = |error: &CallError| error.status_from(ServerRole::Source) == Some(501);
        let versioning = match server.get(&path, &[("versioning", "")]).await {
            Err(error) if is_unsupported(&error) => XmlElement::default(),
            xml => {
                let xml = xml?;
                let document = XmlElement::parse(&xml)?;
                // A server that does not know a setting may send a listing.
                if document.name.contains("Versioning") || document.name == "ListBucketResult" {
                    document
                } else {
                    expect_root(&xml, "VersioningConfiguration")?
                }
            }
        };
        // Object lock needs versioning.
        let may_have_locks = !versioning.text_of("Status").is_empty()
            && match server.get(&path, &[("object-lock", "")]).await {
                Ok(_) => true,
                Err(error) => !error.is_unset_at_source() && !is_unsupported(&error),
            };
        Ok((versioning, may_have_locks))
    }

    /// Whether its policy is evaluated by MinIO's rules.
    pub(super) fn has_minio_policy(&self) -> bool {
        self.server.is_minio
            || matches!(&self.local, Some(BucketInFiles::Salvage(it)) if it.has_minio_policy())
    }

    /// Fails unless `--accept-unknown` names `kind`.
    pub(super) fn accept_unknown(&self, kind: UnknownKind) -> Result<(), CallError> {
        if !self.acceptable.contains(&kind) {
            return Err(CallError::Invalid(kind.problem().to_owned()));
        }
        self.accepted.borrow_mut().insert(kind);
        Ok(())
    }

    /// Whether versioning was ever enabled. Version requests are sent only then, because some
    /// servers do not implement them.
    pub(super) fn has_versions(&self) -> bool {
        !self.versioning.text_of("Status").is_empty()
    }

    /// One page of versions. `parameter` is added to the request's query.
    pub(super) async fn page(
        &self,
        prefix: &str,
        marker: PageMarker,
        parameter: Option<(&'static str, &str)>,
    ) -> Result<ListedPage<SourceVersion>, CallError> {
        let call = S3Call::new(Method::GET, &format!("/{}", self.name))
            .query("encoding-type", "url")
            .optional("prefix", prefix);
        let call =
            parameter.into_iter().fold(call, |call, (name, value)| call.optional(name, value));
        let (call, root) = if self.has_versions() {
            let call = call.query("versions", "").optional("key-marker", &marker.0);
            (call.optional("version-id-marker", &marker.1), "ListVersionsResult")
        } else {
            let call = call.query("list-type", "2").optional("start-after", &marker.1);
            (call.optional("continuation-token", &marker.0), "ListBucketResult")
        };
        let http = self.server.http()?;
        if self.server.is_minio {
            // MinIO uses the names of metadata as element names, even if XML does not allow them.
            let xml = http.fetch(&call.clone().query("metadata", "true"), Bytes::new()).await?;
            if let Ok(list) = expect_root(&xml, root) {
                return Ok(read_page(&list, true));
            }
        }
        Ok(read_page(&expect_root(&http.fetch(&call, Bytes::new()).await?, root)?, false))
    }

    pub(super) fn call(&self, method: Method, key: &str, source_id: &str) -> S3Call {
        let call = S3Call::new(method, &format!("/{}/{key}", self.name));
        call.optional("versionId", if self.has_versions() { source_id } else { "" })
    }

    /// A request with `If-Match`, which fails with 412 if the version `null` was replaced since it
    /// was listed. The header is left out if there is no ETag, or if `omits_condition` says so.
    pub(super) fn call_for(&self, method: Method, version: &SourceVersion) -> S3Call {
        let call = self.call(method, &version.key, &version.source_id);
        match version.etag.as_str() {
            "" => call,
            _ if self.omits_condition(version) => call,
            etag => call.header("if-match", format!("\"{etag}\"")),
        }
    }

    /// Whether a request for this version must go without `If-Match`. SeaweedFS compares that
    /// header with the current version, whichever version is requested. It also lists a noncurrent
    /// version `null` as the latest.
    fn omits_condition(&self, version: &SourceVersion) -> bool {
        let may_be_noncurrent = !version.is_latest || version.id == VersionId::NULL;
        !self.server.is_minio && self.has_versions() && may_be_noncurrent
    }

    /// Starts to read a version, or a range of it. The request is not retried. For a local source,
    /// the returned headers are empty.
    pub(super) async fn open(
        &self,
        version: &SourceVersion,
        range: &Range<u64>,
    ) -> Result<(HeaderMap, CallBody), CallError> {
        if let Some(version) = &version.local {
            return Ok((HeaderMap::new(), version.body(range)?));
        }
        let (head, body) = self.get(version, range).await?.into_parts();
        Ok((head.headers, CallBody::Relayed(body, range.end - range.start)))
    }

    async fn get(
        &self,
        version: &SourceVersion,
        range: &Range<u64>,
    ) -> Result<Response<Incoming>, CallError> {
        let mut call = self.call_for(Method::GET, version);
        let length = range.end - range.start;
        if length < version.size {
            call = call.header("range", format!("bytes={}-{}", range.start, range.end - 1));
        }
        let response = self.server.http()?.send(&call, CallBody::Whole(Bytes::new())).await?;
        let etag = header_text(response.headers(), "etag").trim_matches('"');
        if self.omits_condition(version) && !version.etag.is_empty() && etag != version.etag {
            let message = "the source sent another ETag than it lists; repeat the pass";
            return Err(CallError::Invalid(message.to_owned()));
        }
        match content_length(response.headers()).filter(|sent| *sent != length) {
            Some(sent) => Err(CallError::Invalid(format!(
                "the source sent {sent} bytes where its listing has {length}"
            ))),
            None => Ok(response),
        }
    }

    /// Reads a range of a version, and returns its MD5.
    pub(super) async fn digest(
        &self,
        version: &SourceVersion,
        range: &Range<u64>,
    ) -> Result<[u8; 16], CallError> {
        if let Some(version) = &version.local {
            return version.digest(range).await;
        }
        if range.is_empty() {
            return Ok(Md5::digest(b"").into());
        }
        retrying(async || digest_of(self.server.http()?, self.get(version, range).await?).await)
            .await
    }

    /// The size of a part; `None` if the source cannot report it.
    pub(super) async fn part_size(
        &self,
        version: &SourceVersion,
        number: usize,
    ) -> Result<Option<u64>, CallError> {
        if let Some(version) = &version.local {
            return Ok(version.part_size(number));
        }
        let call = self.call_for(Method::HEAD, version).query("partNumber", number.to_string());
        match self.server.http()?.probe(&call, &[]).await {
            Ok(head) => Ok(content_length(&head.headers)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Finds a version or delete marker without a listing. An empty ID means the current version.
    pub(super) async fn find(
        &self,
        key: &str,
        wanted_id: &str,
    ) -> Result<Option<SourceVersion>, CallError> {
        if let Some(bucket) = &self.local {
            let mut versions = SourceVersion::of_local_key(bucket, key)?.into_iter();
            return Ok(versions.find(|it| wanted_id.is_empty() || it.source_id == wanted_id));
        }
        // S3 returns 405 for a delete marker that is named by its ID.
        let expected: &[u16] = if wanted_id.is_empty() { &[404] } else { &[404, 405] };
        let head =
            self.server.http()?.probe(&self.call(Method::HEAD, key, wanted_id), expected).await?;
        let text = |name: &str| header_text(&head.headers, name);
        let named_id = if wanted_id.is_empty() { text("x-amz-version-id") } else { wanted_id };
        let (source_id, id) = ids_of(if self.has_versions() { named_id } else { "" });
        let modified = OffsetDateTime::parse(text("last-modified"), &Rfc2822);
        let seconds = modified.ok().and_then(|time| u64::try_from(time.unix_timestamp()).ok());
        let found = SourceVersion {
            key: key.to_owned(),
            source_id,
            id,
            modified_micros: seconds.unwrap_or(0) * 1_000_000,
            has_whole_seconds: true,
            ..SourceVersion::default()
        };
        if !head.status.is_success() {
            let is_marker = head.status == 405 || text("x-amz-delete-marker") == "true";
            let is_delete_marker = is_marker && self.has_versions() && !named_id.is_empty();
            return Ok(is_delete_marker.then_some(SourceVersion { is_delete_marker, ..found }));
        }
        seconds.ok_or_else(|| lacks("Last-Modified"))?;
        Ok(Some(SourceVersion {
            size: content_length(&head.headers).ok_or_else(|| lacks("Content-Length"))?,
            etag: text("etag").trim_matches('"').to_owned(),
            ..found
        }))
    }
}

impl PagedLister for SourceBucket<'_> {
    type Row = SourceVersion;

    const LOOP_ADVICE: &'static str = "bypass any proxy in front of the source, or import shorter \
        listings with --bucket and --prefix and end with `finish --force`";

    fn name(row: &SourceVersion) -> (&str, &str) {
        (&row.key, &row.source_id)
    }

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<SourceVersion>, CallError> {
        if self.server.is_seaweedfs && self.has_versions() {
            return self.complete_page(prefix, &marker, 0).await;
        }
        match &self.local {
            None => self.page(prefix, marker, None).await,
            Some(BucketInFiles::Drives(bucket)) => {
                let (keys, next) = bucket.page(prefix, &marker).await;
                Ok((keys.into_iter().flat_map(SourceVersion::of_drives).collect(), next))
            }
            Some(BucketInFiles::Salvage(bucket)) => {
                let (lines, next) = bucket.page(prefix, marker).await?;
                Ok((SourceVersion::of_salvage(&bucket.output, lines), next))
            }
        }
    }

    fn marker_after(&self, key: &str) -> Option<PageMarker> {
        let key = self.local.is_none().then(|| key.to_owned())?;
        Some(if self.has_versions() { (key, String::new()) } else { (String::new(), key) })
    }
}

/// The MD5 of a response's body.
pub(super) async fn digest_of(
    http: &PooledClient,
    response: Response<Incoming>,
) -> Result<[u8; 16], CallError> {
    let mut body = response.into_body();
    let mut md5 = Md5::new();
    while let Some(chunk) = http.read_chunk(&mut body).await? {
        md5.update(&chunk);
    }
    Ok(md5.finalize().into())
}

pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    header_text(headers, header::CONTENT_LENGTH.as_str()).parse().ok()
}

fn lacks(what: &str) -> CallError {
    CallError::Invalid(format!("the source reports a version without a valid {what}"))
}
