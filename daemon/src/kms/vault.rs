//! The Transit engine of Vault or OpenBao as a root key. Each ring key is wrapped by the Transit
//! key of the same name, which the operator creates. Vault never sees an object or its key.

use std::time::Duration;

use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_engine::keys::{Key, RootKey, RootKeyError};
use holdfast_tls::{HTTP_1, roots};
use http::{HeaderValue, Method, Request, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;

use crate::{
    config::vault::{VaultLogin, VaultSettings},
    failure::FatalError,
    web_client,
};

/// The ID in the key ring. It has no URL, so that Vault can move to another address.
const ID: &str = "vault";

/// The time for one operation, including a login. S3 requests may be waiting for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest response. Those of Transit have a few hundred bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Characters of Vault's error text that are passed on.
const ERROR_CHARS_MAX: usize = 200;

/// A client of one Vault server.
pub(super) struct Vault {
    settings: VaultSettings,
    tls: Option<TlsConnector>,
    /// The token of the last AppRole login.
    token: Mutex<Option<String>>,
}

/// A response of Vault. Its body may hold a key, so only [`Self::error`] is ever shown.
struct VaultResponse {
    status: StatusCode,
    body: Value,
}

impl Vault {
    pub(super) fn new(settings: VaultSettings) -> Result<Self, FatalError> {
        let is_tls =
            settings.url.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("https:"));
        let tls = is_tls.then(|| roots::client_config(settings.ca.as_deref(), &[HTTP_1]));
        let tls = tls.transpose().map_err(|error| {
            FatalError::new(
                format!("cannot load the CA certificates for Vault: {error}"),
                "set HOLDFAST_KMS_VAULT_CA to a PEM file that this user can read",
            )
        })?;
        Ok(Self { settings, tls: tls.map(TlsConnector::from), token: Mutex::default() })
    }

    /// Calls `OPERATION/NAME` of the Transit engine, and returns one field of its data.
    async fn transit(
        &self,
        operation: &str,
        name: &str,
        body: Value,
        field: &str,
    ) -> Result<String, RootKeyError> {
        let path = format!("{}/{operation}/{name}", self.settings.mount);
        let response = tokio::time::timeout(TIMEOUT, self.authenticated(&path, &body)).await;
        let late = |_| unavailable(format!("Vault did not respond within {TIMEOUT:?}"));
        let response = response.map_err(late)??;
        if response.status != StatusCode::OK {
            return Err(response.failure(&path));
        }
        let value = response.body["data"][field].as_str().map(str::to_owned);
        value.ok_or_else(|| unavailable(format!("Vault's response to {path} has no {field}")))
    }

    /// Sends a request with a valid token, so a 403 in the result is a decision of Vault's policy.
    async fn authenticated(&self, path: &str, body: &Value) -> Result<VaultResponse, RootKeyError> {
        let token = self.token(None).await?;
        let response = self.send(path, Some(&token), Some(body)).await?;
        if response.status != StatusCode::FORBIDDEN {
            return Ok(response);
        }
        if let VaultLogin::AppRole { .. } = self.settings.login {
            let token = self.token(Some(&token)).await?;
            return self.send(path, Some(&token), Some(body)).await;
        }
        // Vault answers 403 to an expired token, too, which is an outage and not a revoked key.
        match self.send("auth/token/lookup-self", Some(&token), None).await?.status {
            StatusCode::OK => Ok(response),
            _ => Err(unavailable("the token in HOLDFAST_KMS_VAULT_TOKEN_FILE is not valid")),
        }
    }

    /// The current token. With AppRole, it logs in if there is none or it is the `rejected` one.
    async fn token(&self, rejected: Option<&str>) -> Result<String, RootKeyError> {
        let credentials = match &self.settings.login {
            VaultLogin::TokenFile(file) => {
                // The path is not shown, in case a token was put in its place.
                let text = tokio::fs::read_to_string(file).await.map_err(|error| {
                    unavailable(format!("cannot read HOLDFAST_KMS_VAULT_TOKEN_FILE: {error}"))
                })?;
                return Ok(text.trim().to_owned());
            }
            VaultLogin::AppRole { role_id, secret_id } => {
                json!({ "role_id": role_id, "secret_id": secret_id.0 })
            }
        };
        let mut cached = self.token.lock().await;
        if let Some(token) = cached.as_deref().filter(|token| Some(*token) != rejected) {
            return Ok(token.to_owned());
        }
        let response = self.send("auth/approle/login", None, Some(&credentials)).await?;
        let token = response.body["auth"]["client_token"].as_str();
        let failed = || unavailable(format!("cannot log in to Vault: {}", response.error()));
        Ok(cached.insert(token.ok_or_else(failed)?.to_owned()).clone())
    }

    /// Sends a POST, or a GET if there is no body.
    async fn send(
        &self,
        path: &str,
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Result<VaultResponse, RootKeyError> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let mut request =
            Request::builder().method(method).uri(format!("{}/v1/{path}", self.settings.url));
        if let Some(namespace) = &self.settings.namespace {
            request = request.header("x-vault-namespace", namespace);
        }
        if let Some(token) = token {
            let invalid = |_| unavailable("the Vault token is not one line of text");
            let mut token = HeaderValue::from_str(token).map_err(invalid)?;
            token.set_sensitive(true);
            request = request.header("x-vault-token", token);
        }
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let unreachable = |why: String| unavailable(format!("cannot reach Vault: {why}"));
        let request = request.body(body).map_err(|error| unreachable(error.to_string()))?;
        let response = web_client::send(request, self.tls.as_ref()).await.map_err(unreachable)?;
        let status = response.status;
        let body = response.bytes(RESPONSE_BYTES_MAX).await.map_err(unreachable)?;
        Ok(VaultResponse { status, body: serde_json::from_slice(&body).unwrap_or_default() })
    }
}

#[async_trait]
impl RootKey for Vault {
    fn id(&self) -> &str {
        ID
    }

    async fn generate(&self, name: &str) -> Result<Vec<u8>, RootKeyError> {
        let body = json!({ "bits": 256 });
        Ok(self.transit("datakey/wrapped", name, body, "ciphertext").await?.into_bytes())
    }

    async fn wrap(&self, name: &str, key: &Key) -> Result<Vec<u8>, RootKeyError> {
        // `encrypt` silently creates a missing Transit key if the token may, and `datakey` fails.
        self.generate(name).await?;
        let body = json!({ "plaintext": STANDARD.encode(key.expose()) });
        Ok(self.transit("encrypt", name, body, "ciphertext").await?.into_bytes())
    }

    async fn unwrap(&self, name: &str, wrapped: &[u8]) -> Result<Key, RootKeyError> {
        let body = json!({ "ciphertext": String::from_utf8_lossy(wrapped) });
        let plaintext = self.transit("decrypt", name, body, "plaintext").await?;
        let key = STANDARD.decode(plaintext).ok().and_then(|bytes| Key::from_slice(&bytes));
        key.ok_or_else(|| unavailable("Vault returned something other than a 256-bit key"))
    }

    async fn rewrap(&self, name: &str, wrapped: &[u8]) -> Result<Vec<u8>, RootKeyError> {
        let body = json!({ "ciphertext": String::from_utf8_lossy(wrapped) });
        Ok(self.transit("rewrap", name, body, "ciphertext").await?.into_bytes())
    }
}

impl VaultResponse {
    /// The status and Vault's error text, on one line.
    fn error(&self) -> String {
        let errors = self.body["errors"].as_array().into_iter().flatten();
        let words = errors.filter_map(Value::as_str).flat_map(str::split_whitespace);
        let text = words.collect::<Vec<_>>().join(" ");
        let text: String = text.chars().take(ERROR_CHARS_MAX).collect();
        format!("status {} {text}", self.status.as_u16()).trim_end().to_owned()
    }

    /// Whether Vault refuses the key, or cannot serve it for now.
    fn failure(&self, path: &str) -> RootKeyError {
        let error = self.error();
        // Another Vault has a Transit key of the same name, so this is a wrong root key.
        let is_wrong_key = error.contains("message authentication failed");
        let mut message = format!("Vault answered {path} with {error}");
        // Only for a new key: a recreated Transit key would not decrypt what the lost one wrapped.
        let generated = path.split_once("/datakey/wrapped/");
        if let Some((mount, name)) = generated.filter(|_| error.contains("key not found")) {
            message = format!("{message}; create it with `vault write -f {mount}/keys/{name}`");
        }
        match self.status {
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN if !is_wrong_key => {
                RootKeyError::Refused(message)
            }
            _ => RootKeyError::Unavailable(message),
        }
    }
}

fn unavailable(message: impl Into<String>) -> RootKeyError {
    RootKeyError::Unavailable(message.into())
}
