//! The metrics that MinIO's dashboards and alert rules read, as far as they apply to Holdfast. Each
//! has the meaning that MinIO's users expect, so that their thresholds remain valid.
//!
//! A *page* is the response for one of MinIO's metrics paths: cluster, node or bucket.

mod buckets;
mod cluster;
mod node;
mod usage;

use std::sync::Arc;

use futures::{StreamExt as _, future::join_all};
use holdfast_admin::Admin;
use holdfast_engine_api::ObjectStore as _;
use holdfast_fabric::RemoteNode;
use holdfast_s3_gateway::activity::buckets::SECONDS_MAX;
use holdfast_types::view::{ClusterView, NodeQuery};

use super::{
    Measured, MetricSources, TIMEOUT,
    exposition::{Labels, MetricFamily, labels, merged},
};

/// The most buckets that are counted. With more, the metric for their number is left out.
const BUCKETS_MAX: usize = 10_000;

/// The help text of the families that [`within`] fills.
const WITHIN: &str = "Requests by time to first byte, in seconds.";

/// The samples of a histogram in MinIO's form: cumulative counts in a plain family, without a sum.
/// Queries match `le` as text, so only MinIO's bounds are served, and they are written with three
/// decimals as in MinIO.
fn within<const N: usize>(
    of: &Labels,
    seconds_max: &[f64],
    cumulative: [u64; N],
) -> Vec<(Labels, u64)> {
    assert_eq!(N, seconds_max.len() + 1, "a histogram ends with the +Inf bucket");
    let bounds =
        seconds_max.iter().map(|bound| SECONDS_MAX.contains(bound).then(|| format!("{bound:.3}")));
    let labelled = |bound: String| of.iter().cloned().chain(labels([("le", &bound)])).collect();
    let counts = bounds.chain([Some("+Inf".to_owned())]).zip(cumulative);
    counts.filter_map(|(bound, count)| Some((labelled(bound?), count))).collect()
}

fn named(
    sources: &MetricSources,
    families: Vec<MetricFamily>,
) -> impl Iterator<Item = MetricFamily> {
    families.into_iter().map(|family| family.labelled("server", &sources.server))
}

/// This node's part of the cluster page.
pub fn of_node(sources: &MetricSources, measured: &Measured) -> Vec<MetricFamily> {
    named(sources, node::families(sources, measured)).collect()
}

/// The node page, which also has this node's drives.
pub(crate) fn of_node_and_drives(
    sources: &MetricSources,
    measured: &Measured,
) -> Vec<MetricFamily> {
    let mut all = of_node(sources, measured);
    all.extend(named(sources, node::of_drives(&measured.seats)));
    all
}

/// The cluster page: every node's part, and the cluster as this node sees it.
pub async fn of_cluster(sources: &MetricSources, admin: &Admin) -> Vec<MetricFamily> {
    let own = async { of_node(sources, &sources.measure().await) };
    let others = of_peers(sources, &NodeQuery::Metrics);
    let view = admin.health.view();
    let usage = admin.usage.current_with_age();
    let (buckets, own, others, view, usage) =
        tokio::join!(count_buckets(sources), own, others, view, usage);
    let cluster = |view: Arc<ClusterView>| cluster::families(&view, buckets);
    let mut cluster = view.map(cluster).unwrap_or_default();
    cluster.extend(usage.iter().flat_map(|(usage, age)| usage::of_cluster(usage, *age)));
    let cluster = named(sources, cluster);
    merged(cluster.chain(own).chain(others))
}

/// This node's part of the bucket page.
pub(crate) fn of_buckets(sources: &MetricSources) -> Vec<MetricFamily> {
    named(sources, buckets::families(&sources.activity.buckets())).collect()
}

/// The bucket page: every node's requests by bucket, and the usage of the largest buckets.
pub(crate) async fn of_all_buckets(sources: &MetricSources, admin: &Admin) -> Vec<MetricFamily> {
    let others = of_peers(sources, &NodeQuery::BucketMetrics);
    let (others, usage) = tokio::join!(others, admin.usage.current_with_age());
    let usage = usage.map(|(usage, _)| usage::of_buckets(&usage)).unwrap_or_default();
    merged(named(sources, usage).chain(of_buckets(sources)).chain(others))
}

/// The metrics of all other nodes that reply in time.
async fn of_peers(
    sources: &MetricSources,
    query: &NodeQuery,
) -> impl Iterator<Item = MetricFamily> + use<> {
    let query = serde_json::to_string(query).expect("the value serializes to JSON");
    let peers = sources.peers.now();
    let answers = join_all(peers.iter().map(|peer| of_peer(peer, query.clone())));
    answers.await.into_iter().flatten()
}

/// A peer's metrics, or none if it does not reply in time. An offline peer still shows in the count
/// of offline nodes.
async fn of_peer(peer: &RemoteNode, query: String) -> Vec<MetricFamily> {
    let ask = async {
        let Ok(parts) = peer.report(query).await else { return Vec::new() };
        let family =
            |part: Result<bytes::Bytes, _>| async { serde_json::from_slice(&part.ok()?).ok() };
        parts.filter_map(family).collect().await
    };
    tokio::time::timeout(TIMEOUT, ask).await.unwrap_or_default()
}

async fn count_buckets(sources: &MetricSources) -> Option<usize> {
    let listed = sources.engine.store.list_buckets("", "", BUCKETS_MAX);
    let page = tokio::time::timeout(TIMEOUT, listed).await.ok()?.ok()?;
    page.next.is_none().then_some(page.buckets.len())
}

#[cfg(test)]
mod tests {
    use holdfast_s3_gateway::activity::counters::{self, TimeHistogram};

    use super::*;

    /// The labels are those of `cmd/metrics.go` and `cmd/metrics-v2.go` in MinIO.
    #[test]
    fn le_labels_match_minio() {
        let times = TimeHistogram::default();
        times.add(220_000);
        let samples = within(&Vec::new(), &counters::SECONDS_MAX, times.cumulative());
        let shown: Vec<_> =
            samples.iter().map(|(of, count)| format!("{}={count}", of[0].1)).collect();
        let expected = "0.050=0 0.100=0 0.250=1 0.500=1 1.000=1 2.500=1 5.000=1 10.000=1 +Inf=1";
        assert_eq!(shown.join(" "), expected);
    }
}
