//! The identity provider whose users may have temporary keys.

use http::Uri;

use super::web_url::web_url;
use crate::failure::FatalError;

/// The claim that names policies where nothing else is set, as for MinIO.
const CLAIM_NAME_DEFAULT: &str = "policy";

/// A provider, and what its tokens have to say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenIdSettings {
    /// Its discovery document.
    pub url: Uri,
    /// For whom tokens must be made.
    pub client_id: String,
    /// The claim that names policies.
    pub claim_name: String,
    /// Comma-separated policies that every token gets, in place of those in the claim.
    pub role_policy: Option<String>,
}

impl OpenIdSettings {
    /// Reads the settings; `None` when there is no provider.
    ///
    /// # Errors
    /// [`FatalError`] for a URL that cannot be one, and for a URL or client alone: a token for anybody would do where no client
    /// is named.
    pub(super) fn read<'a>(
        env: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Option<Self>, FatalError> {
        let (url, client_id) =
            (env("HOLDFAST_OPENID_CONFIG_URL"), env("HOLDFAST_OPENID_CLIENT_ID"));
        let claim_name = env("HOLDFAST_OPENID_CLAIM_NAME").unwrap_or(CLAIM_NAME_DEFAULT);
        let role_policy = env("HOLDFAST_OPENID_ROLE_POLICY");
        let role_policy = role_policy.filter(|names| !names.trim().is_empty());
        match (url, client_id) {
            (Some(url), Some(client_id)) => Ok(Some(Self {
                url: parse_url(url)?,
                client_id: client_id.to_owned(),
                claim_name: claim_name.to_owned(),
                role_policy: role_policy.map(str::to_owned),
            })),
            (None, None) => Ok(None),
            _ => Err(FatalError::new(
                "read settings: an identity provider needs both HOLDFAST_OPENID_CONFIG_URL and \
                 HOLDFAST_OPENID_CLIENT_ID",
                "set both, or neither",
            )),
        }
    }
}

/// The settings by their names. None is a secret.
pub(super) fn redacted(openid: Option<&OpenIdSettings>) -> [(&'static str, Option<String>); 4] {
    [
        ("HOLDFAST_OPENID_CONFIG_URL", openid.map(|openid| openid.url.to_string())),
        ("HOLDFAST_OPENID_CLIENT_ID", openid.map(|openid| openid.client_id.clone())),
        ("HOLDFAST_OPENID_CLAIM_NAME", openid.map(|openid| openid.claim_name.clone())),
        ("HOLDFAST_OPENID_ROLE_POLICY", openid.and_then(|openid| openid.role_policy.clone())),
    ]
}

fn parse_url(text: &str) -> Result<Uri, FatalError> {
    web_url(text).ok_or_else(|| {
        FatalError::new(
            "read settings: HOLDFAST_OPENID_CONFIG_URL is not the URL of a discovery document",
            "write https://HOST/.well-known/openid-configuration, as the provider's manual names it",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &'static str)]) -> Result<Option<OpenIdSettings>, FatalError> {
        let value = |name: &str| settings.iter().find(|(known, _)| *known == name).map(|at| at.1);
        OpenIdSettings::read(value)
    }

    const URL: (&str, &str) =
        ("HOLDFAST_OPENID_CONFIG_URL", "https://idp.example/.well-known/openid-configuration");
    const CLIENT: (&str, &str) = ("HOLDFAST_OPENID_CLIENT_ID", "store");
    const CLAIM: (&str, &str) = ("HOLDFAST_OPENID_CLAIM_NAME", "roles");

    /// Goal: a provider is there when it was set up as a whole. Method: all settings, those that are needed, and each
    /// lack.
    #[test]
    fn a_provider_is_whole_or_none() {
        assert_eq!(read(&[]), Ok(None));
        for (settings, claim) in
            [(vec![URL, CLIENT], "policy"), (vec![URL, CLIENT, CLAIM], "roles")]
        {
            let found = read(&settings).expect("whole").expect("there");
            assert_eq!(
                (found.url.to_string().as_str(), found.client_id.as_str()),
                (URL.1, CLIENT.1)
            );
            assert_eq!(found.claim_name, claim);
        }
        for half in [vec![URL], vec![CLIENT], vec![URL, CLAIM]] {
            assert!(read(&half).is_err_and(|failure| failure.cause.contains("OPENID_CLIENT_ID")));
        }
        for odd in ["idp.example", "ftp://idp.example/", "https://me:sesame@idp.example/", "/x"] {
            let failure = read(&[(URL.0, odd), CLIENT]).expect_err(odd);
            assert!(!failure.to_string().contains("sesame"), "{failure}");
        }
    }
}
