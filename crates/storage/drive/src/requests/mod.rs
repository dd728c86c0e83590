//! How requests are decided: synchronously, from what is in memory, each on the drive's [`Core`]. What is lacking is brought up by
//! I/O threads, and the request is decided again ([`parked`]).

pub(crate) mod accept;
pub(crate) mod incoming;
pub(crate) mod index_page;
pub(crate) mod membership;
pub(crate) mod parked;
pub(crate) mod pending;
pub(crate) mod pin;
pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod view;

use holdfast_drive_api::DriveReply;

use crate::state::{
    core::Core,
    decision::{BasisBatch, DriveDecision},
};

/// A request that the core alone decides.
pub(crate) trait Decide<T = DriveReply> {
    /// Decides it, and takes note of what the answer rests on.
    ///
    /// # Errors
    /// Why it is refused, or what has to come first: it is decided anew then, from the beginning.
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision<T>;
}
