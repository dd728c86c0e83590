//! The signatures of a body that is sent in signed chunks. See "Signature Calculations for the
//! Authorization Header: Transferring Payload in Multiple Chunks" in the S3 API reference, and its
//! variant "Including Trailing Headers".

use sha2::{Digest as _, Sha256};

use crate::{EMPTY_PAYLOAD_SHA256, SigningKey};

/// A sequence of signatures in which each covers the previous one. The first is the request's.
#[derive(Clone, Debug)]
pub struct Chain {
    key: SigningKey,
    date: String,
    previous: String,
}

impl Chain {
    /// Starts a chain at the request's `signature`.
    #[must_use]
    pub fn new(key: SigningKey, date: &str, signature: &str) -> Self {
        Self { key, date: date.to_owned(), previous: signature.to_owned() }
    }

    /// Signs the next chunk, whose SHA-256 is `hash`.
    pub fn sign(&mut self, hash: [u8; 32]) -> String {
        self.previous = self.key.sign(&self.of_chunk(hash));
        self.previous.clone()
    }

    /// Whether `signature` is valid for the next chunk, whose SHA-256 is `hash`. The chain advances
    /// in either case.
    pub fn verify_chunk(&mut self, signature: &str, hash: [u8; 32]) -> bool {
        let is_right = self.key.verifies(&self.of_chunk(hash), signature);
        signature.clone_into(&mut self.previous);
        is_right
    }

    /// Whether `signature` is valid for the trailers after the last chunk. Each trailer in
    /// `trailers` has the form `name:value\n`.
    #[must_use]
    pub fn ends_with(&self, signature: &str, trailers: &str) -> bool {
        self.key.verifies(&self.of_trailers(trailers), signature)
    }

    /// Signs the trailers.
    #[must_use]
    pub fn sign_trailers(&self, trailers: &str) -> String {
        self.key.sign(&self.of_trailers(trailers))
    }

    fn of_chunk(&self, hash: [u8; 32]) -> String {
        let Self { key, date, previous } = self;
        let (scope, hash) = (key.scope(), hex::encode(hash));
        format!(
            "AWS4-HMAC-SHA256-PAYLOAD\n{date}\n{scope}\n{previous}\n{EMPTY_PAYLOAD_SHA256}\n{hash}"
        )
    }

    fn of_trailers(&self, trailers: &str) -> String {
        let Self { key, date, previous } = self;
        let (scope, hash) = (key.scope(), hex::encode(Sha256::digest(trailers)));
        format!("AWS4-HMAC-SHA256-TRAILER\n{date}\n{scope}\n{previous}\n{hash}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(seed: &str) -> Chain {
        let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
        let key = SigningKey::new(secret, "20130524", "us-east-1", "s3");
        Chain::new(key, "20130524T000000Z", seed)
    }

    fn hash(bytes: &[u8]) -> [u8; 32] {
        Sha256::digest(bytes).into()
    }

    /// The examples in AWS's documentation of signed chunks, with and without a trailer.
    #[test]
    fn the_published_chains() {
        let chunks = [vec![b'a'; 65_536], vec![b'a'; 1024], Vec::new()];
        let mut plain = chain("4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9");
        let signatures = [
            "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
            "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
            "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
        ];
        for (chunk, signature) in chunks.iter().zip(signatures) {
            assert_eq!(plain.clone().sign(hash(chunk)), signature);
            assert!(!plain.clone().verify_chunk(signature, hash(b"other")));
            assert!(plain.verify_chunk(signature, hash(chunk)));
        }
        let mut trailed = chain("106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e");
        for (chunk, signature) in chunks.iter().zip([
            "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
            "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
            "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
        ]) {
            assert!(trailed.verify_chunk(signature, hash(chunk)));
        }
        let signature = "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435";
        assert!(trailed.ends_with(signature, "x-amz-checksum-crc32c:sOO8/Q==\n"));
        assert!(!trailed.ends_with(signature, "x-amz-checksum-crc32c:AAAAAA==\n"));
    }
}
