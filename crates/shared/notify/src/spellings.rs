//! Normalizes the values of settings. MinIO accepts several spellings of some values, and Holdfast
//! stores only one.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{AsciiSet, percent_decode_str, utf8_percent_encode};

/// The printable ASCII characters that a request's path and query cannot have.
const ESCAPED: &AsciiSet = &AsciiSet::EMPTY.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

pub(crate) fn normalize(mut settings: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut credentials = None;
    for (key, value) in &mut settings {
        match key.as_str() {
            "endpoint" => (*value, credentials) = split_url(value.trim()),
            "brokers" | "address" => *value = value.trim_matches([',', ' ']).to_owned(),
            "sasl_mechanism" => *value = value.to_ascii_lowercase().replace("scram-sha-", "sha"),
            _ => {}
        }
    }
    // The URL's credentials become `auth_token`, so they are never shown or sent to another
    // address.
    if let Some(credentials) = credentials
        && settings.get("auth_token").is_none_or(String::is_empty)
    {
        settings.insert("auth_token".to_owned(), credentials);
    }
    settings
}

/// Returns the escaped URL without its credentials, and the credentials as an `Authorization`
/// header value.
fn split_url(url: &str) -> (String, Option<String>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.to_owned(), None) };
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let header = (!user.is_empty()).then(|| {
        let mut pair: Vec<u8> = percent_decode_str(user).collect();
        pair.extend((!user.contains(':')).then_some(b':'));
        format!("Basic {}", STANDARD.encode(pair))
    });
    (format!("{scheme}://{host}{}", utf8_percent_encode(path, ESCAPED)), header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_spellings_become_the_stored_one() {
        for (key, given, stored, token) in [
            ("endpoint", "http://u:p%40@h/a b@é", "http://h/a%20b@%C3%A9", "Basic dTpwQA=="),
            ("endpoint", "https://u@h?a=%20", "https://h?a=%20", "Basic dTo="),
            ("sasl_mechanism", "PLAIN", "plain", ""),
            ("sasl_mechanism", "SCRAM-SHA-512", "sha512", ""),
            ("brokers", "a:1,b:2,", "a:1,b:2", ""),
        ] {
            let settings = normalize([(key.into(), given.into())].into());
            assert_eq!(settings[key], stored);
            assert_eq!(settings.get("auth_token").map_or("", String::as_str), token);
            assert_eq!(normalize(settings.clone()), settings);
        }
    }
}
