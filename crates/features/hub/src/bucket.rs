//! The hub's own S3 requests to this node's gateway. A client sees the results only if the client's
//! own permissions allow that.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{GetObject, ListObjects, ListUploads, ListVersions, ListedVersion, PartInfo, UploadInfo},
    replication::SiteSetting,
    settings::BucketSettings,
};
use holdfast_hub_format::{
    CommitFile, HubReader, HubStore, RepoStore, Repository, VERIFIED_HEADER,
};
use holdfast_hub_source::ContentStream;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallError, ErrorDocument, MultipartUpload, S3Call, S3Sender, ServerRole, XmlElement, retrying,
};
use holdfast_s3_gateway::{GatewayBody, GatewayService, LocalCaller, local_request};
use holdfast_sigv4::text;
use holdfast_types::{ClusterLevel, OperationId, VersionId, seam::Clock};
use http::{Method, Request, Response, header};
use http_body_util::BodyExt as _;

/// Enough for the list of a commit with the most files.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 20;

pub(crate) type ObjectResponse = Response<GatewayBody>;

pub(crate) struct ServedBucket {
    pub(crate) gateway: GatewayService,
    pub(crate) name: String,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ServedBucket {
    pub(crate) fn call(&self, method: Method, key: &str) -> S3Call {
        S3Call::new(method, &format!("/{}/{key}", self.name))
    }

    /// Retries transient failures. A status other than 2xx is an error.
    #[dyn_async]
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&'static str, &str)],
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<ObjectResponse, CallError> {
        let mut call = self.call(method, key);
        call.query.extend(query.iter().map(|&(name, value)| (name, value.to_owned())));
        call.headers.extend(headers.iter().map(|&(name, value)| (name.into(), value.into())));
        self.send_encrypted_if_denied(None, &call, body).await
    }

    /// [`S3Sender::send_call`] for a `caller`, or for the hub itself.
    pub(crate) async fn send_call_as(
        &self,
        caller: Option<&LocalCaller>,
        call: &S3Call,
        body: Bytes,
    ) -> Result<Response<Bytes>, CallError> {
        let (head, body) = self.send_encrypted_if_denied(caller, call, body).await?.into_parts();
        Ok(Response::from_parts(head, read_document(Response::new(body)).await?))
    }

    /// [`HubStore::request`] for a `caller`, or for the hub itself.
    pub(crate) async fn request_as(
        &self,
        caller: Option<&LocalCaller>,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        // A versioned bucket would keep a version for each renewal of a lock, so all are deleted.
        // The hub does that itself, so that a caller needs no right to delete.
        if method == Method::DELETE && is_lock(key) {
            return self.erase(key).await.map(|()| Default::default());
        }
        let mut call = self.call(method, key);
        call.headers.extend(headers.iter().map(|&(name, value)| (name.into(), value.into())));
        let response = self.send_encrypted_if_denied(caller, &call, body).await?;
        Ok((etag_of(&response), read_document(response).await?))
    }

    /// A policy can require that a new object's request names its encryption, even if the bucket
    /// has a default. A denied write is therefore repeated with each encryption mode, starting with
    /// the bucket's default. Without a `caller`, the hub sends the request as itself.
    #[dyn_async]
    async fn send_encrypted_if_denied(
        &self,
        caller: Option<&LocalCaller>,
        call: &S3Call,
        body: Bytes,
    ) -> Result<ObjectResponse, CallError> {
        let creates = (call.method == Method::PUT && call.query.is_empty())
            || matches!(call.query[..], [("uploads", _)]);
        let denial = match self.send_as_is(caller, call, body.clone()).await {
            Err(error) if creates && has_status(&error, 403) && call.path != self.path("") => error,
            outcome => return outcome,
        };
        let get_default = self.call(Method::GET, "").query("encryption", "");
        let default = match self.send_as_is(None, &get_default, Bytes::new()).await {
            Ok(response) => XmlElement::parse(&read_document(response).await?)?,
            Err(_) => XmlElement::default(),
        };
        let rule = default.child("Rule");
        let rule = rule.and_then(|rule| rule.child("ApplyServerSideEncryptionByDefault"));
        let default = rule.map(|it| (it.text_of("SSEAlgorithm"), it.text_of("KMSMasterKeyID")));
        for (mode, key_id) in default.into_iter().chain([("AES256", ""), ("aws:kms", "")]) {
            let mut call = call.clone().header("x-amz-server-side-encryption", mode);
            if !key_id.is_empty() {
                call = call.header("x-amz-server-side-encryption-aws-kms-key-id", key_id);
            }
            match self.send_as_is(caller, &call, body.clone()).await {
                Err(error) if has_status(&error, 403) || has_status(&error, 501) => {}
                outcome => return outcome,
            }
        }
        Err(denial)
    }

    #[dyn_async]
    async fn send_as_is(
        &self,
        caller: Option<&LocalCaller>,
        call: &S3Call,
        body: Bytes,
    ) -> Result<ObjectResponse, CallError> {
        let hub = LocalCaller::node("model-hub");
        let caller = caller.unwrap_or(&hub);
        let mut request = local_request(call.method.clone(), &call.path, &call.query);
        for (name, value) in &call.headers {
            request = request.header(name, value);
        }
        let request = request.header(header::CONTENT_LENGTH, body.len()).body(body);
        let request = request.map_err(|error| CallError::Invalid(error.to_string()))?;
        retrying(|| self.pass_on(caller, request.clone(), ServerRole::Destination)).await
    }

    /// A HEAD or a GET; `None` if the object is missing.
    pub(crate) async fn find(
        &self,
        method: Method,
        key: &str,
    ) -> Result<Option<ObjectResponse>, CallError> {
        match self.send(method, key, &[], &[], Bytes::new()).await {
            Err(error) if has_status(&error, 404) => Ok(None),
            response => response.map(Some),
        }
    }

    /// The object store, for reads that no S3 request offers. Writes go through the gateway.
    pub(crate) fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.gateway.services().store
    }

    /// The record of an object; `None` if it is missing.
    pub(crate) async fn describe(&self, key: &str) -> Result<Option<ObjectMeta>, StoreError> {
        let bucket = self.name.clone();
        let get = GetObject { bucket, key: key.to_owned().into(), ..GetObject::default() };
        match self.store().head_object(get).await {
            Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchBucket { .. }) => Ok(None),
            found => Ok(Some(found?.info.meta)),
        }
    }

    /// The ETag of the object at `key`, if pull-through has verified it to be this file.
    pub(crate) async fn fetched_etag(
        &self,
        key: &str,
        file: &CommitFile,
    ) -> Result<Option<String>, StoreError> {
        let is_file = |meta: &ObjectMeta| is_verified(meta, file);
        Ok(self.describe(key).await?.filter(is_file).map(|meta| format!("\"{}\"", meta.etag)))
    }

    /// Calls `visit` with each version and delete marker below `prefix`, the newest of a key first.
    pub(crate) async fn scan(
        &self,
        prefix: &str,
        mut visit: impl FnMut(ListedVersion) + Send,
    ) -> Result<(), StoreError> {
        let list = ListObjects {
            bucket: self.name.clone(),
            prefix: prefix.to_owned().into(),
            limit: 1_000,
            with_attributes: true,
            ..ListObjects::default()
        };
        let mut list = ListVersions { list, after_version: None };
        loop {
            let page = match self.store().list_versions(list.clone()).await {
                Err(StoreError::NoSuchBucket { .. }) => return Ok(()),
                page => page?,
            };
            page.versions.into_iter().for_each(&mut visit);
            let Some(next) = page.next else { return Ok(()) };
            (list.list.after, list.after_version) = next;
        }
    }

    /// Deletes a version for good. With an `etag`, the key must still have that content.
    pub(crate) async fn delete_version(
        &self,
        key: &str,
        version: VersionId,
        etag: Option<&str>,
    ) -> Result<(), CallError> {
        let query = [("versionId", &*version.to_string())];
        let condition = etag.map(|etag| ("if-match", etag));
        match self.send(Method::DELETE, key, &query, condition.as_slice(), Bytes::new()).await {
            Err(error) if !is_lost_race(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the objects below `prefix` with all their versions, except delete markers. A version
    /// that Object Lock protects is kept, and is hidden by a delete marker if it is current.
    pub(crate) async fn erase(&self, prefix: &str) -> Result<(), CallError> {
        let mut versions = Vec::new();
        let scanned = self.scan(prefix, |it| versions.push(it)).await;
        scanned.map_err(|error| CallError::Invalid(error.to_string()))?;
        // Delete the oldest version first, so that no old version becomes current again.
        for listed in versions.into_iter().rev().filter(|it| !it.is_delete_marker) {
            let key = String::from_utf8_lossy(&listed.object.key);
            match self.delete_version(&key, listed.object.version, None).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(_) if listed.is_latest => {
                    self.send(Method::DELETE, &key, &[], &[], Bytes::new()).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn upload(&self, key: &str, id: &str) -> MultipartUpload<'_> {
        MultipartUpload::new(self, self.call(Method::PUT, key), id)
    }

    /// Succeeds even if the bucket is gone.
    pub(crate) async fn abort_upload(&self, key: &str, id: &str) -> Result<(), CallError> {
        match self.upload(key, id).abort().await {
            Err(error) if !has_status(&error, 404) => Err(error),
            _ => Ok(()),
        }
    }

    /// The open uploads that fetches have started below `prefix`.
    pub(crate) async fn open_uploads(&self, prefix: &str) -> Result<Vec<UploadInfo>, StoreError> {
        let mut uploads = self.uploads_below(prefix).await?;
        uploads.retain(|it| !metadata(&it.attributes.user, VERIFIED_HEADER).is_empty());
        Ok(uploads)
    }

    /// All open uploads below `prefix`, by key and then by age.
    pub(crate) async fn uploads_below(&self, prefix: &str) -> Result<Vec<UploadInfo>, StoreError> {
        let bucket = self.name.clone();
        let prefix = prefix.to_owned().into();
        let mut list = ListUploads { bucket, prefix, limit: 1_000, ..ListUploads::default() };
        let mut uploads = Vec::new();
        loop {
            let page = match self.store().list_uploads(list.clone()).await {
                Err(StoreError::NoSuchBucket { .. }) => return Ok(uploads),
                page => page?,
            };
            uploads.extend(page.uploads);
            let Some(last) = uploads.last().filter(|_| page.truncated) else { return Ok(uploads) };
            (list.after_key, list.after_upload) = (last.key.clone(), Some(last.upload));
        }
    }

    /// The parts of an upload; none if it has ended.
    pub(crate) async fn parts_of(
        &self,
        key: &str,
        upload: OperationId,
    ) -> Result<Vec<PartInfo>, StoreError> {
        let mut parts: Vec<PartInfo> = Vec::new();
        loop {
            let after = parts.last().map_or(0, |it| it.part.number as u16);
            let listing =
                self.store().list_parts(&self.name, key.as_bytes(), upload, after, 1_000, None);
            let page = match listing.await {
                Err(StoreError::NoSuchUpload) => return Ok(Vec::new()),
                page => page?,
            };
            parts.extend(page.parts);
            if !page.truncated {
                return Ok(parts);
            }
        }
    }

    /// The bucket's settings, which are the defaults until it exists.
    pub(crate) async fn settings(&self) -> Result<Arc<BucketSettings>, StoreError> {
        match self.store().newest_settings(&self.name).await {
            Err(StoreError::NoSuchBucket { .. }) => Ok(Arc::default()),
            settings => settings,
        }
    }

    pub(crate) async fn is_standby(&self) -> Result<bool, StoreError> {
        let site = SiteSetting::of(&self.settings().await?.texts);
        Ok(site.is_some_and(|site| !site.accepts_writes()))
    }

    #[dyn_async]
    pub(crate) async fn pass_on(
        &self,
        caller: &LocalCaller,
        request: Request<Bytes>,
        role: ServerRole,
    ) -> Result<ObjectResponse, CallError> {
        let response = self.gateway.call_as(caller, request).await;
        let status = response.status();
        if status.is_success() || status == http::StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        Err(ErrorDocument::read(status, &read_document(response).await?).into_error(role, status))
    }

    pub(crate) fn path(&self, key: &str) -> String {
        text::path(format!("/{}/{key}", self.name).as_bytes())
    }

    pub(crate) fn repository<'a>(&'a self, repository: &'a Repository) -> RepoStore<'a> {
        RepoStore { store: self, repository }
    }

    pub(crate) fn now_seconds(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
    }
}

#[dyn_async]
impl S3Sender for ServedBucket {
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError> {
        self.send_call_as(None, call, body).await
    }
}

#[dyn_async]
impl HubReader for ServedBucket {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        read_document(self.send(Method::GET, key, query, &[], Bytes::new()).await?).await
    }
}

#[dyn_async]
impl HubStore for ServedBucket {
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        self.request_as(None, method, key, headers, body).await
    }

    fn stores_by_content(&self) -> bool {
        self.store().level() >= ClusterLevel::RECORDS
    }
}

/// Whether a key is that of a hold or of a sweep's lock.
fn is_lock(key: &str) -> bool {
    Repository::split_key(key).is_some_and(|it| it.1 == ".locks")
}

/// Whether pull-through has verified that an object has a file's content.
pub(crate) fn is_verified(meta: &ObjectMeta, file: &CommitFile) -> bool {
    meta.size == file.size && metadata(&meta.user, VERIFIED_HEADER) == file.content_hash()
}

/// The value of a header of user metadata; empty if there is none.
pub(crate) fn metadata<'a>(user: &'a HashMap<String, String>, header: &str) -> &'a str {
    user.get(header.trim_start_matches("x-amz-meta-")).map_or("", String::as_str)
}

/// Whether a conditional request failed because the object was replaced or deleted.
pub(crate) fn is_lost_race(error: &CallError) -> bool {
    error.has_code("PreconditionFailed") || error.has_code("NoSuchKey")
}

pub(crate) fn has_status(error: &CallError, wanted: u16) -> bool {
    matches!(error, CallError::Refused { status, .. } if *status == wanted)
}

pub(crate) fn header_of<'a>(response: &'a ObjectResponse, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

pub(crate) fn etag_of(response: &ObjectResponse) -> String {
    header_of(response, "etag").unwrap_or_default().to_owned()
}

pub(crate) fn chunks_of(response: ObjectResponse) -> ContentStream<'static> {
    let chunks = response.into_body().into_data_stream();
    chunks.map_err(|error| CallError::Invalid(error.to_string())).boxed()
}

pub(crate) async fn read_document(response: ObjectResponse) -> Result<Bytes, CallError> {
    let mut chunks = chunks_of(response);
    let mut whole = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        whole.extend_from_slice(&chunk);
        if whole.len() > DOCUMENT_BYTES_MAX {
            return Err(CallError::Invalid("a commit's list is too large".to_owned()));
        }
    }
    Ok(whole.into())
}
