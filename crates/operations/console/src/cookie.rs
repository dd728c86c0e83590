//! Cookies whose content is encrypted and authenticated with a key of the cluster.
//!
//! ```text
//! value, base64url: nonce 12 bytes | JSON, AES-256-GCM with the cookie's name as AAD | tag 16
//! ```
//!
//! No `Path` is set, so a cookie belongs to the directory of the route that set it: `api/` below
//! whatever prefix a proxy adds.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use holdfast_types::seam::Random;
use http::{HeaderMap, HeaderValue, header};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use serde::{Serialize, de::DeserializeOwned};

/// Browsers keep 4,096 bytes of a cookie. A longer value is split.
const PIECE_BYTES: usize = 3_800;

/// Enough pieces for the longest session token, which has the provider's claims in it.
const PIECES_MAX: usize = 4;

/// One named cookie.
pub(crate) struct EncryptedCookie {
    name: String,
    key: LessSafeKey,
}

impl EncryptedCookie {
    pub(crate) fn new(name: String, secret: &[u8]) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let derived = hmac::sign(&secret, b"holdfast console 1: cookies");
        let key = UnboundKey::new(&AES_256_GCM, derived.as_ref()).expect("SHA-256 has 32 bytes");
        Self { name, key: LessSafeKey::new(key) }
    }

    /// Returns the content of this cookie in a request; `None` if the cookie is missing or was not
    /// written by this cluster.
    pub(crate) fn read<T: DeserializeOwned>(&self, request: &HeaderMap) -> Option<T> {
        let piece = |index: usize| {
            let start = format!("{}-{index}=", self.name);
            let lines = request.get_all(header::COOKIE).iter();
            // Other programs on this host may set cookies that are not ASCII.
            let mut all = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
            all.find_map(|cookie| cookie.trim_ascii().strip_prefix(start.as_bytes()))
        };
        let value: Vec<u8> = (0..PIECES_MAX).map_while(piece).flatten().copied().collect();
        self.decrypt(&value)
    }

    /// The content of a value from [`Self::encrypt`].
    pub(crate) fn decrypt<T: DeserializeOwned>(&self, value: &[u8]) -> Option<T> {
        let mut bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let plain = self.key.open_in_place(nonce, Aad::from(self.name.as_bytes()), sealed).ok()?;
        serde_json::from_slice(plain).ok()
    }

    /// Sets the cookie until the browser closes. `is_secure` restricts it to HTTPS.
    pub(crate) fn write<T: Serialize>(
        &self,
        response: &mut HeaderMap,
        content: &T,
        is_secure: bool,
        random: &dyn Random,
    ) {
        self.set(response, &self.encrypt(content, random), is_secure);
    }

    /// The cookie's value for `content`.
    pub(crate) fn encrypt<T: Serialize>(&self, content: &T, random: &dyn Random) -> String {
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&random.next_u128().to_le_bytes()[..NONCE_LEN]);
        let mut sealed = serde_json::to_vec(content).expect("cookies hold strings and numbers");
        let aad = Aad::from(self.name.as_bytes());
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut sealed)
            .expect("a cookie is within AES-GCM's limit of 64 GiB");
        URL_SAFE_NO_PAD.encode([&nonce[..], &sealed[..]].concat())
    }

    pub(crate) fn clear(&self, response: &mut HeaderMap) {
        self.set(response, "", false);
    }

    /// Sets the pieces of `value`, and deletes any further pieces of an earlier, longer value.
    fn set(&self, response: &mut HeaderMap, mut value: &str, is_secure: bool) {
        let secure = if is_secure { "; Secure" } else { "" };
        for index in 0..PIECES_MAX {
            let (piece, rest) = value.split_at(value.len().min(PIECE_BYTES));
            value = rest;
            let age = if piece.is_empty() { "; Max-Age=0" } else { "" };
            let name = &self.name;
            let line = format!("{name}-{index}={piece}; HttpOnly; SameSite=Strict{secure}{age}");
            let line = HeaderValue::from_str(&line).expect("names and base64 are header values");
            response.append(header::SET_COOKIE, line);
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::SeededRandom;

    use super::*;

    /// The `Cookie` header that a browser sends after `cookie` was set to `content`.
    fn round_trip(cookie: &EncryptedCookie, content: &str) -> String {
        let mut response = HeaderMap::new();
        cookie.write(&mut response, &content, false, &SeededRandom::new(1));
        let lines = response.values().map(|line| line.to_str().expect("ASCII"));
        let kept = lines.filter(|line| !line.contains("Max-Age=0"));
        let pairs: Vec<_> = kept.filter_map(|line| line.split(';').next()).collect();
        assert!(pairs.iter().all(|pair| pair.len() < 4096));
        pairs.join("; ")
    }

    fn read(cookie: &EncryptedCookie, line: &str) -> Option<String> {
        let value = HeaderValue::from_bytes(line.as_bytes()).expect("a header value");
        cookie.read(&HeaderMap::from_iter([(header::COOKIE, value)]))
    }

    #[test]
    fn long_content_survives_beside_foreign_cookies() {
        let cookie = EncryptedCookie::new("a".to_owned(), b"secret");
        let content = "x".repeat(9_000);
        let line = format!("other=caf\u{e9}; {}", round_trip(&cookie, &content));
        assert_eq!(read(&cookie, &line), Some(content));
    }

    #[test]
    fn another_secret_name_or_content_is_rejected() {
        let cookie = EncryptedCookie::new("a".to_owned(), b"secret");
        let line = round_trip(&cookie, "content");
        assert_eq!(read(&EncryptedCookie::new("a".to_owned(), b"other"), &line), None);
        let renamed = line.replacen("a-0=", "b-0=", 1);
        assert_eq!(read(&EncryptedCookie::new("b".to_owned(), b"secret"), &renamed), None);
        assert_eq!(read(&cookie, &line.replacen("a-0=", "a-0=AAAA", 1)), None);
        assert_eq!(read(&cookie, "a-0=AA"), None);
    }
}
