//! `adminctl support bundle`: writes an archive for troubleshooting. It has only text and JSON, so
//! that an operator can review it before sharing it. The nodes leave secrets out, and this module
//! also redacts the caller's secret key.

use std::{
    fs::{OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Subcommand;
use flate2::{Compression, write::GzEncoder};
use holdfast_admin_api::BodyFormat as _;
use holdfast_types::{
    amount::show_bytes,
    node_url::authority_of,
    view::{ClusterView, LogView},
};
use serde_json::Value;
use time::{OffsetDateTime, macros::format_description};

use crate::{
    client::{ApiRoute, Client, ClientError, JsonLines, routes},
    nodes,
    status::{self, StatusArgs},
};

#[derive(Subcommand)]
pub(crate) enum Support {
    /// Create an archive of text and JSON files with the versions, settings (without secrets),
    /// state, hardware, logs and failed requests of all nodes.
    Bundle(Bundle),
}

#[derive(clap::Args)]
pub(crate) struct Bundle {
    /// Output file. Defaults to holdfast-support-DATE.tar.gz in the current directory.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// The longest that a node may take to show its metrics.
const METRICS_TIME: Duration = Duration::from_secs(5);

const ERRORS_FILE: &str = "errors.txt";

/// The archive's README.txt.
const ABOUT: &str =
    "Holdfast support bundle: the cluster as seen by one node, and each node's own report.

status.txt       capacity, problems, and whether the endpoint node is safe to stop
preflight.txt    checks of the machines and the network between them
cluster.json     nodes, pools, sets, drives
scrub.json       scrub progress of each drive
NODE/state.json     release, commit, healing, quarantine, sizes
NODE/machine.json   settings without secrets, and the machine
NODE/requests.json  slow and failed requests of the last 15 minutes
NODE/log.txt        the last lines of its log
NODE/metrics.txt    its metrics, if they are enabled
errors.txt       anything that could not be collected

Secrets are removed. Bucket names, object keys, host names and client names are included.
";

/// A file of the archive.
struct BundleFile {
    name: String,
    text: String,
}

/// Writes the archive, and returns a message with its path.
pub(crate) async fn bundle(client: &Client, asked: &Bundle) -> Result<String, ClientError> {
    let now = OffsetDateTime::now_utc();
    let date = now.format(format_description!("[year][month][day]-[hour][minute][second]"));
    let date = date.expect("the date has every field of the format");
    let out = asked.out.clone();
    let out = out.unwrap_or_else(|| format!("holdfast-support-{date}.tar.gz").into());
    let entries = gather(client).await?;
    let written = write(&out, &format!("holdfast-support-{date}"), &entries, now);
    let (path, count) = (out.display().to_string(), entries.len());
    let bytes = written.map_err(|error| ClientError::NotWritten {
        path: path.clone(),
        detail: error.to_string(),
    })?;
    let text = format!(
        "{path}: {count} files, {}; review the contents before you share it",
        show_bytes(bytes)
    );
    if entries.iter().any(|entry| entry.name == ERRORS_FILE) {
        let lack = format!("the archive is incomplete, and its {ERRORS_FILE} says what is missing");
        return Err(ClientError::PartlyDone(format!("{text}\n{lack}")));
    }
    Ok(text)
}

async fn gather(client: &Client) -> Result<Vec<BundleFile>, ClientError> {
    // Only this request must succeed. Later failures are listed in errors.txt, except those of the
    // requests for metrics.
    let cluster = client.fetch(routes::CLUSTER, &[], &()).await?;
    // The reports of all nodes arrive in one response, so a node with a hung disk delays them all.
    let client = &client.at(client.endpoint())?.with_timeout(nodes::TIMEOUT);
    let mut all = Gathered { client, entries: Vec::new(), errors: Vec::new() };
    all.add("README.txt", ABOUT.to_owned());
    all.add("cluster.json", pretty(&cluster.bytes));
    let scrub = client.fetch(routes::SCRUB, &[], &()).await;
    all.try_add("scrub.json", scrub.map(|it| pretty(&it.bytes)));
    let status = status::run(client, &StatusArgs::default(), false).await;
    all.try_add("status.txt", status.map(|(text, _)| text));
    let client_again = client.at(client.endpoint())?;
    let report = nodes::report(client_again, &[]).await;
    all.try_add("preflight.txt", report.map(|report| report.text()));
    all.each_node(routes::NODES, "state.json").await;
    all.each_node(routes::NODES_MACHINE, "machine.json").await;
    all.requests().await;
    all.logs().await;
    all.metrics(cluster.parse().unwrap_or_default()).await;
    if !all.errors.is_empty() {
        let errors = all.errors.join("\n");
        all.add(ERRORS_FILE, errors);
    }
    Ok(all.entries)
}

struct Gathered<'c> {
    client: &'c Client,
    entries: Vec<BundleFile>,
    errors: Vec<String>,
}

impl Gathered<'_> {
    fn add(&mut self, name: &str, text: String) {
        let text = self.client.without_secret(text.trim_end()) + "\n";
        self.entries.push(BundleFile { name: name.to_owned(), text });
    }

    fn try_add(&mut self, name: &str, text: Result<String, ClientError>) {
        match text {
            Ok(text) => self.add(name, text),
            Err(error) => self.errors.push(format!("{name}: {error}")),
        }
    }

    /// Requests a route that returns documents from all nodes. Failures are added to `errors`.
    async fn ask<T>(&mut self, route: &ApiRoute<JsonLines<T>>) -> Vec<Value> {
        let path = route.name;
        let found = self.client.fetch(route, &[], &()).await;
        let found = found.and_then(|it| Ok(JsonLines::<Value>::decode(&it.bytes)?));
        let found = found.unwrap_or_else(|error| {
            self.errors.push(format!("{path}: {error}"));
            Vec::new()
        });
        let (silent, found): (Vec<_>, Vec<_>) = found.into_iter().partition(is_error_document);
        let why = |one: &Value| {
            let text = |name: &str| one[name].as_str().unwrap_or_default().to_owned();
            format!("{path} of {}: {}", text("node"), text("error"))
        };
        self.errors.extend(silent.iter().map(why));
        found
    }

    async fn each_node<T>(&mut self, route: &ApiRoute<JsonLines<T>>, name: &str) {
        for document in self.ask(route).await {
            let node = directory(&document);
            self.add(&format!("{node}/{name}"), format!("{document:#}"));
        }
    }

    async fn requests(&mut self) {
        let mut of_node: std::collections::BTreeMap<String, Vec<Value>> = Default::default();
        for request in self.ask(routes::NODES_REQUESTS).await {
            of_node.entry(directory(&request)).or_default().push(request);
        }
        for (node, requests) in of_node {
            self.add(&format!("{node}/requests.json"), format!("{:#}", Value::Array(requests)));
        }
    }

    /// Adds each node's Prometheus metrics. A node is skipped without an error if it does not
    /// respond, its metrics are disabled, or this user may not read them.
    async fn metrics(&mut self, cluster: ClusterView) {
        for node in cluster.nodes.into_iter().filter(|node| node.answers) {
            let Ok(there) = self.client.at(&node.node) else { continue };
            let there = there.with_timeout(METRICS_TIME);
            let shown = there.get("/_metrics", &[]).await.unwrap_or_default();
            if shown.starts_with(b"#") {
                let directory = directory(&serde_json::json!({ "node": node.node }));
                self.add(
                    &format!("{directory}/metrics.txt"),
                    String::from_utf8_lossy(&shown).into(),
                );
            }
        }
    }

    async fn logs(&mut self) {
        for document in self.ask(routes::NODES_LOG).await {
            let node = directory(&document);
            let log: LogView = serde_json::from_value(document).unwrap_or_default();
            self.add(&format!("{node}/log.txt"), log.lines.join("\n"));
        }
    }
}

/// Whether a document has only the error of a node that did not report.
fn is_error_document(document: &Value) -> bool {
    let fields = document.as_object().map(serde_json::Map::len);
    fields == Some(2) && document["node"].is_string() && document["error"].is_string()
}

/// The directory in the archive for the node that sent `document`: its host and port, with unsafe
/// characters replaced.
fn directory(document: &Value) -> String {
    let url = document["node"].as_str().unwrap_or("unknown");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let name: String =
        authority_of(url).chars().map(|c| if is_plain(c) { c } else { '_' }).collect();
    name.trim_start_matches('.').to_owned()
}

fn pretty(text: &[u8]) -> String {
    match serde_json::from_slice::<Value>(text) {
        Ok(value) => format!("{value:#}"),
        Err(_) => String::from_utf8_lossy(text).into_owned(),
    }
}

/// Writes the archive, with all files in one top-level directory, and returns its size in bytes.
/// The archive file is readable only by its owner.
fn write(
    path: &Path,
    directory: &str,
    entries: &[BundleFile],
    now: OffsetDateTime,
) -> io::Result<u64> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // An existing file keeps its mode when it is opened.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for BundleFile { name, text } in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(u64::try_from(now.unix_timestamp()).unwrap_or_default());
        archive.append_data(&mut header, format!("{directory}/{name}"), text.as_bytes())?;
    }
    let mut file = archive.into_inner()?.finish()?;
    file.flush()?;
    Ok(file.metadata()?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a node's name cannot lead to a path outside its directory.
    #[test]
    fn directories_are_plain() {
        let of = |url: &str| directory(&serde_json::json!({ "node": url }));
        assert_eq!(of("http://n1:9000"), "n1_9000");
        assert_eq!(of("http://../../etc"), "_.._etc");
        assert_eq!(directory(&Value::Null), "unknown");
    }

    #[test]
    fn a_bundle_that_replaces_a_public_file_is_private() {
        let old = tempfile::NamedTempFile::new().unwrap();
        old.as_file().set_permissions(Permissions::from_mode(0o644)).unwrap();
        write(old.path(), "bundle", &[], OffsetDateTime::UNIX_EPOCH).unwrap();
        assert_eq!(old.path().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
