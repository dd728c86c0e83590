//! `adminctl drive prepare`: formats and mounts this machine's empty data drives, and sets their
//! owner. It needs no daemon.
//!
//! `holdfast_preflight::prepare` makes the plan. This module shows it, asks for confirmation and
//! carries it out.

mod device;
mod steps;

use std::{
    collections::BTreeSet,
    io::{IsTerminal as _, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use holdfast_preflight::{
    Computer,
    gather::{SystemUsers, disks, mounts::MountTables},
    prepare::{DiskContents, DrivePlan, ExistingSetup, Plan, PrepareRequest},
    text::{counted, decimal, parse_size, printable},
};

use crate::volumes;

const FSTAB: &str = "/etc/fstab";

/// The advice after a failure.
const AGAIN: &str = "Fix the cause and run the command again; it continues where it stopped";

/// The arguments of `adminctl drive prepare`.
#[derive(clap::Args)]
pub(crate) struct PrepareArgs {
    /// Show the plan without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Use only drives of this size, such as 15.36TB.
    #[arg(long, value_parser = parse_size)]
    size: Option<u64>,
    /// Prefix of the mount points. The drive's number is appended.
    #[arg(
        long,
        default_value = "/mnt/holdfast",
        value_name = "PATH",
        value_parser = parse_mount_prefix
    )]
    mount_prefix: String,
    /// Prefix of the file system labels. The drive's number is appended.
    #[arg(long, default_value = "HOLDFAST", value_name = "TEXT", value_parser = parse_label_prefix)]
    label_prefix: String,
    /// The user that the service runs as.
    #[arg(long, default_value = "holdfast", value_name = "USER")]
    owner: String,
    /// Allow the existing data on this device to be erased. The device must also be passed as a
    /// DEVICE argument.
    #[arg(long, value_name = "DEVICE")]
    erase: Vec<PathBuf>,
    /// Securely erase NVMe drives before formatting them (`nvme format --ses=1`). This cannot be
    /// undone.
    #[arg(long)]
    secure_erase: bool,
    /// The fstab file to add entries to.
    #[arg(long, default_value = FSTAB, value_name = "FILE", hide = true)]
    fstab: PathBuf,
    /// Give new drives only mount points that these volumes name. Defaults to the volumes in the
    /// environment or in the service's settings.
    #[arg(long, value_name = "VOLUMES")]
    volumes: Vec<String>,
    /// Whole disks, such as /dev/nvme1n1. Defaults to all empty disks.
    #[arg(value_name = "DEVICE")]
    devices: Vec<PathBuf>,
}

fn parse_mount_prefix(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.-".contains(c);
    let is_fit = text.starts_with('/') && text.chars().all(is_plain) && !text.contains("..");
    if is_fit {
        Ok(text.to_owned())
    } else {
        Err("expected an absolute path that contains only letters, digits and / _ . -".to_owned())
    }
}

fn parse_label_prefix(text: &str) -> Result<String, String> {
    let is_fit =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    // The drive's number is appended, and a digit before it would look like part of that number.
    let is_fit = is_fit && !text.ends_with(|c: char| c.is_ascii_digit());
    if is_fit {
        Ok(text.to_owned())
    } else {
        Err("expected letters, digits, dashes and underscores, not ending in a digit".to_owned())
    }
}

/// Shows the plan and carries it out.
pub(crate) fn run(asked: &PrepareArgs, json: bool) -> ExitCode {
    crate::finish(plan_and_apply(asked, json))
}

fn plan_and_apply(asked: &PrepareArgs, json: bool) -> Result<String, String> {
    let machine = Computer::here();
    let (request, plan) = planned(&machine, asked, &asked.erase)?;
    let as_json =
        |plan: &Plan| serde_json::to_string_pretty(plan).expect("the plan serializes to JSON");
    let open: Vec<&DrivePlan> = plan.jobs.iter().filter(|job| !job.is_done()).collect();
    let is_used = |directory: &&String| directory.starts_with(&asked.mount_prefix);
    if let (Some(other), None) = (request.volumes.first(), request.volumes.iter().find(is_used)) {
        eprintln!(
            "warning: the volumes name {}, not {}1 and up; check --mount-prefix",
            printable(other),
            asked.mount_prefix
        );
    }
    if asked.dry_run || open.is_empty() {
        let text = if json { as_json(&plan) } else { shown(&plan, &asked.owner) };
        return if plan.jobs.is_empty() {
            Err(format!("there is no drive to prepare\n{text}"))
        } else {
            Ok(text)
        };
    }
    eprintln!("{}", shown(&plan, &asked.owner));
    agree(asked.yes, open.iter().any(|job| job.erases.is_some() || job.secure_erase))?;
    let group =
        SystemUsers::gather(&machine).of(&asked.owner).map_or(request.owner, |(_, group)| group);
    let failed = steps::carry_out(&machine, &open, &asked.fstab, (request.owner, group));
    // Check the result by planning again from the machine's new state, with nothing to erase.
    let (_, after) = planned(&machine, asked, &[]).map_err(|reason| match &failed[..] {
        [] => reason,
        // Planning can fail because a failed step has left data on a disk. The step's own error is
        // more useful.
        failed => format!("{}\n{AGAIN}", failed.join("\n")),
    })?;
    let is_done =
        |job: &&&DrivePlan| after.jobs.iter().any(|now| now.disk == job.disk && now.is_done());
    let missing: Vec<&str> =
        open.iter().filter(|job| !is_done(job)).map(|job| job.disk.as_str()).collect();
    if !failed.is_empty() || !missing.is_empty() {
        let (failed, missing) = (failed.join("\n"), missing.join(", "));
        return Err(format!("{failed}\nnot ready: {missing}. {AGAIN}"));
    }
    Ok(if json {
        as_json(&after)
    } else {
        format!("ready: {}", counted(after.jobs.len(), "drive"))
    })
}

fn planned(
    machine: &Computer,
    asked: &PrepareArgs,
    erase: &[PathBuf],
) -> Result<(PrepareRequest, Plan), String> {
    let owner = &asked.owner;
    let (user, _) = SystemUsers::gather(machine).of(owner).ok_or_else(|| {
        format!("there is no user {owner}: useradd --system --no-create-home --shell /usr/sbin/nologin {owner}")
    })?;
    let name = |path: &PathBuf| device::name_of(machine, path);
    let names = |paths: &[PathBuf]| paths.iter().map(name).collect::<Result<Vec<String>, String>>();
    let devices = names(&asked.devices)?;
    let nodes = match volumes::nodes(&asked.volumes) {
        // Invalid settings are for preflight to report; they must not keep disks from being set up.
        Err(_) if asked.volumes.is_empty() => Vec::new(),
        nodes => nodes?,
    };
    let request = PrepareRequest {
        erase: names(erase)?,
        secure_erase: asked.secure_erase,
        bytes: asked.size,
        mount_prefix: asked.mount_prefix.clone(),
        label_prefix: asked.label_prefix.clone(),
        owner: user,
        volumes: nodes.into_iter().flat_map(|node| node.folders).collect(),
        devices,
    };
    let table = std::fs::read_to_string(&asked.fstab);
    let table = table.map_err(|error| format!("cannot read {}: {error}", asked.fstab.display()))?;
    let mounts = MountTables::gather(machine).with_fstab(&table);
    let look = |disk: holdfast_preflight::gather::DiskFacts| {
        let is_asked = request.devices.is_empty() || request.devices.contains(&disk.name);
        // System disks are never read.
        let contents = match is_asked && !disk.is_system() && disk.bytes > 0 {
            true => device::contents(machine, &disk),
            false => Err("the disk was not inspected".to_owned()),
        };
        (disk, contents)
    };
    let disks: Vec<_> = disks(machine, &mounts).into_iter().map(look).collect();
    let mut labels: BTreeSet<String> = machine.names("/dev/disk/by-label");
    labels.extend(disks.iter().filter_map(|(_, contents)| match contents {
        Ok(DiskContents::Labelled { label, .. }) => Some(label.clone()),
        _ => None,
    }));
    let found = ExistingSetup {
        disks: &disks,
        mounts: &mounts,
        labels,
        point: &device::point,
        is_source_of: &|source, disk| device::is_source_of(machine, source, disk),
    };
    let plan = Plan::new(&request, &found)?;
    Ok((request, plan))
}

/// Formats the plan as text.
fn shown(plan: &Plan, owner: &str) -> String {
    let mut text = String::new();
    for job in &plan.jobs {
        let DrivePlan {
            disk,
            bytes,
            label,
            point,
            erases,
            secure_erase,
            formats,
            fstab,
            fstab_removed,
            mounts,
            owns,
        } = job;
        text += &format!("/dev/{disk}  {}  {label}  {point}\n", decimal(*bytes));
        if job.is_done() {
            text += "    already prepared, no changes\n";
        }
        if let Some(lost) = erases {
            text += &format!("    ERASES {lost}\n");
        }
        if *secure_erase {
            text += "    ERASES the whole drive: this cannot be undone\n";
        }
        for old in fstab_removed {
            text +=
                &format!("    {FSTAB}: remove line {}: {} {}\n", old.line, old.source, old.point);
        }
        let steps = [
            (*secure_erase, format!("nvme format /dev/{disk} --ses=1")),
            (*formats, format!("mkfs.xfs -L {label} /dev/{disk}")),
            (fstab.is_some(), format!("{FSTAB}: {}", fstab.clone().unwrap_or_default())),
            (*mounts, format!("mount {point}")),
            (*owns, format!("chown {owner}: {point}")),
        ];
        for (_, step) in steps.iter().filter(|(is_needed, _)| *is_needed) {
            text += &format!("    {step}\n");
        }
    }
    for (disk, reason) in &plan.left {
        text += &format!("/dev/{disk}  skipped: {reason}\n");
    }
    printable(text.trim_end())
}

/// Asks for confirmation at a terminal. Without a terminal, `--yes` is required.
fn agree(yes: bool, loses: bool) -> Result<(), String> {
    if yes {
        return Ok(());
    }
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err("nothing was changed; add --yes to apply this plan".to_owned());
    }
    let lost = if loses { "Data will be lost permanently. " } else { "" };
    eprint!("{lost}Type yes to continue: ");
    let _ = std::io::stderr().flush();
    let mut answer = String::new();
    let read = stdin.read_line(&mut answer);
    match read.is_ok() && answer.trim() == "yes" {
        true => Ok(()),
        false => Err("nothing was changed".to_owned()),
    }
}
