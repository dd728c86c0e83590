//! The last checks of a run: nothing has leaked. Used bytes match the live objects, idle CPU is
//! back to normal, memory stayed within its limit, and the logs are small.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use http::Method;

use super::{
    client::{Shared, Worker},
    outcome::Outcome,
    versions::VersionBook,
};
use crate::{
    admin::Admin,
    bench::{ask::Answer, client::Payload},
    cluster::Cluster,
};

/// The `HOLDFAST_MEMORY` of each node, which its peak resident memory must not exceed.
pub(super) const MEMORY_BYTES: u64 = 1 << 30;

/// What all drives together may hold without the objects: bucket records, and the few bytes in the
/// buckets that came and went. Nearly every leaked shard set is larger.
const EMPTY_BYTES_MAX: u64 = 256 << 10;

/// Space is free and the nodes are idle within this time.
const CALM_WITHIN: Duration = Duration::from_secs(200);

/// The share of a core that an idle node may use, in percent; a debug build needs up to three.
const IDLE_PERCENT_MAX: u64 = 10;

/// Idle CPU is measured over this time.
const IDLE_WINDOW: Duration = Duration::from_secs(3);

/// What a node may log in each minute of a run, and once more for its start and end.
const LOG_BYTES_A_MINUTE: f64 = 256.0 * 1024.0;

/// The longest line of a log. Messages that quote each other exceed any such limit.
const LOG_LINE_BYTES_MAX: usize = 8 << 10;

/// What the cluster used at the end. CPU, memory and log are those of the node with the most.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Resources {
    /// Bytes of the objects and versions that were left.
    pub live_bytes: u64,
    /// Bytes that the drives used for them.
    pub used_bytes: u64,
    /// Bytes that the drives still used after these objects were deleted.
    pub used_bytes_when_empty: u64,
    /// CPU use without clients, in percent of a core.
    pub idle_cpu_percent: u64,
    /// Peak resident memory since the node's last start.
    pub memory_bytes: u64,
    /// The size of the log.
    pub log_bytes: u64,
}

/// Runs the checks, and records what fails as violations. This empties the buckets.
pub async fn check(
    dir: &Path,
    shared: &Arc<Shared>,
    versions: &Arc<VersionBook>,
    minutes: f64,
) -> Result<Resources> {
    let cluster = Cluster::load(dir)?;
    let mut seen = Resources::default();
    let outcomes = [
        check_space(shared, versions, EMPTY_BYTES_MAX, &mut seen).await,
        check_idle_cpu(&cluster, &mut seen).await,
        check_memory(&cluster, &mut seen),
        check_logs(&cluster, minutes, &mut seen),
    ];
    for error in outcomes.into_iter().filter_map(Result::err) {
        shared.book.violation(format!("{error:#}"));
    }
    Ok(seen)
}

/// Objects written while drives were offline have more parity, so their size on the drives is not
/// known exactly. Deleting all of them shows exactly what belongs to none.
pub(crate) async fn check_space(
    shared: &Arc<Shared>,
    versions: &Arc<VersionBook>,
    empty_bytes_max: u64,
    seen: &mut Resources,
) -> Result<()> {
    let mut admin = shared.admin();
    let mut client = Worker::new(shared.clone(), 0, 6_000);
    abort_uploads(&mut client).await?;
    seen.used_bytes = used_bytes(&mut admin).await?;
    seen.live_bytes = delete_objects(&mut client).await? + versions.empty().await?;
    if seen.used_bytes < seen.live_bytes {
        bail!("the drives use {} bytes for objects of {}", seen.used_bytes, seen.live_bytes);
    }
    let begin = Instant::now();
    loop {
        seen.used_bytes_when_empty = used_bytes(&mut admin).await?;
        if seen.used_bytes_when_empty <= empty_bytes_max {
            return Ok(());
        }
        if begin.elapsed() > CALM_WITHIN {
            bail!("the drives use {} bytes without any object", seen.used_bytes_when_empty);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

pub(crate) async fn used_bytes(admin: &mut Admin) -> Result<u64> {
    let drives = admin.drives(0).await;
    if drives.is_empty() {
        bail!("the first node does not report its drives");
    }
    Ok(drives.iter().filter_map(|drive| drive["used_bytes"].as_u64()).sum())
}

/// Sends a request that must succeed, at the latest when it is retried.
pub(super) async fn request(
    client: &mut Worker,
    method: Method,
    key: &str,
    query: &[(&str, &str)],
) -> Result<Answer> {
    for _ in 0..5 {
        let outcome = client.ask(None, method.clone(), key, query, &[], Payload::EMPTY).await;
        match outcome {
            Outcome::Answered { answer, .. }
                if answer.status.is_success() || answer.code == "NoSuchUpload" =>
            {
                return Ok(answer);
            }
            _ => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
    bail!("{method} {key} {query:?} keeps failing after the run")
}

pub(crate) async fn abort_uploads(client: &mut Worker) -> Result<()> {
    loop {
        let page = request(client, Method::GET, "", &[("uploads", "")]).await?;
        let ids = page.texts("UploadId");
        if ids.is_empty() {
            return Ok(());
        }
        for (key, id) in page.texts("Key").iter().zip(&ids) {
            request(client, Method::DELETE, key, &[("uploadId", id)]).await?;
        }
    }
}

/// Deletes all objects, and returns their size.
async fn delete_objects(client: &mut Worker) -> Result<u64> {
    let mut bytes = 0;
    loop {
        let page = request(client, Method::GET, "", &[("list-type", "2")]).await?;
        let keys = page.texts("Key");
        if keys.is_empty() {
            return Ok(bytes);
        }
        bytes += page.texts("Size").iter().flat_map(|size| size.parse::<u64>()).sum::<u64>();
        for key in keys {
            request(client, Method::DELETE, &key, &[]).await?;
        }
    }
}

async fn check_idle_cpu(cluster: &Cluster, seen: &mut Resources) -> Result<()> {
    let ticks = || -> Result<Vec<u64>> {
        let of_nodes = cluster.nodes.iter().map(|node| Some(node.process()?.stat()?.cpu_ticks));
        of_nodes.collect::<Option<_>>().context("a node is not running after the run")
    };
    let window_ticks = IDLE_WINDOW.as_secs() * rustix::param::clock_ticks_per_second();
    let begin = Instant::now();
    loop {
        let before = ticks()?;
        tokio::time::sleep(IDLE_WINDOW).await;
        let most = ticks()?.iter().zip(before).map(|(after, before)| after - before).max();
        seen.idle_cpu_percent = 100 * most.unwrap_or(0) / window_ticks;
        if seen.idle_cpu_percent <= IDLE_PERCENT_MAX {
            return Ok(());
        }
        if begin.elapsed() > CALM_WITHIN {
            bail!("a node without clients uses {} % of a core", seen.idle_cpu_percent);
        }
    }
}

fn check_memory(cluster: &Cluster, seen: &mut Resources) -> Result<()> {
    for pid in cluster.nodes.iter().filter_map(|node| node.pid) {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = peak.and_then(|peak| peak.trim().trim_end_matches(" kB").parse::<u64>().ok());
        seen.memory_bytes = seen.memory_bytes.max(kib.context("read a node's peak memory")? << 10);
    }
    if seen.memory_bytes > MEMORY_BYTES {
        bail!("a node used {} bytes of memory; its limit is {MEMORY_BYTES}", seen.memory_bytes);
    }
    Ok(())
}

fn check_logs(cluster: &Cluster, minutes: f64, seen: &mut Resources) -> Result<()> {
    let limit = (LOG_BYTES_A_MINUTE * (minutes + 1.0)) as u64;
    for path in cluster.nodes.iter().map(crate::cluster::Node::log) {
        let log = fs::read(&path)?;
        seen.log_bytes = seen.log_bytes.max(log.len() as u64);
        let longest = log.split(|byte| *byte == b'\n').map(<[u8]>::len).max().unwrap_or(0);
        if log.len() as u64 > limit || longest > LOG_LINE_BYTES_MAX {
            bail!("{} has {} bytes, and a line of {longest}", path.display(), log.len());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::{cluster::tests::example, process::Process};

    #[test]
    fn large_logs_and_long_lines_are_violations() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = example(dir.path());
        cluster.nodes.truncate(1);
        fs::create_dir_all(&cluster.nodes[0].dir).unwrap();
        for (log, is_fine) in [
            ("line\n".repeat(1_000), true),
            ("line\n".repeat(200_000), false),
            ("x".repeat(10_000), false),
        ] {
            fs::write(cluster.nodes[0].log(), log).unwrap();
            assert_eq!(check_logs(&cluster, 1.0, &mut Resources::default()).is_ok(), is_fine);
        }
    }

    #[test]
    fn peak_memory_is_read_from_the_kernel() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let mut cluster = example(Path::new("/d"));
        cluster.nodes[0].set_process(Process::of(child.id()));
        let mut seen = Resources::default();
        let checked = check_memory(&cluster, &mut seen);
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(checked.is_ok() && seen.memory_bytes > 0, "{checked:?} {seen:?}");
    }
}
