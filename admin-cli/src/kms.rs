//! `adminctl kms`: the keys for encryption at rest.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_types::view::{JobState, KmsView, NodeKmsView, RewrapView};

use crate::{
    client::{Client, ClientError, routes},
    jobs,
    kms_removal::{self, RemoveOptions, ResetOptions},
    tables::{format_timestamp, number, print, table},
};

#[derive(Subcommand)]
pub(crate) enum KmsCommand {
    /// List the keys, test that every node can unwrap them, and show which root keys are unused.
    /// Exits with 1 unless every node responds and can use every key.
    Status,
    /// Create a key for SSE-KMS. With Vault, a Transit key of the same name must exist.
    Create {
        /// Name of the key.
        name: String,
    },
    /// Add a version to a key. New objects use it, and existing objects stay readable.
    Rotate {
        /// Name of the key.
        name: String,
    },
    /// Wrap the key ring with the current root key, or a bucket's object keys with the current
    /// key versions. No object data is rewritten.
    Rewrap {
        /// Bucket whose object keys to rewrap. Omit it to rewrap the key ring.
        bucket: Option<String>,
    },
    /// Remove a key, after showing which objects become unreadable.
    #[command(visible_alias = "delete")]
    Remove(RemoveOptions),
    /// Undo the removal of a key.
    Restore {
        /// Name of the key.
        name: String,
    },
    /// Start a new key ring after the root key was lost. The old keys are kept in case it is found.
    Reset(ResetOptions),
    /// Save the key ring to a file. The keys in it stay wrapped by the root key.
    Export {
        /// File to create. It must not exist.
        file: PathBuf,
    },
    /// Add the keys and versions of an exported key ring that the cluster lacks.
    Import {
        /// File that `adminctl kms export` wrote.
        file: PathBuf,
    },
}

/// Carries out a command. Returns its output, and whether it succeeded completely.
pub(crate) async fn run(
    client: &Client,
    command: &KmsCommand,
    json: bool,
) -> Result<(String, bool), ClientError> {
    let text = match command {
        KmsCommand::Status => {
            let view = client.call(routes::KMS, &[]).await?;
            let is_usable = view.keys.iter().all(|key| key.error.is_empty())
                && view.nodes.iter().all(NodeKmsView::can_use_keys);
            return Ok((print(json, &view, || status(&view))?, is_usable));
        }
        KmsCommand::Remove(options) => kms_removal::remove(client, options, json).await?,
        KmsCommand::Restore { name } => client.call(routes::KMS_RESTORE, &[("name", name)]).await?,
        KmsCommand::Reset(options) => kms_removal::reset(client, options, json).await?,
        KmsCommand::Create { name } => client.call(routes::KMS_CREATE, &[("name", name)]).await?,
        KmsCommand::Rotate { name } => client.call(routes::KMS_ROTATE, &[("name", name)]).await?,
        KmsCommand::Rewrap { bucket: None } => client.call(routes::KMS_REWRAP, &[]).await?,
        KmsCommand::Rewrap { bucket: Some(bucket) } => {
            let total = rewrap_bucket(client, bucket).await?;
            return Ok((print(json, &total, || rewrapped(&total))?, total.failed == 0));
        }
        KmsCommand::Export { file } => {
            save(file, &client.call(routes::KMS_EXPORT, &[]).await?)?;
            format!("saved the key ring to {}; it is useless without its root key", file.display())
        }
        KmsCommand::Import { file } => {
            let unreadable = |error| {
                ClientError::InvalidArguments(format!("cannot read {}: {error}", file.display()))
            };
            let ring = fs::read(file).map_err(unreadable)?;
            client.fetch(routes::KMS_IMPORT, &[], &ring.into()).await?.parse()?
        }
    };
    Ok((text, true))
}

/// Starts a rewrap job, and waits for its end.
async fn rewrap_bucket(client: &Client, bucket: &str) -> Result<RewrapView, ClientError> {
    let started = client.call(routes::KMS_REWRAP_BUCKET, &[("bucket", bucket)]).await?;
    let job = jobs::wait(client, routes::KMS_REWRAP_JOB, vec![started]).await?.remove(0);
    if job.state != JobState::Done {
        return Err(ClientError::PartlyDone(jobs::describe(&job)));
    }
    Ok(RewrapView {
        examined: job.count("examined"),
        rewrapped: job.count("rewrapped"),
        failed: job.count("failed"),
        first_failure: job.progress.findings.into_iter().next().unwrap_or_default(),
    })
}

fn rewrapped(total: &RewrapView) -> String {
    let RewrapView { examined, rewrapped, failed, first_failure } = total;
    let done = format!("rewrapped the keys of {rewrapped} of {examined} object versions");
    match failed {
        0 => done,
        _ => format!(
            "{done}; {failed} failed; fix the cause and run it again. The first was {first_failure}"
        ),
    }
}

/// Writes a backup durably. It never overwrites a file, which may be the only copy of other keys.
fn save(path: &Path, bytes: &[u8]) -> Result<(), ClientError> {
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write().map_err(|error| {
        ClientError::InvalidArguments(format!("cannot create {}: {error}", path.display()))
    })
}

fn status(view: &KmsView) -> String {
    let mut keys = table(&["KEY", "VERSIONS", "CREATED", "LAST ROTATED", "STATE"]);
    for key in &view.keys {
        let mark = if key.name == view.default_key { " (default)" } else { "" };
        keys.add_row([
            Cell::new(format!("{}{mark}", key.name)),
            number(key.versions),
            Cell::new(format_timestamp(key.created_at)),
            Cell::new(if key.versions > 1 {
                format_timestamp(key.rotated_at)
            } else {
                "never".to_owned()
            }),
            Cell::new(if key.error.is_empty() { "ok" } else { "unavailable" }),
        ]);
    }
    let mut lines = match view.root_key.as_str() {
        "" => vec![format!("no keys yet; key {} is created on its first use", view.default_key)],
        root => vec![format!("the key ring is wrapped by root key {root}"), keys.to_string()],
    };
    if !view.inactive_keys.is_empty() {
        let mut inactive = table(&["INACTIVE KEY", "VERSIONS", "STATE", "ROOT KEY"]);
        for key in &view.inactive_keys {
            inactive.add_row([&key.name, &key.versions.to_string(), &key.state, &key.root_key]);
        }
        lines.push(inactive.to_string());
    }
    let mut nodes = table(&["NODE", "PREFERRED ROOT KEY", "STATE"]);
    let mut problems = Vec::new();
    for node in &view.nodes {
        let state = match (node.error.is_empty(), node.warnings.is_empty()) {
            (false, _) => "unknown",
            (true, false) => "needs attention",
            (true, true) => "ok",
        };
        nodes.add_row([&*node.node, node.root_keys.first().map_or("", String::as_str), state]);
        problems.extend(node.warnings.iter().map(|warning| format!("{}: {warning}", node.node)));
        if !node.error.is_empty() {
            problems.push(format!("no status from {}: {}", node.node, node.error));
        }
    }
    lines.push(nodes.to_string());
    if problems.is_empty() && !view.unused_root_keys.is_empty() {
        let unused = view.unused_root_keys.join(", ");
        lines.push(format!("the key ring does not need these root keys: {unused}"));
    }
    lines.extend(problems);
    if view.keys.iter().any(|key| !key.error.is_empty()) {
        lines.push(
            "if a key is gone for good, run `adminctl kms remove`; if the root key is, run \
             `adminctl kms reset`"
                .to_owned(),
        );
    }
    lines.join("\n")
}
