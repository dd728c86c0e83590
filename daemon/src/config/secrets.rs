//! Parses the root credentials and the cluster secret.

use std::path::PathBuf;

use holdfast_fabric::wire::auth::SECRET_BYTES_MIN;
use holdfast_node::failure::FatalError;
use holdfast_providers::openid::OpenIdSettings;
use holdfast_services::NodeSecret;

use super::openid::CLIENT_SECRET;

/// The minimum length of a password. A shorter one can be brute-forced from one signature.
pub(crate) const PASSWORD_CHARS_MIN: usize = 8;

/// The one secret that can only be given in a file.
pub(super) const VAULT_TOKEN_FILE: &str = "HOLDFAST_KMS_VAULT_TOKEN_FILE";

/// The root user's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct RootKeys {
    /// The access key.
    pub user: String,
    /// The secret key.
    pub password: String,
}

impl std::fmt::Debug for RootKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RootKeys({}, ..)", self.user)
    }
}

/// The files with secrets that the settings name.
pub(super) fn files<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    providers: &[OpenIdSettings],
) -> Vec<PathBuf> {
    let plain = holdfast_settings::secrets().map(|it| format!("{}_FILE", it.name));
    let suffixed = providers
        .iter()
        .filter(|it| !it.suffix.is_empty())
        .map(|it| format!("{CLIENT_SECRET}{}_FILE", it.suffix));
    let paths = plain.chain(suffixed).filter_map(|variable| env(&variable));
    paths.chain(env(VAULT_TOKEN_FILE)).map(PathBuf::from).collect()
}

/// Returns the root credentials, or `None` if neither key is set.
///
/// # Errors
/// [`FatalError`] when only one key is set, or a key is invalid.
pub(super) fn root_keys(
    user: Option<&str>,
    password: Option<&str>,
) -> Result<Option<RootKeys>, FatalError> {
    let (user, password) = match (user, password) {
        (None, None) => return Ok(None),
        (Some(user), Some(password)) => (user, password),
        _ => {
            return Err(FatalError::new(
                "invalid settings: only one of HOLDFAST_ROOT_USER and HOLDFAST_ROOT_PASSWORD is \
                 set",
                "set both",
            ));
        }
    };
    if password.chars().count() < PASSWORD_CHARS_MIN {
        return Err(FatalError::new(
            format!(
                "invalid settings: HOLDFAST_ROOT_PASSWORD is shorter than {PASSWORD_CHARS_MIN} \
                 characters"
            ),
            format!("choose one of at least {PASSWORD_CHARS_MIN} characters"),
        ));
    }
    let in_signatures = |c: char| c.is_ascii_graphic() && c != '/' && c != ',' && c != '=';
    if user.len() < 3 || !user.chars().all(in_signatures) {
        return Err(FatalError::new(
            "invalid settings: HOLDFAST_ROOT_USER is not a valid access key",
            "use at least 3 letters, digits or symbols, without spaces, '/', ',' or '='",
        ));
    }
    Ok(Some(RootKeys { user: user.to_owned(), password: password.to_owned() }))
}

/// Reads the current or the old cluster secret from the setting `name`.
///
/// # Errors
/// [`FatalError`] when it is too short.
pub(super) fn cluster_secret<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    name: &str,
) -> Result<Option<NodeSecret>, FatalError> {
    match env(name) {
        Some(text) if text.len() < SECRET_BYTES_MIN => Err(FatalError::new(
            format!("invalid settings: {name} is shorter than {SECRET_BYTES_MIN} bytes"),
            "use a random string, for example from `openssl rand -hex 32`",
        )),
        text => Ok(text.map(|text| NodeSecret(text.to_owned()))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::config::openid::read_all;

    /// The warning about world-readable secrets once missed the providers that have a suffix.
    #[test]
    fn secret_files_include_those_of_every_openid_provider() {
        let url = "https://sso.example/.well-known/openid-configuration";
        let settings = [
            ("CONFIG_URL", url),
            ("CLIENT_ID", "staff"),
            ("CLIENT_SECRET_FILE", "/staff"),
            ("CONFIG_URL_GUESTS", url),
            ("CLIENT_ID_GUESTS", "guests"),
            ("CLIENT_SECRET_GUESTS_FILE", "/guests"),
        ];
        let variables = HashMap::from(
            settings.map(|(name, value)| (format!("HOLDFAST_OPENID_{name}"), value.to_owned())),
        );
        let providers = read_all(&variables).expect("the settings are valid");
        let found = files(|name| variables.get(name).map(String::as_str), &providers);
        assert_eq!(found, ["/staff", "/guests"].map(PathBuf::from));
    }
}
