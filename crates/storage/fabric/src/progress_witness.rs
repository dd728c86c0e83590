//! [`ProgressWitness`]: the hook through which two nodes compare the progress of their drives.

use holdfast_proto::v1;

/// A node's record of how far the cluster's drives have written. A new session between two nodes is
/// used only after each side has received the other's stored progress marks (INV-MEMBER-3). The
/// methods must not block.
pub trait ProgressWitness: Send + Sync {
    /// The marks that this node stores.
    fn stored(&self) -> Vec<v1::ProgressMark>;

    /// Stores the progress marks that a peer reports for its own drives. Closes those drives of
    /// this node that the report shows to be stale.
    fn receive(&self, report: &v1::ProgressReport);
}
