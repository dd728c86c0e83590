//! A token as it comes: `HEADER.CLAIMS.SIGNATURE`, each in Base64 (RFC 7515, section 7.1; RFC 7519).

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::key::{ALGORITHMS, VerifyingKey};

/// Enough for 200 groups with long LDAP names, and less than the body of an STS request.
const TOKEN_BYTES_MAX: usize = 56_000;

/// A token whose signature was not checked yet.
pub(super) struct IdToken<'t> {
    header: JoseHeader,
    /// What is signed: header and claims, as they came.
    signed: &'t str,
    claims: &'t str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct JoseHeader {
    alg: String,
    kid: Option<String>,
    /// Extensions without which a token must not be understood. There are none here.
    crit: Option<Value>,
}

/// What came of comparing a signature with keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SignatureCheck {
    /// One of them made it.
    Right,
    /// The key that the token names did not make it.
    Wrong,
    /// The token names another key, or none, and none of these made it.
    OfUnknownKey,
}

impl<'t> IdToken<'t> {
    /// Takes a token apart.
    ///
    /// # Errors
    /// Why it is none that can be verified, in words.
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

    /// Compares the signature with the keys that it may be of.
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

    /// What it says. It counts when [`Self::check`] found the signature right.
    ///
    /// # Errors
    /// When these are no claims, in words.
    pub fn claims(&self) -> Result<Map<String, Value>, String> {
        decode(self.claims, "payload")
    }
}

fn decode<T: DeserializeOwned>(part: &str, name: &str) -> Result<T, String> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part).ok();
    let read = json.and_then(|json| serde_json::from_slice(&json).ok());
    read.ok_or_else(|| format!("the token's {name} cannot be read"))
}
