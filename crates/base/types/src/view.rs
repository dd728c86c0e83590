//! The cluster as operators see it. A *view* is a JSON document that the admin API returns and
//! `adminctl` prints. The bodies of some admin requests are defined here too.
//!
//! The name of a state appears only as the value of a `state` field, so that scripts can search for
//! it. Fields are added but never renamed, and a reader uses the default for a field that an older
//! release does not send.

mod acceptance;
mod backup;
mod capacity;
mod condition;
mod counters;
mod destinations;
mod events;
mod filter;
mod hardware;
mod import;
mod jobs;
mod kms;
mod level;
mod links;
mod node_query;
mod outage;
mod pools;
mod process;
mod redundancy;
mod reencoding;
mod refusals;
mod requests;
mod site;
mod sizes;
mod space;
mod speed;
mod tiers;
mod times;
mod tolerance;
mod usage;
mod users;
mod warning;
mod workers;

use serde::{Deserialize, Serialize};

pub use self::{
    acceptance::{
        ACCEPT_COMMAND, AcceptNodeCommand, AcceptPlan, AcceptProgress, InspectedDrive, LossKind,
        LossPage, LossView, SetAcceptance,
    },
    backup::{BackupView, ReplicationPause},
    capacity::{Capacity, DriveSpace, disk_partners},
    condition::{AbandonedUploads, LogView, NodeConditionView},
    counters::{CountersView, OperationCounters, PeerCounters},
    destinations::{DestinationView, FailingKeyView},
    events::EventTargetView,
    filter::{RequestFilter, is_status},
    hardware::*,
    import::{ImportMarkView, ImportSourceIdentity, ImportedPage, ImportedVersion, VersionDetails},
    jobs::{JobProgress, JobState, JobView, JobsView, NextScan},
    kms::{
        InactiveKeyView, KeyUsageView, KmsKeyView, KmsView, NodeKmsView, RewrapView, RootKeyProbe,
    },
    level::LevelView,
    links::*,
    node_query::NodeQuery,
    pools::{BucketLoss, PlannedPool, PoolPhase, PoolPlanView, PoolStatus, PoolsView},
    process::{ProcessCommand, ProcessView},
    redundancy::{ComparisonView, PendingRepairs, RedundancyState, RedundancyView},
    reencoding::ReencodingView,
    refusals::{RefusalCause, RefusalSeries},
    requests::{DecidedPart, RefusalSummary, RequestStreamNotice, RequestView},
    site::{ClusterRole, NewStandby, SiteView},
    sizes::{DriveSizesView, SizesView},
    space::*,
    speed::{DriveSpeedView, ObjectSpeedView, RequestSpeed, SpeedTestLimits},
    tiers::{TierCheckView, TierLossView, TierPause, TierPhase, TierSettings, TierView},
    times::RequestTimes,
    tolerance::PoolTolerance,
    usage::BucketUsageView,
    users::{
        AccessKeyView, CreatedKeyView, DecisionQuery, DecisionView, GroupView, ImportedView,
        NewAccessKey, PolicyHolder, PolicyView, SecretText, UserAdminCommand, UserView,
    },
    warning::{NodeWarning, WarningKind},
    workers::{NodeWorkerView, WorkerCause},
};
use crate::{
    drive::{DriveCause, DriveIo, DriveState},
    level::ClusterLevel,
};

/// The cluster, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterView {
    /// The cluster's ID.
    pub cluster: String,
    /// Version of the layout document.
    pub layout_generation: u32,
    /// The cluster level.
    pub level: ClusterLevel,
    /// Nodes in layout order.
    pub nodes: Vec<NodeView>,
    /// Pools in layout order.
    pub pools: Vec<PoolView>,
    /// Erasure sets.
    pub sets: Vec<SetView>,
    /// Every drive of every node.
    pub drives: Vec<DriveView>,
    /// The links between nodes that do not work.
    pub broken_links: Vec<BrokenLink>,
    /// The nodes that have reported their links.
    pub link_reporters: Vec<String>,
    /// Warnings about shared failure domains, such as drives on one disk or pools on one host.
    pub warnings: Vec<String>,
    /// The result of [`Self::capacity`], for readers of the JSON such as the console.
    pub total: Capacity,
}

/// A node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    /// Its index in the layout.
    pub index: u32,
    /// Its URL.
    pub node: String,
    /// Whether it responds.
    pub answers: bool,
    /// How many drives it has.
    pub drives: u32,
    /// Why the queried node cannot reach it; empty if it can.
    pub detail: String,
}

/// A pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolView {
    /// Its index in the layout.
    pub index: u32,
    /// How many sets it has.
    pub sets: u32,
    /// How many drives it has.
    pub drives: u32,
    /// Its share of the keys, relative to the weights of the other pools.
    pub weight: u64,
    /// [`Capacity::capacity_bytes`] of the pool.
    pub capacity_bytes: u64,
    /// [`Capacity::used_bytes`] of the pool.
    pub used_bytes: u64,
    /// [`Capacity::usable_bytes`] of the pool.
    pub usable_bytes: u64,
    /// [`Capacity::usable_free_bytes`] of the pool.
    pub usable_free_bytes: u64,
    /// Its parity, and the failures that it is designed to survive.
    pub tolerance: PoolTolerance,
}

/// An erasure set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetView {
    /// Its index.
    pub set: u32,
    /// Its pool.
    pub pool: u32,
    /// How many drives it has.
    pub drives: u32,
    /// How many of them hold parity; `None` stands for the default. Use [`Self::quorum`].
    pub parity: Option<u8>,
    /// How many of them serve requests and do not hang.
    pub drives_serving: u32,
    /// How many of them are being rebuilt. These accept writes, but are not counting drives yet.
    pub drives_rebuilding: u32,
    /// The set epoch, which increases with every membership change.
    pub epoch: u64,
    /// How many more drives can fail before writes stop; `None` if they have already stopped.
    pub write_failures_left: Option<u32>,
    /// How many more drives can fail before some version is unreadable; `None` if reads have
    /// already stopped.
    pub read_failures_left: Option<u32>,
    /// Like `write_failures_left`, but counts whole nodes, and holds no matter which nodes fail.
    pub write_node_failures_left: Option<u32>,
    /// Like `read_failures_left`, but counts whole nodes, and holds no matter which nodes fail.
    pub read_node_failures_left: Option<u32>,
    /// The number of the set's drives on each node, if the numbers differ; otherwise empty. If they
    /// differ, the loss of one node may take more drives than planned.
    pub uneven: String,
    /// The fix for an operator if writes have stopped; otherwise empty.
    pub cure: String,
    /// Whether that fix is `adminctl set recover`.
    pub can_recover: bool,
    /// The IDs of the drives that this command would give up.
    pub dead_drives: Vec<String>,
    /// The results of the comparison of its drives.
    pub redundancy: RedundancyView,
    /// The use of its space.
    pub space: SetSpaceView,
}

/// A drive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriveView {
    /// The URL of its node.
    pub node: String,
    /// Its ID.
    pub drive: String,
    /// Its path on the node.
    pub path: String,
    /// Its state.
    pub state: DriveState,
    /// Its set.
    #[serde(default)]
    pub set: u32,
    /// Its size; 0 if it does not respond.
    #[serde(default)]
    pub capacity_bytes: u64,
    /// Its used bytes.
    #[serde(default)]
    pub used_bytes: u64,
    /// The bytes available for new objects; 0 if it is full or does not respond.
    #[serde(default)]
    pub free_bytes: u64,
    /// Its space, adjusted so that a sum over drives counts a shared file system only once; `None`
    /// if there is no estimate. Use [`Self::space`].
    #[serde(default)]
    pub share: Option<DriveSpace>,
    /// Why it is out of service, or a problem that it has while serving. The text never contains
    /// the name of a state.
    #[serde(default)]
    pub detail: String,
    /// Why it is out of service. Use [`Self::has_cause`].
    #[serde(default)]
    pub cause: Option<DriveCause>,
    /// Its location in the layout, as `http://host:port/path`, if it was moved from there;
    /// otherwise empty.
    #[serde(default)]
    pub moved_from: String,
    /// The I/O statistics of its device since the drive was opened.
    #[serde(default)]
    pub io: DriveIo,
}

impl DriveView {
    /// Whether it is out of service for this cause.
    #[must_use]
    pub fn has_cause(&self, cause: DriveCause) -> bool {
        self.cause.unwrap_or_default() == cause
    }
}

/// The rebuild of one drive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebuildView {
    /// Its set.
    pub set: u32,
    /// The drive.
    pub drive: String,
    /// The URL of its node.
    pub node: String,
    /// Its path on the node.
    pub path: String,
    /// `starting`, `urgent`, `all`, `proof` or `done`. `urgent` restores the versions that are most
    /// at risk, `all` restores the rest, and `proof` is the final check. The repair of a drive's
    /// corrupt key ranges also reports `listing corrupt key ranges`.
    pub phase: String,
    /// Registers compared in this phase.
    pub seen: u64,
    /// The approximate total number of registers.
    pub registers: u64,
    /// Versions restored to the drive.
    pub restored: u64,
    /// Bytes of shards restored.
    pub bytes: u64,
    /// The average speed of the rebuild, in bytes per second.
    pub rate: u64,
    /// Seconds since it began.
    pub seconds: u64,
    /// The estimated seconds until the rebuild is complete.
    pub seconds_left: Option<u64>,
    /// Versions that the `proof` phase has checked.
    pub versions: u64,
    /// How many of them have all their shards.
    pub whole: u64,
    /// How many of them lack shards on other drives.
    pub short_count: u64,
    /// The first few versions that lack shards, each with the reason.
    pub short: Vec<DegradedVersionView>,
    /// Why the last attempt did not finish; empty if there was no error.
    pub error: String,
    /// When the rebuild began, on its node's monotonic clock.
    #[serde(skip)]
    pub began_micros: u64,
    /// When the current phase began, on the same clock.
    #[serde(skip)]
    pub phase_micros: u64,
}

impl RebuildView {
    /// Updates the elapsed time, the rate and the estimate for the monotonic time `now`.
    pub fn progressed(&mut self, now: u64) {
        if self.began_micros == 0 {
            self.began_micros = now;
        }
        if self.seen == 0 {
            self.phase_micros = now;
        }
        if self.phase == "done" {
            self.seconds_left = Some(0);
            return;
        }
        let micros = now.saturating_sub(self.began_micros);
        self.seconds = micros / 1_000_000;
        self.rate = (u128::from(self.bytes) * 1_000_000 / u128::from(micros.max(1))) as u64;
        let spent = u128::from(now.saturating_sub(self.phase_micros));
        let left = u128::from(self.registers.saturating_sub(self.seen));
        let known = self.seen > 0;
        self.seconds_left =
            known.then(|| (spent * left / u128::from(self.seen.max(1)) / 1_000_000) as u64);
    }
}

/// A ticket that protects an admin request against replay. It is valid once, and only at the node
/// that issued it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TicketView {
    /// The value for the request's `ticket` query parameter.
    pub ticket: String,
}

/// The state of healing, rebuilding and re-encoding on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealView {
    /// The node's URL.
    pub node: String,
    /// Whether rebuilding is paused.
    pub paused: bool,
    /// The limit on rebuild throughput; 0 means no limit.
    pub bytes_per_second: u64,
    /// The rebuilds of its drives since the node started.
    pub rebuilds: Vec<RebuildView>,
    /// Its background workers.
    pub workers: Vec<WorkerView>,
    /// The re-encoding in each set in which it has drives.
    pub reencoding: Vec<ReencodingView>,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}

/// A background worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerView {
    /// `resolver`, `healer` or `purger`.
    pub name: String,
    /// `busy`, `throttled` or `idle`.
    pub doing: String,
    /// Items completed since the node started.
    pub done: u64,
    /// Items left for later in the last pass.
    pub left: u64,
    /// The last error; empty when the last pass had none.
    pub error: String,
}

/// The scrub of every drive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubView {
    /// The drives.
    pub drives: Vec<ScrubRow>,
}

/// The scrub of one drive, which rereads every live byte at a limited rate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubRow {
    /// The URL of its node.
    pub node: String,
    /// Its path.
    pub path: String,
    /// The drive.
    pub drive: String,
    /// `idle`, `paused`, or what it is reading: `shards` or `runs`. Empty if the drive sent no
    /// report.
    pub state: String,
    /// The limit on the read rate.
    pub bytes_per_second: u64,
    /// The number of the current or last pass; 0 if there has been none.
    pub pass: u64,
    /// When that pass began, in seconds since 1970.
    pub started_at: u64,
    /// Shards read in that pass.
    pub shards_read: u64,
    /// Bytes read in that pass.
    pub bytes_read: u64,
    /// Live shards that the pass has not read yet.
    pub shards_left: u64,
    /// Live bytes that the pass has not read yet.
    pub bytes_left: u64,
    /// Shards found corrupt during the pass.
    pub found: u64,
    /// The time left at the rate limit; `None` while the scrub is idle or paused.
    pub seconds_left: Option<u64>,
    /// The last pass that finished.
    pub last: Option<ScrubPassView>,
    /// The last pass that read every live byte.
    pub last_complete: Option<ScrubPassView>,
    /// Why the drive sent no report; empty if it sent one.
    pub error: String,
}

/// A finished pass of the scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubPassView {
    /// Its number.
    pub pass: u64,
    /// When it began, in seconds since 1970.
    pub started_at: u64,
    /// When it ended.
    pub finished_at: u64,
    /// Whether the pass read every live byte. Bytes that were written after the pass began, or
    /// deleted before the pass reached them, do not count.
    pub complete: bool,
    /// Shards read.
    pub shards: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Bytes of runs read.
    pub run_bytes: u64,
    /// Shards found corrupt.
    pub found: u64,
    /// Live shards that were not read.
    pub shards_missed: u64,
    /// Live bytes that were not read, or that differ from what was written.
    pub bytes_missed: u64,
}

/// One node's quarantine: the versions that have too few intact shards on all drives together, and
/// the reverted writes that may have been acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuarantineView {
    /// The node's URL.
    pub node: String,
    /// The quarantined versions.
    pub entries: Vec<QuarantineRow>,
    /// The number of times that a version was not added because the list was full, counted since
    /// the node started.
    pub refused: u64,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}

/// A version that all drives together cannot restore, or a reverted write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuarantineRow {
    /// Its register's key in hexadecimal, which identifies it in admin requests.
    pub register: String,
    /// Its bucket's name, or the bucket's ID if the name is unknown.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// The part number, if it is a part of an incomplete upload.
    pub part: Option<u32>,
    /// Its version; `null` in unversioned buckets.
    pub version: String,
    /// The operation that wrote it.
    pub operation: String,
    /// Its set.
    pub set: u32,
    /// The number of intact shards on all drives together.
    pub good: u32,
    /// The number of shards needed to read it.
    pub need: u32,
    /// When it was quarantined, in seconds since 1970.
    pub since: u64,
    /// Why the last attempt to restore it failed.
    pub why: String,
    /// The time of the lost write, in microseconds since 1970. It is set if the version may have
    /// been acknowledged, but its key has reverted to the previous value.
    pub reverted_write_micros: Option<u64>,
}

/// A version that lacks shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DegradedVersionView {
    /// Its key.
    pub key: String,
    /// The number of its intact shards.
    pub good: u32,
    /// The drives that should have the other shards, and why they do not.
    pub why: String,
}

/// Where an object is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectView {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The set.
    pub set: u32,
    /// Bytes of the object.
    pub size: u64,
    /// Data shards of its geometry.
    pub data_shards: u32,
    /// Parity shards of its geometry.
    pub parity_shards: u32,
    /// Bytes of a block.
    pub block_bytes: u32,
    /// Every shard, by index. An object of several parts has the shards of each.
    pub shards: Vec<ShardView>,
}

/// A shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardView {
    /// Its index: data shards first.
    pub shard: u32,
    /// The part it belongs to; `None` when the object is not made of parts.
    #[serde(default)]
    pub part: Option<u32>,
    /// The URL of the node that should have it.
    pub node: String,
    /// The drive.
    pub drive: String,
    /// The drive's path.
    pub path: String,
    /// Where the drive stores it: `inline` or `volume`. Empty if it is not present or has no bytes.
    #[serde(default)]
    pub place: String,
    /// Whether the drive has it.
    pub state: ShardState,
}

/// Whether a shard is where it should be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardState {
    /// The drive holds its bytes.
    Present,
    /// The drive responds, but does not have the shard.
    Missing,
    /// The drive does not respond.
    Unknown,
}

impl ShardState {
    /// The name used in tables and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Missing => "missing",
            Self::Unknown => "unknown",
        }
    }
}
