//! `adminctl preflight`: whether this machine is fit for a node. Asks no daemon.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use holdfast_preflight::{Computer, Hardware, MachineFacts, judge};

use crate::volumes::Volumes;

/// What is asked.
#[derive(clap::Args)]
pub(crate) struct Preflight {
    #[command(flatten)]
    volumes: Volumes,
    /// The user that the service runs as.
    #[arg(long, default_value = "holdfast", value_name = "USER")]
    owner: String,
    /// Check these nodes through their daemons, for example 'storage-node{1...8}'. Without names,
    /// check all nodes of the cluster. Needs credentials and the endpoint of one node.
    #[arg(long, num_args = 0.., value_name = "NODES", conflicts_with_all = ["volumes", "owner"])]
    pub(crate) nodes: Option<Vec<String>>,
    /// Instead of running checks, save the drive and NIC details that only root can read to this
    /// file, for the unprivileged daemon. The holdfast-hardware systemd unit runs this.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["volumes", "owner", "nodes"])]
    save_hardware: Option<PathBuf>,
}

/// Prints what came of the checks.
pub(crate) fn run(asked: &Preflight, json: bool) -> ExitCode {
    if let Some(file) = &asked.save_hardware {
        return match save(&Hardware::gather(&Computer::here()), file) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => crate::refuse(&format!("cannot write {}: {error}", file.display())),
        };
    }
    let nodes = match asked.volumes.nodes() {
        Ok(nodes) => nodes,
        Err(error) => return crate::refuse(&error),
    };
    let report =
        judge(&MachineFacts::gather(&Computer::here(), &nodes, &asked.owner), &asked.owner);
    let code = if report.has_failed() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    let as_json = || serde_json::to_string_pretty(&report).expect("texts are JSON");
    crate::print(&if json { as_json() } else { report.text() }, code)
}

/// A node that reads meanwhile finds the old file or the new one.
fn save(hardware: &Hardware, file: &Path) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, serde_json::to_vec_pretty(hardware)?)?;
    fs::rename(new, file)
}
