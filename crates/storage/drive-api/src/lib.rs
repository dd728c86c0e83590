//! What a drive is asked and what it answers, and [`Node`], the way to the drives of a node.
//!
//! Owns the contract between whoever speaks to drives (the engine) and whoever brings him there (the drives of this process, the
//! fabric, doubles in tests). Stores nothing, sends nothing, decides nothing.
//!
//! | module | holds |
//! |---|---|
//! | [`request`] | [`DriveRequest`] and its commands |
//! | [`reply`] | [`DriveReply`] |
//! | [`digest`] | [`DigestInput`], by which pages of a scan are compared |
//! | [`error`] | [`DriveError`] |
//! | [`stream`] | shards as streams of blocks: what is uploaded, what is read |
//! | [`member`] | how drives join a set, and compare what they hold |
//! | [`rot`] | [`RotRange`], keys of which a corrupt block hid what the drive knew |
//! | [`scrub`] | how a drive's scrub stands |
//! | [`node`] | [`Node`], one message to all drives of a node |
//! | [`traced`] | a node whose calls are spans of a trace |

pub mod digest;
pub mod error;
pub mod member;
pub mod node;
pub mod reply;
pub mod request;
pub mod rot;
pub mod scrub;
pub mod stream;
pub mod traced;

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
pub use rot::{RotRange, RotStanding};
pub use scrub::ScrubStatus;
pub use stream::{Excerpt, ShardRead, UploadTarget};
