//! The metrics of `holdfastd cache`. Those of its memory, disk and process are a gateway's.

use holdfast_admin::CacheAgent;
use holdfast_cache::{CacheProxy, MemoryCacheStats, ModelDirectoryStats};
use holdfast_disk_cache::DiskCacheStats;
use holdfast_engine::ReadCacheStats;
use holdfast_peers::PeerStats;

use super::{
    disk_cache,
    exposition::{self, MetricFamily, labels},
    process::{self, ProcessStats},
    read_cache,
};

/// The whole page.
pub(crate) fn text(
    proxy: &CacheProxy,
    models: &ModelDirectoryStats,
    disk: Option<DiskCacheStats>,
    agent: Option<&CacheAgent>,
    began_at_micros: u64,
    memory_bytes: u64,
) -> String {
    let stats = proxy.stats();
    let results = stats.requests.iter().map(|(name, count)| (labels([("result", name)]), *count));
    let nodes =
        || stats.upstreams.iter().map(|(url, up, bytes)| (labels([("upstream", url)]), up, bytes));
    let mut all = vec![
        MetricFamily::counter("holdfast_cache_requests_total", "Requests, by their result.")
            .with(results),
        MetricFamily::gauge("holdfast_cache_requests_active", "Requests in progress.")
            .alone(stats.requests_active),
        MetricFamily::gauge("holdfast_cache_requests_max", "Limit on requests in progress.")
            .alone(stats.requests_max),
        MetricFamily::gauge("holdfast_cache_upstream_up", "1 if this node of the store responds.")
            .with(nodes().map(|(labels, up, _)| (labels, *up))),
        MetricFamily::counter("holdfast_cache_upstream_bytes_total", "Body bytes from this node.")
            .with(nodes().map(|(labels, _, bytes)| (labels, *bytes))),
        MetricFamily::gauge("holdfast_cache_report_failed", "1 if the last report has failed.")
            .with(agent.map(|agent| (Vec::new(), agent.has_report_failed()))),
    ];
    let MemoryCacheStats { capacity_bytes, used_bytes, hit_bytes, miss_bytes, evicted_bytes } =
        stats.memory;
    let memory =
        ReadCacheStats { capacity_bytes, used_bytes, hit_bytes, miss_bytes, evicted_bytes };
    all.extend(of_models(models));
    all.extend(proxy.peer_stats().iter().flat_map(of_peers));
    all.extend(read_cache::families(memory));
    all.extend(disk_cache::families(disk));
    all.extend(disk_cache::of_warming(agent));
    all.extend(process::families(&ProcessStats::read(), began_at_micros, memory_bytes));
    // The alert rules take every target with this metric for a node of a cluster.
    for family in all.iter_mut().filter(|family| family.name == "holdfast_build_info") {
        family.name = "holdfast_cache_build_info".into();
    }
    exposition::text(&all)
}

fn of_peers(stats: &PeerStats) -> [MetricFamily; 4] {
    let gauge = MetricFamily::gauge;
    let counter = MetricFamily::counter;
    [
        counter("holdfast_cache_peer_received_bytes_total", "Verified bytes from other caches.")
            .alone(stats.received_bytes),
        counter("holdfast_cache_peer_sent_bytes_total", "Bytes to other caches.")
            .alone(stats.sent_bytes),
        gauge("holdfast_cache_peers_passed_over", "Caches that are not read from after a fault.")
            .alone(stats.passed_over.len()),
        gauge("holdfast_cache_peer_discovery_failed", "1 if the last announcement has failed.")
            .alone(stats.problem.is_some()),
    ]
}

fn of_models(stats: &ModelDirectoryStats) -> [MetricFamily; 6] {
    let results = stats.requests.iter().map(|(name, count)| (labels([("result", name)]), *count));
    let gauge = MetricFamily::gauge;
    let counter = MetricFamily::counter;
    [
        counter("holdfast_cache_directory_requests_total", "Requests for a model's directory.")
            .with(results),
        gauge("holdfast_cache_directories", "Directories of models.").alone(stats.directories),
        gauge("holdfast_cache_directory_bytes", "Disk space of their files.")
            .alone(stats.file_bytes),
        counter("holdfast_cache_directory_evictions_total", "Evicted or expired directories.")
            .alone(stats.evicted),
        gauge("holdfast_cache_damaged_files", "Corrupt or missing files that await a repair.")
            .alone(stats.damaged_files),
        counter("holdfast_cache_repaired_files_total", "Corrupt files that were repaired.")
            .alone(stats.repaired_files),
    ]
}
