//! The entry point for `testbed/fuzz`. Release builds do not have it.

use super::{
    claims::{self, ExpectedClaims},
    key,
    token::IdToken,
};

/// Parses a key set and a token, and returns whether the claims are valid at the Unix time 1000.
/// The result of the signature check is ignored, because a fuzzer cannot sign.
pub fn parse_keys_and_token(key_set: &[u8], token: &str) -> bool {
    let (Ok(keys), Ok(token)) = (key::read_set(key_set), IdToken::read(token)) else {
        return false;
    };
    token.check(&keys);
    let expected = ExpectedClaims {
        issuer: "https://idp.test",
        client_id: "store",
        claim_name: "policy",
        role_policy: None,
        now: 1000,
    };
    token.claims().is_ok_and(|claims| claims::judge(&claims, &expected).is_ok())
}
