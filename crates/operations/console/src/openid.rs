//! Sign-in by OpenID Connect: the authorization code flow with PKCE (RFC 7636).
//!
//! The secrets of a sign-in attempt are kept in an encrypted cookie, so any node can finish it. The
//! ID token goes to the gateway's `AssumeRoleWithWebIdentity`, which verifies it and issues the
//! session's keys.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use holdfast_services::openid::{CodeExchange, LoginProvider, ProviderTokens};
use http::{HeaderMap, StatusCode, request::Parts};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    client::{UserClient, UserKeys},
    config::ConsoleConfig,
    cookie::EncryptedCookie,
    message::{ConsoleError, ConsoleResult, json_response},
    session::{ProviderSession, credential_seconds, uses_https},
};

/// The time that a user has at the provider's sign-in page.
const ATTEMPT_SECONDS: u64 = 900;

/// A longer ID token is left out of the sign-out URL, because many servers accept only 8 KiB of
/// URL and headers. The provider then asks the user to confirm.
const ID_TOKEN_HINT_BYTES_MAX: usize = 4_096;

/// The request that starts a sign-in attempt. It includes `redirect_uri`, because behind a proxy
/// only the browser knows the console's URL. The provider checks that URI against the registered
/// ones.
#[derive(Deserialize)]
pub(crate) struct OpenIdStart {
    #[serde(default)]
    provider: String,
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
    #[serde(default)]
    provider: String,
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
            provider: start.provider,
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
        let url = self.provider(&attempt.provider)?.authorization_url(&parameters).await;
        let url = url.map_err(ConsoleError::unavailable)?;
        let mut response = json_response(&json!({ "url": url }));
        let is_secure = uses_https(&self.config, &request.headers);
        self.cookie.write(response.headers_mut(), &attempt, is_secure, &*self.config.random);
        Ok(response)
    }

    /// Returns temporary credentials, the user's subject, and the session at the provider.
    pub(crate) async fn finish(
        &self,
        request: &Parts,
        callback: OpenIdCallback,
    ) -> ConsoleResult<(UserKeys, String, ProviderSession)> {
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
        let tokens = self.provider(&attempt.provider)?.redeem(exchange).await.map_err(failed)?;
        let claims = unverified_claims(&tokens.id_token).unwrap_or_default();
        if claims["nonce"].as_str() != Some(attempt.nonce.as_str()) {
            return Err(failed("the ID token belongs to another sign-in; start it again"));
        }
        let keys = self.assume_role(request, &tokens).await?;
        let session = ProviderSession {
            provider: attempt.provider,
            redirect_uri: attempt.redirect_uri,
            id_token: Some(tokens.id_token).filter(|it| it.len() <= ID_TOKEN_HINT_BYTES_MAX),
        };
        Ok((keys, claims["sub"].as_str().unwrap_or_default().to_owned(), session))
    }

    /// The provider's page that ends its own session (OpenID Connect RP-Initiated Logout 1.0).
    pub(crate) async fn sign_out_url(
        &self,
        session: &ProviderSession,
    ) -> ConsoleResult<Option<String>> {
        let Ok(provider) = self.provider(&session.provider) else { return Ok(None) };
        // Reuse the sign-in's redirect URI, because some providers accept it for sign-out without a
        // separate registration.
        let mut parameters = vec![("post_logout_redirect_uri", session.redirect_uri.as_str())];
        parameters.extend(session.id_token.as_deref().map(|token| ("id_token_hint", token)));
        provider.sign_out_url(&parameters).await.map_err(|why| {
            ConsoleError::unavailable(format!("you are signed out of the console, but {why}"))
        })
    }

    /// The providers that get a button on the sign-in page.
    pub(crate) fn buttons(&self) -> Vec<Value> {
        let all = self.config.providers.iter();
        all.filter_map(|it| it.label().map(|label| json!({ "id": it.id(), "label": label })))
            .collect()
    }

    pub(crate) fn clear_cookie(&self, response: &mut HeaderMap) {
        self.cookie.clear(response);
    }

    async fn assume_role(
        &self,
        browser: &Parts,
        tokens: &ProviderTokens,
    ) -> ConsoleResult<UserKeys> {
        let seconds = credential_seconds(&self.config).to_string();
        let form = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("MaxDurationSeconds", seconds.as_str()),
            ("WebIdentityAccessToken", tokens.access_token.as_deref().unwrap_or_default()),
            ("WebIdentityToken", tokens.id_token.as_str()),
        ];
        UserClient::new(&self.config, UserKeys::default(), browser).assume_role(&form).await
    }

    fn provider(&self, id: &str) -> ConsoleResult<&Arc<dyn LoginProvider>> {
        self.config.providers.iter().find(|provider| provider.id() == id).ok_or_else(|| {
            ConsoleError::invalid(
                "this node has no such provider; set the same HOLDFAST_OPENID_* on all nodes",
            )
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
