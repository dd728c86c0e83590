//! Verifies ES512 signatures: ECDSA on the curve P-521 with SHA-512, which ring does not have.

use ::p521::ecdsa::{Signature, VerifyingKey, signature::Verifier as _};

/// Bytes of a coordinate, and of each half of a signature.
const NUMBER_BYTES: usize = 66;

/// The first byte of an uncompressed point (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;

/// A public key that is known to be on the curve.
pub(super) struct PublicKey(VerifyingKey);

impl PublicKey {
    /// Reads big-endian coordinates. `None` unless they are a point of the curve.
    pub fn new(x: &[u8], y: &[u8]) -> Option<Self> {
        let mut point = vec![UNCOMPRESSED];
        for coordinate in [x, y] {
            // Some providers leave out the leading zeros.
            point.resize(point.len() + NUMBER_BYTES.checked_sub(coordinate.len())?, 0);
            point.extend_from_slice(coordinate);
        }
        VerifyingKey::from_sec1_bytes(&point).ok().map(Self)
    }

    /// Whether `signature`, which is r followed by s, is this key's signature of `message`.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        Signature::from_slice(signature).is_ok_and(|read| self.0.verify(message, &read).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, prelude::BASE64_STANDARD};

    use super::*;

    // A key and its signatures of "first" and "second", made with `openssl dgst -sha512 -sign`.
    const KEY: &str = "\
        AOT9d4iDDj3G+syBzclmBA8uk16vgk0Sdx0nXl+ZAWNviSa1NXWSt1NSi37vSEBzh0gaKa8eV7TExCv8pm188iq0\
        AePx1e+zhP/0BsWVXVoCTXqKVOgifkykZMW9ap5x7aDKtDO3f68RilC9HMwknIfWL8OkdhfsJbq51pJXBvAwcN8V";
    const FIRST: &str = "\
        AFCS/oztB2FSSYqjZmjOzJTFET4LtI5MHstKwGbl72/ziVfIBaXFv4ZO/HsMxvZiMVsjswJztM+E4AEwrHKLx9QM\
        Aeq/7UBJHKDcinCElaT6dpqIAPD/aLSPxaChfOle/G0cOYWEWnJ9i++FzzJKCzkAQOGWrDF5zgGgIsTumd3djs4w";
    const SECOND: &str = "\
        AKSwwXK7zElMR7vILjQj33WjdLKsY1Y8wqHjP1GpBVS0QXAUUT9m+zXQNgENuW2z21fHNLccVhoKZIZ+QI8iS3XK\
        AW6rNmeBSwUzuAO80ji34nwGG/LLgvb1RTYNIpvNH4pLNhvKqGP8Pob2tXQoxwEGTGJaO6mQ2VBtKXXtY0EY1Ff2";

    fn bytes(text: &str) -> Vec<u8> {
        BASE64_STANDARD.decode(text).expect("Base64")
    }

    fn key() -> PublicKey {
        let point = bytes(KEY);
        PublicKey::new(&point[..NUMBER_BYTES], &point[NUMBER_BYTES..]).expect("on the curve")
    }

    #[test]
    fn signatures_of_openssl_verify_for_their_message_only() {
        assert!(key().verifies(b"first", &bytes(FIRST)));
        assert!(key().verifies(b"second", &bytes(SECOND)));
        assert!(!key().verifies(b"second", &bytes(FIRST)));
        for wrong in [&[0; 2 * NUMBER_BYTES], &bytes(FIRST)[1..], &[]] {
            assert!(!key().verifies(b"first", wrong), "{wrong:?}");
        }
    }

    #[test]
    fn keys_must_be_on_the_curve() {
        let point = bytes(KEY);
        let (x, y) = point.split_at(NUMBER_BYTES);
        assert!(PublicKey::new(&x[1..], y).is_some(), "x has a leading zero");
        assert!(PublicKey::new(y, x).is_none());
        assert!(PublicKey::new(&[], &[]).is_none());
        assert!(PublicKey::new(&point, y).is_none());
    }
}
