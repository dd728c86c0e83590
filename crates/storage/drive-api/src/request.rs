//! What a drive is asked: plain values, which travel unchanged to an actor of this process or, as messages, to another node.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_register::{HolderMask, KeyExtent, Recheck};
use holdfast_types::{
    Ballot, BucketId, BucketStamp, Entry, EntryId, HybridTime, Keyspace, OperationId, RegisterKey,
    ScrubOrder, SetEpoch, SetIndex, ShardIndex, VersionId,
};

use crate::{MemberRequest, Rollup};

/// What every request carries, reads too: the caller's view of bucket and set. A drive with a newer
/// one refuses and names it; a drive with an older bucket stamp installs the request's first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scope {
    /// The bucket, [`BucketStamp::REGISTRY`] for the registries.
    pub bucket: BucketStamp,
    /// The set the drive is believed to be in.
    pub set: SetIndex,
    /// The set's membership epoch as the caller knows it.
    pub set_epoch: SetEpoch,
    /// Whether ballots that drives hold have led the request's far ahead of its writer's clock.
    pub ahead_of_clock: bool,
}

/// Names data that was streamed to a drive and fsynced there in this open. Volatile: after a restart
/// of the drive the handle means nothing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct UploadHandle {
    /// The drive's open count when the upload was made.
    pub open: u64,
    /// The upload within that open.
    pub upload: u64,
}

/// Where the drive finds its shard of the entry it is asked to accept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShardSource {
    /// The entry has no data of its own.
    NoData,
    /// The shard itself: at most [`holdfast_types::limits::INLINE_SHARD_BYTES_MAX`] payload, as
    /// blocks with their checksums.
    Inline(Bytes),
    /// Streamed before.
    Upload(UploadHandle),
    /// The drive is believed to hold the operation's shard already (adoption). If it does not, it
    /// refuses as [`holdfast_register::Refusal::UploadLost`].
    Held,
    /// The sender does not have the shard: record it as missing.
    Missing,
}

/// A condition on another register of the same drive: its head's metadata must begin with `prefix`.
/// Parts and completions are tied to their upload's phase by it
/// (docs/internals/protocol/objects.md).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Guard {
    /// The register (version null) looked at.
    pub key: RegisterKey,
    /// What its head's metadata must begin with.
    pub prefix: Bytes,
}

/// Accept an entry (docs/internals/protocol/registers.md).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Accept {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// What to accept.
    pub entry: Entry,
    /// Which shard this drive holds.
    pub shard: ShardIndex,
    /// Where its bytes are.
    pub source: ShardSource,
    /// A condition on another register; refused as [`holdfast_register::Refusal::UploadNotOpen`] when it fails.
    pub guard: Option<Guard>,
}

/// Take over a settled entry at its own ballot, with its shard (the healer's command).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Install {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// The settled entry.
    pub entry: Entry,
    /// Which shard this drive holds.
    pub shard: ShardIndex,
    /// Where its bytes are.
    pub source: ShardSource,
    /// Holders known to the healer, this drive included.
    pub holders: HolderMask,
    /// Lets an entry below the purge floor in (INV-PURGE-2).
    pub recheck: Option<Recheck>,
}

/// Promise to refuse lower ballots for a key, and answer what is held and remembered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepare {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// Which of its registers the reply shows. The promise is for all of them.
    pub extent: KeyExtent,
    /// The ballot to promise.
    pub ballot: Ballot,
    /// Since when the memory is asked for: the first ballot of the asker's operation.
    pub since: HybridTime,
    /// Also send inline shards.
    pub inline: bool,
}

/// Read what is held for a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Read {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// Which of its registers.
    pub extent: KeyExtent,
    /// Also send inline shards.
    pub inline: bool,
    /// An entry that the caller has. The reply may leave out its metadata and its parts.
    pub known: Option<Box<EntryId>>,
}

/// Record that an operation was chosen, and who holds it. Repeats what is already safe: the reply
/// does not wait for the disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settle {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// The operation chosen.
    pub operation: OperationId,
    /// Drives known to hold their shards, by shard index. A repair record is kept for the others.
    pub holders: HolderMask,
    /// Drives of the set: how wide `holders` ought to be.
    pub set_size: u8,
}

/// Many [`Settle`]s of one bucket, which all drives share. Needs protocol version 7. It may
/// overtake a request that waits for a lookup; an entry that it misses is left to the resolver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettleBatch {
    /// Bucket and set.
    pub scope: Scope,
    /// Drives of the set.
    pub set_size: u8,
    /// At most [`Self::ITEMS_MAX`].
    pub items: Arc<[SettleItem]>,
}

impl SettleBatch {
    /// Limits a request to about a megabyte, and a millisecond under the drive's lock.
    pub const ITEMS_MAX: usize = 256;
}

/// One operation of a [`SettleBatch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettleItem {
    /// From [`RegisterKey::encode_register`].
    pub register: Bytes,
    /// The operation chosen.
    pub operation: OperationId,
    /// As [`Settle::holders`].
    pub holders: HolderMask,
}

/// Remove a settled tombstone that every drive of the set holds settled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Purge {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// Everything of the register up to here goes.
    pub ballot: Ballot,
}

/// Read keys in order, tombstones included unless `skip_deleted` is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// Bucket and set.
    pub scope: Scope,
    /// The keyspace; the bucket is the scope's.
    pub space: Keyspace,
    /// First name, inclusive.
    pub start: Bytes,
    /// Names at or beyond this are not returned; unbounded when `None`.
    pub end: Option<Bytes>,
    /// Most keys to return.
    pub limit: u32,
    /// Whether entries carry their metadata. Part lists are never carried.
    pub metadata: bool,
    /// Allows the drive to leave out settled tombstones; see [`crate::ScanPage::skipped`]. Older
    /// drives ignore it.
    pub skip_deleted: bool,
    /// With `skip_deleted` and fronts, also allows the drive to leave out the keys whose latest
    /// version is a settled delete marker, and the uploads that are settled as completed.
    pub skip_markers: bool,
    /// Asks for all versions of each key instead of its front, and for those of the key `start`
    /// from this one on. `limit` then counts versions, and the page may end within a key; see
    /// [`crate::ScanPage::next_version`].
    pub versions_from: Option<VersionId>,
    /// Allows the drive to send [`crate::ScanPage::digest`] instead of the keys.
    pub digest: bool,
    /// With `skip_deleted`, allows the drive to leave out the rest of each common prefix after one
    /// live key; see [`crate::rollup`].
    pub rollup: Option<Box<Rollup>>,
}

/// A reader could not read a shard that the drive says it holds. The drive takes nobody's word: it
/// reads the shard itself, and records it as missing only when it does not verify, so that it is
/// restored from the others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verify {
    /// Bucket and set.
    pub scope: Scope,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// Whose bytes: the operation of an entry of the register, or of a part that one names.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
}

/// What background workers ask a drive for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PendingKind {
    /// Registers whose settled entry is known not to be held by all drives.
    Repairs,
    /// The repairs that arose since they were last listed as new; listing them removes them from
    /// this list. Best effort: a restart or an overflow loses some.
    NewRepairs,
    /// Registers with an unsettled entry older than the age asked for.
    Unsettled,
    /// Settled tombstones older than the age asked for.
    Tombstones,
    /// Buckets that the drive does not know to be deleted, whatever their age: the key of an item has
    /// the bucket's id and no name.
    Buckets,
    /// Object versions with fewer data shards than the set uses, whatever their age. Items have
    /// only a key and a version. A page may have none although more follow, so every page but the
    /// last ends with an extra item that has only a cursor.
    Narrow,
    /// Buckets that may have multipart uploads, as in [`Self::Buckets`]. Only an empty page is the
    /// last.
    UploadBuckets,
}

/// List work of one kind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListPending {
    /// What kind.
    pub kind: PendingKind,
    /// Only what is at least this old.
    pub age_micros: u64,
    /// Continue behind this cursor; from the beginning when `None`.
    pub after: Option<Bytes>,
    /// Most items to return.
    pub limit: u32,
}

/// Keep an operation's bytes while a client reads them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pin {
    /// The operations.
    pub operations: Vec<OperationId>,
    /// The lease, drawn by the reader; repeating it renews.
    pub lease: OperationId,
    /// How long from now; 0 gives the lease back.
    pub ttl_micros: u64,
    /// Also free the finished uploads of these operations that no entry names. Drives of older
    /// releases ignore this, and free them when they expire.
    pub discards_uploads: bool,
    /// Free this upload of one of the operations, if no entry names it.
    pub discarded_upload: Option<UploadHandle>,
}

/// A command to one drive. The large ones are boxed: a command is moved a dozen times on its way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriveRequest {
    /// -> [`crate::DriveReply::Accepted`]
    Accept(Box<Accept>),
    /// -> [`crate::DriveReply::Accepted`]
    Install(Box<Install>),
    /// -> [`crate::DriveReply::View`]
    Prepare(Box<Prepare>),
    /// -> [`crate::DriveReply::View`]
    Read(Read),
    /// -> [`crate::DriveReply::Done`]
    Settle(Settle),
    /// -> [`crate::DriveReply::Done`], or the first error; the other items are still settled.
    SettleBatch(SettleBatch),
    /// -> [`crate::DriveReply::Done`]
    Purge(Purge),
    /// -> [`crate::DriveReply::Page`]
    Scan(Scan),
    /// -> [`crate::DriveReply::Pending`]
    ListPending(ListPending),
    /// -> [`crate::DriveReply::Done`]; installs the stamp of its scope, durably.
    InstallBucket(Scope),
    /// -> [`crate::DriveReply::Done`]
    Pin(Pin),
    /// -> [`crate::DriveReply::Facts`]
    Facts,
    /// -> [`crate::DriveReply::Usage`] of these buckets.
    Usage(Vec<BucketId>),
    /// -> [`crate::DriveReply::Accepted`] with what is known of the shard now, durably; [`DriveReply::Done`]
    /// when nothing here names the operation any more.
    Verify(Verify),
    /// -> [`crate::DriveReply::Scrub`]
    Scrub(ScrubOrder),
    /// How drives come and go; see [`crate::member`].
    Member(MemberRequest),
}

impl DriveRequest {
    /// The key whose registers it reads or changes; `None` when it is of no key alone, or of how drives come
    /// and go.
    #[must_use]
    pub const fn key(&self) -> Option<&RegisterKey> {
        Some(match self {
            Self::Accept(accept) => &accept.key,
            Self::Install(install) => &install.key,
            Self::Prepare(prepare) => &prepare.key,
            Self::Read(read) => &read.key,
            Self::Settle(settle) => &settle.key,
            Self::Purge(purge) => &purge.key,
            Self::Verify(verify) => &verify.key,
            _ => return None,
        })
    }

    /// Its name, for traces.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Accept(_) => "accept",
            Self::Install(_) => "install",
            Self::Prepare(_) => "prepare",
            Self::Read(_) => "read",
            Self::Settle(_) | Self::SettleBatch(_) => "settle",
            Self::Purge(_) => "purge",
            Self::Scan(_) => "scan",
            Self::ListPending(_) => "list pending items",
            Self::InstallBucket(_) => "install bucket",
            Self::Pin(_) => "pin",
            Self::Facts => "facts",
            Self::Usage(_) => "usage",
            Self::Verify(_) => "verify",
            Self::Scrub(_) => "scrub",
            Self::Member(_) => "member",
        }
    }
}
