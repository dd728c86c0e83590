//! Verifies the ID tokens of identity providers, whose users can get temporary credentials (OpenID
//! Connect Core 1.0, Discovery 1.0). A token passes through these modules:
//!
//! 1. `token` parses it, and `selection` finds its provider.
//! 2. `provider` supplies that provider's keys, and `key` verifies the signature.
//! 3. `userinfo` adds further claims, if that is configured.
//! 4. `claims` validates the claims, and extracts the user and the policies.
//!
//! Until its signature is verified, a token's content only selects the provider and the key.

mod claims;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod key;
mod kubernetes;
mod login;
mod p521;
mod provider;
mod selection;
mod settings;
mod token;
mod userinfo;

use std::{net::IpAddr, slice, sync::Arc, time::Duration};

use holdfast_iam::directory::policies_of_subject;
use holdfast_remote::HttpClient;
use holdfast_services::openid::{WebClaims, WebIdentityError};
use holdfast_types::seam::Clock;
use http::Uri;

use self::{
    claims::ExpectedClaims,
    provider::{Provider, ProviderUnreachable},
    token::{IdToken, SignatureCheck},
};
pub use self::{selection::OpenIdProviders, settings::OpenIdSettings};

/// The time limit for fetching a provider's discovery document and keys, which clients wait for. It
/// is shorter than the minimum interval between fetches, so a caller that has waited for a fetch
/// does not start a second fetch.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Marks a user whose policies came from the settings, and not from their token.
const ASSIGNED_CLAIM: &str = "holdfast:assigned";

/// Issuers from which anyone can get a token for an audience of their choice.
const PUBLIC_ISSUERS: [&str; 3] =
    ["accounts.google.com", "gitlab.com", "token.actions.githubusercontent.com"];

/// Verifies the tokens of one provider.
struct OpenId {
    settings: OpenIdSettings,
    /// See [`OpenIdSettings::assigned_policies`].
    assigned: Vec<(String, String)>,
    provider: Arc<Provider>,
    clock: Arc<dyn Clock>,
}

impl OpenId {
    /// Creates the client and starts the first fetch, so that an unreachable provider is logged at
    /// startup.
    fn open(settings: OpenIdSettings, clock: Arc<dyn Clock>, http: HttpClient) -> Arc<Self> {
        if settings.url.scheme_str() == Some("http") && !is_loopback(&settings.url) {
            tracing::warn!(
                "{} is fetched without TLS, so anyone who controls the network can forge tokens; \
                 use https://",
                settings.url
            );
        }
        let new = Arc::new(Self::new(settings, clock, TIMEOUT, http));
        let provider = new.provider.clone();
        tokio::spawn(async move { provider.published().await.map(drop) });
        new
    }

    fn new(
        settings: OpenIdSettings,
        clock: Arc<dyn Clock>,
        timeout: Duration,
        http: HttpClient,
    ) -> Self {
        let provider = Provider::new(settings.url.clone(), clock.clone(), timeout, http)
            .with_service_account(settings.service_account_dir.clone());
        Self {
            assigned: settings.assigned_policies(),
            settings,
            provider: Arc::new(provider),
            clock,
        }
    }

    async fn verify(
        &self,
        text: &str,
        access_token: Option<&str>,
    ) -> Result<WebClaims, WebIdentityError> {
        let token = IdToken::read(text).map_err(WebIdentityError::Invalid)?;
        let mut published = self.provider.published().await.map_err(unreachable_now)?;
        let mut signature = token.check(&published.keys);
        if signature == SignatureCheck::OfUnknownKey {
            published = self.provider.published_now().await.map_err(unreachable_now)?;
            signature = token.check(&published.keys);
        }
        let mut claims = match signature {
            SignatureCheck::Right => token.claims().map_err(WebIdentityError::Invalid)?,
            SignatureCheck::Wrong => return Err(invalid("its signature is wrong")),
            SignatureCheck::OfUnknownKey => {
                return Err(invalid("the provider does not publish its signing key"));
            }
        };
        let subject = claims.get("sub").and_then(|it| it.as_str()).unwrap_or_default();
        let policies: Vec<&str> = policies_of_subject(&self.assigned, subject).collect();
        let policies = (!self.assigned.is_empty()).then(|| policies.join(","));
        let expected = ExpectedClaims {
            issuer: &published.issuer,
            client_id: &self.settings.client_id,
            claim_name: &self.settings.claim_name,
            role_policy: policies.as_deref(),
            now: self.clock.wall_micros() / 1_000_000,
        };
        if self.settings.uses_userinfo {
            claims::check_validity(&claims, &expected)?;
            // A client must not be able to skip this, because a claim may be the reason for a Deny.
            let bearer = access_token.unwrap_or(text);
            userinfo::add_claims(&self.provider, &published, bearer, &mut claims).await?;
        }
        let mut verified = claims::judge(&claims, &expected)?;
        if policies.is_some() {
            verified.claims.insert(ASSIGNED_CLAIM.to_owned(), "true".to_owned());
            let mut named = self.assigned.iter().filter(|(pattern, _)| pattern != "*");
            let is_named = named.any(|entry| {
                policies_of_subject(slice::from_ref(entry), &verified.subject).next().is_some()
            });
            verified.is_open_to_anyone =
                !is_named && PUBLIC_ISSUERS.contains(&verified.provider.as_str());
        }
        let is_pod = self.settings.service_account_dir.is_some();
        if is_pod || (expected.role_policy.is_some() && published.login_endpoints.is_none()) {
            verified.claims.insert(WebClaims::WORKLOAD_CLAIM.to_owned(), "true".to_owned());
        }
        Ok(verified)
    }
}

fn invalid(why: &str) -> WebIdentityError {
    WebIdentityError::Invalid(format!("the token is invalid: {why}"))
}

/// The error omits the provider's address and response, because the client is not authenticated.
fn unreachable_now(_: ProviderUnreachable) -> WebIdentityError {
    let why = "cannot fetch the identity provider's keys; see the node's log for the cause";
    WebIdentityError::Unreachable(why.to_owned())
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests;
