//! The Holdfast cluster that is imported into.

use std::ops::Range;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_admin_api::routes;
use holdfast_remote::s3::{
    CallBody, CallError, ListedPage, ListingCursor, MultipartUpload, PageMarker, PagedLister,
    PooledClient, S3Call, XmlElement, retrying,
};
use holdfast_sigv4::sign::escape_path;
use holdfast_types::{
    replica,
    view::{ImportedPage, ImportedVersion, VersionDetails},
};
use http::Method;
use md5::{Digest as _, Md5};

use super::{
    details::{SSE, format_micros, request_headers, url_decoded},
    rows::SourceVersion,
    source::{digest_of, header_text},
};

#[derive(Clone, Copy)]
pub(super) struct DestinationBucket<'a> {
    pub(super) http: &'a PooledClient,
    pub(super) name: &'a str,
}

/// A version of the source, and the order that its copy gets among the versions of its key.
#[derive(Clone, Copy)]
pub(super) struct PlacedVersion<'a> {
    pub(super) version: &'a SourceVersion,
    pub(super) order_micros: u64,
}

impl DestinationBucket<'_> {
    /// A request about the bucket itself.
    pub(super) fn call(&self, method: Method) -> S3Call {
        S3Call::new(method, &format!("/{}", self.name))
    }

    fn object_call(&self, method: Method, key: &str) -> S3Call {
        S3Call::new(method, &format!("/{}/{key}", self.name))
    }

    fn replica_call(&self, method: Method, key: &str) -> S3Call {
        self.object_call(method, key).header(replica::REQUEST, "true")
    }

    /// The request that creates a version with the source's ID, time and ETag.
    fn creating(&self, method: Method, placed: PlacedVersion<'_>) -> S3Call {
        let SourceVersion { key, id, modified_micros, etag, .. } = placed.version;
        let call = self
            .replica_call(method, key)
            .query("versionId", id.to_string())
            .header(replica::ORDER, format_micros(placed.order_micros))
            .header(replica::MODIFIED, format_micros(*modified_micros));
        if etag.is_empty() { call } else { call.header(replica::ETAG, etag) }
    }

    async fn fetch(&self, call: &S3Call) -> Result<Bytes, CallError> {
        self.http.fetch(call, Bytes::new()).await
    }

    /// Creates the bucket unless it exists.
    pub(super) async fn create(&self) -> Result<(), CallError> {
        match self.fetch(&self.call(Method::PUT)).await {
            Err(error) if !error.has_code("BucketAlreadyOwnedByYou") => Err(error),
            _ => Ok(()),
        }
    }

    /// The stored versions of one key, newest first.
    pub(super) async fn versions_of(&self, key: &str) -> Result<Vec<ImportedVersion>, CallError> {
        ListingCursor::new(self, key).take(key).await
    }

    /// Stores a version whose body has this MD5. The request is not retried.
    pub(super) async fn put(
        &self,
        placed: PlacedVersion<'_>,
        headers: Vec<(String, String)>,
        md5: [u8; 16],
        body: CallBody,
    ) -> Result<(), CallError> {
        let call = self.creating(Method::PUT, placed).headers(headers);
        stored(self.http.send(&with_md5(call, md5), body).await)
    }

    pub(super) async fn put_marker(&self, placed: PlacedVersion<'_>) -> Result<(), CallError> {
        let call = self.creating(Method::DELETE, placed).header(replica::DELETE_MARKER, "true");
        stored(self.fetch(&call).await)
    }

    /// Replaces the metadata, tags and lock of a version.
    pub(super) async fn revise(
        &self,
        version: &ImportedVersion,
        details: &VersionDetails,
    ) -> Result<(), CallError> {
        let path = escape_path(&format!("/{}/{}", self.name, version.key));
        let call = self
            .replica_call(Method::PUT, &version.key)
            .query("versionId", &version.version)
            .header("x-amz-copy-source", format!("{path}?versionId={}", version.version))
            .headers(request_headers(details));
        self.fetch(&call).await.map(drop)
    }

    /// Removes a version. Any legal hold is lifted first, because the source can only have deleted
    /// the version after lifting the hold.
    pub(super) async fn remove(&self, version: &ImportedVersion) -> Result<(), CallError> {
        if version.details.legal_hold == Some(true) {
            let released = VersionDetails { legal_hold: Some(false), ..version.details.clone() };
            self.revise(version, &released).await?;
        }
        let call = self.replica_call(Method::DELETE, &version.key);
        self.fetch(&call.query("versionId", &version.version)).await.map(drop)
    }

    /// Reads a range of a version, and returns its MD5.
    pub(super) async fn digest(
        &self,
        version: &ImportedVersion,
        range: Range<u64>,
    ) -> Result<[u8; 16], CallError> {
        if range.is_empty() {
            return Ok(Md5::digest(b"").into());
        }
        let call = self
            .object_call(Method::GET, &version.key)
            .query("versionId", &version.version)
            .header("range", format!("bytes={}-{}", range.start, range.end - 1));
        retrying(async || {
            digest_of(self.http, self.http.send(&call, CallBody::Whole(Bytes::new())).await?).await
        })
        .await
    }

    /// Returns the upload, and whether the ETags of its parts are MD5s.
    pub(super) async fn create_upload(
        &self,
        key: &str,
        headers: Vec<(String, String)>,
    ) -> Result<(MultipartUpload<'_>, bool), CallError> {
        let call = self.replica_call(Method::POST, key).headers(headers);
        let (id, found) = MultipartUpload::create(self.http, call).await?;
        Ok((self.upload(key, &id), header_text(&found, SSE) != "aws:kms"))
    }

    fn upload(&self, key: &str, id: &str) -> MultipartUpload<'_> {
        MultipartUpload::new(self.http, self.object_call(Method::PUT, key), id)
    }

    /// Sends the request for one part, and returns its ETag. The request is not retried.
    pub(super) async fn put_part(
        &self,
        call: S3Call,
        md5: Option<[u8; 16]>,
        body: CallBody,
    ) -> Result<String, CallError> {
        let call = md5.into_iter().fold(call.header(replica::REQUEST, "true"), with_md5);
        let response = self.http.send(&call, body).await?;
        Ok(header_text(response.headers(), "etag").trim_matches('"').to_owned())
    }

    /// The request that completes the upload of a version.
    pub(super) fn completion(&self, placed: PlacedVersion<'_>) -> S3Call {
        let size = placed.version.size.to_string();
        self.creating(Method::POST, placed).header("x-amz-mp-object-size", size)
    }

    /// Aborts all multipart uploads below a prefix, to free the parts of an interrupted import.
    pub(super) async fn abort_uploads(&self, prefix: &str) -> Result<(), CallError> {
        let list = self.call(Method::GET).query("uploads", "").query("encoding-type", "url");
        let list = list.optional("prefix", prefix);
        loop {
            let page = XmlElement::parse(&self.fetch(&list).await?)?;
            for upload in page.children.iter().filter(|row| row.name == "Upload") {
                let key = url_decoded(upload.text_of("Key"));
                self.upload(&key, upload.text_of("UploadId")).abort().await?;
            }
            if page.text_of("IsTruncated") != "true" {
                return Ok(());
            }
        }
    }
}

impl PagedLister for DestinationBucket<'_> {
    type Row = ImportedVersion;

    fn name(row: &ImportedVersion) -> (&str, &str) {
        (&row.key, &row.version)
    }

    /// One page of versions, by key and newest first. A bucket that does not exist has none.
    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<ImportedVersion>, CallError> {
        let (method, path) = routes::IMPORT_VERSIONS.address();
        let call = S3Call::new(method, &path)
            .query("bucket", self.name)
            .optional("prefix", prefix)
            .optional("key-marker", &marker.0)
            .optional("version-marker", &marker.1);
        let page: ImportedPage = match self.fetch(&call).await {
            Err(error) if error.has_code("NoSuchBucket") => ImportedPage::default(),
            json => parse_json(&json?)?,
        };
        Ok((page.versions, page.next))
    }
}

pub(super) fn with_md5(call: S3Call, md5: [u8; 16]) -> S3Call {
    call.header("content-md5", STANDARD.encode(md5))
}

pub(super) fn parse_json<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, CallError> {
    let invalid =
        |error| CallError::Invalid(format!("the response is not the expected JSON: {error}"));
    serde_json::from_slice(json).map_err(invalid)
}

/// Treats `PreconditionFailed` as success: an earlier attempt or another import process has already
/// stored the version.
pub(super) fn stored<T>(outcome: Result<T, CallError>) -> Result<(), CallError> {
    match outcome {
        Err(error) if error.has_code("PreconditionFailed") => Ok(()),
        outcome => outcome.map(drop),
    }
}
