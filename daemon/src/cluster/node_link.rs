//! [`MovableNode`]: the link to a node whose address can change while this process runs.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use holdfast_drive_api::{
    DriveError, DriveRequest, ShardRead, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_fabric::RemoteNode;
use holdfast_macros::dyn_async;
use holdfast_node::cluster::nodes::RedirectableNode;
use holdfast_types::DriveId;

/// A node at its newest address. Addresses form a list that only grows, so a request finds the
/// current one without a lock.
pub(crate) struct MovableNode {
    remote: Arc<RemoteNode>,
    next: OnceLock<Box<Self>>,
}

impl MovableNode {
    pub(crate) fn link(remote: Arc<RemoteNode>) -> Arc<dyn RedirectableNode> {
        Arc::new(Self::new(remote))
    }

    fn new(remote: Arc<RemoteNode>) -> Self {
        Self { remote, next: OnceLock::new() }
    }

    fn last(&self) -> &Self {
        self.next.get().map_or(self, |next| next.last())
    }
}

impl RedirectableNode for MovableNode {
    fn current(&self) -> &Arc<RemoteNode> {
        &self.last().remote
    }

    fn switch_to(&self, remote: Arc<RemoteNode>) {
        let last = self.last();
        if !Arc::ptr_eq(&last.remote, &remote) {
            tracing::info!("node {} moved to {}", last.remote.name(), remote.name());
            last.next.get_or_init(|| Box::new(Self::new(remote)));
        }
    }
}

#[dyn_async]
impl Node for MovableNode {
    fn name(&self) -> &str {
        self.current().name()
    }

    fn heard(&self) -> Option<u64> {
        // Add up the counts of all addresses, so that the total keeps growing when the address
        // changes.
        let later = self.next.get().and_then(|next| next.heard());
        Some(self.remote.heard()? + later.unwrap_or_default())
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        self.current().ask(deadline, batch)
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        self.current().upload(targets).await
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        self.current().read_shard(read).await
    }
}
