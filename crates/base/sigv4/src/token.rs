//! Tokens that a client seals with its secret key, as scrape configurations for MinIO have them: JSON Web Tokens
//! (RFC 7519) of HS512. Nobody keeps them: they hold for as long as the key does, or until the time they name.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha512;

/// Tokens have some 200 bytes.
const BYTES_MAX: usize = 4096;

const ALGORITHM: &str = "HS512";

/// Why a token does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenFlaw {
    /// It is no token.
    #[error("the token is malformed")]
    Malformed,
    /// It names another algorithm. A token may not choose how it is checked (RFC 8725, 3.1).
    #[error("the token is not signed with HS512")]
    Algorithm,
    /// Somebody else made it, or changed it.
    #[error("the token is not signed with the secret key of its access key")]
    Seal,
    /// Its time is over.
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
    /// What `sub` was called before.
    #[serde(default, rename = "accessKey", skip_serializing_if = "Option::is_none")]
    access_key: Option<String>,
    /// Seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
}

/// A token as it came: nothing of it is true before [`Token::check`].
pub struct Token<'t> {
    /// Whose it says it is.
    pub access_key: String,
    ends: Option<f64>,
    sealed: &'t str,
    seal: Vec<u8>,
}

impl<'t> Token<'t> {
    /// Reads a token.
    ///
    /// # Errors
    /// [`TokenFlaw::Malformed`], [`TokenFlaw::Algorithm`].
    pub fn read(text: &'t str) -> Result<Self, TokenFlaw> {
        let parts = text.rsplit_once('.').filter(|_| text.len() <= BYTES_MAX);
        let (sealed, seal) = parts.ok_or(TokenFlaw::Malformed)?;
        let (header, claims) = sealed.split_once('.').ok_or(TokenFlaw::Malformed)?;
        let header = bytes(header)?;
        if json::<TokenHeader<'_>>(&header)?.alg != ALGORITHM {
            return Err(TokenFlaw::Algorithm);
        }
        let claims: Claims = json(&bytes(claims)?)?;
        let access_key = claims.sub.or(claims.access_key).ok_or(TokenFlaw::Malformed)?;
        Ok(Self { access_key, ends: claims.exp, sealed, seal: bytes(seal)? })
    }

    /// Checks at `now`, in seconds since 1970, that the token is of who has `secret`. Takes as long for a nearly right seal
    /// as for any other.
    ///
    /// # Errors
    /// [`TokenFlaw::Seal`], [`TokenFlaw::Expired`].
    pub fn check(&self, secret: &str, now: i64) -> Result<(), TokenFlaw> {
        mac(secret, self.sealed).verify_slice(&self.seal).map_err(|_| TokenFlaw::Seal)?;
        let is_over = self.ends.is_some_and(|ends| ends <= now as f64);
        if is_over { Err(TokenFlaw::Expired) } else { Ok(()) }
    }
}

/// A token for who has these keys. It holds until `ends`, in seconds since 1970, or for as long as they do.
#[must_use]
pub fn make(access_key: &str, secret: &str, ends: Option<i64>) -> String {
    let header = TokenHeader { alg: ALGORITHM, typ: "JWT" };
    let exp = ends.map(|ends| ends as f64);
    let claims = Claims { sub: Some(access_key.to_owned()), access_key: None, exp };
    let header = serde_json::to_vec(&header).expect("it is a plain value");
    let claims = serde_json::to_vec(&claims).expect("it is a plain value");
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
    let mut mac = mac.expect("any length is a key");
    mac.update(text.as_bytes());
    mac
}

fn bytes(part: &str) -> Result<Vec<u8>, TokenFlaw> {
    BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenFlaw::Malformed)
}

fn json<'p, T: Deserialize<'p>>(part: &'p [u8]) -> Result<T, TokenFlaw> {
    serde_json::from_slice(part).map_err(|_| TokenFlaw::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000;

    fn check(text: &str) -> Result<(), TokenFlaw> {
        let token = Token::read(text)?;
        assert_eq!(token.access_key, "someroot");
        token.check("somepassword", NOW)
    }

    /// Goal: tokens that MinIO's client made go on to hold, and no forged ones. Method: one that it printed for these keys,
    /// ours, and tokens with one fault each.
    #[test]
    fn tokens_of_who_has_the_key_hold() {
        let printed = "eyJhbGciOiJIUzUxMiIsInR5cCI6IkpXVCJ9.\
                       eyJpc3MiOiJwcm9tZXRoZXVzIiwic3ViIjoic29tZXJvb3QiLCJleHAiOjQ5NTE2MTIyNzB9.\
                       Jt9Cdr_XA7v0xonjWl6G6lX3eIP6h_fdrDyHYcdR7PVd9toTg6kiTtTiQCkNNp480FiweaJHFUafX78YMahbKA";
        assert_eq!(check(printed), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", None)), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", Some(NOW + 1))), Ok(()));
        assert_eq!(check(&make("someroot", "somepassword", Some(NOW))), Err(TokenFlaw::Expired));
        assert_eq!(check(&make("someroot", "another", None)), Err(TokenFlaw::Seal));
        let of = |header: &str, claims: &str| {
            check(&seal(header.as_bytes(), claims.as_bytes(), "somepassword"))
        };
        let (header, claims) = (r#"{"alg":"HS512"}"#, r#"{"accessKey":"someroot"}"#);
        assert_eq!(of(header, claims), Ok(()), "the older claim");
        assert_eq!(of(r#"{"alg":"none"}"#, claims), Err(TokenFlaw::Algorithm));
        assert_eq!(of(r#"{"alg":"HS256"}"#, claims), Err(TokenFlaw::Algorithm));
        assert_eq!(of(header, "{}"), Err(TokenFlaw::Malformed), "nobody's");
        let (text, _) = printed.rsplit_once('.').expect("three parts");
        assert_eq!(check(&format!("{text}.")), Err(TokenFlaw::Seal), "no seal");
        for odd in ["", ".", "..", "...", "a.b.c", text, &"a.".repeat(9000)] {
            assert_eq!(check(odd), Err(TokenFlaw::Malformed), "{odd:.20}");
        }
    }
}
