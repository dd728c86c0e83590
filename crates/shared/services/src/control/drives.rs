//! [`DriveControl`]: the drives of this node, as operators see and change them.

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    DriveId,
    view::{AcceptNodeCommand, ClusterView, HardwareView, InspectedDrive},
};

/// The part of the administration that only a node with drives has. Each command for one drive
/// returns one line on what was done.
#[dyn_async]
pub trait DriveControl: Send + Sync + 'static {
    /// Adds what the engine does not know: why nodes are unreachable, and warnings about the setup.
    fn add_details(&self, view: &mut ClusterView);

    /// The remembered faults of this node and its disks, and the speed of its drives.
    fn hardware(&self) -> HardwareView;

    /// Forgets the faults of the disk at `path` or, without one, the node's crashes.
    async fn clear_faults(&self, path: Option<&str>) -> Result<String, StoreError>;

    /// Takes a drive out of service until it is brought online, or the node restarts.
    async fn take_offline(&self, drive: DriveId) -> Result<String, StoreError>;

    /// Puts a drive back into service.
    async fn bring_online(&self, drive: DriveId) -> Result<String, StoreError>;

    /// Moves a drive's files aside, and creates a new drive in its directory.
    async fn replace(&self, drive: DriveId) -> Result<String, StoreError>;

    /// Carries out a step of `adminctl drive accept` on this node's drives.
    async fn accept_drives(&self, order: AcceptNodeCommand) -> Result<Vec<InspectedDrive>, String>;

    /// The problem to report if `adminctl drive accept` has not finished on this node's drives.
    fn unfinished_acceptance(&self) -> Option<String>;
}
