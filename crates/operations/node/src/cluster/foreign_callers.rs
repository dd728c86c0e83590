//! Notices that a running node serves a store of its own although another cluster has it as a
//! member. [`super::unlisted_nodes`] explains how that happens.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use holdfast_drive_api::node::Node as _;
use holdfast_fabric::Host;
use holdfast_placement::Scheme;
use holdfast_types::seam::Clock;

use crate::{
    cluster::{
        layout_discovery::{LocalStartup, StartupNode},
        nodes::ClusterNodes,
        unlisted_nodes::check_not_member,
    },
    failure::FatalError,
};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Surveys each calling node that is not in this cluster, until it has responded once. Returns when
/// one of them shows that this node serves the wrong store.
pub async fn watch(
    host: &Host,
    startup: &Arc<LocalStartup>,
    nodes: &ClusterNodes,
    clock: &dyn Clock,
) -> FatalError {
    let mut known = BTreeSet::new();
    loop {
        tokio::time::sleep(clock.align_pause(CHECK_EVERY)).await;
        known.extend(nodes.others.now().iter().map(|peer| peer.name().to_owned()));
        // A node that connects while it starts names no cluster, and so is not refused.
        for url in host.take_foreign_callers().into_iter().chain(host.callers()) {
            if Scheme::of_url(&url).is_none() || known.contains(&url) {
                continue;
            }
            let other = StartupNode::Peer(nodes.peers.probe_foreign(&url)).survey().await;
            if other.drives.is_err() {
                continue;
            }
            known.insert(url);
            let own = StartupNode::Me(startup.clone()).survey().await;
            if let Err(failure) = check_not_member(&own, &[other]) {
                return failure;
            }
        }
    }
}
