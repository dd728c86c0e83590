//! The settings of an OpenID Connect provider.

use std::path::PathBuf;

use holdfast_services::NodeSecret;
use http::Uri;

/// A provider, and the requirements for its tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenIdSettings {
    /// The suffix of its environment variables: empty, or `_` and its name.
    pub suffix: String,
    /// The URL of its discovery document.
    pub url: Uri,
    /// The client that tokens must be issued for.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<NodeSecret>,
    /// The claim that names policies.
    pub claim_name: String,
    /// Whether the provider's UserInfo endpoint adds claims to those of a token.
    pub uses_userinfo: bool,
    /// Comma-separated policies that every token gets, in place of those in the claim.
    pub role_policy: Option<String>,
    /// Subjects, or prefixes that end in `*`, each with comma-separated policies.
    pub subject_policies: Vec<(String, String)>,
    /// The directory with `token` and `ca.crt`, if the provider is a Kubernetes API server.
    pub service_account_dir: Option<PathBuf>,
    /// The scopes that the console requests, with spaces between them.
    pub scopes: String,
    /// Its name on the console's sign-in page.
    pub display_name: Option<String>,
    /// Whether signing out of the console also signs out at the provider.
    pub signs_out: bool,
}

impl OpenIdSettings {
    /// The subject policies, followed by the role policy as an entry for the subject `*`. Empty if
    /// policies come from a claim instead.
    pub(crate) fn assigned_policies(&self) -> Vec<(String, String)> {
        let role = self.role_policy.clone().map(|policies| ("*".to_owned(), policies));
        self.subject_policies.iter().cloned().chain(role).collect()
    }
}
