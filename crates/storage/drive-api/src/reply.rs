//! The replies of a drive. A reply is sent only when every record that it depends on is durable,
//! except for Settle and Purge (INV-DRIVE-GATE).

use bytes::Bytes;
use holdfast_register::{HolderMask, KeyView, ShardStatus};
use holdfast_types::{
    Ballot, BucketId, BucketUsage, DriveCause, DriveId, DriveIo, DriveState, Footprint,
    OperationId, RegisterKey, ShardIndex, VersionId,
};

use crate::{DriveError, DriveRequest, Gap, MemberReply, ScrubStatus};

/// A shard that is stored in the log, and is sent along with a [`DriveReply::View`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InlineShard {
    /// The operation that identifies the body.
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
    /// The key's registers. The view omits the entries' lists of parts, and the drive's list of
    /// recently accepted operations.
    pub view: KeyView,
}

/// A page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScanPage {
    /// The keys in ascending order. None of them is in a gap.
    pub keys: Vec<ScannedKey>,
    /// The ranges of names within the page that the drive cannot report because of corruption.
    pub gaps: Vec<Gap>,
    /// Whether the scanned range may have more keys after this page.
    pub more: bool,
    /// Whether the drive counts towards read quorums.
    pub counts: bool,
    /// The ranges of names, in ascending order, in which settled tombstones were left out. For a
    /// name in one of them, the page does not distinguish a tombstone from no entry (INV-LIST-3).
    pub skipped: Vec<Gap>,
    /// The name at which the scan continues, if the page ends early. The page then covers all names
    /// below this name, even if `keys` is empty.
    pub next: Option<Bytes>,
    /// The page also covers those versions of the key `next` whose IDs are below this ID.
    pub next_version: VersionId,
    /// The XXH3-128 of the keys' [`crate::DigestInput`]. If it is set, `keys` is empty.
    pub digest: Option<[u8; 16]>,
}

/// One item of a drive's outstanding work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingItem {
    /// The cursor with which a listing continues after this item.
    pub cursor: Bytes,
    /// The key.
    pub key: RegisterKey,
    /// The register.
    pub version: VersionId,
    /// The operation of the entry that needs the work.
    pub operation: OperationId,
    /// Its ballot.
    pub ballot: Ballot,
    /// For [`crate::PendingKind::Repairs`], the missing shards, by shard index.
    pub missing: HolderMask,
}

impl PendingItem {
    /// A page of [`crate::PendingKind::Narrow`]. If `next` is set, the page ends with a placeholder
    /// item that only carries `next` as its cursor.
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

/// The status of a drive, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriveFacts {
    /// Its identity.
    pub drive: DriveId,
    /// Its path on its node.
    pub path: String,
    /// Its state.
    pub state: DriveState,
    /// Why the drive does not serve, and how to fix that. For a serving drive, this has its
    /// warnings, and is empty if there are none.
    pub reason: String,
    /// The category of `reason`.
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
    /// The number of times that it was opened.
    pub open_count: u64,
    /// The fdatasync calls since it was opened, to check the budget of one sync for each write.
    pub syncs: u64,
    /// How many times the drive has discarded its index since the drive was opened. An index is
    /// discarded if it fails or differs from the sorted runs, and this loses no data.
    pub index_faults: u64,
    /// Its device and file system, boxed to keep replies small.
    pub device: Box<DeviceFacts>,
}

/// The device and file system below a drive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeviceFacts {
    /// The I/O statistics since the drive was opened.
    pub io: DriveIo,
    /// An ID of the file system, which is equal only for drives that share one; 0 when unknown.
    pub file_system: u64,
    /// The part of [`DriveFacts::free_bytes`] that other drives on the file system can take, too.
    pub shared_free_bytes: u64,
    /// Whether the file system has free bytes but no inodes to create files with.
    pub lacks_inodes: bool,
    /// The part of [`DriveFacts::free_bytes`] that is certain to be available for large shards.
    /// `None` if the drive could not be asked.
    pub volume_free_bytes: Option<u64>,
    /// Bytes that background work may add to the log without stopping clients' writes. This is
    /// reported separately, because small shards are stored in the log and cannot use the free
    /// blocks of volumes. `None` if the drive could not be asked.
    pub log_spare_bytes: Option<u64>,
    /// Totals over the drive's objects, which show how much space they take beyond their size and
    /// the usual parity. `None` while the drive is still computing the totals.
    pub footprint: Option<Footprint>,
    /// How long the drive has waited without progress for log writes, for reads, or for a new log
    /// segment, whichever is longest. `None` if the drive could not be asked.
    pub stalled_micros: Option<u64>,
}

/// A drive's reply to a request that succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DriveReply {
    /// The entry is durable on the drive, and its shard has this status.
    Accepted(ShardStatus),
    /// The drive's state of one key.
    View {
        /// The registers, the drive's bound, and the operations that it remembers accepting.
        view: KeyView,
        /// The inline shards, if they were requested.
        inline: Vec<InlineShard>,
    },
    /// A page of a scan.
    Page(Box<ScanPage>),
    /// A page of pending items.
    Pending(Vec<PendingItem>),
    /// The drive's status.
    Facts(DriveFacts),
    /// The usage of each requested bucket. `None` while the drive is still adding up the usage, or
    /// is being rebuilt.
    Usage(Option<Vec<BucketUsage>>),
    /// The status of the scrub.
    Scrub(Box<ScrubStatus>),
    /// The reply to a [`crate::MemberRequest`].
    Member(MemberReply),
    /// The request succeeded, and has no result.
    Done,
}

/// The result of one request to one drive.
pub type DriveResult = Result<DriveReply, DriveError>;

// Requests and results are moved often, so they must stay small. At twice these sizes, memory
// copies take a fifth of the cost of a delete, and many of the copies are moves of these types.
const _: () = assert!(size_of::<DriveRequest>() <= 176 && size_of::<DriveResult>() <= 160);
