//! The tables of the report: all figures, who did how much, and on what it was measured.

use super::{OPERATIONS, chart, kept_by_tls, rough};
use crate::{
    bench::mix::Operation,
    matrix::{
        plan::Cell,
        result::{Matrix, Run},
        text::{Escaped, figure, latency, rate, thousands},
    },
};

/// Runs in the order of the report.
fn ordered(matrix: &Matrix) -> impl Iterator<Item = &Run> {
    let cells = OPERATIONS.into_iter().flat_map(|operation| {
        let plain = matrix.objects.keys().flat_map(move |size| Cell::plain(operation, *size));
        plain.flat_map(|cell| [false, true].map(|tls| Cell { tls, ..cell }))
    });
    cells.filter_map(|cell| matrix.run(cell))
}

/// Every figure of every run.
pub fn figures(matrix: &Matrix) -> String {
    let mut out = String::from(
        "<h2>All figures</h2>\n<div class=\"card scroll\"><table>\n<thead><tr><th>run</th><th>objects/s</th>\
         <th>bytes/s</th><th>TLS / plain</th><th>median</th><th>90 %</th><th>99 %</th><th>99.9 %</th><th>slowest</th>\
         <th>requests</th><th>errors</th></tr></thead>\n<tbody>\n",
    );
    for run in ordered(matrix) {
        put!(&mut out, "<tr><td>{}</td>", run.cell);
        let Some(figures) = run.good() else {
            out += "<td colspan=\"10\" class=\"left\">no figures</td></tr>\n";
            continue;
        };
        let moves = matches!(run.cell.operation, Operation::Get | Operation::Put);
        let kept = kept_by_tls(matrix, run).map(|kept| format!("{:.0} %", kept * 100.0));
        let ms = &figures.latency_ms;
        let cells = [
            rough(figures, figure(figures.objects_per_second)),
            if moves { rate(figures.mib_per_second) } else { String::new() },
            kept.unwrap_or_default(),
            latency(ms.p50),
            latency(ms.p90),
            latency(ms.p99),
            latency(ms.p999),
            latency(ms.max),
            thousands(figures.requests),
            thousands(figures.errors),
        ];
        cells.iter().for_each(|cell| put!(&mut out, "<td>{cell}</td>"));
        out += "</tr>\n";
    }
    out + "</tbody></table></div>\n"
}

/// What each load machine did: a bar for each run.
pub fn shares(matrix: &Matrix) -> String {
    if matrix.machines.len() < 2 {
        return String::new();
    }
    let mut out = String::from(
        "<details><summary>Load machines</summary>\n<p class=\"soft\">Each machine's part of the objects, in the order of the \
         table below. Equal parts show that no machine and no link was the bottleneck.</p>\n<div class=\"card scroll\">\
         <table>\n<thead><tr><th>run</th><th class=\"left\">parts</th><th>smallest</th><th>largest</th>\
         </tr></thead>\n<tbody>\n",
    );
    for run in ordered(matrix) {
        let Some(figures) = run.good() else { continue };
        let parts: Vec<(String, u64)> =
            figures.shares.iter().map(|share| (share.machine.clone(), share.objects)).collect();
        let percent = |objects: Option<&u64>| {
            let objects = objects.copied().unwrap_or_default() as f64;
            format!("{:.1} %", objects * 100.0 / figures.objects.max(1) as f64)
        };
        let objects = || parts.iter().map(|(_, objects)| objects);
        put!(
            &mut out,
            "<tr><td>{}</td><td class=\"bar\">{}</td><td>{}</td><td>{}</td></tr>\n",
            run.cell,
            chart::shares(&parts),
            percent(objects().min()),
            percent(objects().max())
        );
    }
    out + "</tbody></table></div></details>\n"
}

/// On what it was measured, and how.
pub fn setting(matrix: &Matrix) -> String {
    let machine = |machine: &crate::matrix::result::MachineFacts| {
        format!("{} ({}, {} processors)", machine.name, machine.host, machine.cores)
    };
    let machines: Vec<String> = matrix.machines.iter().map(machine).collect();
    let mut rows = vec![
        ("Servers", matrix.plain.join("\n")),
        ("Servers, TLS", matrix.tls.join("\n")),
        ("Load machines", machines.join("\n")),
    ];
    rows.extend(matrix.settings());
    rows.push(("Method", method(matrix)));
    let mut out = String::from(
        "<h2>What was measured, and how</h2>\n<div class=\"card scroll\"><table class=\"text\"><tbody>\n",
    );
    for (name, text) in rows.iter().filter(|(_, text)| !text.is_empty()) {
        put!(&mut out, "<tr><td>{name}</td><td>{}</td></tr>\n", Escaped(text));
    }
    out + "</tbody></table></div>\n"
}

fn method(matrix: &Matrix) -> String {
    let spreads = matrix.runs.iter().filter_map(Run::good).map(|figures| figures.begin_spread_ms);
    let spread = latency(spreads.fold(0.0, f64::max));
    format!(
        "A worker sends its next request when the last one is answered; connections stay open. All load machines begin \
         at the same moment, at most {spread} apart. Latency counts from sending a request to the last byte of its \
         answer. A request that is under way when the measured time begins or ends counts in part for throughput. Errors \
         count from the first request on. Every byte that is read is compared with what was written. After PUT some of \
         the objects are read back, after DELETE they must be gone from the list. DELETE removes objects one by one, \
         and a cold GET is the first read of each object that PUT wrote. Both have no warm-up, and \
         end early when no object is left. Before a cached GET, every server reads its objects \
         twice. Signatures leave out the bodies. 1 MiB is 1,048,576 bytes."
    )
}
