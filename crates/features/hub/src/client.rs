//! S3 requests to this node's gateway on behalf of a client of the hub.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_hub_format::{HubReader, HubStore, HubToken, TokenScope};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, S3Call, S3Sender, ServerRole};
use holdfast_s3_gateway::{CredentialSource as _, LocalCaller, LocalKey, local_request};
use http::{HeaderMap, Method, Response, header, request::Parts, uri::Authority};

use crate::{
    bucket::{ObjectResponse, ServedBucket, etag_of, read_document},
    response::{HubError, HubResult, is_hidden},
    route::SCHEME_HEADER,
};

/// The start of the query of a signed URL, and the URL's lifetime.
const URL_TOKEN: &str = "signature=";
const URL_SECONDS: u64 = 86_400;

/// Sends S3 requests with the identity of the client that sent one hub request.
#[derive(Clone)]
pub(crate) struct HubClient {
    pub(crate) bucket: Arc<ServedBucket>,
    pub(crate) request: Parts,
    caller: LocalCaller,
    /// Whether the token's scope allows this request to write.
    pub(crate) may_write: bool,
    expires_at: u64,
}

impl HubClient {
    /// Checks the request's token. A client with another hub's token is anonymous, because clients
    /// send the token of their login at huggingface.co to any endpoint.
    pub(crate) async fn authenticate(bucket: Arc<ServedBucket>, request: Parts) -> HubResult<Self> {
        let in_url = request.uri.query().and_then(|query| query.strip_prefix(URL_TOKEN));
        let token = in_url.or(bearer_token(&request.headers));
        let Some(token) = token.filter(|it| it.starts_with(HubToken::PREFIX)) else {
            let caller = LocalCaller::for_client(&request, None);
            return Ok(Self { bucket, request, caller, may_write: false, expires_at: 0 });
        };
        let token = HubToken::parse(token);
        let token = token.ok_or_else(|| HubError::bad_token("the token is malformed"))?;
        let has_expired = token.expires_at <= bucket.now_seconds();
        let secret = bucket.gateway.users().secret_key(&token.access_key).await;
        let has_scope = |scope| secret.as_ref().is_some_and(|it| token.is_signed_with(it, scope));
        // Only a request that may write gets a signed URL whose route writes.
        let may_write =
            has_scope(TokenScope::Write) || has_scope(TokenScope::Path(request.uri.path()));
        let is_valid = (may_write || has_scope(TokenScope::Read)) && !has_expired;
        let secret = secret.filter(|_| is_valid);
        let key = LocalKey {
            access_key: token.access_key,
            secret_key: secret.unwrap_or_default(),
            session_token: None,
        };
        let caller = LocalCaller::for_client(&request, Some(key));
        let client = Self { bucket, request, caller, may_write, expires_at: token.expires_at };
        if is_valid {
            return Ok(client);
        }
        // The token is not valid, so this request has an empty secret key and the gateway refuses
        // it. Sending it puts the attempt in the audit log, and its error shows whether the lookup
        // above failed only because of an outage.
        Err(match client.get("", &[]).await {
            Err(error) if error.is_transient() => error.into(),
            _ if has_expired => HubError::bad_token("the token has expired"),
            _ => HubError::bad_token("the token is wrong, or its access key is no longer valid"),
        })
    }

    pub(crate) fn access_key(&self) -> Option<&str> {
        self.caller.key().map(|key| key.access_key.as_str())
    }

    /// A status other than 2xx and 304 is an error.
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, &str)],
    ) -> Result<ObjectResponse, CallError> {
        let mut request = local_request(method, &self.bucket.path(key), query);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Bytes::new());
        let request = request.map_err(|error| CallError::Invalid(error.to_string()))?;
        self.bucket.pass_on(&self.caller, request, ServerRole::Source).await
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
        let ServedBucket { gateway, name, .. } = &*self.bucket;
        gateway.allows(&self.caller, action, name, key).await.map_err(HubError::unavailable)
    }

    pub(crate) async fn may_fetch(&self, key: &str) -> HubResult<bool> {
        Ok(self.may("s3:FetchModel", key).await? && self.may("s3:GetObject", key).await?)
    }

    pub(crate) fn user_agent(&self) -> &str {
        let agent = self.request.headers.get(header::USER_AGENT);
        agent.and_then(|it| it.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn range(&self) -> Option<&str> {
        self.request.headers.get(header::RANGE)?.to_str().ok()
    }

    /// The URL of `path` at the address that the client has used.
    pub(crate) fn url(&self, path: &str) -> HubResult<String> {
        absolute_url(&self.request, path)
    }

    /// Like [`Self::url`], with a token of the caller that is valid only for this path.
    pub(crate) fn signed_url(&self, path: &str) -> HubResult<String> {
        let Some(LocalKey { access_key, secret_key, .. }) = self.caller.key() else {
            return self.url(path);
        };
        let expires_at = self.expires_at.min(self.bucket.now_seconds() + URL_SECONDS);
        let token = HubToken::issue(access_key, secret_key, expires_at, TokenScope::Path(path));
        self.url(&format!("{path}?{URL_TOKEN}{token}"))
    }
}

#[dyn_async]
impl HubReader for HubClient {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        read_document(self.send(Method::GET, key, query, &[]).await?).await
    }
}

#[dyn_async]
impl S3Sender for HubClient {
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError> {
        self.bucket.send_call_as(Some(&self.caller), call, body).await
    }
}

#[dyn_async]
impl HubStore for HubClient {
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        self.bucket.request_as(Some(&self.caller), method, key, headers, body).await
    }

    fn stores_by_content(&self) -> bool {
        self.bucket.stores_by_content()
    }
}

/// The URL of `path` at the address to which a request was sent.
pub(crate) fn absolute_url(request: &Parts, path: &str) -> HubResult<String> {
    let header = |name: &str| request.headers.get(name)?.to_str().ok();
    let host = header("host").or(request.uri.authority().map(Authority::as_str));
    let host = host.ok_or_else(|| HubError::bad_request("the request has no Host"))?;
    let scheme = header("x-forwarded-proto").or(header(SCHEME_HEADER));
    let is_tls = scheme.is_some_and(|scheme| scheme.starts_with("https"));
    Ok(format!("{}://{host}{path}", if is_tls { "https" } else { "http" }))
}

pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = authorization.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
