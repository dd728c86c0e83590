//! Writes bodies to the drives of a set, and reads them back.
//!
//! A body is *inline* if it is small enough for its shards to be sent inside Accept and stored in
//! the drives' logs. Any other body is *streamed* to the drives before its entry is written. The
//! *width* of a body is its number of data shards.
//!
//! ```text
//! write  client --intake--> receive --inline--> shards inside Accept
//!                              `--streamed--> incoming (encodes) --> upload (a stream per node)
//! read   drives --stored (blocks)--> stripes (decodes) --> read_ahead --> buffer --> client
//!        drives --shards in the replies--> inline (decodes) --> client
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | `admission` | limits the memory of all bodies |
//! | `block_fetch` | fetches one block of one shard |
//! | `cache` | keeps stripes for later reads |
//! | `data` | holds a received body until its entry is written |
//! | `hashed` | turns stored bytes into a body for another write |
//! | `hedge_budget` | limits the reads of spare shards |
//! | `lease` | frees uploads that no entry refers to |
//! | `link_load` | limits the bytes that GETs have in flight on a slow network |
//! | `restore` | computes missing shards from the others |
//! | `stored_object` | reads whole stripes for warming a disk cache |
//! | `reupload`, `source` | restart an upload that lost a node, and replay its bytes |

pub(crate) mod admission;
mod block_fetch;
mod buffer;
pub(crate) mod cache;
pub(crate) mod data;
pub(crate) mod hashed;
mod hedge_budget;
mod incoming;
pub(crate) mod inline;
mod intake;
pub(crate) mod lease;
mod link_load;
mod read_ahead;
mod receive;
pub(crate) mod restore;
pub(crate) mod reupload;
mod source;
pub(crate) mod stored;
pub(crate) mod stored_object;
mod stripes;
mod upload;

use std::sync::Arc;

use holdfast_types::{Geometry, limits};

use crate::drives::SetDrives;

use self::{
    admission::{Admission, RestorePurpose},
    cache::ReadCache,
    hedge_budget::HedgeBudget,
};

/// Reads and writes the bodies of one set.
#[derive(Clone)]
pub(crate) struct Bodies {
    pub(crate) drives: Arc<SetDrives>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) cache: Arc<ReadCache>,
    pub(crate) hedges: Arc<HedgeBudget>,
    /// Decides which memory limit applies when shards are restored.
    pub(crate) purpose: RestorePurpose,
}

/// The number of data shards of a cluster document. Every drive stores a whole copy, so any read
/// quorum can return the document, even if it includes only one of the drives that accepted it.
pub(crate) const DOCUMENT_WIDTH: u8 = 1;

/// Whether a body with this geometry is inline.
pub(crate) const fn is_inline_geometry(geometry: &Geometry) -> bool {
    geometry.size == 0
        || (geometry.stripe_count() == 1
            && geometry.payload_len(0) as u64 <= limits::INLINE_SHARD_BYTES_MAX)
}

/// The size of the largest inline body with `width` data shards.
pub(crate) fn inline_max(width: u8) -> usize {
    assert!(width > 0, "a body has a data shard");
    usize::from(width) * limits::INLINE_SHARD_BYTES_MAX as usize
}
