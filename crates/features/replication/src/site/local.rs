//! [`LocalSite`]: this cluster as one of two sites.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_engine::{ChangeFeed, Engine};
use holdfast_engine_api::{ObjectStore, StoreError, documents::JsonDocument};
use holdfast_macros::dyn_async;
use holdfast_services::{Services, destinations::DestinationKind, site::SiteDocument};
use holdfast_types::{
    seam::{Clock, Random},
    view::{ClusterRole, NodeQuery, SiteView},
};
use parking_lot::Mutex;

use super::{
    history::{LossCause, SiteHistory},
    term_status::ProgressDocument,
};
use crate::verify::Verifier;

type NodeBroadcast = Box<dyn Fn(NodeQuery) -> BoxFuture<'static, Vec<Bytes>> + Send + Sync>;

/// What the daemon gives the site.
pub struct SiteConfig {
    /// The cluster's ID as a UUID, by which the other site knows it.
    pub cluster: String,
    /// The cluster's region.
    pub region: String,
    /// Whether this process has no drives.
    pub is_gateway: bool,
    /// The length of a day in lifecycle rules.
    pub lifecycle_day: Duration,
    /// The record of the applied provisioning files, which both sites have.
    pub provisioning: SealedDocument,
    /// Sends a request to all nodes, and returns the replies of those that are online.
    pub ask_nodes: NodeBroadcast,
}

/// A cluster document that is encrypted as a whole, with its name as the context.
pub struct SealedDocument {
    /// Its name.
    pub name: &'static str,
    /// The content that is assumed if the document is missing or cannot be decrypted.
    pub empty: Vec<u8>,
}

/// This cluster as one of two sites, on this node.
pub struct LocalSite {
    /// Compares the other site and the destinations of buckets with this cluster.
    pub verifier: Arc<Verifier>,
    pub(super) services: Arc<Services>,
    pub(super) engine: Arc<Engine>,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) random: Arc<dyn Random>,
    pub(super) config: SiteConfig,
    pub(super) progress: ProgressDocument,
    pub(super) history: JsonDocument<SiteHistory>,
    /// The digest of the buckets' settings that the standby last reported to this node.
    pub(super) standby_buckets: Mutex<String>,
}

impl LocalSite {
    /// The site's status for operators, including its role and recovery point.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn status(&self) -> Result<SiteView, StoreError> {
        let state = self.state().read().await?;
        let mut history = SiteHistory::default();
        if state.is_paired() {
            history.clone_from(&*Box::pin(self.history.read()).await?);
            history.refresh(&state.peer_cluster, self.drive_losses());
        }
        Box::pin(self.progress.view(&state, &history, &self.bucket_destinations())).await
    }

    /// `None` unless the primary has lost data, and then whether it was restored from a snapshot.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn is_primary_loss_a_restore(&self) -> Result<Option<bool>, StoreError> {
        let state = self.state().recent().await?;
        let history = Box::pin(self.history.read()).await?;
        let loss = match state.role {
            ClusterRole::Primary | ClusterRole::Demoted => history.loss.as_ref(),
            ClusterRole::Standby => history.peer.loss.as_ref(),
            _ => None,
        };
        Ok(loss.map(|it| it.cause == LossCause::Restore))
    }

    /// The number of times that an operator has given up a set, or accepted that a set has lost
    /// writes.
    pub(super) fn drive_losses(&self) -> usize {
        self.changes().losses()
    }

    /// This cluster's mirrors and bucket destinations, in words.
    pub(super) fn bucket_destinations(&self) -> Vec<String> {
        let all = self.services.destinations.all().into_iter().filter_map(|destination| {
            let kind = match destination.kind {
                DestinationKind::Site => return None,
                DestinationKind::Mirror => "mirror",
                DestinationKind::Holdfast | DestinationKind::Minio => "replication",
            };
            Some(format!("{kind} of bucket {} to {}", destination.bucket, destination.url()))
        });
        all.collect()
    }

    /// The stored role.
    pub(super) fn state(&self) -> &SiteDocument {
        self.services.site()
    }

    pub(super) fn changes(&self) -> &ChangeFeed {
        self.engine.feed.changes()
    }
}
