//! Requests to the gateway with a user's key, and signatures for those that leave this process.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_remote::s3::S3Endpoint;
use holdfast_s3_gateway::{GatewayBody, LocalCaller, LocalKey, local_request};
use holdfast_sigv4::{ALGORITHM, SigningKey, UNSIGNED_PAYLOAD, date, sign::Credentials, text};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult, xml_text},
};

/// The credentials of a session. They never reach a script.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct UserKeys {
    /// Empty for an anonymous request.
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
    /// Set for temporary credentials.
    pub(crate) token: Option<String>,
}

/// An S3 or admin request without its body.
pub(crate) struct StoreRequest {
    pub(crate) method: Method,
    /// The path, without URL escaping.
    pub(crate) path: String,
    pub(crate) query: Vec<(String, String)>,
    pub(crate) headers: HeaderMap,
}

impl StoreRequest {
    pub(crate) fn new(method: Method, path: &str, query: &[(&str, &str)]) -> Self {
        let query = query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Self { method, path: path.to_owned(), query: query.collect(), headers: HeaderMap::new() }
    }

    /// The request for this node's gateway.
    pub(crate) fn with_body<B>(self, body: B) -> ConsoleResult<Request<B>> {
        let request = local_request(self.method, &text::path(self.path.as_bytes()), &self.query);
        let mut request =
            request.body(body).map_err(|_| ConsoleError::invalid("the path is not a valid URL"))?;
        *request.headers_mut() = self.headers;
        Ok(request)
    }
}

/// Acts as one user from one browser.
#[derive(Clone)]
pub(crate) struct UserClient {
    pub(crate) config: Arc<ConsoleConfig>,
    pub(crate) keys: UserKeys,
    pub(crate) caller: LocalCaller,
}

impl UserClient {
    /// The client for the browser that sent `request`.
    pub(crate) fn new(config: &Arc<ConsoleConfig>, keys: UserKeys, request: &Parts) -> Self {
        let key = (!keys.access_key.is_empty()).then(|| LocalKey {
            access_key: keys.access_key.clone(),
            secret_key: keys.secret_key.clone(),
            session_token: keys.token.clone(),
        });
        Self { config: config.clone(), keys, caller: LocalCaller::for_client(request, key) }
    }

    pub(crate) fn is_root(&self) -> bool {
        self.keys.access_key == self.config.gateway.users().root()
    }

    /// A signed request for the node with the URL `node`, without a body or the request's headers.
    /// It does not describe the browser: the other node may trust this one as a proxy, and would
    /// then trust an `X-Forwarded-For` that the browser has sent.
    pub(crate) fn sign_for(
        &self,
        node: &str,
        request: &StoreRequest,
    ) -> ConsoleResult<Request<Bytes>> {
        let credentials = Credentials {
            access_key: self.keys.access_key.clone(),
            secret_key: self.keys.secret_key.clone(),
            region: self.config.region.clone(),
        };
        let mut endpoint = S3Endpoint::new(node, credentials, self.config.clock.clone())
            .ok_or_else(|| ConsoleError::invalid("the node's address is not a URL"))?;
        endpoint.session_token.clone_from(&self.keys.token);
        let path = text::path(request.path.as_bytes());
        let query: Vec<_> = request.query.iter().map(|(name, value)| (&**name, &**value)).collect();
        let signed = endpoint.signed(&request.method, (&path, &query), &[], UNSIGNED_PAYLOAD);
        signed.body(Bytes::new()).map_err(|_| ConsoleError::invalid("the URL is too long"))
    }

    /// The query of a presigned GET of the escaped `path` at `host`.
    pub(crate) fn presign(&self, host: &str, path: &str, seconds: u64) -> String {
        let now = date::text(self.config.now_seconds().cast_signed());
        let key = SigningKey::new(&self.keys.secret_key, &now[..8], &self.config.region, "s3");
        let mut pairs = vec![
            ("X-Amz-Algorithm", ALGORITHM.to_owned()),
            ("X-Amz-Credential", format!("{}/{}", self.keys.access_key, key.scope())),
            ("X-Amz-Date", now.clone()),
            ("X-Amz-Expires", seconds.to_string()),
            ("X-Amz-SignedHeaders", "host".to_owned()),
        ];
        pairs.extend(self.keys.token.clone().map(|token| ("X-Amz-Security-Token", token)));
        let query = text::query(&pairs);
        let headers = [("host", host.as_bytes().to_vec())];
        let canonical = text::request("GET", path, &query, &headers, UNSIGNED_PAYLOAD);
        format!("{query}&X-Amz-Signature={}", key.sign(&key.string_to_sign(&now, &canonical)))
    }

    /// Sends a request to this node's gateway. A status other than 2xx is an error.
    pub(crate) async fn send(
        &self,
        mut request: StoreRequest,
        body: Bytes,
    ) -> ConsoleResult<Response<GatewayBody>> {
        if request.method == Method::POST {
            request.headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        let response = self.config.gateway.call_as(&self.caller, request.with_body(body)?).await;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        Err(store_error(status, &read_text(response).await?))
    }

    /// Like [`Self::send`], but returns the body, which must be a small document.
    pub(crate) async fn fetch(&self, request: StoreRequest, body: Bytes) -> ConsoleResult<String> {
        read_text(self.send(request, body).await?).await
    }

    /// Sends a form to STS, and returns the temporary credentials that it issues.
    pub(crate) async fn assume_role(&self, form: &[(&str, &str)]) -> ConsoleResult<UserKeys> {
        let mut request = StoreRequest::new(Method::POST, "/", &[]);
        let form_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers.insert(header::CONTENT_TYPE, form_type);
        let xml = self.fetch(request, text::query(form).into()).await?;
        Ok(UserKeys {
            access_key: xml_text(&xml, "AccessKeyId"),
            secret_key: xml_text(&xml, "SecretAccessKey"),
            token: Some(xml_text(&xml, "SessionToken")),
        })
    }
}

async fn read_text(response: Response<GatewayBody>) -> ConsoleResult<String> {
    match response.into_body().collect().await {
        Ok(whole) => Ok(String::from_utf8_lossy(&whole.to_bytes()).into_owned()),
        Err(error) => Err(ConsoleError::unavailable(format!("read the response: {error}"))),
    }
}

/// The error in a response of the gateway: XML from S3 and STS, JSON from the admin API.
fn store_error(status: StatusCode, body: &str) -> ConsoleError {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let field = |name: &str| json[name].as_str().map_or_else(|| xml_text(body, name), String::from);
    let message = format!("{} {}", field("Message"), field("Detail"));
    ConsoleError::new(status, &field("Code"), message.trim())
}
