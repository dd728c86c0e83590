//! Bearer tokens that a client signs with its secret key, as in Prometheus scrape configurations
//! for MinIO. They are JSON Web Tokens (RFC 7519) with the algorithm HS512. The server does not
//! store them: a token is valid until its key stops being valid or its optional expiry time passes,
//! whichever comes first.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha512;

/// The longest accepted token. A normal one has about 200 bytes.
const BYTES_MAX: usize = 4096;

const ALGORITHM: &str = "HS512";

/// Why a token is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    /// The text is not a JSON Web Token that names an access key.
    #[error("the token is malformed")]
    Malformed,
    /// The token names an algorithm other than HS512. A token must not be allowed to choose how it
    /// is verified (RFC 8725, 3.1).
    #[error("the token is not signed with HS512")]
    Algorithm,
    /// The signature does not match: the token was signed with another key, or modified.
    #[error("the token is not signed with the secret key of its access key")]
    Seal,
    /// The token's expiry time has passed.
    #[error("the token has expired")]
    Expired,
}

#[derive(Serialize, Deserialize)]
struct TokenHeader<'t> {
    alg: &'t str,
    #[serde(default)]
    typ: &'t str,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sub: Option<String>,
    /// The older name of `sub`.
    #[serde(default, rename = "accessKey", skip_serializing_if = "Option::is_none")]
    access_key: Option<String>,
    /// The expiry time, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
}

/// A parsed token. Nothing in it can be trusted until [`Token::check`] succeeds.
pub struct Token<'t> {
    /// The access key that the token names.
    pub access_key: String,
    ends: Option<f64>,
    sealed: &'t str,
    seal: Vec<u8>,
}

impl<'t> Token<'t> {
    /// Parses a token without verifying it.
    ///
    /// # Errors
    /// [`TokenError::Malformed`], [`TokenError::Algorithm`].
    pub fn read(text: &'t str) -> Result<Self, TokenError> {
        let parts = text.rsplit_once('.').filter(|_| text.len() <= BYTES_MAX);
        let (sealed, seal) = parts.ok_or(TokenError::Malformed)?;
        let (header, claims) = sealed.split_once('.').ok_or(TokenError::Malformed)?;
        let header = bytes(header)?;
        if json::<TokenHeader<'_>>(&header)?.alg != ALGORITHM {
            return Err(TokenError::Algorithm);
        }
        let claims: Claims = json(&bytes(claims)?)?;
        let access_key = claims.sub.or(claims.access_key).ok_or(TokenError::Malformed)?;
        Ok(Self { access_key, ends: claims.exp, sealed, seal: bytes(seal)? })
    }

    /// Checks that the token was signed with `secret`, and has not expired at `now` (seconds since
    /// 1970). The signature is compared in constant time.
    ///
    /// # Errors
    /// [`TokenError::Seal`], [`TokenError::Expired`].
    pub fn check(&self, secret: &str, now: i64) -> Result<(), TokenError> {
        mac(secret, self.sealed).verify_slice(&self.seal).map_err(|_| TokenError::Seal)?;
        let is_over = self.ends.is_some_and(|ends| ends <= now as f64);
        if is_over { Err(TokenError::Expired) } else { Ok(()) }
    }
}

/// Creates a token for these credentials. It expires at `ends` (seconds since 1970). Without
/// `ends`, it is valid as long as the credentials are.
#[must_use]
pub fn make(access_key: &str, secret: &str, ends: Option<i64>) -> String {
    let header = TokenHeader { alg: ALGORITHM, typ: "JWT" };
    let exp = ends.map(|ends| ends as f64);
    let claims = Claims { sub: Some(access_key.to_owned()), access_key: None, exp };
    let header = serde_json::to_vec(&header).expect("the value serializes to JSON");
    let claims = serde_json::to_vec(&claims).expect("the value serializes to JSON");
    seal(&header, &claims, secret)
}

fn seal(header: &[u8], claims: &[u8], secret: &str) -> String {
    let encode = |part: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(part);
    let sealed = format!("{}.{}", encode(header), encode(claims));
    let seal = encode(&mac(secret, &sealed).finalize().into_bytes());
    format!("{sealed}.{seal}")
}

fn mac(secret: &str, text: &str) -> Hmac<Sha512> {
    let mac = Hmac::<Sha512>::new_from_slice(secret.as_bytes());
    let mut mac = mac.expect("HMAC takes keys of any length");
    mac.update(text.as_bytes());
    mac
}

fn bytes(part: &str) -> Result<Vec<u8>, TokenError> {
    BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}

fn json<'p, T: Deserialize<'p>>(part: &'p [u8]) -> Result<T, TokenError> {
    serde_json::from_slice(part).map_err(|_| TokenError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000;

    fn check(text: &str) -> Result<(), TokenError> {
        let token = Token::read(text)?;
        assert_eq!(token.access_key, "someroot");
        token.check("somepassword", NOW)
    }

    /// Our tokens and one that MinIO's client generated are accepted. Expired, forged and malformed
    /// tokens are refused.
    #[test]
    fn tokens_of_who_has_the_key_hold() {
        let printed = "eyJhbGciOiJIUzUxMiIsInR5cCI6IkpXVCJ9.\
                       eyJpc3MiOiJwcm9tZXRoZXVzIiwic3ViIjoic29tZXJvb3QiLCJleHAiOjQ5NTE2MTIyNzB9.\
                       Jt9Cdr_XA7v0xonjWl6G6lX3eIP6h_fdrDyHYcdR7PVd9toTg6kiTtTiQCkNNp480FiweaJHFUafX78YMahbKA";
        assert_eq!(check(printed), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", None)), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", Some(NOW + 1))), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", Some(NOW))), Err(TokenError::Expired));
        assert_eq!(check(&make("someroot", "another", None)), Err(TokenError::Seal));
        let of = |header: &str, claims: &str| {
            check(&seal(header.as_bytes(), claims.as_bytes(), "somepassword"))
        };
        let (header, claims) = (r#"{"alg":"HS512"}"#, r#"{"accessKey":"someroot"}"#);
        assert_eq!(of(header, claims), Ok(()), "the older claim");
        assert_eq!(of(r#"{"alg":"none"}"#, claims), Err(TokenError::Algorithm));
        assert_eq!(of(r#"{"alg":"HS256"}"#, claims), Err(TokenError::Algorithm));
        assert_eq!(of(header, "{}"), Err(TokenError::Malformed), "nobody's");
        let (text, _) = printed.rsplit_once('.').expect("three parts");
        assert_eq!(check(&format!("{text}.")), Err(TokenError::Seal), "no seal");
        for odd in ["", ".", "..", "...", "a.b.c", text, &"a.".repeat(9000)] {
            assert_eq!(check(odd), Err(TokenError::Malformed), "{odd:.20}");
        }
    }
}
