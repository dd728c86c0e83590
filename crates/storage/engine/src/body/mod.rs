//! Bodies on their way to the drives of a set, and back.
//!
//! ```text
//! in   client --intake--> receive --short--> rides inside Accept
//!                            `-----long--> incoming (stripes, encoded) --> upload (one stream a node)
//! out  drives --stored (blocks)--> stripes (decoded) --> read_ahead --> buffer --> client
//!      drives --answers to the look--> inline (decoded) --> client
//! ```
//!
//! `cache` keeps stripes for later reads. `hedge_budget` limits the reads of spare shards.
//! `reupload` restarts an upload that lost a node, with the bytes from its `source`. `lease` frees
//! uploads that no entry names.
//! `hashed` carries stored bytes to another set.
//! `restore` makes lost shards anew from the others. `admission` bounds the memory of all of it.

pub(crate) mod admission;
mod buffer;
pub(crate) mod cache;
pub(crate) mod data;
pub(crate) mod hashed;
mod hedge_budget;
mod incoming;
pub(crate) mod inline;
mod intake;
pub(crate) mod lease;
mod read_ahead;
mod receive;
pub(crate) mod restore;
pub(crate) mod reupload;
mod source;
pub(crate) mod stored;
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

/// The way of bodies to and from the drives of one set.
#[derive(Clone)]
pub(crate) struct Bodies {
    pub(crate) drives: Arc<SetDrives>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) cache: Arc<ReadCache>,
    pub(crate) hedges: Arc<HedgeBudget>,
    /// For whose sake lost shards are made anew.
    pub(crate) purpose: RestorePurpose,
}

/// The number of data shards of a cluster document. Every drive stores a whole copy, so any read
/// quorum can return the document, even if it includes only one of the drives that accepted it.
pub(crate) const DOCUMENT_WIDTH: u8 = 1;

/// Whether shards of this shape ride inside Accept, and lie in the drives' logs.
pub(crate) const fn rides_inline(geometry: &Geometry) -> bool {
    geometry.size == 0
        || (geometry.stripe_count() == 1
            && geometry.payload_len(0) as u64 <= limits::INLINE_SHARD_BYTES_MAX)
}

/// The largest body whose shards ride inside Accept at this width.
pub(crate) fn inline_max(width: u8) -> usize {
    assert!(width > 0, "a body has a data shard");
    usize::from(width) * limits::INLINE_SHARD_BYTES_MAX as usize
}
