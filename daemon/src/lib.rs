//! The process `holdfastd`: settings, startup, listener, shutdown.
//!
//! Owns the real clock, the real randomness, the sockets and signals, and the order in which
//! everything starts and ends. Never decides about objects or drives: it puts the parts together.
//!
//! ```text
//! settings -> which node am I -> folders -> port -> layout (formed once) -> drives -> S3 -> ready
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`run`] | everything in order, to the end |
//! | [`salvage`] | the command that copies objects from the drives of a stopped cluster |
//! | [`platform`], [`linux`] | the interface to the machine, and the real machine |
//! | [`audit`] | every request, told to a file and to a web server |
//! | [`config`] | command line and environment as one checked value |
//! | [`cluster`] | the layout, the other nodes, and which of them this process is |
//! | [`drives`] | the folders of this node's drives |
//! | `events` | the delivery of bucket notifications, and its state |
//! | `kms` | the root keys for encryption at rest |
//! | [`metrics`] | figures for Prometheus |
//! | `pools` | adding, rebalancing and retiring pools |
//! | [`reconciler`] | drives that come and go while the node runs |
//! | [`reports`] | what every node tells operators about itself |
//! | [`server`] | one listener for S3 and the fabric |
//! | `ldap` | the client for LDAP and Active Directory |
//! | [`openid`] | the identity provider whose users may have temporary keys |
//! | [`observe`] | log, traces, systemd |
//! | `node_sizes` | the limits that follow from the machine and the settings |
//! | [`system`] | memory, processors, descriptors, clock |
//! | [`failure`] | one line of cause, one of cure |
//! | [`faults`] | drives that hang and links that are cut, for tests |

pub mod audit;
pub mod cluster;
pub mod config;
mod destinations;
pub mod drives;
mod events;
pub mod failure;
pub mod faults;
mod kms;
mod ldap;
pub mod linux;
pub mod metrics;
mod node_sizes;
pub mod observe;
pub mod openid;
pub mod platform;
mod pools;
pub mod reconciler;
pub mod reports;
pub mod run;
pub mod salvage;
pub mod server;
pub mod system;
