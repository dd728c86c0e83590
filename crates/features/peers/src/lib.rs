//! Lets caches fill each other (docs/internals/peer-caches.md). It has no disk and no HTTP.
//!
//! The machines that have or want one content form a *chain*, in the order in which they joined.
//! Each reads from the one before it, its *parent*, and passes every block on as soon as it has
//! verified it. The store therefore sends one copy, and so does each machine.
//!
//! ```text
//!            tracker (one node of the store)
//!             | ranks, peers, keys        block hashes, from the store
//!             v                                  |           |
//! store --> first --sealed blocks--> second -----+--> third -+--> ...
//!             `------ if the second is bad -------------^
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `messages` | what a cache and the store say to each other |
//! | `tracker` | [`PeerTracker`]: the chains, on a node of the store |
//! | `machine` | [`PeerMachine`]: the state of one cache, and its announcements |
//! | `fill` | [`PeerFill`]: where each range of a content comes from |
//! | `membership` | a fill's place in its chain, and the store's hashes |
//! | `progress` | what a fill can pass on |
//! | `remote` | one peer: its connections, its speed, and whether it is passed over |
//! | `server` | the peer port |
//! | `wire` | the bytes between two peers |
//! | `seams` | what the cache provides |
//! | `limits` | sizes and timeouts |

mod fill;
mod limits;
mod machine;
mod membership;
mod messages;
mod progress;
mod remote;
mod seams;
mod server;
mod tracker;
mod wire;

pub use fill::PeerFill;
pub use limits::{
    ANNOUNCE_INTERVAL, HELD_CONTENTS_MAX, PEER_BLOCK_BYTES, SEGMENT_BYTES, SHARED_BYTES_MIN,
    TICKET_SECONDS,
};
pub use machine::{PeerMachine, PeerSettings, PeerStats};
pub use messages::{
    ChainJoin, ChainPlace, HashRequest, HeldContent, OfferedPeer, PeerAnnouncement, PeerBytes,
    SharedContent, TrackerReply, hash_block,
};
pub use seams::{BlockSink, FillOrigin, PeerHost, PeerStream};
pub use server::PeerPort;
pub use tracker::{PeerTracker, VerifiedTicket};
pub use wire::BlockRequest;
