//! S3 requests to this node's gateway on behalf of a client of the hub.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_hub_format::{HubReader, HubToken, TAG_RANGE};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, ErrorDocument, S3Endpoint, ServerRole};
use holdfast_s3_gateway::{
    CredentialSource as _, GatewayBody, GatewayService, activity::ClientAddress,
};
use holdfast_sigv4::{UNSIGNED_PAYLOAD, sign::Credentials, text};
use holdfast_types::seam::Clock;
use http::{Method, Request, Response, header, request::Parts};
use http_body_util::BodyExt as _;

use crate::response::{HubError, HubResult, is_hidden};

/// The gateway finds no bucket in a host name without dots.
const LOCAL_URL: &str = "http://model-hub";

/// Headers that policies, traces and the audit log use.
const ABOUT_CLIENT: [&str; 6] =
    ["user-agent", "referer", "x-forwarded-for", "x-forwarded-proto", "traceparent", "tracestate"];

/// Enough for the list of a commit with the most files.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// Acts as the sender of one request.
pub(crate) struct HubClient<'a> {
    gateway: &'a GatewayService,
    bucket: &'a str,
    pub(crate) request: &'a Parts,
    /// `None` for an anonymous client.
    signer: Option<S3Endpoint>,
}

impl<'a> HubClient<'a> {
    /// Checks the request's token. A client with another hub's token is anonymous, because clients
    /// send the token of their login at huggingface.co to any endpoint.
    pub(crate) async fn authenticate(
        gateway: &'a GatewayService,
        bucket: &'a str,
        request: &'a Parts,
        clock: &Arc<dyn Clock>,
    ) -> HubResult<Self> {
        let Some(token) = bearer_token(request).filter(|it| it.starts_with(HubToken::PREFIX))
        else {
            return Ok(Self { gateway, bucket, request, signer: None });
        };
        let token = HubToken::parse(token);
        let token = token.ok_or_else(|| HubError::bad_token("the token is malformed"))?;
        let has_expired = token.expires_at <= clock.wall_micros() / 1_000_000;
        let secret = gateway.users().secret_key(&token.access_key).await;
        let secret = secret.filter(|secret| token.is_signed_with(secret) && !has_expired);
        let is_valid = secret.is_some();
        let keys = Credentials {
            access_key: token.access_key,
            secret_key: secret.unwrap_or_default(),
            region: "us-east-1".to_owned(),
        };
        let signer = S3Endpoint::new(LOCAL_URL, keys, clock.clone());
        let client = Self { gateway, bucket, request, signer };
        if is_valid {
            return Ok(client);
        }
        // The gateway refuses a request without the secret key. That puts the attempt in the audit
        // log, and shows whether the lookup above failed only because of an outage.
        Err(match client.get("", &[]).await {
            Err(error) if error.is_transient() => error.into(),
            _ if has_expired => HubError::bad_token("the token has expired"),
            _ => HubError::bad_token("the token is wrong, or its access key is no longer valid"),
        })
    }

    pub(crate) fn access_key(&self) -> Option<&str> {
        self.signer.as_ref().map(|signer| signer.credentials.access_key.as_str())
    }

    /// A status other than 2xx is an error.
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Result<Response<GatewayBody>, CallError> {
        let request = self.build(method, key, query, headers);
        let request = request.map_err(|error| CallError::Invalid(error.to_string()))?;
        let response = self.pass_on(request).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let ErrorDocument { code, message, .. } =
            ErrorDocument::read(status, &read_document(response).await?);
        Err(CallError::Refused { role: ServerRole::Source, status, code, message })
    }

    /// The ETag of an object; `None` if it is missing or forbidden.
    pub(crate) async fn current_etag(&self, key: &str) -> HubResult<Option<String>> {
        match self.send(Method::HEAD, key, &[], &[]).await {
            Err(error) if is_hidden(&error) => Ok(None),
            response => Ok(Some(etag_of(&response?))),
        }
    }

    fn pass_on(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.gateway.handle(request)
    }

    fn build(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> http::Result<Request<Bytes>> {
        let path = text::path(format!("/{}/{key}", self.bucket).as_bytes());
        let mut request = match &self.signer {
            Some(signer) => signer.signed(&method, (&path, query), &[], UNSIGNED_PAYLOAD),
            None => {
                let url = format!("{LOCAL_URL}{path}?{}", text::query(query));
                Request::builder().method(method).uri(url.trim_end_matches('?'))
            }
        };
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        for name in ABOUT_CLIENT {
            for value in self.request.headers.get_all(name) {
                request = request.header(name, value);
            }
        }
        if let Some(address) = self.request.extensions.get::<ClientAddress>() {
            request = request.extension(*address);
        }
        request.body(Bytes::new())
    }
}

#[dyn_async]
impl HubReader for HubClient<'_> {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        // The only objects that are read this way are tags.
        let range = (!key.is_empty()).then_some(("range", TAG_RANGE));
        read_document(self.send(Method::GET, key, query, range.as_slice()).await?).await
    }
}

pub(crate) fn etag_of(response: &Response<GatewayBody>) -> String {
    let etag = response.headers().get(header::ETAG).and_then(|value| value.to_str().ok());
    etag.unwrap_or_default().to_owned()
}

pub(crate) async fn read_document(response: Response<GatewayBody>) -> Result<Bytes, CallError> {
    let mut body = response.into_body();
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| CallError::Invalid(error.to_string()))?;
        whole.extend_from_slice(&frame.into_data().unwrap_or_default());
        if whole.len() > DOCUMENT_BYTES_MAX {
            return Err(CallError::Invalid("a commit's list is too large".to_owned()));
        }
    }
    Ok(whole.into())
}

fn bearer_token(request: &Parts) -> Option<&str> {
    let authorization = request.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
