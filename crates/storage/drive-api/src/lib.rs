//! The requests and replies of a drive, and the [`Node`] trait through which drives are reached.
//!
//! This crate is the contract between the engine and the implementations of [`Node`]: the drives of
//! this process, the fabric, and test doubles. It stores nothing, sends nothing and decides
//! nothing.
//!
//! | module | contents |
//! |---|---|
//! | [`request`] | [`DriveRequest`] and its commands |
//! | [`reply`] | [`DriveReply`] |
//! | [`digest`] | [`DigestInput`], by which pages of a scan are compared |
//! | [`rollup`] | [`Rollup`], with which a scan skips the keys of a common prefix |
//! | [`error`] | [`DriveError`] |
//! | [`stream`] | the parameters of shard uploads and reads |
//! | [`member`] | requests for joining a set, and for comparing the drives' indexes |
//! | [`corruption`] | [`CorruptRange`], keys whose records a drive has lost to corruption |
//! | [`scrub`] | the status of a drive's scrub |
//! | [`node`] | [`Node`], which sends one message to all drives of a node |
//! | [`traced`] | a wrapper that adds tracing spans to a node |

pub mod corruption;
pub mod digest;
pub mod error;
pub mod member;
pub mod node;
pub mod reply;
pub mod request;
pub mod rollup;
pub mod scrub;
pub mod stream;
pub mod traced;

pub use corruption::{CorruptRange, RepairStage};
pub use digest::DigestInput;
pub use error::DriveError;
pub use member::{
    Begin, Filled, Gap, IndexEntry, IndexLine, IndexPage, Issue, Issued, ListIndex, MemberReply,
    MemberRequest, RepairPart, Standing,
};
pub use node::Node;
pub use reply::{
    DeviceFacts, DriveFacts, DriveReply, DriveResult, InlineShard, PendingItem, ScanPage,
    ScannedKey,
};
pub use request::{
    Accept, DriveRequest, Guard, Install, ListPending, PendingKind, Pin, Prepare, Purge, Read,
    Scan, Scope, Settle, SettleBatch, SettleItem, ShardSource, UploadHandle, Verify,
};
pub use rollup::{ListingKind, Rollup};
pub use scrub::ScrubStatus;
pub use stream::{Excerpt, ReadFlow, ShardRead, UploadTarget};
