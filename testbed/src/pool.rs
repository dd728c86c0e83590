//! `testbed pool`: starts the nodes of one more pool beside a running cluster.

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use holdfast_placement::endpoint::authority_of;

use crate::{
    cluster::{Cluster, Node, spawn},
    ports,
    process::{log_tail, wait_until},
};

/// A new node listens within this time.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(120);

/// Start the nodes of one more pool.
#[derive(clap::Args)]
pub struct Args {
    /// Directory of the cluster.
    #[arg(long)]
    dir: PathBuf,
    /// Number of new nodes.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    nodes: u16,
    /// Number of drives of each new node.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    drives: u16,
    /// Also append the volumes to the old nodes' arguments, for their next start.
    #[arg(long)]
    append: bool,
}

/// Starts the nodes, and prints one volume per line.
pub fn run(args: &Args) -> Result<()> {
    let dir = fs::canonicalize(&args.dir)?;
    for volume in start(&dir, args.nodes, args.drives, args.append)? {
        say!("{volume}");
    }
    Ok(())
}

/// Starts the nodes of a new pool, waits until they listen, and returns the pool's volumes.
pub(crate) fn start(dir: &Path, nodes: u16, drives: u16, append: bool) -> Result<Vec<String>> {
    let ports = ports::free(nodes.into())?;
    let (cluster, volumes) = Cluster::update(dir, |cluster| {
        let old = cluster.nodes.len();
        let volumes = plan(cluster, dir, &ports, drives, append);
        for place in old..cluster.nodes.len() {
            for drive in &cluster.nodes[place].drives {
                fs::create_dir_all(drive).with_context(|| format!("create {}", drive.display()))?;
            }
            let (_, process) = spawn(cluster, &cluster.nodes[place])?;
            cluster.nodes[place].set_process(Some(process));
            cluster.store(dir)?;
        }
        Ok((cluster.clone(), volumes))
    })?;
    for (node, endpoint) in cluster.nodes.iter().zip(&cluster.endpoints).rev().take(nodes.into()) {
        let is_gone = || node.process().is_none_or(|process| !process.is_alive());
        let listens = || TcpStream::connect(authority_of(endpoint)).is_ok();
        let has_started = wait_until(LISTEN_TIMEOUT, || is_gone() || listens()) && !is_gone();
        ensure!(has_started, "{endpoint} did not start:\n{}", log_tail(&node.log()));
    }
    Ok(volumes)
}

/// Adds nodes with the last node's arguments and the new volumes, and returns those.
fn plan(
    cluster: &mut Cluster,
    dir: &Path,
    ports: &[u16],
    drives: u16,
    append: bool,
) -> Vec<String> {
    let old = cluster.nodes.len();
    let scheme = if cluster.ca.is_some() { "https" } else { "http" };
    let template = cluster.nodes[old - 1].args.clone();
    let old_address = authority_of(&cluster.endpoints[old - 1]).to_owned();
    let mut volumes = Vec::new();
    for (number, port) in (old + 1..).zip(ports) {
        let address = format!("127.0.0.1:{port}");
        let url = format!("{scheme}://{address}");
        let dir = dir.join(format!("node{number}"));
        let drives: Vec<_> = (1..=drives).map(|drive| dir.join(format!("drive{drive}"))).collect();
        volumes.extend(drives.iter().map(|path| format!("{url}{}", path.display())));
        let own = |arg: &String| if *arg == old_address { address.clone() } else { arg.clone() };
        let args = template.iter().map(own).collect();
        // The new nodes repeat the settings of the old ones in turn.
        let env = cluster.nodes[(number - 1) % old].env.clone();
        cluster.nodes.push(Node { pid: None, started: None, dir, drives, args, env });
        cluster.endpoints.push(url);
    }
    for node in &mut cluster.nodes[if append { 0 } else { old }..] {
        node.args.extend(volumes.iter().cloned());
    }
    volumes
}
