//! `adminctl preflight`: checks that this machine is ready to run a node. It needs no daemon.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use holdfast_preflight::{Check, CheckVerdict, Computer, Hardware, MachineFacts, judge};

use crate::volumes::{self, Volumes};

/// The arguments of `adminctl preflight`.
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

/// Runs the checks and prints their results, or only saves the hardware details.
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
    let facts = MachineFacts::gather(&Computer::here(), &nodes, &asked.owner);
    let mut report = judge(&facts, &asked.owner);
    if nodes.is_empty() {
        report.checks.push(no_volumes(facts.folders.is_empty()));
    }
    let code = if report.has_failed() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    let as_json = || serde_json::to_string_pretty(&report).expect("the report serializes to JSON");
    crate::print(&if json { as_json() } else { report.text() }, code)
}

/// The result that is added if no volumes are known. Only drives at the default mount points were
/// checked then, so the result is a warning, or a failure if no drive was found there.
fn no_volumes(has_no_drives: bool) -> Check {
    let (verdict, found) = match has_no_drives {
        true => (CheckVerdict::Fail, "no volumes are known, so no drive and no peer was checked"),
        false => (CheckVerdict::Warn, "no volumes are known, so only /mnt/holdfast* was checked"),
    };
    Check {
        name: "volumes",
        verdict,
        found: found.to_owned(),
        why: "the volumes say which drives and which other nodes this node needs",
        cure: format!("# {}", volumes::explain_missing()),
    }
}

/// Replaces the file atomically, because a node may be reading it.
fn save(hardware: &Hardware, file: &Path) -> io::Result<()> {
    let new = file.with_extension("new");
    fs::write(&new, serde_json::to_vec_pretty(hardware)?)?;
    fs::rename(new, file)
}
