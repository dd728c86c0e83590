//! Goal: tokens of unauthenticated clients, and keys and claims of providers that mean harm, never
//! make a reader panic, nor take much more memory than they are long; nothing is believed that no
//! key signed. Method: right ones are changed at random, by a seed, and read.
//! `HOLDFAST_FUZZ_ROUNDS=1000000` goes on for long, and `HOLDFAST_FUZZ_ONLY=claims` with these
//! alone.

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

/// Of all tests of this crate.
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
        // Whatever was read is compared with tokens of each algorithm.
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
        // Lists have a line for each value, and no value has two.
        let is_one_line = |name: &str| !judged.claims.get(name).is_some_and(|it| it.contains('\n'));
        assert!(is_one_line("jwt:sub") && is_one_line("jwt:iss"));
        true
    });
}
