//! The vocabulary of Holdfast: identifiers, ballots, entries, quorums, limits, error classes and the
//! seams for time and chance.
//!
//! Owns the meaning and the byte encoding of the values that every other crate exchanges. Does no
//! I/O, knows no runtime, and never decides anything that needs the state of a drive.
//!
//! | module | holds |
//! |---|---|
//! | [`amount`] | amounts of bytes as people write them |
//! | [`backoff`] | [`Backoff`], the pause between attempts |
//! | [`id`] | 128-bit identifiers and small indexes, each its own type |
//! | [`ballot`] | hybrid logical time, [`Ballot`] and the clock that draws ballots |
//! | [`key`] | keyspaces, register keys and their order-preserving encoding |
//! | [`version`] | [`VersionId`], which names a version of an object and ranks it |
//! | [`usage`] | [`BucketUsage`], how much a bucket contains |
//! | [`entry`] | [`Entry`], what a register holds, and its record format |
//! | [`part_list`] | [`PartList`], the shared list of the parts of an object |
//! | [`fifo_cache`] | a map with a memory limit |
//! | [`lock`] | the retention and legal hold of a version, and their record |
//! | [`note`] | the event note in an entry's metadata |
//! | [`remote_size`] | the size of a body in a tier, in an entry's metadata |
//! | [`geometry`] | how a body is cut into shards and blocks |
//! | [`node_url`] | URLs of nodes, and what people call nodes by |
//! | [`quorum`] | the quorum table of docs/internals/protocol/registers.md, "Quorums" |
//! | [`replica`] | the headers of a replica write |
//! | [`bucket`] | bucket states and the stamp every request carries |
//! | [`drive`] | drive states and facts that operators see |
//! | [`drive_path`] | the directory of a drive within its volume |
//! | [`error`] | [`ErrorClass`], what a caller can do about an error |
//! | [`codec`] | the little byte writer and reader behind all our record formats |
//! | [`footprint`] | the space that versions take beyond their size and parity |
//! | [`moves`] | the progress of data moves between pools |
//! | `mutant` | harmful bytes, for tests of whatever reads bytes |
//! | [`level`] | the cluster level, which selects formats and messages |
//! | [`limits`] | every limit, with its reason |
//! | [`sabotage`] | bugs that test builds plant to see them caught |
//! | [`seam`] | the traits [`seam::Clock`] and [`seam::Random`] |
//! | [`view`] | the cluster as adminctl shows it |

pub mod amount;
pub mod backoff;
pub mod ballot;
pub mod bucket;
pub mod codec;
pub mod drive;
pub mod drive_path;
pub mod entry;
pub mod error;
pub mod fifo_cache;
pub mod footprint;
pub mod geometry;
pub mod id;
pub mod key;
pub mod level;
pub mod limits;
pub mod lock;
pub mod moves;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod mutant;
pub mod node_url;
pub mod note;
pub mod part_list;
pub mod quorum;
pub mod remote_size;
pub mod replica;
pub mod sabotage;
pub mod seam;
pub mod usage;
pub mod version;
pub mod view;

pub use backoff::Backoff;
pub use ballot::{Ballot, BallotClock, Drawn, HybridTime};
pub use bucket::{BucketEpoch, BucketPhase, BucketStamp};
pub use drive::{DriveCause, DriveIo, DriveState, Lsn, ScrubOrder, SetEpoch};
pub use entry::{Entry, EntryId, EntryKind, PartRef};
pub use error::{ErrorCause, ErrorClass};
pub use footprint::Footprint;
pub use geometry::Geometry;
pub use id::{
    BucketId, ClusterId, DriveId, NodeIndex, OperationId, PoolIndex, SetIndex, ShardIndex, WriterId,
};
pub use key::{Keyspace, RegisterKey};
pub use level::{ClusterLevel, SharedLevel};
pub use lock::{ObjectLock, Retention, RetentionMode};
pub use part_list::PartList;
pub use quorum::{Parity, Quorum};
pub use usage::BucketUsage;
pub use version::VersionId;
