//! Formats the cluster's reports as text tables.

use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets::UTF8_HORIZONTAL_ONLY};
pub(crate) use holdfast_types::amount::show_bytes as bytes;
use holdfast_types::view::{ClusterView, DriveView, HealView, ObjectView, SetView};
use serde::Serialize;

use crate::client::ClientError;

/// Returns `view` as JSON if `json` is set, and otherwise the result of `text`.
pub(crate) fn print<T: Serialize + ?Sized>(
    json: bool,
    view: &T,
    text: impl FnOnce() -> String,
) -> Result<String, ClientError> {
    if json { Ok(serde_json::to_string_pretty(view)?) } else { Ok(text()) }
}

/// The output of `cluster info`: tables of nodes, pools and sets.
pub(crate) fn cluster(view: &ClusterView) -> String {
    let mut nodes = table(&["NODE", "ONLINE", "DRIVES"]);
    for node in &view.nodes {
        let answers = if node.answers { "yes" } else { "no" };
        nodes.add_row([Cell::new(&node.node), Cell::new(answers), number(node.drives)]);
    }
    let mut pools = table(&["POOL", "SETS", "DRIVES", "USED", "CAPACITY"]);
    for pool in &view.pools {
        pools.add_row([
            Cell::new(pool.index),
            number(pool.sets),
            number(pool.drives),
            number(bytes(pool.used_bytes)),
            number(bytes(pool.capacity_bytes)),
        ]);
    }
    let sets = sets(&view.sets);
    let serving = view.drives.iter().filter(|drive| drive.state.serves()).count();
    let warnings: String = view.warnings.iter().map(|one| format!("\nwarning: {one}")).collect();
    format!(
        "cluster {}, layout generation {}, {serving} of {} drives \
         serving\n{nodes}\n{pools}\n{sets}{warnings}",
        view.cluster,
        view.layout_generation,
        view.drives.len()
    )
}

/// A table of sets, followed by warnings about sets that are spread unevenly over their nodes or
/// cannot accept writes.
pub(crate) fn sets(sets: &[SetView]) -> String {
    let mut rows = table(&[
        "SET",
        "POOL",
        "DRIVES",
        "SERVING",
        "REBUILDING",
        "EPOCH",
        "WRITES SURVIVE",
        "READS SURVIVE",
    ]);
    for set in sets {
        rows.add_row([
            Cell::new(set.set),
            Cell::new(set.pool),
            number(set.drives),
            number(set.drives_serving),
            number(set.drives_rebuilding),
            number(set.epoch),
            number(failures(set.write_failures_left, set.write_node_failures_left)),
            number(read_failures(set)),
        ]);
    }
    let uneven = sets.iter().filter(|set| !set.uneven.is_empty());
    let uneven = uneven.map(|set| {
        let (set, nodes) = (set.set, &set.uneven);
        format!(
            "\nset {set} is unevenly spread: {nodes}; losing a node with more drives costs the \
             set more of its redundancy"
        )
    });
    let stopped = sets.iter().filter(|set| !set.cure.is_empty());
    let stopped =
        stopped.map(|set| format!("\nset {} cannot accept writes: {}", set.set, set.cure));
    format!("{rows}{}", uneven.chain(stopped).collect::<String>())
}

/// The rebuilds, workers and re-encoding of every node.
pub(crate) fn heal(nodes: &[HealView]) -> String {
    let mut rebuilds = table(&[
        "NODE",
        "PATH",
        "PHASE",
        "SCANNED",
        "TOTAL",
        "REBUILT",
        "RATE",
        "LEFT",
        "INTACT",
        "INCOMPLETE",
        "ERROR",
    ]);
    let mut workers = table(&["NODE", "WORKER", "ACTIVITY", "DONE", "LEFT", "ERROR"]);
    let mut text = Vec::new();
    for node in nodes {
        if !node.error.is_empty() {
            text.push(format!("no status from {}: {}", node.node, node.error));
        }
        if node.paused {
            text.push(format!("{} has paused rebuilds", node.node));
        }
        if node.bytes_per_second > 0 {
            let rate = bytes(node.bytes_per_second);
            text.push(format!("{} limits rebuilds to {rate} per second", node.node));
        }
        for rebuild in &node.rebuilds {
            let left = rebuild.seconds_left.map_or_else(String::new, |left| format!("{left} s"));
            rebuilds.add_row([
                Cell::new(&node.node),
                Cell::new(&rebuild.path),
                Cell::new(&rebuild.phase),
                number(rebuild.seen),
                number(rebuild.registers),
                number(bytes(rebuild.bytes)),
                number(format!("{}/s", bytes(rebuild.rate))),
                number(left),
                number(rebuild.whole),
                number(rebuild.short_count),
                Cell::new(&rebuild.error),
            ]);
            for short in &rebuild.short {
                let (key, good, why, path) = (&short.key, short.good, &short.why, &rebuild.path);
                text.push(format!("{key}: {good} good shards when {path} was scanned; {why}"));
            }
        }
        for worker in &node.workers {
            workers.add_row([
                Cell::new(&node.node),
                Cell::new(&worker.name),
                Cell::new(&worker.doing),
                number(worker.done),
                number(worker.left),
                Cell::new(&worker.error),
            ]);
        }
    }
    format!("{rebuilds}\n{workers}\n{}\n{}", reencoding(nodes), text.join("\n"))
}

/// The objects of each set that wait to be re-encoded. Every node of a set reports the count for
/// the whole set, so the table shows the highest count and not the sum.
fn reencoding(nodes: &[HealView]) -> String {
    let mut reports: Vec<_> = nodes.iter().flat_map(|node| &node.reencoding).collect();
    reports.sort_by_key(|report| report.set);
    let mut rows =
        table(&["SET", "VERSIONS TO RE-ENCODE", "SIZE", "RE-ENCODED", "WAITING BECAUSE"]);
    for set in reports.chunk_by(|one, next| one.set == next.set) {
        let versions = set.iter().filter_map(|report| report.pending_versions).max();
        let size = set.iter().filter_map(|report| report.pending_bytes).max();
        let obstacle = set.iter().map(|report| &report.obstacle[..]).find(|why| !why.is_empty());
        rows.add_row([
            number(set[0].set),
            number(versions.map_or_else(|| "unknown".to_owned(), |count| count.to_string())),
            number(size.map(bytes).unwrap_or_default()),
            number(set.iter().map(|report| report.done).sum::<u64>()),
            Cell::new(obstacle.unwrap_or_default()),
        ]);
    }
    rows.to_string()
}

/// A table of drives.
pub(crate) fn drives(drives: &[DriveView]) -> String {
    let mut rows = table(&["NODE", "PATH", "STATE", "SET", "USED", "CAPACITY", "DRIVE", "DETAIL"]);
    for drive in drives {
        rows.add_row([
            Cell::new(&drive.node),
            Cell::new(&drive.path),
            Cell::new(drive.state.name()),
            number(drive.set),
            number(bytes(drive.used_bytes)),
            number(bytes(drive.capacity_bytes)),
            Cell::new(&drive.drive),
            Cell::new(detail(drive)),
        ]);
    }
    rows.to_string()
}

fn detail(drive: &DriveView) -> String {
    let DriveView { detail, moved_from, .. } = drive;
    match (moved_from.as_str(), detail.as_str()) {
        ("", _) => detail.clone(),
        (from, "") => format!("moved here from {from}"),
        (from, why) => format!("{why}; moved here from {from}"),
    }
}

/// The output of `object locate`: a table of an object's shards.
pub(crate) fn object(view: &ObjectView) -> String {
    let mut rows = table(&["SHARD", "KIND", "PART", "STATE", "NODE", "PATH", "LOCATION"]);
    for shard in &view.shards {
        let kind = if shard.shard < view.data_shards { "data" } else { "parity" };
        rows.add_row([
            number(shard.shard),
            Cell::new(kind),
            Cell::new(shard.part.map_or_else(String::new, |part| part.to_string())),
            Cell::new(shard.state.name()),
            Cell::new(&shard.node),
            Cell::new(&shard.path),
            Cell::new(&shard.place),
        ]);
    }
    format!(
        "{}/{}: {} in set {}, {} data + {} parity shards, blocks of {}\n{rows}",
        view.bucket,
        view.key,
        bytes(view.size),
        view.set,
        view.data_shards,
        view.parity_shards,
        bytes(u64::from(view.block_bytes))
    )
}

pub(crate) fn table(head: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_preset(UTF8_HORIZONTAL_ONLY)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(head);
    table
}

pub(crate) fn number(value: impl ToString) -> Cell {
    Cell::new(value).set_alignment(CellAlignment::Right)
}

/// The failures that a set still survives, such as `4 drives, 1 node`.
pub(crate) fn failures(drives: Option<u32>, nodes: Option<u32>) -> String {
    let count = |count: u32, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    match (drives, nodes) {
        (None, _) => "stopped".to_owned(),
        (Some(drives), None) => count(drives, "drive"),
        (Some(drives), Some(nodes)) => {
            format!("{}, {}", count(drives, "drive"), count(nodes, "node"))
        }
    }
}

/// Formats how many more drives and nodes of a set can fail while all its object versions stay
/// readable. The format is that of [`failures`].
fn read_failures(set: &SetView) -> String {
    let known = failures(set.read_failures_left, set.read_node_failures_left);
    match set.read_failures_left {
        Some(_) if !set.redundancy.error.is_empty() => "unknown".to_owned(),
        Some(1..) if set.redundancy.is_estimate => format!("{known} (estimated)"),
        _ => known,
    }
}

/// Formats a duration, such as `3.20 s` or `12.5 ms`.
pub(crate) fn time(micros: u64) -> String {
    let seconds = micros as f64 / 1e6;
    if seconds >= 1.0 { format!("{seconds:.2} s") } else { format!("{:.1} ms", seconds * 1e3) }
}

/// Formats seconds since 1970 as a date and time in UTC.
pub(crate) fn format_timestamp(seconds: u64) -> String {
    let at = time::OffsetDateTime::from_unix_timestamp(seconds as i64);
    let format =
        time::macros::format_description!("[year]-[month]-[day] [hour]:[minute]:[second] UTC");
    at.ok().and_then(|at| at.format(format).ok()).unwrap_or_else(|| seconds.to_string())
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        view::{SetView, ShardState, ShardView},
    };

    use super::*;

    #[test]
    fn byte_counts() {
        for (count, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_610_612_736, "1.5 GiB"),
            (u64::MAX, "16.0 EiB"),
        ] {
            assert_eq!(bytes(count), text);
        }
    }

    #[test]
    fn a_stopped_set_says_so() {
        let set = SetView {
            write_failures_left: None,
            read_failures_left: Some(1),
            read_node_failures_left: Some(0),
            ..SetView::default()
        };
        let text = cluster(&ClusterView { sets: vec![set], ..ClusterView::default() });
        assert!(text.contains("stopped") && text.contains("1 drive, 0 nodes"), "{text}");
        assert!(!text.contains("uneven") && !text.contains("warning"), "{text}");
        let warnings = vec!["on one disk".to_owned()];
        let text = cluster(&ClusterView { warnings, ..ClusterView::default() });
        assert!(text.ends_with("\nwarning: on one disk"), "{text}");
        let uneven = SetView { uneven: "3 at http://n1:9000".to_owned(), ..SetView::default() };
        let text = sets(&[uneven]);
        assert!(text.contains("set 0 is unevenly spread: 3 at http://n1:9000"), "{text}");
    }

    #[test]
    fn drives_and_shards_show_their_states() {
        let drive = DriveView {
            node: "http://n1:9000".to_owned(),
            drive: "d".to_owned(),
            path: "/mnt/a".to_owned(),
            state: DriveState::Faulty,
            set: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            detail: "fsync failed".to_owned(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        };
        let moved = DriveView { moved_from: "http://n2:9000/mnt/b".to_owned(), ..drive.clone() };
        let text = drives(&[drive]);
        assert!(text.contains("faulty") && text.contains("fsync failed"), "{text}");
        assert!(!text.contains("moved"), "{text}");
        assert_eq!(detail(&moved), "fsync failed; moved here from http://n2:9000/mnt/b");
        let shard = ShardView {
            shard: 1,
            part: None,
            node: "http://n1:9000".to_owned(),
            drive: "d".to_owned(),
            path: "/mnt/a".to_owned(),
            place: "inline".to_owned(),
            state: ShardState::Present,
        };
        let text =
            object(&ObjectView { data_shards: 1, shards: vec![shard], ..ObjectView::default() });
        assert!(text.contains("parity") && text.contains("present"), "{text}");
    }
}
