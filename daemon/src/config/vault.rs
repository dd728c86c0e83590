//! The settings for the Transit engine of Vault or OpenBao.

use std::path::PathBuf;

use holdfast_node::failure::FatalError;
use holdfast_providers::vault::{VaultLogin, VaultSettings};
use holdfast_services::NodeSecret;

use super::{secrets::VAULT_TOKEN_FILE as TOKEN_FILE, web_url::web_url};

const URL: &str = "HOLDFAST_KMS_VAULT_URL";
const OLD_URL: &str = "HOLDFAST_KMS_VAULT_URL_OLD";
const ROLE_ID: &str = "HOLDFAST_KMS_VAULT_ROLE_ID";
const SECRET_ID: &str = "HOLDFAST_KMS_VAULT_SECRET_ID";
const SECRET_ID_FILE: &str = "HOLDFAST_KMS_VAULT_SECRET_ID_FILE";
const MOUNT: &str = "HOLDFAST_KMS_VAULT_MOUNT";
const NAMESPACE: &str = "HOLDFAST_KMS_VAULT_NAMESPACE";
const CA: &str = "HOLDFAST_KMS_VAULT_CA";

/// Reads the settings; `None` if there is no Vault.
pub(super) fn read<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<VaultSettings>, FatalError> {
    let (setting, url) = match (env(URL), env(OLD_URL)) {
        (Some(url), None) => (URL, url),
        (None, Some(url)) => (OLD_URL, url),
        (Some(_), Some(_)) => {
            let cause = format!("{URL} and {OLD_URL} are both set");
            return Err(invalid(cause, "unset one of them; a node uses only one Vault"));
        }
        (None, None) => {
            let others = [TOKEN_FILE, ROLE_ID, SECRET_ID, MOUNT, NAMESPACE, CA];
            return match others.into_iter().find(|name| env(name).is_some()) {
                Some(name) => {
                    Err(invalid(format!("{name} is set and {URL} is not"), "set both or neither"))
                }
                None => Ok(None),
            };
        }
    };
    if web_url(url).is_none_or(|url| url.query().is_some()) {
        let cause = format!("{setting} is not an HTTP or HTTPS URL");
        return Err(invalid(cause, "use the form https://HOST:8200"));
    }
    let login = match (env(TOKEN_FILE), env(ROLE_ID), env(SECRET_ID)) {
        (Some(file), None, None) => VaultLogin::TokenFile(file.into()),
        (None, Some(role_id), Some(secret_id)) => VaultLogin::AppRole {
            role_id: role_id.to_owned(),
            secret_id: NodeSecret(secret_id.to_owned()),
            secret_id_file: env(SECRET_ID_FILE).map(PathBuf::from),
        },
        _ => {
            let cure = format!("set either {TOKEN_FILE}, or {ROLE_ID} and {SECRET_ID}");
            return Err(invalid("Vault needs exactly one way to authenticate".into(), cure));
        }
    };
    let path = |name| env(name).map(|text| parse_path(name, text)).transpose();
    Ok(Some(VaultSettings {
        url: url.trim_end_matches('/').to_owned(),
        is_old: setting == OLD_URL,
        mount: path(MOUNT)?.unwrap_or_else(|| "transit".to_owned()),
        namespace: path(NAMESPACE)?,
        ca: env(CA).map(PathBuf::from),
        login,
    }))
}

/// The settings that are not secret, by their variable names.
pub(super) fn redacted(settings: &VaultSettings) -> [(&'static str, Option<String>); 3] {
    [
        (if settings.is_old { OLD_URL } else { URL }, Some(settings.url.clone())),
        (MOUNT, Some(settings.mount.clone())),
        (NAMESPACE, settings.namespace.clone()),
    ]
}

pub(super) const fn secret(settings: &VaultSettings) -> Option<&NodeSecret> {
    match &settings.login {
        VaultLogin::AppRole { secret_id, .. } => Some(secret_id),
        VaultLogin::TokenFile(_) => None,
    }
}

/// Checks that a path is safe to use in a URL and in a header.
fn parse_path(setting: &str, text: &str) -> Result<String, FatalError> {
    let path = text.trim_matches('/');
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if path.is_empty() || !path.bytes().all(is_plain) {
        let cure = "use letters, digits, '-', '_', '.' and '/'";
        return Err(invalid(format!("{setting} is not a Vault path"), cure));
    }
    Ok(path.to_owned())
}

fn invalid(cause: String, cure: impl Into<String>) -> FatalError {
    FatalError::new(format!("invalid settings: {cause}"), cure.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &'static str)]) -> Result<Option<VaultSettings>, FatalError> {
        super::read(|name| settings.iter().find(|(known, _)| *known == name).map(|at| at.1))
    }

    #[test]
    fn incomplete_or_ambiguous_settings_are_rejected_without_showing_secrets() {
        let url = (URL, "https://vault.example:8200/");
        let token = (TOKEN_FILE, "/run/token");
        let secret = (SECRET_ID, "sesame");
        let valid = read(&[url, (ROLE_ID, "role"), secret, (MOUNT, "/keys/")]).unwrap().unwrap();
        assert_eq!((&*valid.url, &*valid.mount), ("https://vault.example:8200", "keys"));
        assert!(!format!("{valid:?}").contains("sesame"));
        for settings in [
            vec![url],
            vec![token],
            vec![url, secret],
            vec![url, token, (ROLE_ID, "role"), secret],
            vec![url, token, (OLD_URL, "https://old.example")],
            vec![url, token, (MOUNT, "a?b")],
            vec![(URL, "https://me:sesame@vault.example"), token],
        ] {
            let failure = read(&settings).unwrap_err().to_string();
            assert!(failure.contains("VAULT") && !failure.contains("sesame"), "{failure}");
        }
    }
}
