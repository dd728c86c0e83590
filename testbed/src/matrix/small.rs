//! Clusters of `testbed up` as servers of a matrix, and those that the matrix in small starts for itself: one without TLS,
//! one with it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

use super::{
    job::Servers,
    plan::{BUCKET, Plan, REGION, Side},
    text::counted,
};
use crate::{cluster::Cluster, down, up};

/// The plan that is shipped.
const FILE: &str = include_str!("../../matrix/small.toml");

const NODES: u16 = 2;
const DRIVES: u16 = 4;

/// Twice the `cached_space` of the plan.
const READ_CACHE: &str = "512MiB";

/// Reads a plan from a file; its servers are the clusters in these folders.
pub(crate) fn read_plan(path: &Path, dirs: &[PathBuf]) -> Result<Plan> {
    let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let folder = path.parent().unwrap_or(Path::new(""));
    plan_for(&text, folder, dirs).with_context(|| path.display().to_string())
}

fn plan_for(text: &str, folder: &Path, dirs: &[PathBuf]) -> Result<Plan> {
    let clusters = dirs.iter().map(|dir| Cluster::load(dir));
    let mut clusters: Vec<Cluster> = clusters.collect::<Result<_>>()?;
    clusters.sort_by_key(|cluster| cluster.ca.is_some());
    let sides: Vec<Side> = clusters.iter().map(side).collect::<Result<_>>()?;
    ensure!(
        sides.len() == 1 || !sides[0].tls && sides[1].tls,
        "--dir takes one cluster, or one without TLS and one with it"
    );
    let mut plan = Plan::for_sides(text, folder, sides)?;
    if !plan.machines.is_empty() {
        // Other machines cannot see this one's processes.
        plan.sides.iter_mut().for_each(|side| side.servers.pids.clear());
    }
    if plan.system.is_empty() {
        plan.system = describe(&clusters, plan.machines.is_empty());
    }
    Ok(plan)
}

fn side(cluster: &Cluster) -> Result<Side> {
    let ca = cluster.ca.as_ref().map(fs::read_to_string).transpose()?;
    let servers = Servers {
        endpoints: cluster.endpoints.clone(),
        ca,
        access_key: cluster.access_key.clone(),
        secret_key: cluster.secret_key.clone(),
        region: REGION.to_owned(),
        bucket: BUCKET.to_owned(),
        pids: cluster.nodes.iter().filter_map(|node| node.pid).collect(),
    };
    Ok(Side { tls: cluster.ca.is_some(), servers })
}

/// What the clusters are, and that they share this machine.
fn describe(clusters: &[Cluster], is_load_here: bool) -> String {
    let sizes: Vec<String> = clusters
        .iter()
        .map(|cluster| {
            let drives: usize = cluster.nodes.iter().map(|node| node.drives.len()).sum();
            let way = if cluster.ca.is_some() { "with TLS" } else { "without TLS" };
            let nodes = counted(cluster.nodes.len() as u64, "node");
            format!("{nodes} with {} {way}", counted(drives as u64, "drive"))
        })
        .collect();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let load = if is_load_here { " and the load" } else { "" };
    format!(
        "Holdfast {}, {}. All of them{load} share one machine with {cores} processors.",
        env!("CARGO_PKG_VERSION"),
        sizes.join(", and ")
    )
}

/// Clusters that go when this goes, with their data.
pub struct Local {
    dir: PathBuf,
    clusters: Vec<PathBuf>,
}

impl Local {
    /// Starts the clusters in a folder of their own below `parent`; the plan for them.
    pub fn start(parent: &Path) -> Result<(Self, Plan)> {
        let dir = parent.join(format!("holdfast-matrix-{}", std::process::id()));
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        let mut local = Self { dir, clusters: Vec::new() };
        for tls in [false, true] {
            let dir = local.dir.join(if tls { "tls" } else { "plain" });
            let mut args = up::Args::detached(&dir, None);
            (args.nodes, args.drives) = (NODES, DRIVES);
            args.no_faults = true;
            args.env.push(("HOLDFAST_READ_CACHE".to_owned(), READ_CACHE.to_owned()));
            args.certs_dir = tls.then(|| local.dir.join("certs"));
            local.clusters.push(dir);
            up::bring_up(&args)?;
        }
        let plan = plan_for(FILE, Path::new(""), &local.clusters)?;
        Ok((local, plan))
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        let started = self.clusters.iter().filter(|dir| Cluster::file(dir).exists());
        for dir in started {
            if let Err(error) = down::take_down(dir) {
                eprintln!("testbed: {error:#}");
                return;
            }
        }
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("testbed: remove {}: {error}", self.dir.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use super::*;

    fn cluster(dir: &Path, ca: Option<PathBuf>) {
        let cluster = Cluster {
            endpoints: vec!["http://127.0.0.1:1".to_owned()],
            ca,
            access_key: "a".to_owned(),
            secret_key: "s".to_owned(),
            holdfastd: PathBuf::new(),
            env: BTreeMap::new(),
            nodes: Vec::new(),
        };
        fs::create_dir_all(dir).expect("folder");
        cluster.store(dir).expect("written");
    }

    /// Goal: the shipped plan has all 36 runs and ends within 20 minutes; clusters are told apart
    /// by TLS. Method: read it for two clusters, in both orders, and for two of a kind.
    #[test]
    fn the_small_matrix_is_whole() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let [plain, tls] = ["plain", "tls"].map(|name| folder.path().join(name));
        let ca = folder.path().join("ca");
        fs::write(&ca, "").expect("written");
        cluster(&plain, None);
        cluster(&tls, Some(ca));
        let read = |dirs: [&PathBuf; 2]| plan_for(FILE, Path::new(""), &dirs.map(Clone::clone));
        let plan = read([&tls, &plain]).expect("sound");
        assert!(!plan.sides[0].tls && plan.sides[1].tls && plan.machines.is_empty());
        // A third of the time is for writing before, and for large objects that are under way at the end.
        let runs = plan.runs.len() as u32;
        assert!(runs == 36 && runs * (plan.time + plan.warm_up) <= Duration::from_secs(13 * 60));
        assert!(plan.system.contains("without TLS, and 0 nodes"), "{}", plan.system);
        assert!(read([&plain, &plain]).is_err() && read([&tls, &tls]).is_err());
    }
}
