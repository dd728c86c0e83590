//! `adminctl top`: live rates of requests, drive I/O and network traffic. Each rate is computed
//! from two samples of the nodes' counters.

mod api;
mod drive;
mod net;

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use clap::Subcommand;
use comfy_table::{Table, presets::NOTHING};
use holdfast_preflight::text::printable;
use holdfast_types::view::CountersView;
use serde::Serialize;

use crate::{
    client::{Client, ClientError, routes},
    perf::parse_duration,
    tables::table,
};

/// The shortest sampling interval. A shorter one would mostly measure the sampling requests
/// themselves.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest sampling interval. For longer intervals, use Prometheus.
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The rows and columns that are assumed if the terminal does not report its size.
const SCREEN: (u16, u16) = (24, 80);

#[derive(Subcommand)]
pub(crate) enum Top {
    /// Show request rate, error rate and latency by S3 operation, across all nodes.
    Api(Refresh),
    /// Show reads, writes and wait times per drive, busiest first.
    Drive(Refresh),
    /// Show traffic between nodes, highest first.
    Net(Refresh),
}

#[derive(clap::Args)]
pub(crate) struct Refresh {
    /// Sampling interval, such as 500ms or 10s.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_interval)]
    interval: Duration,
    /// Print one sample and exit. This is implied with --json or if the output is not a terminal.
    #[arg(long)]
    once: bool,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    let is_possible = (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval);
    is_possible
        .then_some(interval)
        .ok_or_else(|| "expected an interval from 100ms to 1h".to_owned())
}

/// Redraws the rates until the process is ended. With `--once`, with `--json` or without a
/// terminal, it returns one measurement instead.
pub(crate) async fn run(client: &Client, top: &Top, json: bool) -> Result<String, ClientError> {
    let counters = async || client.call(routes::NODES_COUNTERS, &[]).await;
    match top {
        Top::Api(pace) => {
            pace.watch(json, counters, |before, now| api::rates(before, now), api::text).await
        }
        Top::Net(pace) => {
            pace.watch(json, counters, |before, now| net::flows(before, now), net::text).await
        }
        Top::Drive(pace) => {
            let look = async || drive::sample_drives(client).await;
            pace.watch(json, look, drive::rates, |rates| drive::text(rates)).await
        }
    }
}

impl Refresh {
    async fn watch<Look, Rates: Serialize>(
        &self,
        json: bool,
        look: impl AsyncFn() -> Result<Look, ClientError>,
        compare: impl Fn(&Look, &Look) -> Rates,
        text: impl Fn(&Rates) -> String,
    ) -> Result<String, ClientError> {
        let is_once = self.once || json || !io::stdout().is_terminal();
        let mut before = look().await?;
        loop {
            tokio::time::sleep(self.interval).await;
            let now = look().await?;
            let rates = compare(&before, &now);
            if json {
                return Ok(
                    serde_json::to_string_pretty(&rates).expect("the rates serialize to JSON")
                );
            }
            if is_once {
                return Ok(text(&rates));
            }
            draw(&printable(&text(&rates)))?;
            before = now;
        }
    }
}

/// Replaces what the terminal shows.
fn draw(text: &str) -> io::Result<()> {
    let size = rustix::termios::tcgetwinsize(io::stdout());
    let size = size.map_or(SCREEN, |size| (size.ws_row, size.ws_col));
    let (rows, columns) = if size.0 < 2 || size.1 == 0 { SCREEN } else { size };
    // Move the cursor to the upper left corner, and clear the screen.
    let screen = format!("\x1b[H\x1b[J{}", fit(text, rows.into(), columns.into()));
    let mut output = io::stdout().lock();
    output.write_all(screen.as_bytes())?;
    output.flush()
}

/// Cuts the text to the size of the screen. The last row stays free for the cursor.
fn fit(text: &str, rows: usize, columns: usize) -> String {
    let lines = text.lines().take(rows - 1);
    lines.map(|line| line.chars().take(columns).chain(['\n']).collect::<String>()).collect()
}

/// A table without lines between its rows, so that more rows fit the screen.
fn rows(head: &[&str]) -> Table {
    let mut rows = table(head);
    rows.load_preset(NOTHING);
    rows
}

/// Two samples of one node's counters.
struct CountedInterval<'a> {
    /// `None` if the node restarted between the samples.
    before: Option<&'a CountersView>,
    now: &'a CountersView,
    seconds: f64,
}

/// Pairs the samples of each node that responded both times.
fn pair_samples<'a>(
    before: &'a [CountersView],
    now: &'a [CountersView],
) -> Vec<CountedInterval<'a>> {
    let span = |now: &'a CountersView| {
        let is_same = |view: &&CountersView| view.node == now.node && view.error.is_empty();
        let before = before.iter().find(is_same).filter(|_| now.error.is_empty())?;
        let before = Some(before).filter(|before| before.at_micros <= now.at_micros);
        let micros = now.at_micros - before.map_or(0, |before| before.at_micros);
        Some(CountedInterval { before, now, seconds: micros.max(1) as f64 / 1e6 })
    };
    now.iter().filter_map(span).collect()
}

/// The nodes that did not respond, each with the error.
fn silent(nodes: &[CountersView]) -> Vec<String> {
    let silent = nodes.iter().filter(|node| !node.error.is_empty());
    silent.map(|node| format!("{}: {}", node.node, node.error)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: each node's rates use the interval that its own clock measured. Method: a node that
    /// kept running, one that restarted, one that was offline before, and one that is offline now.
    #[test]
    fn nodes_count_by_their_own_clocks() {
        let node = |node: &str, seconds: u64, error: &str| CountersView {
            node: node.to_owned(),
            at_micros: seconds * 1_000_000,
            error: error.to_owned(),
            ..CountersView::default()
        };
        let before = [node("a", 10, ""), node("b", 90, ""), node("c", 0, "away"), node("d", 5, "")];
        let now = [node("a", 12, ""), node("b", 1, ""), node("c", 7, ""), node("d", 0, "away")];
        let spans = pair_samples(&before, &now);
        let seen = spans.iter().map(|span| (&*span.now.node, span.before.is_some(), span.seconds));
        assert_eq!(seen.collect::<Vec<_>>(), [("a", true, 2.0), ("b", false, 1.0)]);
        assert_eq!(silent(&now), ["d: away"]);
    }

    #[test]
    fn screens_are_not_left() {
        assert_eq!(fit("äbc\nd\ne", 3, 2), "äb\nd\n");
        assert_eq!(fit("a", 24, 80), "a\n");
    }

    #[test]
    fn intervals_are_bounded() {
        assert_eq!(parse_interval("500ms"), Ok(Duration::from_millis(500)));
        assert!(["0s", "2h", "fast"].into_iter().all(|bad| parse_interval(bad).is_err()));
    }
}
