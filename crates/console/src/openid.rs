//! Sign-in by OpenID Connect: the authorization code flow with PKCE (RFC 7636).
//!
//! The attempt's secrets wait in an encrypted cookie, so any node can finish it. The ID token goes
//! to the gateway's `AssumeRoleWithWebIdentity`, which verifies it and issues the session's keys.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use holdfast_sigv4::text;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    client::{StoreRequest, UserClient, UserKeys},
    config::{CodeExchange, ConsoleConfig, LoginProvider},
    cookie::EncryptedCookie,
    message::{ConsoleError, ConsoleResult, json_response, xml_text},
    session::{IDLE_SECONDS_MAX, uses_https},
};

/// The time that a user has at the provider's sign-in page.
const ATTEMPT_SECONDS: u64 = 900;

/// The cookie of a longer session token would exceed the 16 KiB that HTTP/2 headers may have.
const TOKEN_BYTES_MAX: usize = 9_000;

/// The start of an attempt. Only the browser knows the console's URL behind a proxy; the provider
/// checks it against the registered ones.
#[derive(Deserialize)]
pub(crate) struct OpenIdStart {
    redirect_uri: String,
}

/// The parameters with which the provider sent the browser back.
#[derive(Deserialize)]
pub(crate) struct OpenIdCallback {
    code: String,
    state: String,
}

#[derive(Serialize, Deserialize)]
struct OpenIdAttempt {
    state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
    expires_at: u64,
}

pub(crate) struct OpenIdFlow {
    config: Arc<ConsoleConfig>,
    cookie: EncryptedCookie,
}

impl OpenIdFlow {
    pub(crate) fn new(config: &Arc<ConsoleConfig>) -> Self {
        let name = format!("holdfast-openid-{}", config.cluster);
        Self { config: config.clone(), cookie: EncryptedCookie::new(name, &config.secret) }
    }

    /// Responds with the URL of the provider's sign-in page.
    pub(crate) async fn start(&self, request: &Parts, start: OpenIdStart) -> ConsoleResult {
        let attempt = OpenIdAttempt {
            state: self.config.draw_token(),
            nonce: self.config.draw_token(),
            verifier: self.config.draw_token(),
            redirect_uri: start.redirect_uri,
            expires_at: self.config.now_seconds() + ATTEMPT_SECONDS,
        };
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, attempt.verifier.as_bytes()));
        let parameters = [
            ("response_type", "code"),
            ("redirect_uri", attempt.redirect_uri.as_str()),
            ("state", attempt.state.as_str()),
            ("nonce", attempt.nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        let url = self.provider()?.authorization_url(&parameters).await;
        let url = url.map_err(ConsoleError::unavailable)?;
        let mut response = json_response(&json!({ "url": url }));
        let is_secure = uses_https(&self.config, &request.headers);
        self.cookie.write(response.headers_mut(), &attempt, is_secure, &*self.config.random);
        Ok(response)
    }

    /// Returns temporary credentials, and the user's name.
    pub(crate) async fn finish(
        &self,
        request: &Parts,
        callback: OpenIdCallback,
    ) -> ConsoleResult<(UserKeys, String)> {
        let now = self.config.now_seconds();
        let attempt = self.cookie.read::<OpenIdAttempt>(&request.headers);
        let attempt = attempt.filter(|it| it.state == callback.state && now < it.expires_at);
        let attempt = attempt.ok_or_else(|| {
            failed("this sign-in expired or was not started in this browser; start it again")
        })?;
        let exchange = CodeExchange {
            code: &callback.code,
            verifier: &attempt.verifier,
            redirect_uri: &attempt.redirect_uri,
        };
        let token = self.provider()?.redeem(exchange).await.map_err(failed)?;
        let claims = unverified_claims(&token).unwrap_or_default();
        if claims["nonce"].as_str() != Some(attempt.nonce.as_str()) {
            return Err(failed("the ID token belongs to another sign-in; start it again"));
        }
        let keys = self.assume_role(request, &token).await?;
        let names = ["preferred_username", "email", "sub"];
        let user = names.into_iter().find_map(|name| claims[name].as_str()).unwrap_or_default();
        Ok((keys, user.chars().take(255).collect()))
    }

    pub(crate) fn clear_cookie(&self, response: &mut HeaderMap) {
        self.cookie.clear(response);
    }

    async fn assume_role(&self, browser: &Parts, token: &str) -> ConsoleResult<UserKeys> {
        let seconds = IDLE_SECONDS_MAX.to_string();
        let form = text::query(&[
            ("Action", "AssumeRoleWithWebIdentity"),
            ("DurationSeconds", seconds.as_str()),
            ("WebIdentityToken", token),
        ]);
        let mut request = StoreRequest::new(Method::POST, "/", &[]);
        let form_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers.insert(header::CONTENT_TYPE, form_type);
        let anonymous = UserClient::new(&self.config, UserKeys::default(), browser);
        let xml = anonymous.fetch(request, form.into()).await?;
        let token = xml_text(&xml, "SessionToken");
        if token.len() > TOKEN_BYTES_MAX {
            return Err(failed("the ID token is too large for a cookie; remove claims or groups"));
        }
        Ok(UserKeys {
            access_key: xml_text(&xml, "AccessKeyId"),
            secret_key: xml_text(&xml, "SecretAccessKey"),
            token: Some(token),
        })
    }

    fn provider(&self) -> ConsoleResult<&dyn LoginProvider> {
        self.config.provider.as_deref().ok_or_else(|| {
            ConsoleError::invalid("OpenID Connect is off; set HOLDFAST_OPENID_CONFIG_URL")
        })
    }
}

fn failed(message: impl Into<String>) -> ConsoleError {
    ConsoleError::new(StatusCode::FORBIDDEN, "SignInFailed", message)
}

fn unverified_claims(token: &str) -> Option<Value> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&payload).ok()
}
