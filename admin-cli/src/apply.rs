//! `adminctl apply`: reads a provisioning file and its secrets, and has a node apply them.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use holdfast_preflight::text::decode;
use holdfast_provision::{ApplyReport, SecretSources, parse_file};

use crate::{
    client::{Client, ClientError},
    shown,
    users::input,
};

/// The node responds only after it has written all buckets, and a file may have thousands.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args)]
pub(crate) struct ApplyArgs {
    /// The provisioning file, in YAML or JSON (- for standard input).
    file: PathBuf,
    /// Validate the file and print the differences, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(
    client: Client,
    args: &ApplyArgs,
    json: bool,
) -> Result<String, ClientError> {
    let invalid = |error| ClientError::InvalidFile(format!("{}, {error}", args.file.display()));
    let sources = SecretSources {
        path: &args.file,
        variable: &|name| std::env::var(name).ok(),
        file: &|path| decode(&std::fs::read(path)?),
    };
    let manifest = parse_file(&input::text(&args.file)?, &sources);
    let body = serde_json::to_vec(&manifest.map_err(|error| invalid(error.to_string()))?)?;
    let query = [("dry-run", if args.dry_run { "true" } else { "false" })];
    let client = client.with_timeout(TIMEOUT);
    match client.post_with_body("/minio/admin/holdfast/v1/apply", &query, body.into()).await {
        Err(ClientError::Refused { code, message, .. }) if code == "InvalidManifest" => {
            Err(invalid(message))
        }
        report => shown::<ApplyReport>(&report?, json, |report| describe(report, args.dry_run)),
    }
}

fn describe(report: &ApplyReport, is_dry_run: bool) -> String {
    let mut lines = Vec::new();
    for change in &report.changes {
        lines.push(change.to_string());
        for (sign, value) in [('-', &change.old), ('+', &change.new)] {
            let value = value.as_deref().filter(|_| is_dry_run).unwrap_or_default();
            lines.extend(value.lines().map(|line| format!("  {sign} {line}")));
        }
    }
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    let summary = match (report.changes.is_empty(), is_dry_run) {
        (true, _) => "no changes: the cluster already matches the file",
        (false, true) => "dry run: nothing was changed",
        (false, false) => "the cluster now matches the file",
    };
    lines.push(summary.to_owned());
    lines.join("\n")
}
