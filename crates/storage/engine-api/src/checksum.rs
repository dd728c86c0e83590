//! Computes S3's additional checksums, of streamed bodies and of multipart objects, without I/O.
//!
//! A multipart object has one of two types of checksum (S3 user guide, "Checking object
//! integrity"):
//!
//! - `FULL_OBJECT`: the checksum of the whole body, combined from those of the parts. Only CRCs can
//!   be combined.
//! - `COMPOSITE`: the hash of the parts' hashes, followed by the number of parts.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use crc_fast::CrcAlgorithm;
use holdfast_hashes::{Md5, Md5Function, Sha256, update_many};
use sha1::{Digest as _, Sha1};
use sha2::Sha512;
use xxhash_rust::{xxh3::Xxh3, xxh64::Xxh64};

use crate::meta::Checksum;

/// A kind of additional checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Algorithm {
    /// CRC-32 as in zlib.
    Crc32,
    /// CRC-32C (Castagnoli).
    Crc32c,
    /// CRC-64/NVME.
    Crc64Nvme,
    /// SHA-1.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
    /// MD5.
    Md5,
    /// XXH64 without a seed.
    Xxh64,
    /// XXH3 of 64 bits.
    Xxh3,
    /// XXH3 of 128 bits.
    Xxh128,
}

impl Algorithm {
    /// Every algorithm.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::Xxh64,
        Self::Xxh3,
        Self::Xxh128,
    ];

    /// The algorithm for a body that is sent without a checksum, as in S3. It is twelve times as
    /// fast as MD5.
    pub const DEFAULT: Self = Self::Crc64Nvme;

    /// The algorithm with this S3 name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// The algorithm's name in S3.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
            Self::Md5 => "MD5",
            Self::Xxh64 => "XXHASH64",
            Self::Xxh3 => "XXHASH3",
            Self::Xxh128 => "XXHASH128",
        }
    }

    /// Whether a multipart upload may use this algorithm for a `COMPOSITE` checksum or, if
    /// `composite` is false, for a `FULL_OBJECT` one. Only CRCs allow `FULL_OBJECT`, and CRC64NVME
    /// allows nothing else.
    #[must_use]
    pub const fn allows(self, composite: bool) -> bool {
        match self {
            Self::Crc32 | Self::Crc32c => true,
            Self::Crc64Nvme => !composite,
            _ => composite,
        }
    }

    /// The length of a checksum in bytes.
    #[must_use]
    pub(crate) const fn value_len(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::Xxh64 | Self::Xxh3 => 8,
            Self::Md5 | Self::Xxh128 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Decodes a checksum from Base64. `None` if it is invalid or has the wrong length.
    #[must_use]
    pub fn parse_value(self, text: &str) -> Option<Vec<u8>> {
        STANDARD.decode(text).ok().filter(|bytes| bytes.len() == self.value_len())
    }

    const fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            _ => None,
        }
    }
}

/// Computes one checksum incrementally.
enum Hasher {
    Crc(crc_fast::Digest),
    Sha1(Sha1),
    Sha256(Sha256),
    Sha512(Sha512),
    Md5(Md5),
    Xxh64(Xxh64),
    /// For both the 64-bit and the 128-bit variant.
    Xxh3(Box<Xxh3>),
}

impl Hasher {
    fn new(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Crc32 => Self::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32IsoHdlc)),
            Algorithm::Crc32c => Self::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc32Iscsi)),
            Algorithm::Crc64Nvme => Self::Crc(crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme)),
            Algorithm::Sha1 => Self::Sha1(Sha1::new()),
            Algorithm::Sha256 => Self::Sha256(Sha256::new()),
            Algorithm::Sha512 => Self::Sha512(Sha512::new()),
            Algorithm::Md5 => Self::Md5(Md5::new()),
            Algorithm::Xxh64 => Self::Xxh64(Xxh64::new(0)),
            Algorithm::Xxh3 | Algorithm::Xxh128 => Self::Xxh3(Box::default()),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(crc) => crc.update(bytes),
            Self::Sha1(sha) => sha.update(bytes),
            Self::Sha256(sha) => sha.update(bytes),
            Self::Sha512(sha) => sha.update(bytes),
            Self::Md5(md5) => md5.update(bytes),
            Self::Xxh64(hash) => hash.update(bytes),
            Self::Xxh3(hash) => hash.update(bytes),
        }
    }

    fn finish(self, algorithm: Algorithm) -> Vec<u8> {
        match self {
            Self::Crc(crc) => crc_bytes(algorithm, crc.finalize()),
            Self::Sha1(sha) => sha.finalize().to_vec(),
            Self::Sha256(sha) => sha.finish().to_vec(),
            Self::Sha512(sha) => sha.finalize().to_vec(),
            Self::Md5(md5) => md5.finish().to_vec(),
            Self::Xxh64(hash) => hash.digest().to_be_bytes().to_vec(),
            Self::Xxh3(hash) if algorithm == Algorithm::Xxh128 => {
                hash.digest128().to_be_bytes().to_vec()
            }
            Self::Xxh3(hash) => hash.digest().to_be_bytes().to_vec(),
        }
    }
}

fn crc_bytes(algorithm: Algorithm, value: u64) -> Vec<u8> {
    value.to_be_bytes()[8 - algorithm.value_len()..].to_vec()
}

fn crc_value(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// The digests of a complete body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BodyDigest {
    /// MD5 in hex, or empty if it was not computed.
    pub etag: String,
    /// The additional checksum to store, if one was computed.
    pub checksum: Option<Checksum>,
}

/// Computes a body's MD5, and optionally an additional checksum, incrementally.
pub struct Digester {
    md5: Option<Md5>,
    additional: Option<Algorithm>,
    /// Computes the additional checksum. `None` if there is none, or if it is MD5 too.
    hasher: Option<Hasher>,
}

impl Digester {
    /// A digester that has seen no bytes yet.
    #[must_use]
    pub fn new(additional: Option<Algorithm>) -> Self {
        let hasher = additional.filter(|kind| *kind != Algorithm::Md5).map(Hasher::new);
        Self { md5: Some(Md5::new()), additional, hasher }
    }

    /// Stops computing the MD5, unless it is the additional checksum too.
    pub(crate) fn skip_md5(&mut self) {
        self.md5.take_if(|_| self.additional != Some(Algorithm::Md5));
    }

    /// Whether the MD5 is computed.
    pub(crate) const fn has_md5(&self) -> bool {
        self.md5.is_some()
    }

    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
    }

    /// Has the effect of [`Self::update`] on each of several bodies. Their MD5s are computed
    /// together, which is much cheaper.
    pub(crate) fn update_many(bodies: &mut [(&mut Self, &[u8])]) {
        for (digester, bytes) in bodies.iter_mut() {
            if let Some(hasher) = &mut digester.hasher {
                hasher.update(bytes);
            }
        }
        let streams = bodies.iter_mut().filter_map(|(it, bytes)| Some((it.md5.as_mut()?, *bytes)));
        update_many(&mut streams.collect::<Vec<_>>());
    }

    /// How many bodies [`Self::update_many`] can hash at about the cost of one.
    pub(crate) fn at_once() -> usize {
        holdfast_hashes::streams_at_once::<Md5Function>()
    }

    /// Whether the additional checksum is so slow that it would delay other bodies in
    /// [`Self::update_many`].
    pub(crate) const fn is_slow(&self) -> bool {
        matches!(self.additional, Some(Algorithm::Sha1 | Algorithm::Sha256 | Algorithm::Sha512))
    }

    /// The digests of all bytes that were hashed.
    #[must_use]
    pub fn finish(self) -> BodyDigest {
        let md5 = self.md5.map_or_else(Vec::new, |md5| md5.finish().to_vec());
        let checksum = self.additional.map(|algorithm| {
            let value = self.hasher.map_or_else(|| md5.clone(), |hasher| hasher.finish(algorithm));
            let (algorithm, value) = (algorithm.name().to_owned(), STANDARD.encode(value));
            Checksum { algorithm, value, composite: false }
        });
        BodyDigest { etag: hex::encode(md5), checksum }
    }
}

/// The ETag of a body whose MD5 was not computed. It has the form of a multipart object's, which
/// clients do not compare with an MD5, and eight zeros that tell it from one.
#[must_use]
pub fn opaque_etag(unique: u128, parts: usize) -> String {
    format!("{:024x}00000000-{parts}", unique >> 32)
}

/// One part's input to the checksum of a multipart object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartSum {
    /// The part's size in bytes.
    pub size: u64,
    /// The part's checksum, in binary.
    pub value: Vec<u8>,
}

/// The checksum of an object completed from `parts`.
///
/// # Panics
/// If `parts` is empty, or [`Algorithm::allows`] rejects `composite`. The latter is checked when an
/// upload is created.
#[must_use]
pub fn of_parts(algorithm: Algorithm, composite: bool, parts: &[PartSum]) -> Checksum {
    assert!(algorithm.allows(composite), "uploads are checked when they are created");
    assert!(!parts.is_empty(), "a multipart object has at least one part");
    let value = if composite {
        let mut hasher = Hasher::new(algorithm);
        for part in parts {
            hasher.update(&part.value);
        }
        format!("{}-{}", STANDARD.encode(hasher.finish(algorithm)), parts.len())
    } else {
        STANDARD.encode(combined(algorithm, parts))
    };
    Checksum { algorithm: algorithm.name().to_owned(), value, composite }
}

/// The CRC of the concatenation of the parts.
fn combined(algorithm: Algorithm, parts: &[PartSum]) -> Vec<u8> {
    let crc = algorithm.crc().expect("only CRCs support full-object checksums");
    let join = |sum: Option<u64>, part: &PartSum| {
        let value = crc_value(&part.value);
        Some(sum.map_or(value, |sum| crc_fast::checksum_combine(crc, sum, value, part.size)))
    };
    let empty = crc_fast::checksum(crc, &[]);
    crc_bytes(algorithm, parts.iter().fold(None, join).unwrap_or(empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(algorithm: Algorithm, bytes: &[u8]) -> PartSum {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(bytes);
        PartSum { size: bytes.len() as u64, value: hasher.finish(algorithm) }
    }

    /// The body is split at several offsets, including into empty parts.
    #[test]
    fn crcs_of_parts_combine_to_the_crc_of_the_whole() {
        let body: Vec<u8> = (0..200_u32).map(|i| (i * 37 + i / 7) as u8).collect();
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let whole = STANDARD.encode(sum(algorithm, &body).value);
            for cut in [0, 1, 63, 64, 199, 200] {
                let (head, tail) = body.split_at(cut);
                let (middle, end) = tail.split_at(tail.len() / 2);
                let parts = [head, middle, end].map(|bytes| sum(algorithm, bytes));
                assert_eq!(of_parts(algorithm, false, &parts).value, whole, "{algorithm:?} {cut}");
            }
        }
    }

    /// The checksums match the published check values for "123456789", and the values that
    /// ceph/s3-tests expects for three parts of 5 MiB of A, B and C.
    #[test]
    fn values_are_those_of_the_standards() {
        let checks = [
            (Algorithm::Crc32, "cbf43926"),
            (Algorithm::Crc32c, "e3069283"),
            (Algorithm::Crc64Nvme, "ae8b14860a799888"),
            (Algorithm::Sha1, "f7c3bc1d808e04732adf679965ccc34ca7ae3441"),
            (Algorithm::Md5, "25f9e794323b453885f5181f1b624d0b"),
            (Algorithm::Xxh64, "8cb841db40e6ae83"),
            (Algorithm::Xxh3, "72dcb18b67a17dff"),
            (Algorithm::Xxh128, "33119477ede5dcd5e9716427681d5860"),
        ];
        for (algorithm, expected) in checks {
            assert_eq!(hex::encode(&sum(algorithm, b"123456789").value), expected, "{algorithm:?}");
            assert_eq!(Algorithm::by_name(algorithm.name()), Some(algorithm));
        }
        let parse = |values: [&str; 3], algorithm: Algorithm| {
            values.map(|text| PartSum {
                size: 5 << 20,
                value: algorithm.parse_value(text).expect("a value of this kind"),
            })
        };
        let crcs = parse(["JRTCyQ==", "QoZTGg==", "YAgjqw=="], Algorithm::Crc32);
        assert_eq!(of_parts(Algorithm::Crc32, false, &crcs).value, "WgDhBQ==");
        let shas = [
            "275VF5loJr1YYawit0XSHREhkFXYkkPKGuoK0x9VKxI=",
            "mrHwOfjTL5Zwfj74F05HOQGLdUb7E5szdCbxgUSq6NM=",
            "Vw7oB/nKQ5xWb3hNgbyfkvDiivl+U+/Dft48nfJfDow=",
        ];
        let composite = of_parts(Algorithm::Sha256, true, &parse(shas, Algorithm::Sha256));
        assert_eq!(composite.value, "uWBwpe1dxI4Vw8Gf0X9ynOdw/SS6VBzfWm9giiv1sf4=-3");
        assert_eq!(sum(Algorithm::Sha256, b"").value.len(), Algorithm::Sha256.value_len());
    }

    /// SHA-256 is correct on this processor, however many blocks are hashed at once. There are
    /// separate code paths for one block, for several and for eight.
    #[test]
    fn sha_256_is_the_standards() {
        let million = sum(Algorithm::Sha256, &vec![b'a'; 1_000_000]).value;
        let expected = "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0";
        assert_eq!(hex::encode(&million), expected);
        let body: Vec<u8> = (0..1280_u32).map(|i| (i * 37 + i / 7) as u8).collect();
        for len in 0..=body.len() {
            let mut steps = Hasher::new(Algorithm::Sha256);
            body[..len].chunks(64).for_each(|block| steps.update(block));
            let whole = sum(Algorithm::Sha256, &body[..len]).value;
            assert_eq!(whole, steps.finish(Algorithm::Sha256), "{len}");
        }
    }

    /// A digester computes the same digests for a body in one piece, byte by byte, and together
    /// with another body.
    #[test]
    fn a_digester_does_not_care_how_bytes_are_cut() {
        for algorithm in Algorithm::ALL {
            let mut whole = Digester::new(Some(algorithm));
            let mut bytewise = Digester::new(Some(algorithm));
            whole.update(b"the rock");
            let mut other = Digester::new(Some(Algorithm::Crc64Nvme));
            let mut together = Digester::new(Some(algorithm));
            for (rock, pool) in [(&b"the "[..], &b"a tide pool"[..]), (b"rock", b"")] {
                Digester::update_many(&mut [(&mut together, rock), (&mut other, pool)]);
            }
            b"the rock".iter().for_each(|byte| bytewise.update(&[*byte]));
            let whole = whole.finish();
            assert_eq!(whole, bytewise.finish());
            assert_eq!(whole, together.finish());
        }
    }
}
