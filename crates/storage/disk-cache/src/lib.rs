//! A gateway's cache of data blocks on a local disk.
//!
//! A *fill* writes blocks to the cache. A *pin* keeps a group of files from eviction and expiry.
//!
//! Blocks are cached with the same content as on the drives, so the cache never sees keys or
//! decrypted data. They are identified by the ID of the operation that wrote their body. An
//! overwrite has a new ID, so nothing is ever invalidated (INV-CACHE-1). The cache never syncs, and
//! has no log: a block that fails its checksum is a miss. No call for a client fails, and none
//! waits for the disk for longer than a short timeout (INV-CACHE-3).
//!
//! | module | contents |
//! |---|---|
//! | `cache` | [`DiskCache`]: reads, fills, and the threads that write |
//! | `readers` | the threads that read |
//! | `buffers` | reused buffers for direct I/O |
//! | `warming` | pins, and fills that wait for the disk |
//! | `whole_files` | the space and the bodies of plain files, which are kept elsewhere |
//! | `upkeep` | opening and scanning the directory, expiry, and the disk's free space |
//! | `state` | what those share: the queue of changes, counters and problems |
//! | `index` | which files exist, which are pinned, and which is evicted next |
//! | `uncached_reads` | which uncached data is being read for the second time |
//! | `past_files` | which uncached data is not being read for the first time |
//! | `speeds` | whether the disk is slower than the network |
//! | `directory` | the files and the lock |
//! | `layout` | where a block is stored, and its checksum |

mod buffers;
mod cache;
mod directory;
mod index;
mod layout;
mod past_files;
mod readers;
mod speeds;
mod state;
#[cfg(test)]
mod tests;
mod uncached_reads;
mod upkeep;
mod warming;
mod whole_files;

pub use buffers::read_adjacent;
pub use cache::DiskCache;
pub use layout::{CachedBody, StripeBlocks};
pub use state::{DiskCacheConfig, DiskCacheStats};
pub use whole_files::{SharedSpace, block_checksum};
