//! A gateway's cache of data blocks on a local disk.
//!
//! Blocks are stored under the operation that wrote their body, as they are on the drives, so the
//! cache never sees keys or decrypted data, and nothing is ever invalidated (INV-CACHE-1). It never
//! syncs, and has no log: a block that fails its checksum is a miss. No call fails, and none waits
//! for the disk for longer than a short timeout (INV-CACHE-3).
//!
//! | module | contents |
//! |---|---|
//! | `cache` | [`DiskCache`]: reads, fills, and the threads that do the I/O |
//! | `upkeep` | opening and scanning the directory, expiry, and the disk's free space |
//! | `state` | what those two share: the queue of changes, counters and problems |
//! | `index` | which files exist, and which is evicted next |
//! | `uncached_reads` | which uncached data is being read for the second time |
//! | `directory` | the files and the lock |
//! | `layout` | where a block is stored, and its checksum |

mod cache;
mod directory;
mod index;
mod layout;
mod state;
#[cfg(test)]
mod tests;
mod uncached_reads;
mod upkeep;

pub use cache::DiskCache;
pub use layout::StripeBlocks;
pub use state::{DiskCacheConfig, DiskCacheStats};
