//! How a [`Replica`] compares with the versions that are stored.
//!
//! A *replica* is an object version that another store has sent.

use holdfast_types::{Ballot, WriterId};

use crate::{
    api::{Replica, ReplicaSender},
    meta::ObjectMeta,
};

/// An import knows the times of MinIO's versions only to the millisecond.
const IMPORTED_PRECISION_MICROS: u64 = 1000;

impl ReplicaSender {
    /// Whether the sender is MinIO's replication.
    #[must_use]
    pub const fn is_minio(self) -> bool {
        matches!(self, Self::Minio { .. })
    }
}

impl Replica {
    /// The replica's order. If its version ID does not encode an order, the order is built from the
    /// time that was sent. The version ID then serves as the writer ID, so that versions with equal
    /// times do not collide.
    #[must_use]
    pub fn ballot(&self) -> Ballot {
        let sent = Ballot { generation: 0, time: self.order, writer: WriterId(self.version.0) };
        self.version.order().unwrap_or(sent)
    }

    /// Whether its Last-Modified equals this time, within the precision that applies to its sender.
    #[must_use]
    pub const fn has_time(&self, modified_micros: u64) -> bool {
        let tolerance = if self.sender.is_minio() { IMPORTED_PRECISION_MICROS } else { 0 };
        self.modified_micros.abs_diff(modified_micros) <= tolerance
    }

    /// Whether `stored` has this version's time and ETag. Comparing IDs is not enough, because
    /// different writes of a key can all have the ID `null`.
    #[must_use]
    pub fn describes(&self, stored: &ObjectMeta) -> bool {
        self.has_time(stored.modified_micros)
            && self.etag.as_ref().is_none_or(|etag| *etag == stored.etag)
    }
}
