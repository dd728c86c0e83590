//! Parses a JSON Web Token, `HEADER.CLAIMS.SIGNATURE` with each part in Base64, and checks its
//! signature (RFC 7515, section 7.1; RFC 7519).

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::key::{ALGORITHMS, VerifyingKey};

/// Enough for 200 groups with long LDAP names, and less than the body of an STS request.
const TOKEN_BYTES_MAX: usize = 56_000;

/// A token whose signature was not checked yet.
pub(super) struct IdToken<'t> {
    header: JoseHeader,
    /// The signed text: the header and the claims, as they were received.
    signed: &'t str,
    claims: &'t str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct JoseHeader {
    alg: String,
    kid: Option<String>,
    /// Extensions that a verifier must understand. None is supported, so such a token is rejected.
    crit: Option<Value>,
}

/// The result of checking a token's signature against a provider's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SignatureCheck {
    /// One of the keys verifies the signature.
    Right,
    /// The token names one of the keys, which does not verify the signature.
    Wrong,
    /// No key verifies the signature, and the token names none of them.
    OfUnknownKey,
}

impl<'t> IdToken<'t> {
    /// Splits a token into its parts, and decodes the header and the signature.
    ///
    /// # Errors
    /// When the token is too long, is malformed, or uses an unsupported algorithm or extension.
    pub fn read(text: &'t str) -> Result<Self, String> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(format!("the token has more than {TOKEN_BYTES_MAX} bytes"));
        }
        let parts = text.rsplit_once('.').and_then(|(signed, signature)| {
            let (header, claims) = signed.split_once('.')?;
            (!claims.contains('.')).then_some((signed, header, claims, signature))
        });
        let (signed, header, claims, signature) =
            parts.ok_or("the token is not a JSON Web Token with three parts")?;
        let header: JoseHeader = decode(header, "header")?;
        if !ALGORITHMS.contains(&header.alg.as_str()) {
            let known = ALGORITHMS.join(", ");
            return Err(format!("the token is signed by {:?}; use one of {known}", header.alg));
        }
        if header.crit.is_some() {
            return Err("the token requires unsupported extensions (crit)".to_owned());
        }
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature);
        let signature = signature.map_err(|_| "the token's signature is not valid Base64")?;
        Ok(Self { header, signed, claims, signature })
    }

    /// Checks the signature against the key that the token names, and any key without an ID. A
    /// token that names no key is checked against all of them.
    pub fn check(&self, keys: &[VerifyingKey]) -> SignatureCheck {
        let named = |key: &VerifyingKey| key.id.is_some() && key.id == self.header.kid;
        let fits =
            |key: &&VerifyingKey| named(key) || key.id.is_none() || self.header.kid.is_none();
        let message = self.signed.as_bytes();
        let has_signed =
            |key: &VerifyingKey| key.has_signed(&self.header.alg, message, &self.signature);
        if keys.iter().filter(fits).any(has_signed) {
            SignatureCheck::Right
        } else if keys.iter().any(named) {
            SignatureCheck::Wrong
        } else {
            SignatureCheck::OfUnknownKey
        }
    }

    /// Decodes the claims. They can be trusted only if [`Self::check`] has verified the signature.
    ///
    /// # Errors
    /// When the payload is not a JSON object in Base64.
    pub fn claims(&self) -> Result<Map<String, Value>, String> {
        decode(self.claims, "payload")
    }
}

fn decode<T: DeserializeOwned>(part: &str, name: &str) -> Result<T, String> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part).ok();
    let read = json.and_then(|json| serde_json::from_slice(&json).ok());
    read.ok_or_else(|| format!("the token's {name} cannot be read"))
}
