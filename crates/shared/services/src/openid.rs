//! The interfaces to OpenID Connect providers: [`WebIdentity`] for STS, and [`LoginProvider`] for
//! the console. `holdfast-providers` implements them.

use std::collections::BTreeMap;

use holdfast_macros::dyn_async;

/// The verified claims of an identity provider's token.
#[derive(Debug, Clone, Default)]
pub struct WebClaims {
    /// The provider's name, which prefixes the names of its users, such as `idp.example`.
    pub provider: String,
    /// The user's ID at the provider.
    pub subject: String,
    /// The client ID that the token was issued for.
    pub audience: String,
    /// Names of the policies that the user has here.
    pub policies: Vec<String>,
    /// The values of condition keys such as `jwt:email`. A list has one line for each value.
    pub claims: BTreeMap<String, String>,
    /// When the token expires, in seconds since 1970.
    pub expires: u64,
    /// When the token was issued, in seconds since 1970; 0 if it does not say.
    pub issued: u64,
    /// Whether anyone on the internet can get a token with these policies.
    pub is_open_to_anyone: bool,
}

impl WebClaims {
    /// Marks the session of a pod or CI job. Its provider is either Kubernetes, or a provider that
    /// has no sign-in page and whose users get their policies from the settings.
    pub const WORKLOAD_CLAIM: &str = "holdfast:workload";
}

/// Why a token is rejected, with a message for its sender. The variant determines the error code,
/// which tells clients whether to retry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WebIdentityError {
    /// The token is not valid, so the client should not retry with it.
    #[error("{0}")]
    Invalid(String),
    /// The token is genuine, but gives its user no policies.
    #[error("{message}")]
    NoPolicies {
        /// `PROVIDER/SUBJECT`.
        user: String,
        /// The client ID that the token matched.
        client: String,
        /// See [`WebClaims::issued`].
        issued: u64,
        /// The cause and the fix.
        message: String,
    },
    /// The token has expired. A new one may be accepted.
    #[error("{0}")]
    Expired(String),
    /// The provider is unreachable. The same token may be accepted later.
    #[error("{0}")]
    Unreachable(String),
}

/// Verifies tokens of the identity providers that the operator trusts.
#[dyn_async]
pub trait WebIdentity: Send + Sync + 'static {
    /// The claims of a token. `access_token` is for the provider's UserInfo endpoint.
    ///
    /// # Errors
    /// When the token is rejected or cannot be verified.
    async fn verify(
        &self,
        token: &str,
        access_token: Option<&str>,
    ) -> Result<WebClaims, WebIdentityError>;
}

/// An authorization code, with the values that it was requested with.
pub struct CodeExchange<'a> {
    /// The code.
    pub code: &'a str,
    /// The PKCE code verifier.
    pub verifier: &'a str,
    /// Where the provider sent the browser.
    pub redirect_uri: &'a str,
}

/// The tokens that a provider issues for a code. They are not verified yet.
pub struct ProviderTokens {
    /// The ID token.
    pub id_token: String,
    /// The access token, if it is needed for the UserInfo endpoint.
    pub access_token: Option<String>,
}

/// An OpenID Connect provider's side of the authorization code flow.
#[dyn_async]
pub trait LoginProvider: Send + Sync + 'static {
    /// Identifies the provider on every node.
    fn id(&self) -> &str;

    /// Its name on the sign-in page; `None` if it is known to have no sign-in for people.
    fn label(&self) -> Option<&str>;

    /// The URL that ends the user's session at the provider, with `parameters` and the client id.
    /// `None` if the provider has no such page, or the settings do not ask for a sign-out there.
    ///
    /// # Errors
    /// Why the provider cannot be used.
    async fn sign_out_url(&self, parameters: &[(&str, &str)]) -> Result<Option<String>, String>;

    /// The URL of the provider's sign-in page, with `parameters`, client id and scopes.
    ///
    /// # Errors
    /// Why the provider cannot be used, in words that may be shown to an unauthenticated user.
    async fn authorization_url(&self, parameters: &[(&str, &str)]) -> Result<String, String>;

    /// Exchanges a code for tokens.
    ///
    /// # Errors
    /// Why there is no token, in words that may be shown to an unauthenticated user.
    async fn redeem(&self, exchange: CodeExchange<'_>) -> Result<ProviderTokens, String>;
}
