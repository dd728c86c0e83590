//! How a matrix goes on, for whoever watches: a bar while a run lasts, a line when it is over.

use std::{
    io::IsTerminal as _,
    sync::Arc,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::{
    machines::Watch,
    result::{Run, reasons},
    text::{counted, figure, latency, rate},
};
use crate::bench::mix::Operation;

/// What a bar counts to.
#[derive(Clone, Copy)]
pub(crate) enum Total {
    /// Time.
    Seconds(u64),
    /// Objects.
    Objects(u64),
}

/// A bar on a terminal, nothing elsewhere.
pub async fn show(title: String, total: Total, watch: Arc<Watch>) {
    if !std::io::stderr().is_terminal() {
        return std::future::pending().await;
    }
    let (Total::Seconds(length) | Total::Objects(length)) = total;
    let bar = ProgressBar::new(length).with_finish(ProgressFinish::AndClear);
    let style = ProgressStyle::with_template("{prefix} {bar:30} {pos}/{len} {msg}");
    bar.set_style(style.expect("the template is well formed"));
    bar.set_prefix(title);
    let begin = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let ((objects, errors), seconds) = (watch.sums(), begin.elapsed().as_secs_f64());
        bar.set_position(if let Total::Seconds(_) = total { seconds as u64 } else { objects });
        bar.set_message(format!("{} objects/s, {errors} errors", figure(objects as f64 / seconds)));
    }
}

/// A run in a line.
pub fn line(run: &Run) -> String {
    let mut parts = Vec::new();
    if let Some(figures) = run.good() {
        let moved = match run.cell.operation {
            Operation::Get | Operation::Put => rate(figures.mib_per_second),
            _ => String::new(),
        };
        parts.push(format!(
            "{moved:>12} {:>9}/s  p50 {:>8}  p99 {:>8}  {} in {:.1} s",
            figure(figures.objects_per_second),
            latency(figures.latency_ms.p50),
            latency(figures.latency_ms.p99),
            counted(figures.requests, "request"),
            figures.seconds,
        ));
        parts.extend(figures.server_cpu_micros.map(|cpu| format!("CPU {} us", figure(cpu))));
    }
    parts.extend(run.failure.as_ref().map(|failure| format!("FAILED: {failure}")));
    if let Some(figures) = run.figures.as_ref().filter(|figures| figures.errors > 0) {
        parts.push(format!("ERRORS: {}", reasons(&figures.error_kinds)));
    }
    if !run.absent.is_empty() {
        parts.push(format!("WITHOUT {}", run.absent.join(", ")));
    }
    parts.join("  ")
}
