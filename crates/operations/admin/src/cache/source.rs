//! What differs between warming a gateway and warming `holdfastd cache`.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use holdfast_diagnosis::PeerSharingView;
use holdfast_disk_cache::CachedBody;
use holdfast_jobs::WorkerError;
use holdfast_macros::dyn_async;

use super::{
    documents::{MachineReport, WarmRequest},
    target::TargetKeys,
};

/// Where a machine gets its requests and their data, and where it sends its reports.
#[dyn_async]
pub(super) trait WarmSource: Send + Sync {
    /// The active requests for the machine `name`, oldest first; `None` until they are known.
    async fn requests(&self, name: &str) -> Result<Option<Vec<WarmRequest>>, WorkerError>;

    /// Lists the machine with this report, or removes it from the list.
    async fn report(&self, report: MachineReport) -> Result<(), WorkerError>;

    /// `None` unless the machine shares with others.
    fn sharing(&self) -> Option<PeerSharingView> {
        None
    }

    /// The shortest pause between two passes over a request's objects.
    fn pause_min(&self) -> Duration;

    /// The request's current keys. There are more than the limit only if it has more.
    async fn keys(&self, request: &WarmRequest) -> Result<TargetKeys, String>;

    /// The data that a GET of this key would use; `None` if the key does not exist.
    async fn open(&self, bucket: &str, key: &str) -> Result<Option<Box<dyn SourceObject>>, String>;
}

/// One version of an object.
#[dyn_async]
pub(super) trait SourceObject: Send + Sync {
    /// Empty if the object is too small to be cached.
    fn bodies(&self) -> Vec<CachedBody>;

    /// The payloads of each stripe, as the disk stores them.
    async fn fetch(&self, body: CachedBody, stripes: Range<u64>)
    -> Result<Vec<Vec<Bytes>>, String>;
}
