//! The report as one HTML file: light and dark, without scripts, with nothing fetched from elsewhere.

use std::fmt::Display;

use super::{
    plan::Cell,
    result::{Figures, Matrix, Run, reasons},
    text::{Escaped, counted, figure, latency, rate},
};
use crate::bench::mix::Operation;

use self::chart::{Amount, Decades, Group, Row, Series, Spread};

pub mod chart;
mod details;

const STYLE: &str = include_str!("style.css");

/// Operations in the order of the report.
pub const OPERATIONS: [Operation; 5] =
    [Operation::Get, Operation::Put, Operation::Delete, Operation::List, Operation::Stat];

/// From so many bytes on objects are compared by their bytes, below by their number.
const LARGE_BYTES: u64 = 1 << 20;

/// What an operation does, for those who do not know its name.
pub const fn meaning(operation: Operation) -> &'static str {
    match operation {
        Operation::Get => "GET: read objects",
        Operation::Put => "PUT: write objects",
        Operation::Delete => "DELETE: remove objects",
        Operation::List => "LIST: names of objects",
        _ => "STAT: size and date of an object",
    }
}

/// A whole page around its parts.
pub fn frame(title: &str, body: &str) -> String {
    let title = Escaped(title);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n{body}</main>\n</body>\n</html>\n"
    )
}

/// The report of a matrix.
pub fn page(matrix: &Matrix) -> String {
    let mut body = String::new();
    let (title, began) = (Escaped(&matrix.title), Escaped(&matrix.began));
    put!(&mut body, "<h1>{title}</h1>\n<p class=\"soft\">S3 benchmark, {began}</p>\n");
    put!(
        &mut body,
        "<p class=\"system\">{}</p>\n<p>{}</p>\n",
        Escaped(&matrix.system),
        summary(matrix)
    );
    body += &tiles(matrix);
    body += &faults(matrix);
    body += &charts(matrix);
    body += &details::figures(matrix);
    body += &details::shares(matrix);
    body += &details::setting(matrix);
    frame(&matrix.title, &body)
}

/// What a run is compared by, as a number and as texts: large objects by bytes, all else by objects.
pub fn speed(cell: Cell, figures: &Figures) -> (Amount, [String; 2]) {
    let (objects, bytes) = (figures.objects_per_second, figures.mib_per_second);
    let [by_number, by_bytes] = [format!("{}/s", figure(objects)), rate(bytes)];
    match cell.operation {
        Operation::Get | Operation::Put if cell.size >= LARGE_BYTES => {
            (Amount::Bytes(bytes), [rough(figures, by_bytes), by_number])
        }
        Operation::Get | Operation::Put => {
            (Amount::Objects(objects), [rough(figures, by_number), by_bytes])
        }
        _ => (Amount::Objects(objects), [rough(figures, by_number), String::new()]),
    }
}

/// Marks what is no more than a rough idea.
pub(crate) fn rough(figures: &Figures, text: String) -> String {
    if figures.is_rough() { format!("≈ {text}") } else { text }
}

/// The state of the whole in two sentences.
fn summary(matrix: &Matrix) -> String {
    let (all, faulty) = (matrix.runs.len(), matrix.faulty().count());
    let good = if faulty == 0 { "All".to_owned() } else { format!("{} of", all - faulty) };
    let state = format!("{good} {} succeeded without an error.", counted(all as u64, "run"));
    let sound = matrix.runs.iter().filter(|run| run.good().is_some_and(|it| !it.is_rough()));
    let mut kept: Vec<f64> = sound.filter_map(|run| kept_by_tls(matrix, run)).collect();
    kept.sort_by(f64::total_cmp);
    match kept.get(kept.len() / 2) {
        Some(half) => format!(
            "{state} With TLS the throughput was {:.0} % of that without (median of {} pairs).",
            half * 100.0,
            kept.len()
        ),
        None => state,
    }
}

/// What TLS leaves of the speed without it, for a run with TLS that has a twin.
pub(crate) fn kept_by_tls(matrix: &Matrix, run: &Run) -> Option<f64> {
    let plain = matrix.run(Cell { tls: false, ..run.cell }).filter(|_| run.cell.tls)?;
    let speed = |run: &Run| run.good().map(|figures| speed(run.cell, figures).0.number());
    speed(plain).filter(|speed| *speed > 0.0).and_then(|plain| Some(speed(run)? / plain))
}

/// The figures that people remember.
fn tiles(matrix: &Matrix) -> String {
    let best = |operation, of: fn(&Figures) -> f64| {
        let runs = matrix.runs.iter().filter(|run| run.cell.operation == operation);
        let good = runs.filter_map(|run| Some((run.cell, run.good()?)));
        good.max_by(|(_, a), (_, b)| of(a).total_cmp(&of(b)))
    };
    let bytes = |figures: &Figures| rate(figures.mib_per_second);
    let reads = |figures: &Figures| format!("{} reads/s", figure(figures.objects_per_second));
    let writes = |figures: &Figures| format!("{} writes/s", figure(figures.objects_per_second));
    let tiles: [(_, _, fn(&Figures) -> String); 4] = [
        ("read", best(Operation::Get, |it| it.mib_per_second), bytes),
        ("written", best(Operation::Put, |it| it.mib_per_second), bytes),
        ("", best(Operation::Get, |it| it.objects_per_second), reads),
        ("", best(Operation::Put, |it| it.objects_per_second), writes),
    ];
    let mut out = String::from("<div class=\"tiles\">\n");
    for (what, found, show) in tiles {
        if let Some((cell, figures)) = found {
            let value = rough(figures, show(figures));
            let size = cell.label();
            let way = if cell.tls { ", with TLS" } else { "" };
            put!(
                &mut out,
                "<div class=\"card tile\"><b>{value}</b><span>{what} in objects of {size}{way}</span></div>\n"
            );
        }
    }
    out + "</div>\n"
}

/// What went wrong, where everybody sees it.
fn faults(matrix: &Matrix) -> String {
    let line = |run| format!("<li>{}{}</li>\n", fault(run), sentences(run));
    let lines: String = matrix.unsound().map(line).collect();
    if lines.is_empty() {
        return lines;
    }
    format!("<div class=\"card bad\"><h3>Runs with faults</h3><ul>\n{lines}</ul></div>\n")
}

fn fault(run: &Run) -> String {
    let mut faults: Vec<String> = run.failure.iter().cloned().collect();
    if let Some(figures) = run.figures.as_ref().filter(|figures| figures.errors > 0) {
        faults.push(format!("requests failed: {}", reasons(&figures.error_kinds)));
    }
    if !run.absent.is_empty() {
        faults.push(format!("without the load machine {}", run.absent.join(", ")));
    }
    Escaped(&format!("{}: {}", run.cell, faults.join("; "))).to_string()
}

/// What servers said to the first requests that failed, where that is more than the reasons above it.
fn sentences(run: &Run) -> String {
    let Some(figures) = &run.figures else { return String::new() };
    let samples = figures.error_samples.iter();
    let telling = samples.filter(|sample| !figures.error_kinds.contains_key(*sample));
    let lines: String = telling.map(|sample| format!("<li>{}</li>\n", Escaped(sample))).collect();
    if lines.is_empty() { lines } else { format!("<ul class=\"soft\">\n{lines}</ul>") }
}

/// The key to colours.
pub fn key(one: impl Display, two: impl Display) -> String {
    format!(
        "<p class=\"key\"><i class=\"one\"></i><span>{one}</span><i class=\"two\"></i><span>{two}</span></p>\n"
    )
}

/// What the charts show, for people who see them for the first time.
pub(crate) const READING: &str = "<p class=\"soft\">Throughput: objects below 1 MiB are compared by their number, larger ones by \
    their bytes. Latency, on one logarithmic scale: from the median (dot) to 99 % of the requests (thick) and to the \
    slowest (thin). ≈ marks fewer than 200 requests or less than a second: a rough idea.</p>\n";

/// The charts: a card for each operation.
fn charts(matrix: &Matrix) -> String {
    let scale = scale(matrix.runs.iter());
    let group = |cell: Cell| {
        let ways = [(Series::One, false), (Series::Two, true)].into_iter();
        let run = |(series, tls)| Some((series, matrix.run(Cell { tls, ..cell })?));
        Group { label: cell.label(), rows: ways.filter_map(run).collect() }
    };
    let has = |tls| matrix.runs.iter().any(|run| run.cell.tls == tls);
    let key = if has(false) && has(true) { key("plain", "TLS") } else { String::new() };
    let mut out = format!("<h2>Results</h2>\n{READING}{key}");
    for operation in OPERATIONS {
        let groups =
            matrix.objects.keys().flat_map(|size| Cell::plain(operation, *size)).map(group);
        let groups = groups.filter(|group| !group.rows.is_empty());
        out += &card(operation, &groups.collect::<Vec<_>>(), scale);
    }
    out
}

/// The scale of latencies for these runs.
pub fn scale<'a>(runs: impl Iterator<Item = &'a Run>) -> Decades {
    let latencies = runs.filter_map(Run::good).map(|figures| &figures.latency_ms);
    Decades::around(latencies.flat_map(|ms| [ms.p50, ms.max]))
}

/// What an operation gave: throughput and latency side by side, a row for each run. Nothing without runs.
pub fn card(operation: Operation, groups: &[Group<(Series, &Run)>], scale: Decades) -> String {
    if groups.is_empty() {
        return String::new();
    }
    let bars = chart::bars(&shown(groups, |run, figures| speed(run.cell, figures)));
    let spreads = shown(groups, |_, figures| {
        let ms = &figures.latency_ms;
        let spread = Spread { p50: ms.p50, p99: ms.p99, max: ms.max };
        (spread, [latency(ms.p50), latency(ms.p99)])
    });
    let (title, spreads) = (meaning(operation), chart::spreads(&spreads, scale));
    format!(
        "<section class=\"card\"><h3>{title}</h3><div class=\"halves\"><div>{bars}</div><div>{spreads}</div></div>\
         </section>\n"
    )
}

/// The rows of a chart for these runs.
fn shown<T>(
    groups: &[Group<(Series, &Run)>],
    show: impl Fn(&Run, &Figures) -> (T, [String; 2]),
) -> Vec<Group<Row<T>>> {
    let row = |(series, run): &(Series, &Run)| {
        let shown = run.good().map(|figures| show(run, figures));
        let (value, texts) = shown.map_or_else(
            || (None, ["no figures".to_owned(), String::new()]),
            |(value, texts)| (Some(value), texts),
        );
        Row { series: *series, value, texts }
    };
    let group = |group: &Group<(Series, &Run)>| Group {
        label: group.label.clone(),
        rows: group.rows.iter().map(row).collect(),
    };
    groups.iter().map(group).collect()
}
