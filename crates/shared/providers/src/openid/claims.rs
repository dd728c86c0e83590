//! Validates the issuer, client and times in a token's claims (OpenID Connect Core 1.0, section
//! 3.1.3.7), and extracts the user and their policies.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_services::openid::{WebClaims, WebIdentityError};
use serde_json::{Map, Value};

/// The tolerated clock skew between the provider and this node.
const LEEWAY_SECONDS: u64 = 60;

/// The end of the year 9999. A later time is rejected as malformed.
const TIME_MAX: f64 = 253_402_300_799.0;

/// The longest name of a user (OpenID Connect Core 1.0, section 2, `sub`).
const SUBJECT_CHARS_MAX: usize = 255;

/// The claims that policies can use as condition keys, such as `jwt:email`. Others are dropped,
/// because they would only make each request of a session longer.
const CONDITIONS: [&str; 22] = [
    "address",
    "aud",
    "birthdate",
    "client_id",
    "email",
    "family_name",
    "gender",
    "given_name",
    "groups",
    "iss",
    "jti",
    "middle_name",
    "name",
    "nickname",
    "phone_number",
    "picture",
    "preferred_username",
    "profile",
    "scope",
    "sub",
    "upn",
    "website",
];

/// The requirements for a token's claims.
pub(super) struct ExpectedClaims<'e> {
    /// The required issuer.
    pub issuer: &'e str,
    /// The client that the token must be issued for.
    pub client_id: &'e str,
    /// The claim that names policies.
    pub claim_name: &'e str,
    /// Comma-separated policies that the settings give this token, in place of the claim.
    pub role_policy: Option<&'e str>,
    /// The current time in Unix seconds.
    pub now: u64,
}

/// Validates the claims of a token whose signature has been verified.
///
/// # Errors
/// When the token is invalid or has expired, or yields no policies.
pub(super) fn judge(
    claims: &Map<String, Value>,
    expected: &ExpectedClaims<'_>,
) -> Result<WebClaims, WebIdentityError> {
    let ExpectedClaims { issuer, client_id, claim_name, role_policy, .. } = *expected;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let expires = check_validity(claims, expected)?;
    let subject = text("sub").filter(|name| is_name(name));
    let subject = subject.ok_or_else(|| refused("it names no user (sub)"))?;
    let policies = match role_policy {
        Some(names) => policies(&Value::from(names)),
        None => claims.get(claim_name).map(policies).unwrap_or_default(),
    };
    let (_, provider) = issuer.split_once("://").unwrap_or(("", issuer));
    let provider = provider.trim_end_matches('/').to_owned();
    let issued = ["iat", "nbf"].into_iter().find_map(|name| claims.get(name)?.as_f64());
    let issued = issued.unwrap_or_default() as u64;
    if policies.is_empty() {
        let message = if role_policy.is_some() {
            format!("{subject} has no policies; add it to HOLDFAST_OPENID_SUBJECT_POLICIES")
        } else {
            format!(
                "the token is invalid: it names no policies; have the provider list them in the \
                 claim {claim_name:?}, or set HOLDFAST_OPENID_CLAIM_USERINFO or \
                 HOLDFAST_OPENID_ROLE_POLICY"
            )
        };
        return Err(WebIdentityError::NoPolicies {
            user: format!("{provider}/{subject}"),
            client: client_id.to_owned(),
            issued,
            message,
        });
    }
    Ok(WebClaims {
        provider,
        subject: subject.to_owned(),
        audience: client_id.to_owned(),
        policies,
        claims: conditions(claims),
        expires,
        issued,
        is_open_to_anyone: false,
    })
}

/// Checks the issuer, the client and the times, and returns when the token expires.
pub(super) fn check_validity(
    claims: &Map<String, Value>,
    expected: &ExpectedClaims<'_>,
) -> Result<u64, WebIdentityError> {
    let ExpectedClaims { issuer, client_id, now, .. } = *expected;
    if claims.get("iss").and_then(Value::as_str) != Some(issuer) {
        return Err(refused(format!("its issuer (iss) is not {issuer}")));
    }
    if ClientMatch::of(claims, client_id) == ClientMatch::None {
        return Err(refused(format!(
            "it is not for {client_id} (aud), and was not issued to that client (azp)"
        )));
    }
    check_times(claims, now)
}

/// Where a token names a client, from the weakest match to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClientMatch {
    None,
    /// Only in `azp`, as in Keycloak's access tokens, whose audience is `account`.
    AuthorizedParty,
    Audience,
    Both,
}

impl ClientMatch {
    pub(super) fn of(claims: &Map<String, Value>, client_id: &str) -> Self {
        let names =
            |claim: &str| claims.get(claim).is_some_and(|it| texts(it).contains(&client_id));
        match (names("aud"), names("azp")) {
            (false, false) => Self::None,
            (false, true) => Self::AuthorizedParty,
            (true, false) => Self::Audience,
            (true, true) => Self::Both,
        }
    }
}

/// Checks that the token is valid at `now`, and returns when it expires.
fn check_times(claims: &Map<String, Value>, now: u64) -> Result<u64, WebIdentityError> {
    let time = |name: &str| {
        let Some(value) = claims.get(name) else { return Ok(None) };
        let seconds = value.as_f64().filter(|seconds| (0.0..=TIME_MAX).contains(seconds));
        let seconds = seconds.map(|seconds| seconds as u64);
        seconds.map(Some).ok_or_else(|| refused(format!("its {name} is not a time")))
    };
    let expires = time("exp")?.ok_or_else(|| refused("it has no expiry time (exp)"))?;
    if now >= expires + LEEWAY_SECONDS {
        return Err(WebIdentityError::Expired("the token has expired".to_owned()));
    }
    for name in ["nbf", "iat"] {
        if time(name)?.is_some_and(|begins| begins > now + LEEWAY_SECONDS) {
            return Err(refused(format!(
                "it is not valid yet ({name}); check the clocks of the provider and the node"
            )));
        }
    }
    Ok(expires)
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text.chars().count() <= SUBJECT_CHARS_MAX
        && !text.chars().any(char::is_control)
}

/// A string, or the strings in an array.
fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(all) => all.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect(),
    }
}

/// The policy names in a comma-separated string, or in an array of such strings.
fn policies(value: &Value) -> Vec<String> {
    let names = texts(value).into_iter().flat_map(|text| text.split(',')).map(str::trim);
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    names.into_iter().map(str::to_owned).collect()
}

/// The values of the condition keys. An array's values are joined with newlines, so control
/// characters in a value become spaces.
fn conditions(claims: &Map<String, Value>) -> BTreeMap<String, String> {
    let known = CONDITIONS.into_iter().filter_map(|name| {
        let values = texts(claims.get(name)?).into_iter();
        let lines: Vec<String> = values.map(|text| text.replace(char::is_control, " ")).collect();
        let text = lines.join("\n");
        (!text.is_empty()).then(|| (format!("jwt:{name}"), text))
    });
    known.collect()
}

fn refused(why: impl std::fmt::Display) -> WebIdentityError {
    WebIdentityError::Invalid(format!("the token is invalid: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    /// Validates a good token's claims after applying `changes`, in which `null` removes a claim.
    fn judged(changes: Value) -> Result<WebClaims, WebIdentityError> {
        let mut claims = json!({
            "iss": "https://idp.example/", "aud": "store", "sub": "ann", "exp": NOW + 300, "policy": "readonly",
        });
        let claims = claims.as_object_mut().expect("an object");
        for (name, value) in changes.as_object().expect("an object") {
            claims.insert(name.clone(), value.clone());
        }
        claims.retain(|_, value| !value.is_null());
        let (issuer, client_id) = ("https://idp.example/", "store");
        let claim_name = "policy";
        judge(
            claims,
            &ExpectedClaims { issuer, client_id, claim_name, role_policy: None, now: NOW },
        )
    }

    /// A token needs the right issuer and audience, a subject, and valid times. Each claim is
    /// tested in its different forms and on both sides of its limits.
    #[test]
    fn tokens_are_for_this_store_and_for_now() {
        for good in [
            json!({}),
            json!({"aud": ["other", "store"], "azp": "web"}),
            json!({"aud": null, "azp": "store"}),
            json!({"aud": ["account"], "azp": "store"}),
            json!({"exp": NOW - 59}),
            json!({"exp": NOW as f64 + 0.5, "nbf": NOW + 60, "iat": NOW + 60}),
        ] {
            assert!(judged(good.clone()).is_ok(), "{good}");
        }
        for (bad, why) in [
            (json!({"iss": "https://idp.example"}), "(iss)"),
            (json!({"iss": null}), "(iss)"),
            (json!({"aud": "stores"}), "(aud)"),
            (json!({"aud": ["account"], "azp": "web"}), "(aud)"),
            (json!({"aud": {"store": "store"}}), "(aud)"),
            (json!({"aud": null}), "(azp)"),
            (json!({"exp": null}), "(exp)"),
            (json!({"exp": "never"}), "exp is not a time"),
            (json!({"exp": 1e30}), "exp is not a time"),
            (json!({"nbf": "1"}), "nbf is not a time"),
            (json!({"nbf": NOW + 61}), "(nbf)"),
            (json!({"iat": NOW + 61}), "(iat)"),
            (json!({"sub": ""}), "(sub)"),
            (json!({"sub": "a\nb"}), "(sub)"),
            (json!({"sub": "a".repeat(256)}), "(sub)"),
        ] {
            let refused = judged(bad.clone()).expect_err(why);
            assert!(matches!(&refused, WebIdentityError::Invalid(text) if text.contains(why)));
        }
        let expired = judged(json!({"exp": NOW - 60})).expect_err("over");
        assert!(matches!(expired, WebIdentityError::Expired(_)));
    }

    /// The claim can list policies in a string or an array. If it lists none, the error names the
    /// claim.
    #[test]
    fn policies_come_from_the_claim() {
        let named = |value| judged(json!({"policy": value})).map(|claims| claims.policies);
        assert_eq!(named(json!("b, a,,b")).expect("a text"), ["a", "b"]);
        assert_eq!(named(json!(["a", "b,c", 7])).expect("a list"), ["a", "b", "c"]);
        for none in [json!(null), json!(" , "), json!([]), json!({"a": "b"})] {
            let refused = named(none).expect_err("no policies").to_string();
            assert!(refused.contains("claim \"policy\""), "{refused}");
        }
    }

    /// Claims become condition keys, and a line break cannot make one value look like several. A
    /// claim that no policy can name is dropped.
    #[test]
    fn claims_become_conditions() {
        let said = json!({"groups": ["dev", "ops"], "name": "Ann\nadmins", "shoe": "38"});
        let judged = judged(said).expect("good");
        assert_eq!((judged.provider.as_str(), judged.subject.as_str()), ("idp.example", "ann"));
        let claims = judged.claims;
        assert_eq!(claims["jwt:groups"], "dev\nops");
        assert_eq!(claims["jwt:name"], "Ann admins");
        assert_eq!(claims["jwt:sub"], "ann");
        assert!(!claims.contains_key("jwt:shoe"));
    }

    /// `CONDITIONS` has exactly the `jwt:` condition keys that policies can name.
    #[test]
    fn every_condition_of_policies_has_its_claim() {
        let keys = include_str!("../../../iam/src/keys.rs");
        let known = keys.split_whitespace().filter_map(|word| word.strip_prefix("jwt:"));
        assert_eq!(known.collect::<Vec<_>>(), CONDITIONS);
    }
}
