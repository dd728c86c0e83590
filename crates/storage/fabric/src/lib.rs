//! The fabric: access to the drives of other nodes over gRPC.
//!
//! [`RemoteNode`] implements [`holdfast_drive_api::node::Node`] on the client's side, and [`FabricService`] serves a
//! local node to its peers. Each pair of nodes has control connections and separate bulk connections. Every call has a
//! deadline, and ends as carried out, as certainly not sent, or as unknown.
//!
//! | module | holds |
//! |---|---|
//! | [`client`] | [`RemoteNode`]: sessions with a peer, calls, streams |
//! | [`server`] | [`FabricService`]: who is let in, and what a node answers its peers |
//! | [`wire`] | commands, replies and errors as messages; frames, keys and signatures |
//! | [`settings`] | every number, with its reason |
//! | `progress` | the hook that finds stale drives before a session is used |
//! | `shared_settings` | settings that all nodes must have alike |

pub mod client;
mod progress;
pub mod server;
pub mod settings;
mod shared_settings;
pub mod wire;

pub use client::{
    LocalNodeInfo, RemoteConfig, RemoteNode,
    dial::{Connection, Dialer, TcpDialer},
};
pub use progress::ProgressWitness;
pub use server::{
    FabricService,
    host::{Host, HostConfig, PeerLimits, Startup},
};
pub use shared_settings::SharedSettings;
