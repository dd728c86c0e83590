//! `adminctl perf`: measures the speed of drives, the network and S3 requests in a running cluster.
//! The node at `--endpoint` starts the test on all nodes, and the output names the slowest outlier.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_preflight::{
    NodeLink,
    judge::gigabits,
    nodes::{median, percent_below, short_names},
};
use holdfast_types::{
    amount::{parse_bytes, show_bytes},
    view::{DriveSpeedView, ObjectSpeedView, RequestSpeed},
};
use serde::de::DeserializeOwned;

use crate::{
    client::{ApiRoute, Client, ClientError, JsonLines, routes},
    tables::{number, print, table},
};

/// A result that is more than this many percent below the median is reported as an outlier. Healthy
/// drives of one model differ by less.
const SLOWER_PERCENT_MAX: u64 = 20;

/// The time limit for a test. It is enough for a node with 60 drives, each written and then read
/// for the maximum of ten minutes.
const TIMEOUT: Duration = Duration::from_secs(86_400);

#[derive(Subcommand)]
pub(crate) enum Perf {
    /// Measure drive throughput by writing and reading a temporary file, one drive per node at a
    /// time. Full drives are skipped.
    Drive(DriveTest),
    /// Measure network throughput and latency between every pair of nodes.
    Net(NetTest),
    /// Measure PUT and GET throughput through every node. The test objects and their buckets
    /// (holdfast-perf-N) are deleted afterwards.
    Object(ObjectTest),
}

#[derive(clap::Args)]
pub(crate) struct DriveTest {
    /// Size of the test file, such as 512M or 4GiB.
    #[arg(long, default_value = "256MiB", value_parser = parse_bytes)]
    size: u64,
    /// Time limit for the write phase, and again for the read phase.
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    duration: Duration,
}

#[derive(clap::Args)]
pub(crate) struct NetTest {
    /// Maximum size of one transfer.
    #[arg(long, default_value = "64MiB", value_parser = parse_bytes)]
    size: u64,
    /// Duration of the test for each pair of nodes, in each direction.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    duration: Duration,
}

#[derive(clap::Args)]
pub(crate) struct ObjectTest {
    /// Object size, such as 64KiB or 16MiB.
    #[arg(long, default_value = "16MiB", value_parser = parse_bytes)]
    size: u64,
    /// Duration of the write phase, and again of the read phase.
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    duration: Duration,
}

pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let expected = |_| "expected a duration such as 500ms, 10s or 2m".to_owned();
    humantime::parse_duration(text.trim()).map_err(expected)
}

/// Runs a test. Returns the output, and whether everything could be measured.
pub(crate) async fn run(
    client: Client,
    test: &Perf,
    json: bool,
) -> Result<(String, bool), ClientError> {
    let client = client.with_timeout(TIMEOUT);
    match test {
        Perf::Drive(DriveTest { size, duration }) => {
            let mut drives = order(&client, routes::PERF_DRIVE, *size, *duration).await?;
            drives.sort_by(|one, other| (&one.node, &one.path).cmp(&(&other.node, &other.path)));
            let is_good = drives.iter().all(|drive| drive.error.is_empty());
            Ok((print(json, &drives, || drive_rows(&drives))?, is_good))
        }
        Perf::Net(NetTest { size, duration }) => {
            let links = links(&client, *size, *duration).await?;
            let is_good = links.iter().all(|link| link.error.is_empty());
            Ok((print(json, &links, || matrix(&links))?, is_good))
        }
        Perf::Object(ObjectTest { size, duration }) => {
            let mut nodes = order(&client, routes::PERF_OBJECT, *size, *duration).await?;
            nodes.sort_by(|one, other| one.node.cmp(&other.node));
            let is_good = nodes.iter().all(|node| node.error.is_empty());
            Ok((print(json, &nodes, || object_rows(&nodes))?, is_good))
        }
    }
}

/// Measures the link from every node to every other. If a node does not respond, each link to it
/// has that error instead of a result.
pub(crate) async fn links(
    client: &Client,
    size: u64,
    duration: Duration,
) -> Result<Vec<NodeLink>, ClientError> {
    let answer = order(client, routes::PERF_NET, size, duration).await?;
    let (ways, silent): (Vec<_>, Vec<_>) =
        answer.into_iter().partition(|one| one["to"].is_string());
    let ways = ways.into_iter().map(serde_json::from_value).collect::<Result<Vec<_>, _>>();
    let mut links: Vec<NodeLink> = ways?;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let silent: Vec<(String, String)> =
        silent.iter().map(|one| (text(&one["node"]), text(&one["error"]))).collect();
    let urls = links.iter().flat_map(|link| [link.from.clone(), link.to.clone()]);
    let urls: BTreeSet<String> = urls.filter(|url| !url.is_empty()).collect();
    for (to, error) in &silent {
        links.extend(urls.iter().filter(|from| *from != to).map(|from| NodeLink {
            from: from.clone(),
            to: to.clone(),
            error: error.clone(),
            ..NodeLink::default()
        }));
    }
    links.sort_by(|one, other| (&one.from, &one.to).cmp(&(&other.from, &other.to)));
    Ok(links)
}

async fn order<T: DeserializeOwned>(
    client: &Client,
    route: &ApiRoute<JsonLines<T>>,
    size: u64,
    duration: Duration,
) -> Result<Vec<T>, ClientError> {
    let (bytes, millis) = (size.to_string(), duration.as_millis().to_string());
    client.call(route, &[("bytes", &bytes), ("millis", &millis)]).await
}

/// Formats bytes per second, such as `2.1 GiB/s`.
fn format_rate(rate: u64) -> String {
    format!("{}/s", show_bytes(rate))
}

/// A line that compares the slowest of the named rates with their median.
fn describe_slowest(what: &str, rates: &[(String, u64)]) -> String {
    let Some((slowest, rate)) = rates.iter().min_by_key(|(_, rate)| *rate) else {
        return format!("{what}: nothing was measured");
    };
    let usual = median(rates.iter().map(|(_, rate)| *rate));
    let below = percent_below(*rate, usual);
    let usual = format_rate(usual);
    if rates.len() < 2 {
        return format!("{what}: {usual}");
    }
    if below <= SLOWER_PERCENT_MAX {
        return format!("{what}: median {usual}, the slowest is {below} % below it");
    }
    format!("{what}: {slowest} is {below} % below the median of {usual}; investigate it")
}

fn drive_rows(drives: &[DriveSpeedView]) -> String {
    let (good, bad): (Vec<_>, Vec<_>) = drives.iter().partition(|drive| drive.error.is_empty());
    let mut rows = table(&["NODE", "PATH", "WRITES", "READS"]);
    for drive in &good {
        rows.add_row([
            Cell::new(&drive.node),
            Cell::new(&drive.path),
            number(format_rate(drive.write_rate)),
            number(format_rate(drive.read_rate)),
        ]);
    }
    let rates = |rate: fn(&DriveSpeedView) -> u64| {
        let figure =
            |drive: &&DriveSpeedView| (format!("{}{}", drive.node, drive.path), rate(drive));
        good.iter().map(figure).collect::<Vec<_>>()
    };
    let mut lines = vec![rows.to_string()];
    lines.extend(
        bad.iter().map(|one| format!("{}{}: not tested: {}", one.node, one.path, one.error)),
    );
    lines.push(describe_slowest("writes", &rates(|drive| drive.write_rate)));
    lines.push(describe_slowest("reads", &rates(|drive| drive.read_rate)));
    lines.join("\n")
}

/// A table of all links, with a row for each sender and a column for each receiver.
fn matrix(links: &[NodeLink]) -> String {
    let names = short_names(links.iter().flat_map(|link| [&*link.from, &*link.to]));
    let by_ends: BTreeMap<(&str, &str), &NodeLink> =
        links.iter().map(|link| ((&*link.from, &*link.to), link)).collect();
    let mut head = vec!["FROM \\ TO"];
    head.extend(names.values().map(String::as_str));
    let mut rows = table(&head);
    let figure = |link: Option<&&NodeLink>| match link {
        Some(link) if link.error.is_empty() => {
            let latency = link.latency_micros as f64 / 1e3;
            format!("{:.2} / {latency:.2}", link.bits_per_second as f64 / 1e9)
        }
        Some(_) => "failed".to_owned(),
        None => String::new(),
    };
    for (from, name) in &names {
        let cells = names.keys().map(|to| number(figure(by_ends.get(&(&**from, &**to)))));
        rows.add_row(std::iter::once(Cell::new(name)).chain(cells));
    }
    let mut lines = vec!["throughput in Gbit/s / latency in ms".to_owned(), rows.to_string()];
    lines.extend(failures(links));
    lines.push(slowest_link(links));
    lines.join("\n")
}

/// A line for each failed link. A node whose links have all failed gets one line instead, unless no
/// link in the cluster works.
fn failures(links: &[NodeLink]) -> Vec<String> {
    let ends = |link: &NodeLink, url: &str| link.from == url || link.to == url;
    let good = || links.iter().filter(|link| link.error.is_empty());
    let mut left: Vec<&NodeLink> = links.iter().filter(|link| !link.error.is_empty()).collect();
    let mut lines = Vec::new();
    let urls: BTreeSet<&str> = links.iter().flat_map(|link| [&*link.from, &*link.to]).collect();
    for url in urls.into_iter().filter(|url| good().next().is_some() && !url.is_empty()) {
        if let Some(one) = left.iter().find(|link| ends(link, url))
            && !good().any(|link| ends(link, url))
        {
            lines.push(format!("{url}: not tested: {}", one.error));
            left.retain(|link| !ends(link, url));
        }
    }
    lines.extend(left.iter().map(|link| format!("{} to {}: {}", link.from, link.to, link.error)));
    lines
}

fn slowest_link(links: &[NodeLink]) -> String {
    let good = || links.iter().filter(|link| link.error.is_empty());
    let Some(slowest) = good().min_by_key(|link| link.bits_per_second) else {
        return "no link between nodes was measured".to_owned();
    };
    let usual = median(good().map(|link| link.bits_per_second));
    let below = percent_below(slowest.bits_per_second, usual);
    let advice = if below > SLOWER_PERCENT_MAX { "; investigate it" } else { "" };
    format!(
        "slowest: from {} to {}, {}, {below} % below the median{advice}",
        slowest.from,
        slowest.to,
        gigabits(slowest.bits_per_second)
    )
}

fn object_rows(nodes: &[ObjectSpeedView]) -> String {
    let mut rows = table(&["NODE", "", "OBJECTS", "RATE", "MEDIAN", "SLOWEST"]);
    let good: Vec<_> = nodes.iter().filter(|node| node.error.is_empty()).collect();
    let millis = |micros: u64| number(format!("{:.1} ms", micros as f64 / 1e3));
    for node in &good {
        for (what, speed) in [("PUT", node.put), ("GET", node.get)] {
            let RequestSpeed { requests, rate, median_micros, longest_micros } = speed;
            rows.add_row([
                Cell::new(&node.node),
                Cell::new(what),
                number(requests),
                number(format_rate(rate)),
                millis(median_micros),
                millis(longest_micros),
            ]);
        }
    }
    let rates = |rate: fn(&ObjectSpeedView) -> u64| {
        good.iter().map(|node| (node.node.clone(), rate(node))).collect::<Vec<_>>()
    };
    let mut lines = vec![rows.to_string()];
    let bad = nodes.iter().filter(|node| !node.error.is_empty());
    lines.extend(bad.map(|node| format!("{}: not tested: {}", node.node, node.error)));
    lines.push(describe_slowest("PUT", &rates(|node| node.put.rate)));
    lines.push(describe_slowest("GET", &rates(|node| node.get.rate)));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drive(path: &str, rate: u64, error: &str) -> DriveSpeedView {
        let (path, error) = (path.to_owned(), error.to_owned());
        DriveSpeedView { path, write_rate: rate, read_rate: 1 << 30, error, ..Default::default() }
    }

    /// A slow drive is named, but normal variation is not, and an untested drive does not count as
    /// slow.
    #[test]
    fn what_is_slow_is_named() {
        let mut drives = vec![drive("/a", 1000 << 20, ""), drive("/b", 900 << 20, "")];
        drives.push(drive("/c", 950 << 20, ""));
        assert!(
            drive_rows(&drives).contains("writes: median 950.0 MiB/s, the slowest is 5 % below it")
        );
        drives.push(drive("/d", 500 << 20, ""));
        drives.push(drive("/e", 0, "it is full"));
        let text = drive_rows(&drives);
        assert!(
            text.contains("writes: /d is 44 % below the median of 900.0 MiB/s; investigate it"),
            "{text}"
        );
        assert!(
            text.contains("/e: not tested: it is full")
                && text.contains("reads: median 1.0 GiB/s,"),
            "{text}"
        );
    }

    #[test]
    fn the_slowest_pair_is_named() {
        let link = |from: &str, to: &str, gigabits: u64| NodeLink {
            from: format!("http://{from}:9000"),
            to: format!("http://{to}:9000"),
            bits_per_second: gigabits * 1_000_000_000,
            latency_micros: 120,
            ..NodeLink::default()
        };
        let mut links =
            vec![link("a", "b", 25), link("b", "a", 10), link("a", "c", 24), link("c", "a", 25)];
        let text = matrix(&links);
        assert!(
            text.contains("slowest: from http://b:9000 to http://a:9000, 10.00 Gbit/s, 58 % below"),
            "{text}"
        );
        assert!(text.contains("25.00 / 0.12"), "{text}");
        links[0].error = "cut".to_owned();
        assert!(matrix(&links).contains("http://a:9000 to http://b:9000: cut"));
        // An unreachable node has one line.
        links.iter_mut().for_each(|link| link.error = String::new());
        for (from, to) in [("a", "d"), ("d", "a"), ("d", "b")] {
            let [from, to] = [from, to].map(|name| format!("http://{name}:9000"));
            links.push(NodeLink { from, to, error: "gone".to_owned(), ..NodeLink::default() });
        }
        assert_eq!(failures(&links), ["http://d:9000: not tested: gone"]);
        assert!(matrix(&[]).ends_with("no link between nodes was measured"));
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(parse_duration("1500ms"), Ok(Duration::from_millis(1500)));
        assert!(["", "5", "fast", "-1s"].into_iter().all(|bad| parse_duration(bad).is_err()));
    }
}
