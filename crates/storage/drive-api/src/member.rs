//! The requests by which a drive joins a set, is rebuilt, and has its corrupt ranges refilled.
//!
//! ```text
//!           formatted for a slot            Begin                  Rebuilt
//! (blank) ----------------------> Joining ---------> Rebuilding -----------> Counting
//! ```
//!
//! A drive that has lost its state joins as a new drive (INV-MEMBER-1). It accepts nothing until
//! min(W, n - 1) other drives have *adopted* (durably stored) the set epoch in which it is a
//! member. Those drives then refuse requests with an older epoch. They also report the highest
//! ballot that they have promised or accepted, which becomes the new drive's floor.
//!
//! A drive's *index*, in this module, is the list of all its registers and their entries.
//!
//! The module [`crate::corruption`] defines the states of a corrupt range: *hidden*, *open* and
//! *filled*.

use std::cmp::Reverse;

use bytes::Bytes;
use holdfast_register::ShardStatus;
use holdfast_types::{
    Ballot, BucketStamp, Geometry, OperationId, RegisterKey, SetEpoch, SetIndex, ShardIndex,
    VersionId, codec::CodecError,
};

use crate::{Scope, ShardSource, corruption::CorruptRange};

/// The most registers in one page of an index.
pub const INDEX_LINES_MAX: u32 = 1024;

/// A drive's stage in joining its set. The numbers are stored in the log and the manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
#[repr(u8)]
pub enum Standing {
    /// The drive is complete, and its replies count towards read quorums.
    #[default]
    Counting = 0,
    /// The drive is formatted for a slot, but has no floors yet. It serves no reads or writes of
    /// keys.
    Joining = 1,
    /// The drive accepts writes above its floor. An entry that it lacks may still have been chosen.
    Rebuilding = 2,
}

impl TryFrom<u8> for Standing {
    type Error = CodecError;

    fn try_from(byte: u8) -> Result<Self, CodecError> {
        Ok(match byte {
            0 => Self::Counting,
            1 => Self::Joining,
            2 => Self::Rebuilding,
            _ => return Err(CodecError::Unknown("standing")),
        })
    }
}

/// A membership that a drive must adopt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Issue {
    /// The set.
    pub set: SetIndex,
    /// The set epoch of this membership.
    pub epoch: SetEpoch,
    /// The membership document (docs/internals/format/layout.md); opaque to the drive.
    pub membership: Bytes,
}

/// The state that a drive reports when it adopts a set epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Issued {
    /// The highest ballot that the drive has promised or accepted, for any key.
    pub floor: Ballot,
    /// Its *purge floor*: the ballot up to which it may have purged entries.
    pub purge_floor: Ballot,
    /// The stamps of all buckets that it knows.
    pub buckets: Vec<BucketStamp>,
}

impl Issued {
    /// Merges another drive's report, keeping the highest ballots and the newest stamps.
    pub fn absorb(&mut self, other: Self) {
        self.floor = self.floor.max(other.floor);
        self.purge_floor = self.purge_floor.max(other.purge_floor);
        self.buckets.extend(other.buckets);
        self.buckets.sort_by_key(|stamp| (stamp.id, Reverse(stamp.epoch)));
        self.buckets.dedup_by_key(|stamp| stamp.id);
    }
}

/// The initial state of a joining drive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Begin {
    /// The membership that includes the drive.
    pub issue: Issue,
    /// The merged reports of the other drives.
    pub collected: Issued,
}

/// Lists a drive's registers in order, across all keyspaces and buckets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListIndex {
    /// The set and its epoch, with [`BucketStamp::UNFENCED`] because the request spans buckets.
    pub scope: Scope,
    /// The first register to list, encoded. Empty to start at the beginning.
    pub start: Bytes,
    /// Registers at or beyond this one are not listed. `None` means that there is no upper limit.
    pub end: Option<Bytes>,
    /// The most registers to return.
    pub limit: u32,
}

/// One register of an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexLine {
    /// The key.
    pub key: RegisterKey,
    /// The version.
    pub version: VersionId,
    /// Its entries, by descending ballot.
    pub entries: Vec<IndexEntry>,
}

/// One entry of a register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexEntry {
    /// The entry's operation.
    pub operation: OperationId,
    /// The ballot under which the drive holds it.
    pub ballot: Ballot,
    /// The shards needed to restore its data: the number of its own data shards, or the highest
    /// such number among its parts. 0 if it has no data.
    pub data_shards: u8,
    /// Whether the drive has marked it as settled.
    pub settled: bool,
    /// Whether the drive has its shard of the entry's own data.
    pub shard: ShardStatus,
    /// The number of its parts whose shard the drive lacks.
    pub parts_missing: u32,
    /// The length of its body.
    pub body_bytes: u64,
}

impl IndexEntry {
    /// Whether the drive has all its shards of the entry and of the entry's parts.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.shard != ShardStatus::Missing && self.parts_missing == 0
    }
}

/// A range of names or registers that a page does not fully report, usually because of corruption.
/// The absence of an entry from the page proves nothing within this range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The first name or register in the range.
    pub first: Bytes,
    /// The first one after the range, or `None` if the range has no end.
    pub end: Option<Bytes>,
}

impl Gap {
    /// Whether the range contains a name or an encoded register.
    #[must_use]
    pub fn holds(&self, name: &[u8]) -> bool {
        name >= &self.first[..] && self.end.as_ref().is_none_or(|end| name < &end[..])
    }
}

/// A page of an index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexPage {
    /// The registers in ascending order.
    pub lines: Vec<IndexLine>,
    /// The corrupt ranges within the page that are not refilled yet.
    pub gaps: Vec<Gap>,
    /// Where the next page starts; `None` when the index is exhausted.
    pub next: Option<Bytes>,
    /// The drive's purge floor.
    pub purge_floor: Option<Ballot>,
}

/// Gives a drive its shard of a part whose own register is gone. The drive must hold the entry of
/// an object that refers to the part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairPart {
    /// Bucket and set.
    pub scope: Scope,
    /// The object.
    pub key: RegisterKey,
    /// Its version.
    pub version: VersionId,
    /// The part.
    pub operation: OperationId,
    /// The part's encoding.
    pub geometry: Geometry,
    /// Which shard.
    pub shard: ShardIndex,
    /// The source of the shard, which is inline or an upload.
    pub source: ShardSource,
}

/// Reports that a comparison with the other drives found nothing missing in some corrupt ranges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Filled {
    /// The set epoch under which the drives were compared.
    pub epoch: SetEpoch,
    /// The ranges, which were already open when the comparison began.
    pub ranges: Vec<CorruptRange>,
}

/// A request about a set's membership, or for the repair of one of its drives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberRequest {
    /// Durably adopt a set epoch, and report the highest ballots in the same step. ->
    /// [`MemberReply::Issued`]
    Issue(Issue),
    /// -> [`MemberReply::Membership`], also from a joining drive.
    Membership,
    /// Give a joining drive its floors, so that it accepts writes from now on. Safe to repeat. ->
    /// `Done`
    Begin(Begin),
    /// Declare the drive's rebuild under this epoch complete, so that the drive counts towards read
    /// quorums from now on. -> `Done`
    Rebuilt(SetEpoch),
    /// -> [`MemberReply::Ranges`]
    Ranges,
    /// Open the hidden ranges of registers that were recorded before the given set epoch. Before
    /// that, min(W, n - 1) other drives must have adopted this epoch (INV-FILL-1). Safe to repeat.
    /// Fails as `Overloaded` while the drive is writing a memtable, or is still copying the ranges'
    /// intact, up-to-date records. -> `Done`
    Fill(Issue),
    /// Declare open ranges of registers filled, so that the drive counts towards read quorums for
    /// their keys. A range that has changed since the comparison began is ignored. -> `Done`
    Filled(Filled),
    /// -> [`MemberReply::Index`]
    ListIndex(ListIndex),
    /// -> `Accepted`
    RepairPart(Box<RepairPart>),
}

/// The reply to a [`MemberRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberReply {
    /// The drive has durably adopted the epoch.
    Issued(Issued),
    /// The membership that the drive adopted last.
    Membership {
        /// The adopted set epoch. It can be newer than the epoch of `document`, because the drive
        /// also learns epochs from requests that carry no document.
        epoch: SetEpoch,
        /// The membership document. Empty if the drive has never received one.
        document: Bytes,
        /// The drive's stage in joining its set.
        standing: Standing,
        /// The number of corrupt ranges of registers that are not filled yet.
        unfilled: u32,
    },
    /// All corrupt ranges that the drive has recorded, in key order.
    Ranges(Vec<CorruptRange>),
    /// A page of the index.
    Index(IndexPage),
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketEpoch, BucketId, BucketPhase};

    use super::*;

    /// Merging keeps the newest stamp of each bucket, and does not take quadratic time. The two
    /// overlapping tables have 200,000 buckets each, so a quadratic merge would need over 10^10
    /// comparisons.
    #[test]
    fn large_bucket_tables_merge_to_the_newest_stamps() {
        let stamp = |id, epoch| BucketStamp {
            id: BucketId(id),
            epoch: BucketEpoch(epoch),
            phase: BucketPhase::Live,
        };
        let issued = |buckets| Issued { buckets, ..Issued::default() };
        let mut merged = issued((0..200_000).map(|id| stamp(id, 2)).collect());
        let other = |id| if id % 2 == 0 { 1 } else { 3 };
        merged.absorb(issued((100_000..300_000).rev().map(|id| stamp(id, other(id))).collect()));
        let newest = |id| match id {
            0..100_000 => 2,
            100_000..200_000 => other(id).max(2),
            _ => other(id),
        };
        assert!(merged.buckets.into_iter().eq((0..300_000).map(|id| stamp(id, newest(id)))));
    }
}
