//! What a cache and the store say to each other, in JSON.

use std::{fmt, net::SocketAddr, ops::Range};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::limits::{PEER_BLOCK_BYTES, SEGMENT_BYTES};

/// An ID, a secret or a key. Its JSON is hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerBytes(pub [u8; 32]);

/// The bytes of one version of an object.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SharedContent {
    /// The name under which a cache keeps them.
    pub id: PeerBytes,
    /// Their number.
    pub size: u64,
}

/// What a machine tells the tracker.
#[derive(Clone, Serialize, Deserialize)]
pub struct PeerAnnouncement {
    /// Random for each start. The store adds the access key, so that no other key can use it.
    pub instance: String,
    /// Its peer port.
    pub address: SocketAddr,
    /// The secret from which the tracker derives the keys for that port.
    pub secret: PeerBytes,
    /// All that it has or is fetching; `None` if that has not changed.
    pub held: Option<Vec<HeldContent>>,
    /// A content for which it wants peers.
    pub join: Option<ChainJoin>,
}

/// A content that a machine has or is fetching.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldContent {
    /// The content's ID.
    pub id: PeerBytes,
    /// The rank of its fill, with which a new tracker restores the chain.
    pub rank: Option<u64>,
}

/// A request for a place in a content's chain.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChainJoin {
    /// From the response to a GET of the object. Only the store can read it.
    pub ticket: String,
    /// The place that the fill has had so far; `None` for the last one.
    pub rank: Option<u64>,
}

/// The tracker's reply to an announcement.
#[derive(Clone, Serialize, Deserialize)]
pub struct TrackerReply {
    /// The tracker's time, by which keys expire.
    pub now_seconds: u64,
    /// Whether the tracker lacks the machine's list of contents.
    pub needs_held: bool,
    /// The reply to [`PeerAnnouncement::join`].
    pub place: Option<ChainPlace>,
}

/// A place in a chain.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChainPlace {
    /// The content that the ticket is for.
    pub content: SharedContent,
    /// A machine waits only for those with a lower rank, so no two wait for each other.
    pub rank: u64,
    /// Some machines with a lower rank, the nearest first.
    pub peers: Vec<OfferedPeer>,
}

/// A machine to read from.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct OfferedPeer {
    /// Its peer port.
    pub address: SocketAddr,
    /// It opens only this content, at only this machine.
    pub key: PeerBytes,
    /// When the key expires, in seconds since 1970.
    pub expires_at: u64,
}

/// A request for the hashes of one segment. The reply has 32 bytes for each block.
#[derive(Clone, Serialize, Deserialize)]
pub struct HashRequest {
    /// As in [`ChainJoin`].
    pub ticket: String,
    /// The segment's number.
    pub segment: u64,
}

/// The hash with which a block from a peer is checked.
#[must_use]
pub fn hash_block(block: &[u8]) -> [u8; 32] {
    blake3::hash(block).into()
}

impl SharedContent {
    /// The bytes of a segment; none if it is behind the end.
    #[must_use]
    pub fn segment(&self, number: u64) -> Range<u64> {
        let start = number.saturating_mul(SEGMENT_BYTES).min(self.size);
        start..start.saturating_add(SEGMENT_BYTES).min(self.size)
    }

    pub(crate) const fn block_count(&self) -> u64 {
        self.size.div_ceil(PEER_BLOCK_BYTES)
    }

    /// The bytes of these blocks, which must exist.
    pub(crate) fn bytes_of(&self, blocks: &Range<u64>) -> Range<u64> {
        let offset = |block: u64| block.saturating_mul(PEER_BLOCK_BYTES).min(self.size);
        offset(blocks.start)..offset(blocks.end)
    }

    pub(crate) fn block_length(&self, block: u64) -> usize {
        let bytes = self.bytes_of(&(block..block + 1));
        (bytes.end - bytes.start) as usize
    }
}

/// It may be a secret.
impl fmt::Debug for PeerBytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PeerBytes")
    }
}

impl Serialize for PeerBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(self.0))
    }
}

impl<'de> Deserialize<'de> for PeerBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(String::deserialize(deserializer)?, &mut bytes)
            .map_err(D::Error::custom)?;
        Ok(Self(bytes))
    }
}
