//! The requests to the provider for signing in to the console: the authorization code flow (OpenID
//! Connect Core 1.0, section 3.1).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_services::openid::{CodeExchange, LoginProvider, ProviderTokens};
use holdfast_sigv4::text;
use http::{Request, Uri, header};
use serde_json::Value;

use super::{OpenId, token::IdToken};

const UNREACHABLE: &str = "the identity provider is unreachable; see the node's log";

impl OpenId {
    /// The authorization endpoint and the token endpoint.
    async fn endpoints(&self) -> Result<(Uri, Uri), String> {
        let published = self.provider.published().await.map_err(|_| UNREACHABLE)?;
        published.login_endpoints.clone().ok_or_else(|| {
            "the provider's discovery document has no authorization_endpoint and token_endpoint \
             with https"
                .to_owned()
        })
    }

    /// The URL of one of the provider's pages, with the client id and `parameters`.
    fn page_url(&self, endpoint: &Uri, parameters: &[(&str, &str)]) -> String {
        let mut all = vec![("client_id", self.settings.client_id.as_str())];
        all.extend_from_slice(parameters);
        let separator = if endpoint.query().is_some() { '&' } else { '?' };
        format!("{endpoint}{separator}{}", text::query(&all))
    }

    async fn request_token(&self, url: Uri, exchange: CodeExchange<'_>) -> Result<Value, String> {
        let client_id = &self.settings.client_id;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", exchange.code),
            ("code_verifier", exchange.verifier),
            ("redirect_uri", exchange.redirect_uri),
        ];
        let mut request =
            Request::post(url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let takes_basic = self.provider.last_published().is_none_or(|it| it.takes_basic_auth);
        match &self.settings.client_secret {
            Some(secret) if takes_basic => {
                // RFC 6749, section 2.3.1: the client ID and the secret are URL-encoded first. The
                // only `=` left is then the one between them, which becomes a colon.
                let pair = text::query(&[(client_id, &secret.0)]).replace('=', ":");
                let basic = format!("Basic {}", STANDARD.encode(pair));
                request = request.header(header::AUTHORIZATION, basic);
            }
            secret => {
                form.push(("client_id", client_id.as_str()));
                form.extend(secret.as_ref().map(|secret| ("client_secret", secret.0.as_str())));
            }
        }
        let request = request.body(Bytes::from(text::query(&form))).map_err(|e| e.to_string())?;
        let (status, body) = self.provider.send(request).await?;
        serde_json::from_slice(&body).map_err(|_| format!("the response is {status}, not JSON"))
    }

    /// Checks that a sign-in yielded a token of this provider and client. STS does not check that,
    /// because it accepts the tokens of every configured provider.
    fn check_origin(&self, id_token: &str) -> Result<(), String> {
        let claims = Value::Object(IdToken::read(id_token)?.claims()?);
        let published = self.provider.last_published().ok_or(UNREACHABLE)?;
        if claims["iss"] != published.issuer {
            return Err(format!("the ID token's issuer (iss) is not {}", published.issuer));
        }
        if claims["azp"].as_str().is_some_and(|client| client != self.settings.client_id) {
            return Err("the ID token was issued to another client (azp)".to_owned());
        }
        Ok(())
    }
}

#[dyn_async]
impl LoginProvider for OpenId {
    fn id(&self) -> &str {
        &self.settings.suffix
    }

    fn label(&self) -> Option<&str> {
        let name = self.settings.display_name.as_deref().or(self.id().strip_prefix('_'));
        let published = self.provider.last_published();
        published.is_none_or(|it| it.login_endpoints.is_some()).then_some(name.unwrap_or("SSO"))
    }

    async fn sign_out_url(&self, parameters: &[(&str, &str)]) -> Result<Option<String>, String> {
        if !self.settings.signs_out {
            return Ok(None);
        }
        let published = self.provider.published().await.map_err(|_| UNREACHABLE)?;
        Ok(published.end_session_endpoint.as_ref().map(|url| self.page_url(url, parameters)))
    }

    async fn authorization_url(&self, parameters: &[(&str, &str)]) -> Result<String, String> {
        let (endpoint, _) = self.endpoints().await?;
        let mut all = vec![("scope", self.settings.scopes.as_str())];
        all.extend_from_slice(parameters);
        Ok(self.page_url(&endpoint, &all))
    }

    async fn redeem(&self, exchange: CodeExchange<'_>) -> Result<ProviderTokens, String> {
        let (_, endpoint) = self.endpoints().await?;
        let response = self.request_token(endpoint, exchange).await.map_err(|why| {
            tracing::warn!("request a token from the identity provider: {why}");
            UNREACHABLE
        })?;
        let field = |name: &str| response[name].as_str().map(str::to_owned);
        let id_token = field("id_token").ok_or_else(|| {
            format!(
                "the identity provider issued no ID token ({}); check the client's redirect URI \
                 and HOLDFAST_OPENID_CLIENT_SECRET{}",
                response["error"].as_str().unwrap_or("no reason given"),
                self.settings.suffix
            )
        })?;
        self.check_origin(&id_token)?;
        let access_token = field("access_token").filter(|_| self.settings.uses_userinfo);
        Ok(ProviderTokens { id_token, access_token })
    }
}
