//! `adminctl top drive`: the I/O rates of each drive.

use std::time::Instant;

use comfy_table::Cell;
use holdfast_preflight::nodes::short_names;
use holdfast_types::{DriveIo, amount::show_bytes, view::DriveView};
use serde::Serialize;

use super::rows;
use crate::{
    client::{Client, ClientError, routes},
    tables::{number, time},
};

/// One sample of the counters of all drives.
pub(super) struct DrivesSnapshot {
    at: Instant,
    drives: Vec<DriveView>,
}

pub(super) async fn sample_drives(client: &Client) -> Result<DrivesSnapshot, ClientError> {
    let drives = client.call(routes::DRIVES, &[]).await?;
    Ok(DrivesSnapshot { at: Instant::now(), drives })
}

/// A drive's activity between two samples. Rates are per second.
#[derive(Serialize)]
pub(super) struct DriveRates {
    node: String,
    path: String,
    drive: String,
    state: String,
    reads: f64,
    writes: f64,
    read_bytes: f64,
    written_bytes: f64,
    /// The average duration of the I/O calls that requests waited for; `None` if there were none.
    call_micros: Option<u64>,
    /// The number of calls that are in progress or queued now.
    waiting: u64,
    /// How full the drive is, in percent of its space for objects.
    used_percent: u64,
    /// The time of all calls together.
    #[serde(skip)]
    busy_micros: u64,
}

/// Computes the rates of all drives, busiest first.
pub(super) fn rates(before: &DrivesSnapshot, now: &DrivesSnapshot) -> Vec<DriveRates> {
    let seconds = now.at.duration_since(before.at).as_secs_f64().max(1e-6);
    let of = |drive: &DriveView| {
        let known = before.drives.iter().find(|known| known.drive == drive.drive);
        // A drive that was not serving at the first sample has no baseline, so its rates are zero.
        let known = known.filter(|known| known.state.serves()).map_or(drive.io, |known| known.io);
        drive_rates(drive, &known, seconds)
    };
    let mut all: Vec<DriveRates> = now.drives.iter().map(of).collect();
    all.sort_by_key(|rates| std::cmp::Reverse(rates.busy_micros));
    all
}

fn drive_rates(drive: &DriveView, before: &DriveIo, seconds: f64) -> DriveRates {
    // A drive's counters restart from zero when it is reopened.
    let grown = |figure: fn(&DriveIo) -> u64| {
        figure(&drive.io).checked_sub(figure(before)).unwrap_or(figure(&drive.io))
    };
    let rate = |figure| grown(figure) as f64 / seconds;
    let busy_micros = grown(|io| io.call_micros);
    DriveRates {
        node: drive.node.clone(),
        path: drive.path.clone(),
        drive: drive.drive.clone(),
        state: drive.state.name().to_owned(),
        reads: rate(|io| io.reads),
        writes: rate(|io| io.writes),
        read_bytes: rate(|io| io.read_bytes),
        written_bytes: rate(|io| io.written_bytes),
        call_micros: busy_micros.checked_div(grown(|io| io.calls)),
        waiting: drive.io.waiting,
        used_percent: if drive.capacity_bytes > 0 { drive.space().percent() } else { 0 },
        busy_micros,
    }
}

pub(super) fn text(rates: &[DriveRates]) -> String {
    let mut rows = rows(&[
        "NODE", "PATH", "STATE", "READS/S", "WRITES/S", "READ", "WRITTEN", "WAIT", "QUEUE", "USED",
    ]);
    let names = short_names(rates.iter().map(|row| row.node.as_str()));
    for row in rates {
        let a_second = |bytes: f64| number(format!("{}/s", show_bytes(bytes as u64)));
        rows.add_row([
            Cell::new(&names[&row.node]),
            Cell::new(&row.path),
            Cell::new(&row.state),
            number(format!("{:.1}", row.reads)),
            number(format!("{:.1}", row.writes)),
            a_second(row.read_bytes),
            a_second(row.written_bytes),
            number(row.call_micros.map(time).unwrap_or_default()),
            number(row.waiting),
            number(format!("{} %", row.used_percent)),
        ]);
    }
    rows.to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn drive(id: &str, state: &str, reads: u64, call_micros: u64) -> DriveView {
        let drive = serde_json::json!({
            "node": "http://n1:9000", "drive": id, "path": format!("/{id}"), "state": state,
            "capacity_bytes": 110, "used_bytes": 30, "free_bytes": 70,
            "io": { "reads": reads, "read_bytes": reads * 4096, "writes": 0, "written_bytes": 0,
                    "calls": reads, "call_micros": call_micros, "waiting": 3 },
        });
        serde_json::from_value(drive).expect("a drive")
    }

    /// Goal: the busiest drive comes first, and rates leave out any I/O from before the first
    /// sample. Method: two drives that kept running, one that was reopened, and one that was
    /// offline.
    #[test]
    fn rates_are_of_this_span_alone() {
        let at = Instant::now();
        let before = vec![
            drive("a", "healthy", 100, 9_000),
            drive("b", "healthy", 100, 9_000),
            drive("c", "healthy", 100, 9_000),
            drive("d", "offline", 0, 0),
        ];
        let now = vec![
            drive("a", "healthy", 104, 9_400),
            drive("b", "healthy", 102, 19_000),
            drive("c", "healthy", 2, 200),
            drive("d", "healthy", 700, 90_000),
        ];
        let before = DrivesSnapshot { at, drives: before };
        let rates =
            rates(&before, &DrivesSnapshot { at: at + Duration::from_secs(2), drives: now });
        let seen = rates.iter().map(|row| (&*row.drive, row.reads, row.call_micros));
        let expected = [
            ("b", 1.0, Some(5_000)),
            ("a", 2.0, Some(100)),
            ("c", 1.0, Some(100)),
            ("d", 0.0, None),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
        let text = text(&rates);
        assert!(
            text.contains("5.0 ms") && text.contains("30 %") && text.contains("8.0 KiB/s"),
            "{text}"
        );
    }
}
