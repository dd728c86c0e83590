//! S3 requests to this node's gateway on behalf of a client of the hub.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_hub_format::{HubReader, HubToken};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, S3Endpoint, ServerRole};
use holdfast_s3_gateway::{CredentialSource as _, activity::ClientAddress};
use holdfast_sigv4::{UNSIGNED_PAYLOAD, sign::Credentials, text};
use http::{HeaderMap, Method, Request, header, request::Parts};

use crate::{
    bucket::{LOCAL_URL, ObjectResponse, ServedBucket, etag_of, read_document, unsigned},
    response::{HubError, HubResult, is_hidden},
};

/// Headers that policies, traces and the audit log use.
const ABOUT_CLIENT: [&str; 6] =
    ["user-agent", "referer", "x-forwarded-for", "x-forwarded-proto", "traceparent", "tracestate"];

/// Sends S3 requests with the identity of the client that sent one hub request.
#[derive(Clone)]
pub(crate) struct HubClient {
    pub(crate) bucket: Arc<ServedBucket>,
    pub(crate) request: Parts,
    /// `None` for an anonymous client.
    signer: Option<S3Endpoint>,
}

impl HubClient {
    /// Checks the request's token. A client with another hub's token is anonymous, because clients
    /// send the token of their login at huggingface.co to any endpoint.
    pub(crate) async fn authenticate(bucket: Arc<ServedBucket>, request: Parts) -> HubResult<Self> {
        let Some(token) =
            bearer_token(&request.headers).filter(|it| it.starts_with(HubToken::PREFIX))
        else {
            return Ok(Self { bucket, request, signer: None });
        };
        let token = HubToken::parse(token);
        let token = token.ok_or_else(|| HubError::bad_token("the token is malformed"))?;
        let has_expired = token.expires_at <= bucket.now_seconds();
        let secret = bucket.gateway.users().secret_key(&token.access_key).await;
        let secret = secret.filter(|secret| token.is_signed_with(secret) && !has_expired);
        let is_valid = secret.is_some();
        let keys = Credentials {
            access_key: token.access_key,
            secret_key: secret.unwrap_or_default(),
            region: "us-east-1".to_owned(),
        };
        let signer = S3Endpoint::new(LOCAL_URL, keys, bucket.clock.clone());
        let client = Self { bucket, request, signer };
        if is_valid {
            return Ok(client);
        }
        // The token is not valid, so this request is signed with an empty secret key and the
        // gateway refuses it. Sending it puts the attempt in the audit log, and its error shows
        // whether the lookup above failed only because of an outage.
        Err(match client.get("", &[]).await {
            Err(error) if error.is_transient() => error.into(),
            _ if has_expired => HubError::bad_token("the token has expired"),
            _ => HubError::bad_token("the token is wrong, or its access key is no longer valid"),
        })
    }

    pub(crate) fn access_key(&self) -> Option<&str> {
        self.signer.as_ref().map(|signer| signer.credentials.access_key.as_str())
    }

    /// A status other than 2xx and 304 is an error.
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Result<ObjectResponse, CallError> {
        let request = self.build(method, key, query, headers);
        let request = request.map_err(|error| CallError::Invalid(error.to_string()))?;
        self.bucket.pass_on(request, ServerRole::Source).await
    }

    /// The ETag of an object; `None` if it is missing or forbidden.
    pub(crate) async fn current_etag(&self, key: &str) -> HubResult<Option<String>> {
        match self.send(Method::HEAD, key, &[], &[]).await {
            Err(error) if is_hidden(&error) => Ok(None),
            response => Ok(Some(etag_of(&response?))),
        }
    }

    /// Whether policies allow an action on a key, whether its object exists or not.
    pub(crate) async fn may(&self, action: &'static str, key: &str) -> HubResult<bool> {
        let request = self.build(Method::GET, key, &[], &[]).map_err(HubError::unavailable)?;
        let ServedBucket { gateway, name, .. } = &*self.bucket;
        let allowed = gateway.allows(request.into_parts().0, action, name, key).await;
        allowed.map_err(HubError::unavailable)
    }

    pub(crate) async fn may_fetch(&self, key: &str) -> HubResult<bool> {
        Ok(self.may("s3:FetchModel", key).await? && self.may("s3:GetObject", key).await?)
    }

    pub(crate) fn range(&self) -> Option<&str> {
        self.request.headers.get(header::RANGE)?.to_str().ok()
    }

    fn build(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> http::Result<Request<Bytes>> {
        let path = self.bucket.path(key);
        let mut request = match &self.signer {
            Some(signer) => signer.signed(&method, (&path, query), &[], UNSIGNED_PAYLOAD),
            None => unsigned(method, &path, &text::query(query)),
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
impl HubReader for HubClient {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        read_document(self.send(Method::GET, key, query, &[]).await?).await
    }
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
