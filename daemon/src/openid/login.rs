//! The provider's side of signing in to the console: the authorization code flow (OpenID Connect
//! Core 1.0, section 3.1).

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_console::{CodeExchange, LoginProvider};
use holdfast_macros::dyn_async;
use holdfast_remote::HttpClient;
use holdfast_sigv4::text;
use holdfast_types::seam::Clock;
use http::{Request, Uri, header};
use serde_json::Value;

use super::{TIMEOUT, provider::Provider};
use crate::config::{NodeSecret, console::ConsoleSettings, openid::OpenIdSettings};

/// A token response has up to three tokens of a few kilobytes each.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// The console as a client of the provider.
pub(crate) struct OpenIdClient {
    provider: Arc<Provider>,
    client_id: String,
    client_secret: Option<NodeSecret>,
    scopes: String,
}

impl OpenIdClient {
    pub(crate) fn new(
        openid: &OpenIdSettings,
        console: &ConsoleSettings,
        clock: Arc<dyn Clock>,
        http: HttpClient,
    ) -> Self {
        Self {
            provider: Arc::new(Provider::new(openid.url.clone(), clock, TIMEOUT, http)),
            client_id: openid.client_id.clone(),
            client_secret: console.client_secret.clone(),
            scopes: console.scopes.clone(),
        }
    }

    /// The authorization endpoint and the token endpoint.
    async fn endpoints(&self) -> Result<(Uri, Uri), String> {
        let published = self.provider.published().await.map_err(
            |_| "the identity provider is unreachable; see the node's log, or sign in with keys",
        )?;
        published.login_endpoints.clone().ok_or_else(|| {
            "the provider's discovery document has no authorization_endpoint and token_endpoint \
             with https"
                .to_owned()
        })
    }

    async fn request_token(&self, url: Uri, exchange: CodeExchange<'_>) -> Result<Value, String> {
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", exchange.code),
            ("code_verifier", exchange.verifier),
            ("redirect_uri", exchange.redirect_uri),
        ];
        let mut request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        match &self.client_secret {
            Some(secret) => {
                // RFC 6749, section 2.3.1: both are URL-encoded first. Only the separator is a `=`.
                let pair = text::query(&[(&self.client_id, &secret.0)]).replace('=', ":");
                let basic = format!("Basic {}", STANDARD.encode(pair));
                request = request.header(header::AUTHORIZATION, basic);
            }
            None => form.push(("client_id", self.client_id.as_str())),
        }
        let request = request.body(Bytes::from(text::query(&form))).map_err(|e| e.to_string())?;
        let response = self.provider.http.send(request).await?;
        let status = response.status;
        let body = response.bytes(RESPONSE_BYTES_MAX).await?;
        serde_json::from_slice(&body).map_err(|_| format!("the response is {status}, not JSON"))
    }
}

#[dyn_async]
impl LoginProvider for OpenIdClient {
    async fn authorization_url(&self, parameters: &[(&str, &str)]) -> Result<String, String> {
        let (endpoint, _) = self.endpoints().await?;
        let mut all = vec![("client_id", self.client_id.as_str()), ("scope", self.scopes.as_str())];
        all.extend_from_slice(parameters);
        let separator = if endpoint.query().is_some() { '&' } else { '?' };
        Ok(format!("{endpoint}{separator}{}", text::query(&all)))
    }

    async fn redeem(&self, exchange: CodeExchange<'_>) -> Result<String, String> {
        let (_, endpoint) = self.endpoints().await?;
        let response = tokio::time::timeout(TIMEOUT, self.request_token(endpoint, exchange)).await;
        let response = response.unwrap_or_else(|_| Err("timed out".to_owned())).map_err(|why| {
            tracing::warn!("request a token from the identity provider: {why}");
            "the identity provider is unreachable; see the node's log, or sign in with keys"
        })?;
        response["id_token"].as_str().map(str::to_owned).ok_or_else(|| {
            format!(
                "the identity provider issued no ID token ({}); check the client's redirect URI \
                 and HOLDFAST_OPENID_CLIENT_SECRET",
                response["error"].as_str().unwrap_or("no reason given")
            )
        })
    }
}
