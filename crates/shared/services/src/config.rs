//! The configuration that the daemon passes to the services.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_jobs::WorkerRunner;
use holdfast_notify::{
    event::EventSite,
    settings::{TargetName, TargetSettings},
};
use holdfast_remote::{Connector, OutboundGuard};
use holdfast_types::seam::{Clock, Random};

use crate::credentials::{ClusterSecrets, RootCredentials};

/// Everything that the services need apart from the store.
pub struct ServicesConfig {
    /// Root's credentials.
    pub root: RootCredentials,
    /// The cluster secrets, which encrypt the stored secrets of users, targets and destinations.
    pub secrets: ClusterSecrets,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of IDs and nonces.
    pub random: Arc<dyn Random>,
    /// This node's name as the owner of a job.
    pub node: String,
    /// Runs the background workers of this process.
    pub workers: Arc<WorkerRunner>,
    /// The details of the cluster that each event includes.
    pub event_site: EventSite,
    /// The notification targets that the environment defines.
    pub event_targets: BTreeMap<TargetName, TargetSettings>,
    /// The addresses that targets and destinations may have.
    pub outbound: OutboundGuard,
    /// Connects to notification targets.
    pub connector: Connector,
    /// Connects to replication destinations and to the other site.
    pub destination_connector: Connector,
}

impl ServicesConfig {
    /// A single node without a cluster secret or targets.
    #[must_use]
    pub fn new(root: RootCredentials, clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            root,
            secrets: ClusterSecrets::default(),
            workers: WorkerRunner::new(clock.clone(), Box::new(|| ())),
            clock,
            random,
            node: String::new(),
            event_site: EventSite::default(),
            event_targets: BTreeMap::new(),
            outbound: OutboundGuard::default(),
            connector: Connector::default(),
            destination_connector: Connector::default(),
        }
    }
}
