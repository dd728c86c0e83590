//! The fabric: access to the drives of other nodes over gRPC.
//!
//! [`RemoteNode`] implements [`holdfast_drive_api::node::Node`] on the client's side, and
//! [`FabricService`] serves a local node to its peers. A peer is another node or a gateway.
//!
//! A *session* begins with a handshake, which yields the key that signs its requests. A session has
//! three kinds of connections, so that streamed shards never delay small requests:
//!
//! - An *exchange* is a long-lived stream of *calls*. A call is a batch of requests to drives.
//! - A *read stream* is a long-lived stream that carries many shard reads.
//! - A *bulk connection* carries uploads, each on its own stream, and large reports.
//!
//! Every call has a deadline. It ends as executed, as certainly not executed, or with an unknown
//! outcome, and it is never executed twice (INV-FAB-3).
//!
//! | Module | Contents |
//! |---|---|
//! | [`client`] | [`RemoteNode`]: sessions with a peer, calls and streams |
//! | [`server`] | [`FabricService`]: authenticates peers, and serves their requests |
//! | [`wire`] | Encoding of requests, replies and errors; frames, keys and signatures |
//! | [`settings`] | Limits and timeouts, each with its reason |
//! | `peer_list` | [`PeerList`]: the links to the cluster's other nodes |
//! | `progress_witness` | The hook that finds stale drives before a session is used |
//! | `shared_settings` | Settings that must be the same on all nodes |

pub mod client;
mod peer_list;
mod progress_witness;
pub mod server;
pub mod settings;
mod shared_settings;
pub mod wire;

pub use client::{
    LocalNodeInfo, RemoteConfig, RemoteNode,
    dial::{Connection, Dialer, TcpDialer},
};
pub use peer_list::PeerList;
pub use progress_witness::ProgressWitness;
pub use server::{
    FabricService,
    host::{Host, HostConfig, PeerLimits, Startup},
};
pub use shared_settings::{SeparationCount, SharedSettings};
