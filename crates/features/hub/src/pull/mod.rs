//! Pull-through: missing revisions and files come from an upstream hub, once for the cluster.
//!
//! Each repository and each file has an *owner*, which is the connected storage node that ranks
//! first by a hash of the node's name and the repository's or file's name. The process that gets a
//! client's request checks the permissions, and calls the owner. One more owner, the *keeper*,
//! grants space and records the use of commits.
//!
//! ```text
//! client <-- any node or gateway <-- the file's owner <--+-- parts in memory <-- upstream
//!                                                        `-- parts of the open upload
//! ```
//!
//! Owners keep their state in memory. During a partition, a file can have two owners. That only
//! repeats work, because the write that stores the file is conditional. A download gets the end of
//! a file only from the finished object, which exists once its hash has matched. If upstream sends
//! wrong bytes, the client's download therefore does not complete. Reads of small ranges do not
//! wait for the hash (see `fetch::peek`).
//!
//! | module | holds |
//! |---|---|
//! | `settings`, `documents` | the environment variables, and the hub's cluster documents |
//! | `state` | what a process's requests share, and the metrics |
//! | `calls`, `peers`, `owner` | defining, sending and handling the calls to owners |
//! | `shared_calls` | one call for concurrent requests, and its cached result |
//! | `lookup`, `commits`, `tags` | finding and storing upstream's commits, and their tags |
//! | `pulls` | fetching many files: for `adminctl hub pull`, and before a tag moves |
//! | `stream` | the response to a waiting client |
//! | `fetch`, `parts`, `transfer`, `reader` | a file's fetch at its owner |
//! | `space`, `uses` | the keeper's work |
//! | `unstored_images` | the registry's images that other processes remember |
//! | `cache_pins` | the gateways' pins, which the keeper does not evict |
//! | `pruning` | the worker that prunes by the operator's rule |
//! | `operator` | the admin API's operations |
//! | `cleanup` | the worker that rechecks stale tags and cleans up after interrupted fetches |

pub(crate) mod cache_pins;
mod calls;
pub(crate) mod cleanup;
mod commits;
pub(crate) mod documents;
mod fetch;
pub(crate) mod lookup;
mod operator;
pub(crate) mod owner;
mod parts;
pub(crate) mod peers;
pub(crate) mod pruning;
mod pulls;
mod reader;
pub(crate) mod settings;
pub(crate) mod shared_calls;
pub(crate) mod space;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod tags;
mod transfer;
pub(crate) mod unstored_images;
pub(crate) mod uses;
