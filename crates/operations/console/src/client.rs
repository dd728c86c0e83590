//! Requests to the gateway, signed with a user's key (AWS Signature Version 4).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_s3_gateway::{
    GatewayBody,
    activity::{ClientAddress, FORWARDING_HEADERS},
};
use holdfast_sigv4::{ALGORITHM, SigningKey, UNSIGNED_PAYLOAD, date, text};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header,
    request::Parts,
};
use http_body_util::BodyExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult, xml_text},
};

/// The `Host` of requests within the process. It has no dots, so the gateway does not take a part
/// of it for a bucket name.
pub(crate) const LOCAL_HOST: &str = "console";

/// Headers from which the gateway learns about the browser. It evaluates them as on the S3 port.
pub(crate) fn client_headers() -> impl Iterator<Item = &'static str> {
    FORWARDING_HEADERS.into_iter().chain(["user-agent"])
}

/// The credentials of a session. They never reach a script.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct UserKeys {
    /// Empty for a request that is not signed.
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
}

/// Acts as one user from one browser.
#[derive(Clone)]
pub(crate) struct UserClient {
    pub(crate) config: Arc<ConsoleConfig>,
    pub(crate) keys: UserKeys,
    address: Option<ClientAddress>,
    /// The browser's values of the [`client_headers`].
    about_client: HeaderMap,
}

impl UserClient {
    /// The client for the browser that sent `request`.
    pub(crate) fn new(config: &Arc<ConsoleConfig>, keys: UserKeys, request: &Parts) -> Self {
        let mut about_client = HeaderMap::new();
        for name in client_headers() {
            for value in request.headers.get_all(name) {
                about_client.append(name, value.clone());
            }
        }
        Self {
            config: config.clone(),
            keys,
            address: request.extensions.get().copied(),
            about_client,
        }
    }

    pub(crate) fn is_root(&self) -> bool {
        self.keys.access_key == self.config.gateway.users().root()
    }

    /// The HTTP request for the gateway at `host`. Unless the access key is empty, the request is
    /// signed, including the headers of `request`.
    pub(crate) fn sign<B>(
        &self,
        request: StoreRequest,
        host: &str,
        body: B,
    ) -> ConsoleResult<Request<B>> {
        let StoreRequest { method, path, query, mut headers } = request;
        let path = text::path(path.as_bytes());
        let query = text::query(&query);
        let target = if query.is_empty() { path.clone() } else { format!("{path}?{query}") };
        headers.insert(header::HOST, header_value(host)?);
        if !self.keys.access_key.is_empty() {
            self.add_authorization(&method, &path, &query, &mut headers)?;
        }
        headers.extend(self.about_client.clone());
        let mut signed = Request::new(body);
        *signed.uri_mut() =
            target.parse().map_err(|_| ConsoleError::invalid("the path is not a valid URL"))?;
        *signed.method_mut() = method;
        *signed.headers_mut() = headers;
        if let Some(address) = self.address {
            signed.extensions_mut().insert(address);
        }
        Ok(signed)
    }

    fn add_authorization(
        &self,
        method: &Method,
        path: &str,
        query: &str,
        headers: &mut HeaderMap,
    ) -> ConsoleResult<()> {
        let (key, now) = self.signing_key();
        headers.insert("x-amz-date", header_value(&now)?);
        headers.insert("x-amz-content-sha256", HeaderValue::from_static(UNSIGNED_PAYLOAD));
        if let Some(token) = &self.keys.token {
            headers.insert("x-amz-security-token", header_value(token)?);
        }
        let mut signed: Vec<_> = headers.iter().map(canonical_header).collect();
        signed.sort_unstable();
        let canonical = text::request(method.as_str(), path, query, &signed, UNSIGNED_PAYLOAD);
        let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
        let authorization = format!(
            "{ALGORITHM} Credential={}/{},SignedHeaders={},Signature={}",
            self.keys.access_key,
            key.scope(),
            names.join(";"),
            key.sign(&key.string_to_sign(&now, &canonical)),
        );
        headers.insert(header::AUTHORIZATION, header_value(&authorization)?);
        Ok(())
    }

    /// The query of a presigned GET of the escaped `path` at `host`.
    pub(crate) fn presign(&self, host: &str, path: &str, seconds: u64) -> String {
        let (key, now) = self.signing_key();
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

    /// Today's signing key, and the current time in the format of `x-amz-date`.
    fn signing_key(&self) -> (SigningKey, String) {
        let now = date::text(self.config.now_seconds().cast_signed());
        (SigningKey::new(&self.keys.secret_key, &now[..8], &self.config.region, "s3"), now)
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
        let request = self.sign(request, LOCAL_HOST, body)?;
        let response = self.config.gateway.handle(request).await;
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

/// A header as it is signed: runs of white space in the value count as one space.
fn canonical_header<'h>((name, value): (&'h HeaderName, &HeaderValue)) -> (&'h str, Vec<u8>) {
    let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    (name.as_str(), words.collect::<Vec<_>>().join(&b' '))
}

fn header_value(text: &str) -> ConsoleResult<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes())
        .map_err(|_| ConsoleError::invalid("a key or host name contains control characters"))
}
