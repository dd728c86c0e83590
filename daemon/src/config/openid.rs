//! The OpenID Connect providers. As in MinIO, one provider can use the plain variable names. Every
//! other provider appends its name as a suffix, such as `_PODS`.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::PathBuf,
};

use holdfast_node::failure::FatalError;
use holdfast_providers::openid::OpenIdSettings;
use holdfast_services::NodeSecret;
use http::Uri;

use super::web_url::web_url;

const CONFIG_URL: &str = "HOLDFAST_OPENID_CONFIG_URL";
const CLIENT_ID: &str = "HOLDFAST_OPENID_CLIENT_ID";
pub(super) const CLIENT_SECRET: &str = "HOLDFAST_OPENID_CLIENT_SECRET";
const CLAIM_NAME: &str = "HOLDFAST_OPENID_CLAIM_NAME";
const CLAIM_USERINFO: &str = "HOLDFAST_OPENID_CLAIM_USERINFO";
const ROLE_POLICY: &str = "HOLDFAST_OPENID_ROLE_POLICY";
const SUBJECT_POLICIES: &str = "HOLDFAST_OPENID_SUBJECT_POLICIES";
const SERVICE_ACCOUNT_DIR: &str = "HOLDFAST_OPENID_SERVICE_ACCOUNT_DIR";
const SCOPES: &str = "HOLDFAST_OPENID_SCOPES";
const DISPLAY_NAME: &str = "HOLDFAST_OPENID_DISPLAY_NAME";
const SIGN_OUT: &str = "HOLDFAST_OPENID_SIGN_OUT";

/// The default claim that names a user's policies, as in MinIO.
const CLAIM_NAME_DEFAULT: &str = "policy";

const SCOPES_DEFAULT: &str = "openid profile email";

/// Reads the settings of all providers.
///
/// # Errors
/// [`FatalError`] for an invalid value, a URL without a client ID or the reverse, and providers
/// whose tokens cannot be told apart.
pub(super) fn read_all(
    variables: &HashMap<String, String>,
) -> Result<Vec<OpenIdSettings>, FatalError> {
    let mut all: Vec<OpenIdSettings> = Vec::new();
    for suffix in suffixes(variables) {
        let next = read_provider(variables, suffix)?;
        let is_same = |it: &&OpenIdSettings| it.url == next.url && it.client_id == next.client_id;
        if let Some(first) = all.iter().find(is_same) {
            return Err(FatalError::new(
                format!(
                    "invalid settings: {CLIENT_ID}{} and {CLIENT_ID}{} name the same client of \
                     the same provider",
                    first.suffix, next.suffix
                ),
                "register a second client at the provider, or remove one set of variables",
            ));
        }
        all.push(next);
    }
    Ok(all)
}

fn read_provider(
    variables: &HashMap<String, String>,
    suffix: String,
) -> Result<OpenIdSettings, FatalError> {
    let env = |name: &str| {
        variables.get(&format!("{name}{suffix}")).filter(|text| !text.trim().is_empty())
    };
    let switch = |name: &str, default: bool| {
        env(name).map_or(Ok(default), |word| parse_switch(&format!("{name}{suffix}"), word))
    };
    let (url, client_id) = env(CONFIG_URL).zip(env(CLIENT_ID)).ok_or_else(|| {
        FatalError::new(
            format!(
                "invalid settings: an identity provider needs both {CONFIG_URL}{suffix} and \
                 {CLIENT_ID}{suffix}"
            ),
            "set both, or neither",
        )
    })?;
    let scopes = env(SCOPES).map_or(SCOPES_DEFAULT, String::as_str).split([',', ' ']);
    let scopes = scopes.filter(|scope| !scope.is_empty() && *scope != "openid");
    let url = parse_url(url, &suffix)?;
    let service_account_dir = env(SERVICE_ACCOUNT_DIR).map(PathBuf::from);
    if service_account_dir.is_some() && url.scheme_str() != Some("https") {
        return Err(FatalError::new(
            format!(
                "invalid settings: the token in {SERVICE_ACCOUNT_DIR}{suffix} would be sent \
                 without TLS"
            ),
            format!("use the API server's https:// URL in {CONFIG_URL}{suffix}"),
        ));
    }
    let subjects = env(SUBJECT_POLICIES).map_or("", String::as_str);
    Ok(OpenIdSettings {
        url,
        service_account_dir,
        client_id: client_id.clone(),
        client_secret: env(CLIENT_SECRET).cloned().map(NodeSecret),
        claim_name: env(CLAIM_NAME).map_or(CLAIM_NAME_DEFAULT, String::as_str).to_owned(),
        uses_userinfo: switch(CLAIM_USERINFO, false)?,
        role_policy: env(ROLE_POLICY).cloned(),
        subject_policies: parse_subjects(subjects, &suffix)?,
        scopes: std::iter::once("openid").chain(scopes).collect::<Vec<_>>().join(" "),
        display_name: env(DISPLAY_NAME).cloned(),
        signs_out: switch(SIGN_OUT, true)?,
        suffix,
    })
}

/// The suffix of each provider that has a URL or a client ID.
pub(super) fn suffixes(variables: &HashMap<String, String>) -> BTreeSet<String> {
    suffixes_of(variables, [CONFIG_URL, CLIENT_ID])
}

/// The suffixes with which any of `names` is set. `_FILE` is not the name of a provider.
pub(super) fn suffixes_of(
    variables: &HashMap<String, String>,
    names: [&str; 2],
) -> BTreeSet<String> {
    let set = variables.iter().filter(|(_, value)| !value.trim().is_empty());
    set.filter_map(|(variable, _)| names.iter().find_map(|name| variable.strip_prefix(name)))
        .filter(|rest| rest.is_empty() || (rest.starts_with('_') && !rest.ends_with("_FILE")))
        .map(str::to_owned)
        .collect()
}

/// The settings by their variable names, without secrets.
pub(super) fn redacted(providers: &[OpenIdSettings]) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for provider in providers {
        let account = provider.service_account_dir.as_ref();
        let subjects = provider.subject_policies.iter();
        let subjects: Vec<_> =
            subjects.map(|(name, policies)| format!("{name}={policies}")).collect();
        for (name, value) in [
            (CONFIG_URL, Some(provider.url.to_string())),
            (CLIENT_ID, Some(provider.client_id.clone())),
            (CLAIM_NAME, Some(provider.claim_name.clone())),
            (CLAIM_USERINFO, provider.uses_userinfo.then(|| "on".to_owned())),
            (ROLE_POLICY, provider.role_policy.clone()),
            (SUBJECT_POLICIES, (!subjects.is_empty()).then(|| subjects.join(" "))),
            (SERVICE_ACCOUNT_DIR, account.map(|dir| dir.display().to_string())),
            (SCOPES, Some(provider.scopes.clone()).filter(|it| it != SCOPES_DEFAULT)),
            (DISPLAY_NAME, provider.display_name.clone()),
            (SIGN_OUT, (!provider.signs_out).then(|| "off".to_owned())),
        ] {
            all.extend(value.map(|value| (format!("{name}{}", provider.suffix), value)));
        }
    }
    all
}

/// The settings that decide which tokens are accepted and what they grant, each with its values for
/// all providers. Nodes compare these values. If there is only the unnamed provider, the values are
/// the same as in earlier releases.
pub(super) fn shared(providers: &[OpenIdSettings]) -> [(&'static str, String); 6] {
    let all = redacted(providers);
    let names = [CONFIG_URL, CLIENT_ID, CLAIM_NAME, CLAIM_USERINFO, ROLE_POLICY, SUBJECT_POLICIES];
    names.map(|setting| {
        let values = all
            .iter()
            .filter_map(|(name, value)| Some(format!("{}{value}", name.strip_prefix(setting)?)));
        (setting, values.collect::<Vec<_>>().join("\n"))
    })
}

fn parse_subjects(text: &str, suffix: &str) -> Result<Vec<(String, String)>, FatalError> {
    let is_valid = |(subject, policies): &(&str, &str)| {
        !subject.is_empty()
            && !subject.strip_suffix('*').unwrap_or(subject).contains('*')
            && !policies.split(',').any(|name| name.is_empty() || name.contains('='))
    };
    let parse = |entry: &str| match entry.split_once('=').filter(is_valid) {
        Some((subject, policies)) => Ok((subject.to_owned(), policies.to_owned())),
        None => Err(FatalError::new(
            format!("invalid settings: {SUBJECT_POLICIES}{suffix} has the invalid entry {entry}"),
            "write SUBJECT=POLICY,POLICY with spaces between entries; `*` can only end a subject",
        )),
    };
    text.split_whitespace().map(parse).collect()
}

fn parse_url(text: &str, suffix: &str) -> Result<Uri, FatalError> {
    web_url(text).ok_or_else(|| {
        FatalError::new(
            format!(
                "invalid settings: {CONFIG_URL}{suffix} is not the URL of a discovery document"
            ),
            "write https://HOST/.well-known/openid-configuration, as the provider's manual names it",
        )
    })
}

pub(super) fn parse_switch(name: &str, word: &str) -> Result<bool, FatalError> {
    match word.trim().to_ascii_lowercase().as_str() {
        "on" | "true" | "1" | "t" | "enabled" => Ok(true),
        "off" | "false" | "0" | "f" | "disabled" => Ok(false),
        _ => Err(FatalError::new(format!("invalid settings: {name} is {word}"), "write on or off")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &'static str)]) -> Result<Option<OpenIdSettings>, FatalError> {
        let owned = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        read_all(&owned.collect()).map(|mut all| all.pop())
    }

    const URL: (&str, &str) =
        ("HOLDFAST_OPENID_CONFIG_URL", "https://idp.example/.well-known/openid-configuration");
    const CLIENT: (&str, &str) = ("HOLDFAST_OPENID_CLIENT_ID", "store");
    const CLAIM: (&str, &str) = ("HOLDFAST_OPENID_CLAIM_NAME", "roles");

    /// A provider needs both a valid URL and a client ID, and errors show no password.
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
