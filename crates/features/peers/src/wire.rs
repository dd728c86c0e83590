//! The bytes between two peers. No field is a length, so a peer cannot make another allocate.
//!
//! ```text
//! server: greeting  MAGIC, 16 random bytes
//! client: request   MAGIC, content ID (32), size, expiry, rank, first block, end block, MAC (32)
//! server: frames    'B', the next block and its tag | 'W': still waiting | 'A': it is absent
//! ```
//!
//! Numbers have 8 bytes, and are big-endian. A request may follow the last block or an 'A'. Its MAC
//! and the AES-256-GCM key of its blocks are derived from the tracker's key, the greeting, the
//! number of earlier requests and the request itself, so neither can be used twice.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    rand::{SystemRandom, generate},
};

use crate::messages::{PeerBytes, SharedContent};

pub(crate) const MAGIC: [u8; 8] = *b"HFPEERS1";
pub(crate) const GREETING_BYTES: usize = 24;
pub(crate) const REQUEST_BYTES: usize = SIGNED_BYTES + 32;
const SIGNED_BYTES: usize = 80;
pub(crate) const TAG_BYTES: usize = 16;

pub(crate) const BLOCK: u8 = b'B';
pub(crate) const WAITING: u8 = b'W';
pub(crate) const ABSENT: u8 = b'A';

/// A request for some blocks of a content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockRequest {
    pub(crate) content: SharedContent,
    /// When the key expires.
    pub(crate) expires_at: u64,
    /// The client's rank in the content's chain.
    pub(crate) rank: u64,
    pub(crate) blocks: Range<u64>,
}

/// What both ends know of a connection.
pub(crate) struct PeerSession {
    pub(crate) greeting: [u8; GREETING_BYTES],
    request_count: u64,
}

/// Seals the blocks of one request.
pub(crate) struct BlockCipher(LessSafeKey);

pub(crate) fn random_bytes() -> [u8; 32] {
    generate(&SystemRandom::new()).expect("the system has randomness").expose()
}

/// The key for one content at the machine that has `secret`.
pub(crate) fn peer_key(secret: &PeerBytes, content: SharedContent, expires_at: u64) -> PeerBytes {
    let fields = [&content.id.0[..], &content.size.to_be_bytes(), &expires_at.to_be_bytes()];
    PeerBytes(blake3::keyed_hash(&secret.0, &fields.concat()).into())
}

impl BlockRequest {
    /// Reads a request without checking its MAC; `None` unless it is for blocks that exist.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let rest = bytes.strip_prefix(&MAGIC).filter(|_| bytes.len() == REQUEST_BYTES)?;
        let (id, mut rest) = rest.split_first_chunk()?;
        let content = SharedContent { id: PeerBytes(*id), size: rest.get_u64() };
        let [expires_at, rank, first, end] = [(); 4].map(|()| rest.get_u64());
        let request = Self { content, expires_at, rank, blocks: first..end };
        (first < end && end <= content.block_count()).then_some(request)
    }

    /// The request without its MAC.
    #[must_use]
    pub fn signed_bytes(&self) -> Vec<u8> {
        let Self { content, expires_at, rank, blocks } = self;
        let mut bytes = [&MAGIC[..], &content.id.0].concat();
        for number in [content.size, *expires_at, *rank, blocks.start, blocks.end] {
            bytes.put_u64(number);
        }
        bytes
    }
}

impl PeerSession {
    pub(crate) fn of_server() -> Self {
        let mut greeting = [0; GREETING_BYTES];
        greeting.copy_from_slice(&[&MAGIC[..], &random_bytes()[..16]].concat());
        Self { greeting, request_count: 0 }
    }

    /// `None` if the server is not a cache.
    pub(crate) fn of_client(greeting: &[u8]) -> Option<Self> {
        let session = Self { greeting: greeting.try_into().ok()?, request_count: 0 };
        greeting.starts_with(&MAGIC).then_some(session)
    }

    pub(crate) fn sign(
        &mut self,
        request: &BlockRequest,
        key: &PeerBytes,
    ) -> (Vec<u8>, BlockCipher) {
        let mut bytes = request.signed_bytes();
        let (mac, cipher) = self.derive(&bytes, key);
        bytes.extend_from_slice(mac.as_bytes());
        (bytes, cipher)
    }

    /// `None` unless the request has a key that was derived from `secret`.
    pub(crate) fn verify(
        &mut self,
        bytes: &[u8],
        secret: &PeerBytes,
    ) -> Option<(BlockRequest, BlockCipher)> {
        let request = BlockRequest::parse(bytes)?;
        let (signed, claimed) = bytes.split_at(SIGNED_BYTES);
        let (mac, cipher) =
            self.derive(signed, &peer_key(secret, request.content, request.expires_at));
        // A hash is compared in constant time.
        (mac == *claimed).then_some((request, cipher))
    }

    fn derive(&mut self, signed: &[u8], key: &PeerBytes) -> (blake3::Hash, BlockCipher) {
        let mut hasher = blake3::Hasher::new_keyed(&key.0);
        hasher.update(&self.greeting).update(&self.request_count.to_be_bytes()).update(signed);
        self.request_count += 1;
        let mut output = hasher.finalize_xof();
        let [mut mac, mut key] = [[0; 32]; 2];
        output.fill(&mut mac);
        output.fill(&mut key);
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("the key has 32 bytes");
        (mac.into(), BlockCipher(LessSafeKey::new(key)))
    }
}

impl BlockCipher {
    /// Replaces `frame` with that of a block.
    pub(crate) fn seal(&self, number: u64, block: &[u8], frame: &mut Vec<u8>) {
        frame.clear();
        frame.reserve_exact(1 + block.len() + TAG_BYTES);
        frame.push(BLOCK);
        frame.extend_from_slice(block);
        let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut frame[1..]);
        frame.extend_from_slice(tag.expect("a block is within the cipher's limit").as_ref());
    }

    /// The block in what follows a frame's first byte; `None` if that was changed.
    pub(crate) fn open(&self, number: u64, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.0.open_in_place(nonce(number), Aad::empty(), &mut sealed).ok()?.len();
        sealed.truncate(length);
        Some(sealed)
    }
}

fn nonce(block: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&block.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
