//! `adminctl cluster sizes`: the limits and buffer sizes of each node.

use comfy_table::Cell;
use holdfast_types::view::SizesView;

use crate::{
    client::{Client, ClientError, routes},
    members::NODE_TIME,
    tables::{bytes, number, print, table},
};

/// Requests the sizes from every node.
pub(crate) async fn sizes(client: &Client, json: bool) -> Result<String, ClientError> {
    let cluster = client.call(routes::CLUSTER, &[]).await?;
    let mut views = Vec::new();
    for node in cluster.nodes {
        let asked =
            async { client.at(&node.node)?.with_timeout(NODE_TIME).call(routes::SIZES, &[]).await };
        let silent = |why: ClientError| SizesView { error: why.to_string(), ..Default::default() };
        let view = asked.await.unwrap_or_else(silent);
        views.push(SizesView { node: node.node, ..view });
    }
    print(json, &views, || rows(&views))
}

/// A table of nodes and one of drives, followed by the nodes that did not respond.
fn rows(views: &[SizesView]) -> String {
    let mut nodes = table(&[
        "NODE",
        "MEMORY SOURCE",
        "MEMORY",
        "PROCESSORS",
        "OPEN FILES",
        "REQUESTS",
        "OBJECT DATA",
        "LOG BUFFERS",
        "VOLUME BUFFERS",
        "REPAIR DATA",
        "TOTAL OF LIMITS",
    ]);
    let mut drives = table(&[
        "NODE",
        "PATH",
        "CAPACITY",
        "SEGMENTS",
        "VOLUMES",
        "RESERVE",
        "MEMTABLE",
        "CACHE",
        "OPEN FILES",
        "SCRUB EVERY",
    ]);
    for view in views.iter().filter(|view| view.error.is_empty()) {
        nodes.add_row([
            Cell::new(&view.node),
            Cell::new(&view.memory_of),
            number(bytes(view.memory_bytes)),
            number(view.processors),
            number(view.open_files_max),
            number(view.requests),
            number(bytes(view.body_bytes)),
            number(bytes(view.log_bytes)),
            number(bytes(view.stream_bytes)),
            number(bytes(view.restored_bytes)),
            number(bytes(view.bounded_bytes)),
        ]);
        for drive in &view.drives {
            drives.add_row([
                Cell::new(&view.node),
                Cell::new(&drive.path),
                number(bytes(drive.capacity_bytes)),
                number(bytes(drive.segment_bytes)),
                number(bytes(drive.volume_bytes)),
                number(bytes(drive.reserve_bytes)),
                number(bytes(drive.overlay_bytes)),
                number(bytes(drive.cache_bytes)),
                number(drive.open_files_max),
                number(days(drive.scrub_every_seconds)),
            ]);
        }
    }
    let silent = views.iter().filter(|view| !view.error.is_empty());
    let silent = silent.map(|view| format!("\nno status from {}: {}", view.node, view.error));
    format!("{nodes}\n{drives}{}", silent.collect::<String>())
}

fn days(seconds: u64) -> String {
    if seconds >= 86_400 { format!("{} d", seconds / 86_400) } else { format!("{seconds} s") }
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::DriveSizesView;

    use super::*;

    /// Every node and drive has a line, and a node that did not respond is named.
    #[test]
    fn nodes_tell_their_sizes() {
        let drive = DriveSizesView {
            path: "/mnt/a".to_owned(),
            capacity_bytes: 15 << 40,
            open_files_max: 16_384,
            scrub_every_seconds: 7 * 86_400,
            ..DriveSizesView::default()
        };
        let node = SizesView {
            node: "http://n1".to_owned(),
            requests: 1024,
            open_files_max: 1_048_576,
            drives: vec![drive],
            ..SizesView::default()
        };
        let silent = SizesView {
            node: "http://n2".to_owned(),
            error: "it is away".to_owned(),
            ..SizesView::default()
        };
        let text = rows(&[node, silent]);
        for reported in [
            "1024",
            "1048576",
            "16384",
            "/mnt/a",
            "15.0 TiB",
            "7 d",
            "no status from http://n2: it is away",
        ] {
            assert!(text.contains(reported), "{reported}: {text}");
        }
    }
}
