//! The administration of a cluster: typed operations, and the two HTTP APIs that call them.
//!
//! This crate owns what operators see and change, which permission each admin request needs, and
//! the rule that a request is carried out only once. It never verifies signatures, which the
//! gateway does before it hands a request over, and never touches a disk or the real clock, which
//! belong to the daemon.
//!
//! ```text
//! gateway --> service --> route_table --> routes (adminctl, console) --+--> Admin --> engine
//!                                     `-> minio (mc, MinIO's SDKs) ----'
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`install`], and the checks that precede every handler |
//! | `route_table`, `route` | each route's replay guard and handler |
//! | `routes` | `/_admin/v1/...` and `/minio/admin/holdfast/v1/...` |
//! | `minio` | `/minio/admin/v3/...` |
//! | `operations` | [`Admin`], which both APIs call |
//! | `cluster` | [`AdminView`] and [`AdminAction`]: drives, healing and scrubs |
//! | `problems` | the cluster's problems, from the reports of all nodes |
//! | `users` | users, groups, policies and access keys |
//! | `kms` | the key ring for encryption at rest |
//! | `kms_rewrap` | the bucket job that rewraps object keys |
//! | `kms_removal`, `kms_usage` | removing keys, resetting the ring, and what depends on a key |
//! | `cache` | warming caches and gateways, with a [`CacheAgent`] in each |
//! | `read_access` | the permissions for commands that copy objects elsewhere |
//! | `events` | the targets of bucket notifications |
//! | `replication` | the destinations of replication, and their state |
//! | `tiers` | the tiers to which lifecycle rules move versions |
//! | [`provision`] | making buckets and users match a provisioning file |
//! | `job_verdict` | the result of a bucket job in one sentence |
//! | `quota` | the usage and quotas of buckets |
//! | `leading_slash` | the setting with which a bucket drops the leading slash of keys |
//! | `import` | the state of each bucket's import, and the versions imported so far |
//! | `restart` | restarting and stopping all nodes |
//! | [`reports`] | the reports of each node about itself |
//! | [`health`] | the cached health of the cluster, for load balancers |
//! | `replay_guard` | carrying out each request once |
//! | `incoming`, `response`, `archive`, `sealed` | bodies of requests and responses |

mod archive;
mod cache;
mod cluster;
mod events;
pub mod health;
mod import;
mod incoming;
mod job_verdict;
mod kms;
mod kms_removal;
mod kms_rewrap;
mod kms_usage;
mod leading_slash;
mod minio;
mod operations;
mod problems;
pub mod provision;
mod quota;
mod read_access;
mod replay_guard;
mod replication;
pub mod reports;
mod response;
mod restart;
mod route;
mod route_table;
mod routes;
mod sealed;
mod service;
mod tiers;
mod users;

pub use cache::{
    agent::{AgentHost, CacheAgent},
    in_cache::UpstreamSource,
    in_gateway::EngineSource,
    segment_hashes::SegmentHasher,
    sharing::CacheSharing,
};
pub use cluster::{AdminAction, AdminView, EngineAdmin};
pub use holdfast_diagnosis::find_small_drives;
pub use import::import_marks;
pub use minio::cluster::uuid;
pub use operations::{Admin, AdminConfig};
pub use problems::find_problems;
pub use replay_guard::{ReplayPeer, SeenAdminRequests};
pub use replication::watch_destinations;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub use sealed::fuzzing;
pub use service::install;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&cache::documents::PLAN, &cache::documents::REPORTS, &provision::ledger::FORMAT];
