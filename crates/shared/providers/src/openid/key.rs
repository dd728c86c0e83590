//! Parses a provider's public keys (RFC 7517, RFC 7518 section 6, RFC 8037), and verifies
//! signatures with them.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;

use super::p521;

/// The accepted signature algorithms. Never add `none` or an HMAC algorithm: the provider's keys
/// are public, so anyone could forge a token.
pub(super) const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];

/// The most keys that are read from a key set. Providers have two to ten, and a token without a key
/// ID is checked against each.
const KEYS_MAX: usize = 100;

/// A public key that verifies tokens.
pub(super) struct VerifyingKey {
    /// The key ID (`kid`).
    pub id: Option<String>,
    /// The only algorithm that this key may be used with, if the provider names one.
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(p521::PublicKey),
    Ed25519(Vec<u8>),
}

/// A JSON Web Key as the provider publishes it.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<serde_json::Value>,
}

/// Parses a key set. Unsupported keys are skipped, as RFC 7517 recommends.
///
/// # Errors
/// When the JSON is malformed or has no supported key.
pub(super) fn read_set(json: &[u8]) -> Result<Vec<VerifyingKey>, String> {
    let set: KeySet = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let keys =
        set.keys.into_iter().filter_map(|key| VerifyingKey::new(serde_json::from_value(key).ok()?));
    let keys: Vec<VerifyingKey> = keys.take(KEYS_MAX).collect();
    if keys.is_empty() {
        return Err(format!("it has no key for {}", ALGORITHMS.join(", ")));
    }
    Ok(keys)
}

impl VerifyingKey {
    fn new(jwk: Jwk) -> Option<Self> {
        if jwk.purpose.is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let bytes = |text: Option<String>| BASE64_URL_SAFE_NO_PAD.decode(text?).ok();
        // An uncompressed point begins with the byte 4 (SEC 1, section 2.3.3).
        let point = |x, y| Some([vec![4], bytes(x)?, bytes(y)?].concat());
        let material = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
            ("RSA", _) => {
                Material::Rsa(RsaPublicKeyComponents { n: bytes(jwk.n)?, e: bytes(jwk.e)? })
            }
            ("EC", Some("P-256")) => Material::P256(point(jwk.x, jwk.y)?),
            ("EC", Some("P-384")) => Material::P384(point(jwk.x, jwk.y)?),
            ("EC", Some("P-521")) => {
                Material::P521(p521::PublicKey::new(&bytes(jwk.x)?, &bytes(jwk.y)?)?)
            }
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes(jwk.x)?),
            _ => return None,
        };
        Some(Self { id: jwk.kid, algorithm: jwk.alg, material })
    }

    /// Whether `signature` is this key's signature of `message`. The token chooses `algorithm`, so
    /// this also checks that the algorithm fits the key.
    pub(crate) fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return false;
        }
        let by_point = |kind: &'static dyn VerificationAlgorithm, point: &[u8]| {
            UnparsedPublicKey::new(kind, point).verify(message, signature).is_ok()
        };
        let by_rsa = |kind: &RsaParameters, key: &RsaPublicKeyComponents<Vec<u8>>| {
            key.verify(kind, message, signature).is_ok()
        };
        match (&self.material, algorithm) {
            (Material::Rsa(key), "RS256") => by_rsa(&RSA_PKCS1_2048_8192_SHA256, key),
            (Material::Rsa(key), "RS384") => by_rsa(&RSA_PKCS1_2048_8192_SHA384, key),
            (Material::Rsa(key), "RS512") => by_rsa(&RSA_PKCS1_2048_8192_SHA512, key),
            (Material::Rsa(key), "PS256") => by_rsa(&RSA_PSS_2048_8192_SHA256, key),
            (Material::Rsa(key), "PS384") => by_rsa(&RSA_PSS_2048_8192_SHA384, key),
            (Material::Rsa(key), "PS512") => by_rsa(&RSA_PSS_2048_8192_SHA512, key),
            (Material::P256(key), "ES256") => by_point(&ECDSA_P256_SHA256_FIXED, key),
            (Material::P384(key), "ES384") => by_point(&ECDSA_P384_SHA384_FIXED, key),
            (Material::P521(key), "ES512") => key.verifies(message, signature),
            (Material::Ed25519(key), "EdDSA") => by_point(&ED25519, key),
            _ => false,
        }
    }
}
