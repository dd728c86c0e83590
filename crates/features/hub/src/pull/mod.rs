//! Pull-through: missing revisions and files come from an upstream hub, once for the cluster.
//!
//! ```text
//! upstream --> the node with the claim --+--> staged pieces --> waiting clients of all nodes
//!                                        `--> hash, upload --> the file --> the commit's list
//! ```
//!
//! The last piece is never staged. Clients read it from the file, which exists only once its hash
//! has matched, so no download of wrong bytes completes.
//!
//! | module | holds |
//! |---|---|
//! | `settings` | the upstream, and the allowed repositories |
//! | `state` | what a node's requests share, and the metrics |
//! | `shared_calls` | one call for concurrent requests, and its cached result |
//! | `lookup` | storing upstream's commits and tags |
//! | `record` | the claim and status of a fetch |
//! | `staging` | the pieces of a fetch |
//! | `fetch` | following, claiming and taking over a fetch |
//! | `transfer` | from upstream to the verified file |
//! | `stream` | the response to a waiting client |
//! | `cleanup` | deleting old records and pieces |

pub(crate) mod cleanup;
mod fetch;
pub(crate) mod lookup;
pub(crate) mod record;
pub(crate) mod settings;
mod shared_calls;
mod staging;
pub(crate) mod state;
pub(crate) mod stream;
mod transfer;
