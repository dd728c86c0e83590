//! Signing as a client: the Authorization header of a request, and the chunks of its body.

use sha2::{Digest as _, Sha256};

pub use crate::UNSIGNED_PAYLOAD;
use crate::{ALGORITHM, Chain, SigningKey, text};

/// Replaces the body's hash in the canonical request if each chunk is signed separately.
pub const SIGNED_CHUNKS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";

/// The size of a chunk, as in the SDKs.
const CHUNK_BYTES: usize = 64 << 10;

/// The credentials that sign requests.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// Access key.
    pub access_key: String,
    /// Secret key.
    pub secret_key: String,
    /// Region of the scope.
    pub region: String,
}

/// The signed parts of a request.
pub struct Request<'a> {
    /// `GET` and so on.
    pub method: &'a str,
    /// The path, escaped by [`escape_path`].
    pub path: &'a str,
    /// The query, as [`canonical_query`] returns it.
    pub query: &'a str,
    /// Names in lower case with their values, in any order; all of them are signed.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body's SHA-256 in hexadecimal, or a placeholder such as [`UNSIGNED_PAYLOAD`].
    pub payload_hash: &'a str,
    /// The request's timestamp, such as `20130524T000000Z`.
    pub date: &'a str,
}

impl Credentials {
    /// The value of the Authorization header.
    #[must_use]
    pub fn authorization(&self, request: &Request<'_>) -> String {
        let mut headers: Vec<(&str, Vec<u8>)> = request
            .headers
            .iter()
            .map(|(name, value)| (*name, value.trim().as_bytes().to_vec()))
            .collect();
        headers.sort_unstable();
        let Request { method, path, query, payload_hash, date, .. } = request;
        let canonical = text::request(method, path, query, &headers, payload_hash);
        let key = self.signing_key(date);
        let signature = key.sign(&key.string_to_sign(date, &canonical));
        let names: Vec<&str> = headers.iter().map(|(name, _)| *name).collect();
        let (access_key, scope, names) = (&self.access_key, key.scope(), names.join(";"));
        format!(
            "{ALGORITHM} Credential={access_key}/{scope},SignedHeaders={names},Signature={signature}"
        )
    }

    /// The signer for the body of the request whose Authorization header is `authorization`.
    #[must_use]
    pub fn chunks(&self, authorization: &str, date: &str) -> ChunkSigner {
        let seed = authorization.rsplit('=').next().unwrap_or_default();
        ChunkSigner(Chain::new(self.signing_key(date), date, seed))
    }

    fn signing_key(&self, date: &str) -> SigningKey {
        SigningKey::new(&self.secret_key, date.get(..8).unwrap_or(date), &self.region, "s3")
    }
}

/// Signs the chunks of a body. Each signature covers the previous one.
#[derive(Clone, Debug)]
pub struct ChunkSigner(Chain);

impl ChunkSigner {
    /// Splits `data` into signed chunks. Empty `data` gives the empty chunk that ends a body.
    pub fn frame(&mut self, data: &[u8]) -> Vec<u8> {
        let mut framed = Vec::with_capacity(Self::framed_len(data.len() as u64) as usize);
        let empty = data.is_empty().then_some(data);
        for chunk in data.chunks(CHUNK_BYTES).chain(empty) {
            let signature = self.0.sign(Sha256::digest(chunk).into());
            let line = format!("{:x};chunk-signature={signature}\r\n", chunk.len());
            framed.extend_from_slice(line.as_bytes());
            framed.extend_from_slice(chunk);
            framed.extend_from_slice(b"\r\n");
        }
        framed
    }

    /// The length of the result of [`Self::frame`] for this many bytes. It includes the final empty
    /// chunk only if `bytes` is 0.
    #[must_use]
    pub fn framed_len(bytes: u64) -> u64 {
        let line = |size: u64| format!("{size:x};chunk-signature=\r\n\r\n").len() as u64 + 64;
        let (whole, rest) = (bytes / CHUNK_BYTES as u64, bytes % CHUNK_BYTES as u64);
        let last = if rest > 0 || bytes == 0 { line(rest) } else { 0 };
        bytes + whole * line(CHUNK_BYTES as u64) + last
    }
}

/// Percent-encodes a path.
#[must_use]
pub fn escape_path(path: &str) -> String {
    text::path(path.as_bytes())
}

/// Percent-encodes and sorts query parameters.
#[must_use]
pub fn canonical_query(parameters: &[(&str, &str)]) -> String {
    text::query(parameters)
}

/// SHA-256 in hexadecimal.
#[must_use]
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const WELCOME: &str = "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072";
    const HOST: (&str, &str) = ("host", "examplebucket.s3.amazonaws.com");
    const AT: &str = "20130524T000000Z";

    /// The four examples in AWS's "Signature Calculations for the Authorization Header:
    /// Transferring Payload in a Single Chunk".
    #[test]
    fn the_published_examples() {
        let credentials = Credentials {
            access_key: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            region: "us-east-1".to_owned(),
        };
        let date = ("x-amz-date", AT);
        let empty = ("x-amz-content-sha256", EMPTY);
        let put: [(&str, &str); 5] = [
            HOST,
            ("date", "Fri, 24 May 2013 00:00:00 GMT"),
            date,
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            ("x-amz-content-sha256", WELCOME),
        ];
        let examples: [(&str, &str, String, &[(&str, &str)], &str); 4] = [
            (
                "GET",
                "/test.txt",
                String::new(),
                &[HOST, ("range", "bytes=0-9"), empty, date],
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                "PUT",
                "/test$file.text",
                String::new(),
                &put,
                "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
            ),
            (
                "GET",
                "/",
                canonical_query(&[("lifecycle", "")]),
                &[HOST, empty, date],
                "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
            ),
            (
                "GET",
                "/",
                canonical_query(&[("prefix", "J"), ("max-keys", "2")]),
                &[HOST, empty, date],
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ];
        for (method, path, query, headers, signature) in examples {
            let path = escape_path(path);
            let payload_hash = if method == "PUT" { WELCOME } else { EMPTY };
            let (path, query) = (&path[..], &query[..]);
            let request = Request { method, path, query, headers, payload_hash, date: AT };
            let header = credentials.authorization(&request);
            assert!(
                header.ends_with(&format!("Signature={signature}")),
                "{method} {path} {header}"
            );
            let scope = "Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,";
            assert!(header.contains(scope), "{header}");
        }
        assert_eq!(sha256_hex(b"Welcome to Amazon S3."), WELCOME);
    }

    /// Paths and queries are percent-encoded as AWS specifies.
    #[test]
    fn escapes() {
        assert_eq!(escape_path("/b/a b+c~d-e_f.g/ü%"), "/b/a%20b%2Bc~d-e_f.g/%C3%BC%25");
        assert_eq!(canonical_query(&[("b", "x/y"), ("a", "=&")]), "a=%3D%26&b=x%2Fy");
    }

    /// The signatures and lengths match the example in AWS's "Signature Calculations for the
    /// Authorization Header: Transferring Payload in Multiple Chunks".
    #[test]
    fn chunks_are_signed_as_in_the_example() {
        let credentials = Credentials {
            access_key: "AKIAIOSFODNN7EXAMPLE".into(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            region: "us-east-1".into(),
        };
        let seed = "Signature=4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9";
        let mut signer = credentials.chunks(seed, AT);
        let data = vec![b'a'; 66_560];
        let framed = [signer.frame(&data), signer.frame(b"")].concat();
        let text = String::from_utf8(framed).unwrap();
        let signatures: Vec<&str> =
            text.split("chunk-signature=").skip(1).map(|rest| &rest[..64]).collect();
        assert_eq!(
            signatures,
            [
                "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
                "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
                "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
            ]
        );
        let len = ChunkSigner::framed_len(66_560) + ChunkSigner::framed_len(0);
        assert_eq!((text.len() as u64, len), (66_824, 66_824), "the example's Content-Length");
    }
}
