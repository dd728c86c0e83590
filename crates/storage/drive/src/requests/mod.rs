//! Decides the drive's requests: evaluates each against the [`Core`], and logs its changes.
//!
//! A decision is synchronous and uses only data that is in memory. If it needs more, the request is
//! parked while an I/O thread loads the data, and is then decided again ([`parked`]).

pub(crate) mod accept;
mod checks;
pub(crate) mod incoming;
pub(crate) mod index_page;
pub(crate) mod membership;
pub(crate) mod parked;
pub(crate) mod pending;
pub(crate) mod pin;
pub(crate) mod prepared;
pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod view;

use holdfast_drive_api::DriveReply;

use crate::state::{
    core::Core,
    decision::{BasisBatch, DriveDecision},
};

use self::prepared::DerivedFields;

/// A request that needs no state other than the [`Core`].
pub(crate) trait Decide<T = DriveReply> {
    /// Decides the request, and adds the batches that its reply depends on to `basis`.
    ///
    /// # Errors
    /// If the request is rejected or has to wait. After a wait, it is decided again from the start.
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision<T>;
}

/// As [`Decide`], for a request about one key.
pub(crate) trait DecideKey<T = DriveReply> {
    /// As [`Decide::decide`]. `derived` must have been computed from this request.
    ///
    /// # Errors
    /// As [`Decide::decide`].
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        basis: &mut BasisBatch,
    ) -> DriveDecision<T>;
}
