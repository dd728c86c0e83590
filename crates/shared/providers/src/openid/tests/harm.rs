//! Malformed tokens, keys and claims must not make a parser panic or allocate much more than their
//! length, and nothing unsigned may be accepted. Valid inputs are mutated with a fixed seed. Set
//! `HOLDFAST_FUZZ_ROUNDS=1000000` for a long run, and `HOLDFAST_FUZZ_ONLY=claims` to limit that to
//! one parser.

use holdfast_types::mutant::{CountingAllocator, fuzz_parser};
use serde_json::json;

use super::{
    NOW,
    signers::{Signer, signers},
};
use crate::openid::{
    claims::{self, ExpectedClaims},
    key,
    token::{IdToken, SignatureCheck},
};

/// The allocator for all tests of this crate.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const ISSUER: &str = "https://idp.example";

fn claims_of(audience: serde_json::Value) -> serde_json::Value {
    json!({
        "iss": ISSUER, "aud": audience, "azp": "store", "sub": "ann", "exp": NOW + 300, "iat": NOW, "nbf": NOW as f64 - 0.5,
        "policy": "readonly,own", "groups": ["dev", "ops"], "name": "Ann\u{e9}\n",
    })
}

#[test]
fn tokens() {
    let all = signers();
    let published: Vec<_> = all.iter().map(|signer| &signer.published).collect();
    let keys = key::read_set(json!({"keys": published}).to_string().as_bytes()).expect("keys");
    let token = |signer: &Signer| signer.token(&claims_of(json!("store")));
    let tokens: Vec<Vec<u8>> = all.iter().map(|signer| token(signer).into_bytes()).collect();
    fuzz_parser("web tokens", 2_000, &tokens, |bytes| {
        let Ok(text) = std::str::from_utf8(bytes) else { return false };
        let Ok(token) = IdToken::read(text) else { return false };
        let is_right = token.check(&keys) == SignatureCheck::Right;
        assert!(!is_right || tokens.iter().any(|right| right == bytes), "it was forged");
        token.claims().is_ok() && is_right
    });
}

#[test]
fn sets_of_keys() {
    let all = signers();
    let each = all.iter().map(|signer| json!({"keys": [signer.published]}).to_string());
    let each: Vec<Vec<u8>> = each.map(String::into_bytes).collect();
    let signed: Vec<String> = all.iter().map(|signer| signer.token(&json!({}))).collect();
    fuzz_parser("keys", 2_000, &each, |bytes| {
        let Ok(keys) = key::read_set(bytes) else { return false };
        // Every key that was parsed is tried with tokens of each algorithm.
        let tokens = signed.iter().map(|token| IdToken::read(token).expect("a token"));
        tokens.filter(|token| token.check(&keys) == SignatureCheck::Right).count() == 1
    });
}

#[test]
fn what_tokens_say() {
    let samples = [json!("store"), json!(["other", "store"])].map(claims_of);
    let samples = samples.map(|claims| claims.to_string().into_bytes());
    let expected = ExpectedClaims {
        issuer: ISSUER,
        client_id: "store",
        claim_name: "policy",
        role_policy: None,
        now: NOW,
    };
    fuzz_parser("claims", 5_000, &samples, |bytes| {
        let Ok(said) = serde_json::from_slice(bytes) else { return false };
        let Ok(judged) = claims::judge(&said, &expected) else { return false };
        assert!(judged.expires + 60 > NOW && !judged.subject.is_empty());
        assert!(!judged.policies.is_empty() && judged.policies.iter().all(|name| !name.is_empty()));
        // A list has one line for each value, and no value spans two lines.
        let is_one_line = |name: &str| !judged.claims.get(name).is_some_and(|it| it.contains('\n'));
        assert!(is_one_line("jwt:sub") && is_one_line("jwt:iss"));
        true
    });
}
