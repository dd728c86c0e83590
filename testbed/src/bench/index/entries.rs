//! The object with a number: its name, its operations, its entry.

use bytes::Bytes;
use holdfast_drive_api::{DriveRequest, Read, Scope, ShardSource};
use holdfast_erasure::{Salt, encode_body};
use holdfast_register::KeyExtent;
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, DriveId, Entry, EntryKind, Geometry,
    HybridTime, OperationId, PartList, PartRef, RegisterKey, SetEpoch, SetIndex, ShardIndex,
    WriterId,
};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The bucket of them all.
pub const BUCKET: BucketId = BucketId(0xb);

/// Bytes of the engine's record of an object: size, tag, type, times, a checksum.
const METADATA_BYTES: usize = 96;

/// Bits of the number in a name.
const NAME_BITS: u32 = 40;

/// Odd, and near the golden section of 2^40: what comes one after the other lies far apart in key order.
const STRIDE: u64 = 679_590_120_347;

/// Where object `n` lies among the names: a bijection of 40 bits, so that any first `n` objects are spread
/// over all names.
pub const fn scattered(n: u64) -> u64 {
    n.wrapping_mul(STRIDE) & ((1 << NAME_BITS) - 1)
}

/// What requests carry.
pub fn scope() -> Scope {
    let bucket = BucketStamp { id: BUCKET, epoch: BucketEpoch(1), phase: BucketPhase::Live };
    Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false }
}

/// A look-up of a key.
pub fn read(key: RegisterKey) -> DriveRequest {
    DriveRequest::Read(Read {
        scope: scope(),
        key,
        extent: KeyExtent::Front,
        inline: false,
        known: None,
    })
}

/// How objects are named.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Names {
    /// Bytes of each, or more where the number takes more.
    pub bytes: usize,
}

impl Names {
    /// The name of object `n`.
    pub fn key(self, n: u64) -> RegisterKey {
        RegisterKey::object(BUCKET, self.name(n, "jpg"))
    }

    /// A name beside that of object `n` that nothing is stored under.
    pub fn absent(self, n: u64) -> RegisterKey {
        RegisterKey::object(BUCKET, self.name(n, "png"))
    }

    fn name(self, n: u64, kind: &str) -> String {
        let at = scattered(n);
        let mut name = format!("photos/{:03x}/{:07x}", at >> 28, at & 0x0fff_ffff);
        // What nobody else's name has, as hashes and titles in names are.
        while name.len() + 1 + kind.len() < self.bytes {
            let more = format!("{:032x}", xxh3_128_with_seed(name.as_bytes(), 5));
            let room = self.bytes - name.len() - 1 - kind.len();
            name.push_str(&more[..room.min(more.len())]);
        }
        format!("{name}.{kind}")
    }
}

/// The operation that wrote object `n`.
pub fn operation(n: u64) -> OperationId {
    OperationId(xxh3_128_with_seed(&n.to_be_bytes(), 1))
}

/// The operation whose bytes object `n` has.
pub fn body(n: u64) -> OperationId {
    OperationId(xxh3_128_with_seed(&n.to_be_bytes(), 2))
}

/// A ballot of this time.
pub const fn ballot(time: HybridTime) -> Ballot {
    Ballot { generation: 1, time, writer: WriterId(7) }
}

/// The entry of object `n`: completed from one part, so that a drive keeps what it keeps of any object,
/// a register and the place of its bytes, and no bytes: those of tens of millions of inline shards would
/// keep their log segments.
pub fn entry(n: u64, time: HybridTime) -> Entry {
    let part = PartRef { number: 1, operation: body(n), geometry: Geometry::new(12, 16, 10 << 10) };
    let random = xxh3_128_with_seed(&n.to_be_bytes(), 3).to_be_bytes();
    let metadata = random.repeat(METADATA_BYTES / random.len());
    Entry {
        ballot: ballot(time),
        order: ballot(time),
        operation: operation(n),
        kind: EntryKind::Put,
        geometry: Geometry::EMPTY,
        metadata: metadata.into(),
        parts: vec![part].into(),
    }
}

/// The entry of object `n` with a shard that lies in the log, and that shard. A billion of these fill the reference cluster.
pub fn inline(n: u64, time: HybridTime, drive: DriveId) -> (Entry, ShardSource) {
    let body = vec![n as u8; 60_000];
    let geometry = Geometry::new(1, 1, body.len() as u64);
    let salt = Salt { operation: operation(n), drive, shard: ShardIndex(0) };
    let shard = encode_body(&geometry, &body, &[salt]).remove(0);
    (Entry { geometry, parts: PartList::EMPTY, ..entry(n, time) }, ShardSource::Inline(shard))
}

/// The entry that deletes object `n`.
pub fn tombstone(n: u64, time: HybridTime) -> Entry {
    Entry {
        ballot: ballot(time),
        order: ballot(time),
        operation: OperationId(xxh3_128_with_seed(&n.to_be_bytes(), 4)),
        kind: EntryKind::Tombstone,
        geometry: Geometry::EMPTY,
        metadata: Bytes::new(),
        parts: PartList::EMPTY,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: every object has a name of its own, and the first objects are spread over all names. Method:
    /// a hundred thousand names, counted by their first three digits.
    #[test]
    fn names_are_distinct_and_spread() {
        let names: BTreeSet<u64> = (0..100_000).map(scattered).collect();
        assert_eq!(names.len(), 100_000);
        let mut of_folder = vec![0_u32; 4096];
        for at in &names {
            of_folder[(at >> 28) as usize] += 1;
        }
        assert!(of_folder.iter().all(|count| (20..=30).contains(count)), "100,000 / 4,096 each");
        for bytes in [0, 100, 1_000] {
            let names = Names { bytes };
            assert_ne!(names.key(7), names.absent(7));
            assert_eq!(names.key(7).name.len(), bytes.max(22));
        }
    }
}
