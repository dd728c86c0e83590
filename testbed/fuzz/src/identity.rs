//! Policies, exported users, tokens and LDAP DNs. The first field is the kind of input.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use holdfast_hub_format::{HubToken, TokenScope};
use holdfast_iam::{
    Budget, ConditionFacts, Dialect, ExplainedPolicy, PermissionQuery, Policies, Policy,
    PolicyKind, Principal, decide,
    directory::{Directory, DistinguishedName, Import, SealingKeys, export_import::export},
};
use holdfast_providers::openid::fuzzing::parse_keys_and_token;
use holdfast_sigv4::token::Token;
use holdfast_types::ClusterLevel;

use crate::input::{fields, join, text_seeds};

const NOW_MICROS: u64 = 1_700_000_000_000_000;

pub(crate) fn parse(input: &[u8]) -> bool {
    let [kind, a, b, c, d] = fields(input).map(String::from_utf8_lossy);
    let jwt = || [&a, &b, &c].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.as_bytes())).join(".");
    match &*kind {
        "aws" => evaluate(Dialect::Aws, [&a, &b, &c, &d]),
        "minio" => evaluate(Dialect::Minio, [&a, &b, &c, &d]),
        "export" => import(input),
        "dn" => parse_dn(&a, &b),
        "openid" => parse_keys_and_token(d.as_bytes(), &jwt()),
        "metrics" => Token::read(&jwt()).map(|it| assert!(it.check("secret", 0).is_err())).is_ok(),
        "hub" => HubToken::parse(&a)
            .inspect(|it| assert!(!it.is_signed_with("other", TokenScope::Read)))
            .is_some(),
        _ => false,
    }
}

/// Gives every condition key the lines of this text as its values.
struct SameValues<'a>(&'a str);

impl ConditionFacts for SameValues<'_> {
    fn values(&self, _: &str) -> Option<Vec<String>> {
        (!self.0.is_empty()).then(|| self.0.lines().map(str::to_owned).collect())
    }
}

/// A policy has the same effect after it was stored and read again.
fn evaluate(dialect: Dialect, [text, action, resource, values]: [&str; 4]) -> bool {
    let facts = &SameValues(values);
    let query = PermissionQuery { principal: Principal::User("ann"), action, resource, facts };
    let effects = |policy: &Policy| {
        let policy = ExplainedPolicy { name: "policy", policy };
        let of_user = Policies { identity: &[policy], ..Policies::default() };
        let of_bucket = Policies { bucket: Some(policy), ..Policies::default() };
        [of_user, of_bucket].map(|policies| decide(&query, &policies).effect)
    };
    let strict = Policy::parse_as(dialect, text, PolicyKind::Identity)
        .or_else(|_| Policy::parse_as(dialect, text, PolicyKind::Bucket("bkt")));
    let is_valid = strict.is_ok();
    let Ok(policy) = strict.or_else(|_| Policy::imported(dialect, text)) else { return false };
    let stored = Policy::stored(&policy.as_stored().write(ClusterLevel::NEWEST))
        .expect("a stored policy is readable");
    assert_eq!(effects(&policy), effects(&stored));
    assert_eq!(policy.is_public(), stored.is_public());
    let _ = policy.narrowed();
    let _ = policy.allowed_patterns(&query, &Budget::default());
    is_valid
}

/// Imported users can be exported, stored and read again.
fn import(input: &[u8]) -> bool {
    let names = "policies users groups svcaccts user_mappings group_mappings stsuser_mappings";
    let mut import = Import { roots: vec!["minio".to_owned()], ..Import::default() };
    for (name, file) in names.split(' ').zip(&fields::<8>(input)[1..]) {
        let path = format!("iam-assets/{name}.json");
        if !file.is_empty() && import.files.read(&path, file).is_err() {
            return false;
        }
    }
    let mut directory = Directory::new(&["root"]);
    let is_imported = directory.import(&import, NOW_MICROS).is_ok();
    for (path, text) in export(&directory).write() {
        import.files.read(&path, text.as_bytes()).expect("an export is readable");
    }
    let keys = SealingKeys::of_secret(b"a cluster secret");
    let stored = directory.to_bytes(&keys, ClusterLevel::NEWEST, &mut |nonce| nonce.fill(7));
    Directory::read(&stored, &keys, &["root"]).expect("stored users are readable");
    is_imported
}

/// Normalising a DN again does not change it.
fn parse_dn(text: &str, base: &str) -> bool {
    let Some(dn) = DistinguishedName::parse(text) else { return false };
    let again = DistinguishedName::parse(dn.as_str()).expect("a normalised DN is valid");
    assert_eq!(dn.as_str(), again.as_str());
    dn.is_within(base)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = text_seeds(include_str!("../seeds/identity.txt"));
    seeds
        .push(join(&[b"hub", HubToken::issue("ann", "secret", 1000, TokenScope::Read).as_bytes()]));
    seeds
}
