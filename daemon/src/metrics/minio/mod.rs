//! The names that dashboards and alert rules for MinIO read, as far as they have a meaning here. Each is what MinIO's users
//! take it for, so that their thresholds hold on.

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
use holdfast_services::usage::Usage;
use holdfast_types::view::{ClusterView, NodeQuestion};

use super::{
    Measured, MetricSources, TIMEOUT,
    exposition::{Labels, MetricFamily, labels, merged},
};

/// Buckets that are counted; where there are more, their number is left out.
const BUCKETS_MAX: usize = 10_000;

/// What [`within`] counts.
const WITHIN: &str = "Requests by time to first byte, in seconds.";

/// Counts up to each bound, as MinIO has them: a family of its own, without a sum. Queries
/// match `le` as text, so only MinIO's bounds are served, with its three decimals.
fn within<const N: usize>(
    of: &Labels,
    seconds_max: &[f64],
    cumulative: [u64; N],
) -> Vec<(Labels, u64)> {
    assert_eq!(N, seconds_max.len() + 1, "the last count is of all");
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

/// What a node tells in the answer for the cluster.
pub fn of_node(sources: &MetricSources, measured: &Measured) -> Vec<MetricFamily> {
    named(sources, node::families(sources, measured)).collect()
}

/// What a node tells of itself alone.
pub(crate) fn of_node_and_drives(
    sources: &MetricSources,
    measured: &Measured,
) -> Vec<MetricFamily> {
    let mut all = of_node(sources, measured);
    all.extend(named(sources, node::of_drives(&measured.seats)));
    all
}

/// What all nodes tell, and the cluster as this one knows it.
pub async fn of_cluster(sources: &MetricSources, admin: &Admin) -> Vec<MetricFamily> {
    let own = async { of_node(sources, &sources.measure().await) };
    let others = of_peers(sources, &NodeQuestion::Metrics);
    let view = admin.health.view();
    let usage = usage_of(admin);
    let (buckets, own, others, view, usage) =
        tokio::join!(count_buckets(sources), own, others, view, usage);
    let cluster = |view: Arc<ClusterView>| cluster::families(&view, buckets);
    let mut cluster = view.map(cluster).unwrap_or_default();
    cluster.extend(usage.iter().flat_map(|(usage, age)| usage::of_cluster(usage, *age)));
    let cluster = named(sources, cluster);
    merged(cluster.chain(own).chain(others))
}

/// What this node's clients do, by bucket.
pub(crate) fn of_buckets(sources: &MetricSources) -> Vec<MetricFamily> {
    named(sources, buckets::families(&sources.activity.buckets())).collect()
}

/// What all nodes' clients do, by bucket, and what is in the buckets.
pub(crate) async fn of_all_buckets(sources: &MetricSources, admin: &Admin) -> Vec<MetricFamily> {
    let others = of_peers(sources, &NodeQuestion::BucketMetrics);
    let (others, usage) = tokio::join!(others, usage_of(admin));
    let usage = usage.map(|(usage, _)| usage::of_buckets(&usage)).unwrap_or_default();
    merged(named(sources, usage).chain(of_buckets(sources)).chain(others))
}

/// What is in the buckets, as operators are told it, and how many microseconds ago it was counted.
async fn usage_of(admin: &Admin) -> Option<(Arc<Usage>, u64)> {
    tokio::time::timeout(TIMEOUT, admin.usage.follow()).await.ok()?
}

/// What all other nodes answer in time.
async fn of_peers(
    sources: &MetricSources,
    question: &NodeQuestion,
) -> impl Iterator<Item = MetricFamily> + use<> {
    let question = serde_json::to_string(question).expect("it is a plain value");
    let peers = sources.peers.now();
    let answers = join_all(peers.iter().map(|peer| of_peer(peer, question.clone())));
    answers.await.into_iter().flatten()
}

/// What a peer answers in time. One that is away is among the nodes that are offline.
async fn of_peer(peer: &RemoteNode, question: String) -> Vec<MetricFamily> {
    let ask = async {
        let Ok(parts) = peer.report(question).await else { return Vec::new() };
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
