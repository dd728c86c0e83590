//! What a drive answers. No reply leaves a drive before every record it rests on is durable.

use bytes::Bytes;
use holdfast_register::{HolderMask, KeyView, ShardStatus};
use holdfast_types::{
    Ballot, BucketId, BucketUsage, DriveCause, DriveId, DriveIo, DriveState, Footprint,
    OperationId, RegisterKey, ShardIndex, VersionId,
};

use crate::{DriveError, DriveRequest, Gap, MemberReply, ScrubStatus};

/// A shard that rides in the log, sent along with a view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InlineShard {
    /// Whose bytes.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
    /// Blocks with their checksums.
    pub bytes: Bytes,
}

/// One key of a scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScannedKey {
    /// Its name.
    pub name: Bytes,
    /// What is held, part lists left out, no memory.
    pub view: KeyView,
}

/// A page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScanPage {
    /// Keys in rising order; none in a gap.
    pub keys: Vec<ScannedKey>,
    /// Names on its way about which the drive says nothing, for rot hid what it knew.
    pub gaps: Vec<Gap>,
    /// Whether keys follow the last one (false: the range is exhausted).
    pub more: bool,
    /// Whether the drive counts (docs/internals/protocol.md).
    pub counts: bool,
    /// Ranges of names, rising, in which settled tombstones were left out. For a name in one, the
    /// page does not tell a tombstone from no entry at all (INV-LIST-3).
    pub skipped: Vec<Gap>,
    /// Set when the page ends early: it covers the names below this one, even if it has no keys.
    pub next: Option<Bytes>,
    /// The page also covers the versions below this one of the key `next`.
    pub next_version: VersionId,
    /// Stands for `keys`, which is empty then: the XXH3-128 of their [`crate::DigestInput`].
    pub digest: Option<[u8; 16]>,
}

/// One piece of work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingItem {
    /// Continue behind this item with it.
    pub cursor: Bytes,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// The operation it is about.
    pub operation: OperationId,
    /// Its ballot.
    pub ballot: Ballot,
    /// Shards that are missing, by shard index ([`PendingKind::Repairs`]).
    pub missing: HolderMask,
}

impl PendingItem {
    /// A page of [`crate::PendingKind::Narrow`], which continues at `next`.
    #[must_use]
    pub fn narrow_page(
        versions: impl Iterator<Item = (RegisterKey, VersionId)>,
        next: Option<Bytes>,
    ) -> Vec<Self> {
        let item = |cursor, (key, version)| Self {
            cursor,
            key,
            version,
            operation: OperationId::NIL,
            ballot: Ballot::ZERO,
            missing: HolderMask::default(),
        };
        let no_version = (RegisterKey::object(BucketId(0), Bytes::new()), VersionId::NULL);
        let last = next.map(|next| item(next, no_version));
        versions.map(|version| item(Bytes::new(), version)).chain(last).collect()
    }
}

/// What an operator sees of a drive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriveFacts {
    /// Its identity.
    pub drive: DriveId,
    /// Its path on its node.
    pub path: String,
    /// Its state.
    pub state: DriveState,
    /// One line of cause and one of cure when it does not serve; empty otherwise.
    pub reason: String,
    /// The kind of that cause.
    pub cause: DriveCause,
    /// Bytes of the file system it is on.
    pub capacity_bytes: u64,
    /// Bytes that can still be stored.
    pub free_bytes: u64,
    /// Live bytes of shards.
    pub used_bytes: u64,
    /// Registers held.
    pub registers: u64,
    /// Repair records held.
    pub repairs: u64,
    /// How often it was opened.
    pub open_count: u64,
    /// fdatasyncs since it was opened, for the one-sync-a-write budget.
    pub syncs: u64,
    /// How often its index was set aside since it was opened: it failed, or said something else than the
    /// runs. Nothing is lost by it.
    pub index_faults: u64,
    /// Its device and file system, boxed to keep replies small.
    pub device: Box<DeviceFacts>,
}

/// The device and file system below a drive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeviceFacts {
    /// What the device did since the drive was opened.
    pub io: DriveIo,
    /// The same for drives on one file system, and different otherwise; 0 when unknown.
    pub file_system: u64,
    /// The part of [`DriveFacts::free_bytes`] that other drives on the file system can take, too.
    pub shared_free_bytes: u64,
    /// Whether the file system has free bytes but no inodes to create files with.
    pub lacks_inodes: bool,
    /// The part of [`DriveFacts::free_bytes`] that large shards are sure to find. `None` from older
    /// releases.
    pub volume_free_bytes: Option<u64>,
    /// Bytes that background work may add to the log without stopping clients' writes. Small shards
    /// cannot use the free blocks of volumes. `None` from older releases.
    pub log_spare_bytes: Option<u64>,
    /// The footprint of the drive's objects. `None` while it is counting, and from older releases.
    pub footprint: Option<Footprint>,
    /// For how long its log or its reads have waited for the device without any completion. `None`
    /// from older releases.
    pub stalled_micros: Option<u64>,
}

/// What a drive answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriveReply {
    /// The entry is durable here, its shard in this state.
    Accepted(ShardStatus),
    /// What is held.
    View {
        /// Registers, ballots, memory.
        view: KeyView,
        /// Inline shards, when asked for.
        inline: Vec<InlineShard>,
    },
    /// A page of a scan.
    Page(Box<ScanPage>),
    /// A page of work.
    Pending(Vec<PendingItem>),
    /// Facts.
    Facts(DriveFacts),
    /// The usage of each bucket asked for. `None` while the drive is counting or being rebuilt.
    Usage(Option<Vec<BucketUsage>>),
    /// How the scrub stands.
    Scrub(Box<ScrubStatus>),
    /// How drives come and go.
    Member(MemberReply),
    /// Done.
    Done,
}

/// What one drive answers to one request.
pub type DriveResult = Result<DriveReply, DriveError>;

// A fifth of what a delete cost were copies in memory, many of them moves of these, when they were twice as large.
const _: () = assert!(size_of::<DriveRequest>() <= 176 && size_of::<DriveResult>() <= 160);
