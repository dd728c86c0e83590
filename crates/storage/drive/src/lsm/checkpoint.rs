//! What a manifest says: the state of a drive up to a position of its log. Plain values; the byte
//! format and the files are the manifest's.
//!
//! How the pieces fit (docs/internals/drive.md):
//!
//! ```text
//! 1 switch   the memtable and the facts as of the end of batch P     (owner thread, in memory)
//! 2 run      write these records as a sorted run, fsync        a crash leaves an unnamed file
//! 3 manifest name the run, P, facts, bitmaps; temp, fsync, rename   from here replay starts at P
//! 4 recycle  log segments before the OLDER of the two manifests with no live inline shard
//! ```
//!
//! Runs, index and memtable hold opaque byte keys and values, ordered by key:
//!
//! | first byte | rest of the key | value |
//! |---|---|---|
//! | 1..=6 | [`holdfast_types::RegisterKey::encode_register`] as a whole | a register's entries |
//! | 0x81 | operation id | where its shard lies, and how many entries name it |
//! | 0x82..=0x84 | pending items, see `record.rs` | small |
//!
//! A removed key is kept in a run as "removed" while an older run may hold it. Keys have at
//! most some 2.2 KiB, values at most [`VALUE_BYTES_MAX`].

use bytes::Bytes;
use holdfast_drive_api::member::Standing;
use holdfast_types::{
    Ballot, BucketId, BucketStamp, BucketUsage, DriveId, Footprint, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

use crate::{
    log::inventory::SegmentMap,
    lsm::{rot::RotRanges, runs::RunMeta},
    value::scrub_book::Book,
    volume::blocks::RecordedBlocks,
};

/// Bytes of the longest value: metadata and part list of an entry at their limits, times the entries
/// that one register may keep, is refused earlier by the log's record limit.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

/// Where replay starts: the place and identity of the first batch that the runs do not cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogPosition {
    /// The segment.
    pub segment: u32,
    /// Where in it the batch would begin. The batch may instead be the first of another segment.
    pub offset: u64,
    /// The batch's number.
    pub batch: u64,
    /// The checksum of the batch before it, which it names.
    pub chain: u128,
    /// Whether what follows lies in this segment and in those of higher numbers. Not so on a drive whose segments were
    /// used again under the numbers they had.
    pub is_ordered: bool,
}

impl LogPosition {
    /// Segments of lower numbers hold nothing that a replay from here reads.
    #[must_use]
    pub(crate) const fn first_segment(&self) -> u32 {
        if self.is_ordered { self.segment } else { 0 }
    }
}

/// Drive-wide facts that every restart needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DurableFacts {
    /// How often the drive was opened.
    pub open_count: u64,
    /// The set epoch it has adopted.
    pub set_epoch: SetEpoch,
    /// Where it stands in its set.
    pub standing: Standing,
    /// Floor of a rebuilt drive: everything is promised at least here.
    pub floor: Ballot,
    /// No promise given lies above this; after a restart everything is promised here.
    pub ceiling: Ballot,
    /// Registers not held refuse ballots up to here.
    pub purge_floor: Ballot,
    /// Registers held.
    pub registers: u64,
    /// Repair records held.
    pub repairs: u64,
    /// Bytes of live shards.
    pub used_bytes: u64,
    /// Live shards.
    pub shards: u64,
}

/// All that a manifest says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// Whose it is.
    pub drive: DriveId,
    /// Rises by one with every manifest; the two newest are kept.
    pub sequence: u64,
    /// Where replay starts.
    pub log: LogPosition,
    /// Facts.
    pub facts: DurableFacts,
    /// The membership document last adopted; empty when none was.
    pub membership: Bytes,
    /// The bucket table.
    pub buckets: Vec<BucketStamp>,
    /// Which blocks of volumes are taken.
    pub volumes: RecordedBlocks,
    /// The written segments of the log, and what lives in them.
    pub segments: SegmentMap,
    /// The runs, newest first.
    pub runs: Vec<RunMeta>,
    /// What rot hides.
    pub rot: RotRanges,
    /// How the scrub stands.
    pub scrub: Book,
    /// The usage of the buckets that are not empty. `None` if it is unknown, and below the cluster
    /// level that allows a manifest to contain it.
    pub usage: Option<Vec<(BucketId, CountedBucket)>>,
    /// The same for their footprints. A manifest contains them only together with the usage.
    pub footprints: Option<Vec<(BucketId, Footprint)>>,
}

/// What a drive has counted of one bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CountedBucket {
    /// Its usage.
    pub usage: BucketUsage,
    /// Whether it may have versions other than `null`. Counting needs no lookups if not.
    pub has_versions: bool,
}

/// Counters that are found out anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Recounted {
    /// Registers.
    pub registers: u64,
    /// Repair records.
    pub repairs: u64,
    /// Live shards.
    pub shards: u64,
    /// Their bytes.
    pub used_bytes: u64,
}

impl Recounted {
    /// Takes the place of the counters.
    pub fn tell(&self, facts: &mut DurableFacts) {
        let Self { registers, repairs, shards, used_bytes } = *self;
        *facts = DurableFacts { registers, repairs, shards, used_bytes, ..*facts };
    }

    /// Appends them.
    pub fn encode(&self, out: &mut Writer) {
        for number in [self.registers, self.repairs, self.shards, self.used_bytes] {
            out.varint(number);
        }
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not such a form.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (registers, repairs) = (input.varint()?, input.varint()?);
        let (shards, used_bytes) = (input.varint()?, input.varint()?);
        Ok(Self { registers, repairs, shards, used_bytes })
    }
}
