//! `adminctl quarantine`: lists the quarantined object versions, and retries their restoration.
//! Each node has its own list, so all nodes are queried, and a restore request is sent to each node
//! that lists the version.

use std::{collections::BTreeMap, time::Duration};

use comfy_table::Cell;
use holdfast_types::view::{QuarantineRow, QuarantineView};

use crate::{
    QuarantineCommand,
    client::{Client, ClientError, routes},
    tables::{format_timestamp, number, print, table},
};

/// The time limit for a node's list. The node looks up the bucket names of its entries, and may
/// have to wait for a hung drive.
const RECORD_TIME: Duration = Duration::from_secs(15);

/// Runs an `adminctl quarantine` command.
pub(crate) async fn quarantine(
    client: &Client,
    command: &QuarantineCommand,
    json: bool,
) -> Result<String, ClientError> {
    let views = ask(client).await?;
    let print = |views: &[QuarantineView]| print(json, views, || rows(views));
    match command {
        QuarantineCommand::List => print(&views),
        QuarantineCommand::Show { bucket, key } => print(&of(&views, bucket, key)?),
        QuarantineCommand::Restore { bucket, key } => {
            // A node that does not respond may list other versions of the key.
            let silent = views.iter().filter(|view| !view.error.is_empty());
            let mut lines = Vec::from_iter(
                silent.map(|view| format!("no status from {}: {}", view.node, view.error)),
            );
            let mut is_done = lines.is_empty();
            for view in of(&views, bucket, key)? {
                for row in &view.entries {
                    let query = [("register", row.register.as_str())];
                    let there = client.at(&view.node)?;
                    let done = there.call(routes::QUARANTINE_RESTORE, &query).await;
                    is_done &= done.is_ok();
                    let done = done.unwrap_or_else(|error| error.to_string());
                    lines.push(format!("{}: {}: {done}", view.node, name(row)));
                }
                // A node keeps the versions that it could not restore on its list.
                match list_of(client, &view.node).await {
                    Ok(left) => {
                        let was_tried = |row: &QuarantineRow| {
                            view.entries.iter().any(|tried| tried.register == row.register)
                        };
                        is_done &= !left.entries.iter().any(was_tried);
                    }
                    Err(error) => {
                        is_done = false;
                        lines.push(format!("{}: cannot check the result: {error}", view.node));
                    }
                }
            }
            let report = lines.join("\n");
            if is_done { Ok(report) } else { Err(ClientError::PartlyDone(report)) }
        }
    }
}

/// Requests the list of every node. A failure is returned in that node's `error`.
async fn ask(client: &Client) -> Result<Vec<QuarantineView>, ClientError> {
    let cluster = client.call(routes::CLUSTER, &[]).await?;
    let mut views = Vec::new();
    for node in &cluster.nodes {
        let silent =
            |why: ClientError| QuarantineView { error: why.to_string(), ..Default::default() };
        let view = list_of(client, &node.node).await.unwrap_or_else(silent);
        views.push(QuarantineView { node: node.node.clone(), ..view });
    }
    Ok(views)
}

async fn list_of(client: &Client, node: &str) -> Result<QuarantineView, ClientError> {
    client.at(node)?.with_timeout(RECORD_TIME).call(routes::QUARANTINE, &[]).await
}

/// The entries for one key, grouped by node. Fails if there are none.
fn of(
    views: &[QuarantineView],
    bucket: &str,
    key: &str,
) -> Result<Vec<QuarantineView>, ClientError> {
    let wanted = |row: &&QuarantineRow| row.bucket == bucket && row.key == key;
    let found: Vec<QuarantineView> = views
        .iter()
        .map(|view| QuarantineView {
            entries: view.entries.iter().filter(wanted).cloned().collect(),
            ..view.clone()
        })
        .filter(|view| !view.entries.is_empty())
        .collect();
    if found.is_empty() {
        let silent: Vec<&str> =
            views.iter().filter(|view| !view.error.is_empty()).map(|view| &*view.node).collect();
        let silent = match silent.is_empty() {
            true => String::new(),
            false => format!("; no status from {}", silent.join(", ")),
        };
        return Err(ClientError::Unknown(format!(
            "{bucket}/{key} is not quarantined on any node{silent}"
        )));
    }
    Ok(found)
}

fn name(row: &QuarantineRow) -> String {
    let part = row.part.map_or_else(String::new, |part| format!(" part {part}"));
    format!("{}/{}{part} ({})", row.bucket, row.key, row.version)
}

/// A table with a row for each version, followed by the nodes that did not respond or whose list is
/// full.
fn rows(views: &[QuarantineView]) -> String {
    let mut rows =
        table(&["NODE", "SET", "BUCKET/KEY (VERSION)", "GOOD", "NEEDS", "SINCE", "REASON"]);
    let mut text = Vec::new();
    // Several nodes may list one version, with different reasons. The first reason is shown.
    let mut known: BTreeMap<(u32, String), (&QuarantineRow, Vec<&str>)> = BTreeMap::new();
    for view in views {
        for row in &view.entries {
            let one = known.entry((row.set, name(row))).or_insert_with(|| (row, Vec::new()));
            one.1.push(&view.node);
        }
    }
    for (row, nodes) in known.into_values() {
        let others = match nodes.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        rows.add_row([
            Cell::new(format!("{}{others}", nodes[0])),
            number(row.set),
            Cell::new(name(row)),
            number(row.good),
            number(row.need),
            Cell::new(format_timestamp(row.since)),
            Cell::new(&row.why),
        ]);
    }
    for view in views {
        if !view.error.is_empty() {
            text.push(format!("no status from {}: {}", view.node, view.error));
        }
        if view.refused > 0 {
            text.push(format!(
                "{}: the quarantine list is full, so more versions are affected than are shown",
                view.node
            ));
        }
    }
    format!("{rows}\n{}", text.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: &str, keys: &[&str]) -> QuarantineView {
        let row = |key: &&str| QuarantineRow {
            bucket: "b".to_owned(),
            key: (*key).to_owned(),
            version: "null".to_owned(),
            good: 9,
            need: 12,
            why: "set 0 lacks drives".to_owned(),
            ..QuarantineRow::default()
        };
        let entries = keys.iter().map(row).collect();
        QuarantineView { node: node.to_owned(), entries, ..QuarantineView::default() }
    }

    /// The table shows every quarantined version, the nodes that did not respond, and the nodes
    /// whose list is full.
    #[test]
    fn what_cannot_be_restored_is_told() {
        let silent = QuarantineView { error: "hung".to_owned(), ..view("http://c", &[]) };
        let full = QuarantineView { refused: 2, ..view("http://d", &["y"]) };
        let views = [view("http://a", &["x"]), view("http://b", &["x", "z"]), silent, full];
        let text = rows(&views);
        for line in [
            "b/x (null)",
            "b/z (null)",
            "no status from http://c: hung",
            "http://d: the quarantine list is full",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        let nodes: Vec<String> =
            of(&views, "b", "x").unwrap().into_iter().map(|view| view.node).collect();
        assert_eq!(nodes, ["http://a", "http://b"]);
        let error = of(&views, "b", "none").unwrap_err().to_string();
        assert!(error.contains("no status from http://c"), "{error}");
    }
}
