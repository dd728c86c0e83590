//! [`Checkpoint`]: the content of a manifest, which is the state of a drive up to a position of its
//! log. The `manifest` module owns the files and their encoding.
//!
//! A checkpoint takes four steps (docs/internals/drive.md):
//!
//! 1. The drive starts a new memtable, and copies its [`DurableFacts`] as of the end of batch P.
//! 2. The old memtable is written as a sorted run and synced. A crash leaves an unreferenced file.
//! 3. A manifest with the run, P, the facts and the bitmaps is stored. Replay now starts after P.
//! 4. Log segments without live shards are freed if they precede the *older* of the two manifests.
//!
//! The memtable, the runs and the index are ordered by these keys:
//!
//! | First byte | Rest of the key | Value |
//! |---|---|---|
//! | 1..=6 | The rest of [`holdfast_types::RegisterKey::encode_register`] | A register's entries |
//! | 0x81 | An operation ID | Its shard's location, and the number of entries that refer to it |
//! | 0x82..=0x84 | A pending item, see `value::PendingPrefix` | Empty |
//!
//! A removed key stays in a run as a *removal* (a record without a value) while an older run may
//! hold it. Keys have at most a few KiB, and values at most `VALUE_BYTES_MAX`.

use bytes::Bytes;
use holdfast_drive_api::member::Standing;
use holdfast_types::{
    Ballot, BucketId, BucketStamp, BucketUsage, DriveId, Footprint, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

use crate::{
    log::inventory::SegmentMap,
    lsm::{corruption::CorruptRanges, runs::RunMeta},
    value::scrub_state::ScrubState,
    volume::blocks::RecordedBlocks,
};

/// The longest value that a run can store. A single entry is far shorter, because its record has to
/// fit into a log segment.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

/// Where replay starts: the position and identity of the first batch that the runs do not cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogPosition {
    /// The segment.
    pub segment: u32,
    /// Where in it the batch would begin. The batch may instead be the first of another segment.
    pub offset: u64,
    /// The batch's number.
    pub batch: u64,
    /// The checksum of the previous batch's header (its *chain value*), which this batch must
    /// contain.
    pub chain: u128,
    /// Whether all later batches are in this segment or in segments with higher numbers. This is
    /// false on a drive whose segments were reused without being renumbered.
    pub is_ordered: bool,
}

impl LogPosition {
    /// The lowest segment that a replay from this position may need.
    #[must_use]
    pub(crate) const fn first_segment(&self) -> u32 {
        if self.is_ordered { self.segment } else { 0 }
    }
}

/// Drive-wide facts that every restart needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DurableFacts {
    /// The number of times that the drive was opened.
    pub open_count: u64,
    /// The set epoch it has adopted.
    pub set_epoch: SetEpoch,
    /// The drive's stage in joining its set.
    pub standing: Standing,
    /// The floor of a drive that was rebuilt, or whose corrupt ranges were refilled. Every key
    /// counts as promised at this or higher.
    pub floor: Ballot,
    /// No promise is above this ballot. After a restart, every key counts as promised at it.
    pub ceiling: Ballot,
    /// Entries up to this ballot may have been purged, so the drive refuses such ballots.
    pub purge_floor: Ballot,
    /// The number of registers.
    pub registers: u64,
    /// The number of repair records.
    pub repairs: u64,
    /// Bytes of live shards.
    pub used_bytes: u64,
    /// The number of live shards.
    pub shards: u64,
}

/// The content of a manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    /// The drive that it describes.
    pub drive: DriveId,
    /// The manifest's number, which increases by one. The two newest manifests are kept.
    pub sequence: u64,
    /// Where replay starts.
    pub log: LogPosition,
    /// Epoch, floors and counters.
    pub facts: DurableFacts,
    /// The membership document last adopted; empty when none was.
    pub membership: Bytes,
    /// The bucket table.
    pub buckets: Vec<BucketStamp>,
    /// The allocated blocks of the volumes.
    pub volumes: RecordedBlocks,
    /// The written segments of the log, and their live shards.
    pub segments: SegmentMap,
    /// The runs, newest first.
    pub runs: Vec<RunMeta>,
    /// The recorded corrupt ranges.
    pub corruption: CorruptRanges,
    /// The state of the scrub.
    pub scrub: ScrubState,
    /// The usage of the buckets that are not empty. `None` if the usage is unknown.
    pub usage: Option<Vec<(BucketId, CountedBucket)>>,
    /// The [`Footprint`] of each bucket in `usage`. A footprint explains why a bucket takes more
    /// space than its size plus the usual parity. A manifest without `usage` has no footprints.
    pub footprints: Option<Vec<(BucketId, Footprint)>>,
}

/// What a drive has counted of one bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CountedBucket {
    /// Its usage.
    pub usage: BucketUsage,
    /// Whether the bucket may have versions other than `null`. If it has none, counting its objects
    /// needs no lookups.
    pub has_versions: bool,
}

/// The counters that `state::table::tally` recomputes after corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RecomputedCounters {
    /// Registers.
    pub registers: u64,
    /// Repair records.
    pub repairs: u64,
    /// Live shards.
    pub shards: u64,
    /// Their bytes.
    pub used_bytes: u64,
}

impl RecomputedCounters {
    /// Overwrites the counters in `facts` with these.
    pub fn apply_to(&self, facts: &mut DurableFacts) {
        let Self { registers, repairs, shards, used_bytes } = *self;
        *facts = DurableFacts { registers, repairs, shards, used_bytes, ..*facts };
    }

    /// Appends the encoded counters.
    pub fn encode(&self, out: &mut Writer) {
        for number in [self.registers, self.repairs, self.shards, self.used_bytes] {
            out.varint(number);
        }
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let (registers, repairs) = (input.varint()?, input.varint()?);
        let (shards, used_bytes) = (input.varint()?, input.varint()?);
        Ok(Self { registers, repairs, shards, used_bytes })
    }
}
