//! `adminctl apply`: reads a provisioning file and its secrets, and has a node apply them.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use holdfast_preflight::text::decode;
use holdfast_provision::{ApplyReport, Manifest, OmittedAction, SecretSources, parse_file};

use crate::{
    client::{Client, ClientError, routes},
    users::input,
};

/// The node responds only after it has written all buckets, and a file may have thousands.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args)]
pub(crate) struct ApplyArgs {
    /// The provisioning file, in YAML or JSON (- for standard input).
    #[arg(required_unless_present_any = ["prune", "keep_omitted"])]
    file: Option<PathBuf>,
    /// Validate the file and print the differences, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Remove the users, access keys and grants that a file once had and no longer has, so that
    /// reverting the file does not restore them. This removes no buckets.
    #[arg(long)]
    prune: bool,
    /// Withdraw nothing that the file no longer has, and stop reporting such grants.
    #[arg(long, conflicts_with = "prune")]
    keep_omitted: bool,
}

impl ApplyArgs {
    const fn action(&self) -> OmittedAction {
        match (self.prune, self.keep_omitted) {
            (true, _) => OmittedAction::Prune,
            (_, true) => OmittedAction::Keep,
            _ => OmittedAction::Withdraw,
        }
    }
}

pub(crate) async fn run(
    client: Client,
    args: &ApplyArgs,
    json: bool,
) -> Result<String, ClientError> {
    let path = args.file.as_deref();
    let manifest = path.map(read).transpose()?;
    let name = path.filter(|path| *path != Path::new("-"));
    let name = name.and_then(|path| std::path::absolute(path).ok());
    let name = name.map(|path| path.display().to_string());
    let is_dry_run = if args.dry_run { "true" } else { "false" };
    let is_default = args.action() == OmittedAction::Withdraw;
    let mut query = vec![("dry-run", is_dry_run)];
    query.extend((!is_default).then_some(("omitted", args.action().word())));
    query.extend(name.as_deref().map(|name| ("file", name)));
    let client = client.with_timeout(TIMEOUT);
    let report = client.fetch(routes::APPLY, &query, &manifest).await;
    let report = match (report, path) {
        (Err(ClientError::Refused { code, message, .. }), Some(path))
            if code == "InvalidManifest" =>
        {
            return Err(invalid(path, &message));
        }
        (report, _) => report?,
    };
    if !args.dry_run {
        crate::site::warn_of_revocations(&client).await;
    }
    report.show(json, |report| describe(report, args))
}

fn read(path: &Path) -> Result<Manifest, ClientError> {
    let sources = SecretSources {
        path,
        variable: &|name| std::env::var(name).ok(),
        file: &|path| decode(&std::fs::read(path)?),
    };
    parse_file(&input::text(path)?, &sources).map_err(|error| invalid(path, &error.to_string()))
}

fn invalid(path: &Path, why: &str) -> ClientError {
    ClientError::InvalidFile(format!("{}, {why}", path.display()))
}

fn describe(report: &ApplyReport, args: &ApplyArgs) -> String {
    let mut lines = Vec::new();
    for change in &report.changes {
        lines.push(change.to_string());
        for (sign, value) in [('-', &change.old), ('+', &change.new)] {
            let value = value.as_deref().filter(|_| args.dry_run).unwrap_or_default();
            lines.extend(value.lines().map(|line| format!("  {sign} {line}")));
        }
    }
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    let grants = report.omitted_grants.as_slice();
    lines.extend(grants.iter().map(|grant| format!("omitted, but still granted: {grant}")));
    if !grants.is_empty() && args.action() == OmittedAction::Withdraw {
        lines.push("--prune withdraws these grants, and --keep-omitted keeps them".to_owned());
    }
    let summary = match (report.changes.is_empty(), args.dry_run, args.file.is_some()) {
        (_, false, true) if !grants.is_empty() => "the file was applied, but those grants remain",
        (true, _, true) => "no changes: the cluster already matches the file",
        (true, _, false) => "no changes",
        (false, true, _) => "dry run: nothing was changed",
        (false, false, true) => "the cluster now matches the file",
        (false, false, false) => "the grants were withdrawn",
    };
    lines.push(summary.to_owned());
    lines.join("\n")
}
