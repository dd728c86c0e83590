//! HTTP requests to Vault or OpenBao.

use bytes::Bytes;
use holdfast_engine::keys::RootKeyError;
use holdfast_tls::{HTTP_1, roots};
use http::{HeaderValue, Method, Request, StatusCode};
use serde_json::Value;
use tokio_rustls::TlsConnector;

use crate::{config::vault::VaultSettings, failure::FatalError, web_client};

/// The longest response. Those of Transit have a few hundred bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Characters of Vault's error text that are passed on.
const ERROR_CHARS_MAX: usize = 200;

/// A client of one Vault server.
pub(super) struct VaultClient {
    pub(super) settings: VaultSettings,
    tls: Option<TlsConnector>,
}

/// A response of Vault. Its body may hold a key, so only [`Self::error`] is ever shown.
pub(super) struct VaultResponse {
    pub(super) status: StatusCode,
    pub(super) body: Value,
}

impl VaultClient {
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
        Ok(Self { settings, tls: tls.map(TlsConnector::from) })
    }

    /// Sends a POST, or a GET if there is no body.
    pub(super) async fn send(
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

impl VaultResponse {
    /// The status and Vault's error text, on one line.
    pub(super) fn error(&self) -> String {
        let errors = self.body["errors"].as_array().into_iter().flatten();
        let words = errors.filter_map(Value::as_str).flat_map(str::split_whitespace);
        let text = words.collect::<Vec<_>>().join(" ");
        let text: String = text.chars().take(ERROR_CHARS_MAX).collect();
        format!("status {} {text}", self.status.as_u16()).trim_end().to_owned()
    }
}

pub(super) fn unavailable(message: impl Into<String>) -> RootKeyError {
    RootKeyError::Unavailable(message.into())
}
