//! The hub's own S3 requests to this node's gateway. No client is shown what they return unless
//! its own permissions allow that.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_hub_format::{HubReader, HubStore, RepoStore, Repository};
use holdfast_hub_source::ContentStream;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, ErrorDocument, ServerRole, retrying};
use holdfast_s3_gateway::{GatewayBody, GatewayService, InternalCaller};
use holdfast_sigv4::text;
use holdfast_types::{level::ClusterLevel, seam::Clock};
use http::{Method, Request, Response, header, request};
use http_body_util::BodyExt as _;

/// The gateway finds no bucket in a host name without dots.
pub(crate) const LOCAL_URL: &str = "http://model-hub";

/// Enough for the list of a commit with the most files.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 20;

pub(crate) type ObjectResponse = Response<GatewayBody>;

pub(crate) struct ServedBucket {
    pub(crate) gateway: GatewayService,
    pub(crate) name: String,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ServedBucket {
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
        let mut request = self.unsigned(method, key, query).extension(InternalCaller("model-hub"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.header(header::CONTENT_LENGTH, body.len()).body(body);
        let request = request.map_err(|error| CallError::Invalid(error.to_string()))?;
        retrying(|| self.pass_on(request.clone(), ServerRole::Destination)).await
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

    /// Deletes the object of a response, and leaves no old version in a bucket with versioning.
    pub(crate) async fn delete(&self, key: &str, object: &ObjectIdentity) -> Result<(), CallError> {
        let version = object.version.as_deref().map(|version| ("versionId", version));
        let condition = version.is_none().then_some(("if-match", &*object.etag));
        let query = version.as_slice();
        match self.send(Method::DELETE, key, query, condition.as_slice(), Bytes::new()).await {
            Err(error) if !is_lost_race(&error) => Err(error),
            _ => Ok(()),
        }
    }

    #[dyn_async]
    pub(crate) async fn pass_on(
        &self,
        request: Request<Bytes>,
        role: ServerRole,
    ) -> Result<ObjectResponse, CallError> {
        let response = self.gateway.handle(request).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        Err(ErrorDocument::read(status, &read_document(response).await?).into_error(role, status))
    }

    pub(crate) fn unsigned(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
    ) -> request::Builder {
        let url = format!("{LOCAL_URL}{}?{}", self.path(key), text::query(query));
        Request::builder().method(method).uri(url.trim_end_matches('?'))
    }

    pub(crate) fn path(&self, key: &str) -> String {
        text::path(format!("/{}/{key}", self.name).as_bytes())
    }

    pub(crate) fn repository<'a>(&'a self, repository: &'a Repository) -> RepoStore<'a> {
        RepoStore { store: self, repository }
    }

    /// Fails unless all nodes read version 2 of a commit's list.
    pub(crate) async fn require_level(&self) -> Result<(), String> {
        let store = &self.gateway.services().store;
        let checked = store.require_level(ClusterLevel::INTEGRITY, "pull-through").await;
        checked.map_err(|error| error.to_string())
    }

    pub(crate) fn now_seconds(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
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
        let response = self.send(method, key, &[], headers, body).await?;
        let etag = etag_of(&response);
        Ok((etag, read_document(response).await?))
    }
}

/// Distinguishes an object from the later objects under its key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ObjectIdentity {
    pub(crate) etag: String,
    pub(crate) version: Option<String>,
}

impl ObjectIdentity {
    pub(crate) fn of(response: &ObjectResponse) -> Self {
        let version = header_of(response, "x-amz-version-id").map(str::to_owned);
        Self { etag: etag_of(response), version }
    }
}

/// The header with which a write replaces only the object with this ETag, or none.
pub(crate) fn replacing(etag: Option<&str>) -> (&'static str, &str) {
    etag.map_or(("if-none-match", "*"), |etag| ("if-match", etag))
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
