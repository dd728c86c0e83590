//! Prints the progress of a pass, and estimates the time that is left.

use std::{
    cell::Cell,
    convert::Infallible,
    io::{Write as _, stderr},
    time::{Duration, Instant},
};

use super::report::ImportReport;
use crate::tables::bytes;

const INTERVAL: Duration = Duration::from_secs(5);

/// The fixed cost of a version in the estimate, expressed as bytes to transfer.
const VERSION_BYTES: u64 = 256 << 10;

/// The versions and bytes of a pass, or of the part of it that is done.
#[derive(Clone, Copy, Default)]
pub(super) struct PassSize {
    pub(super) versions: u64,
    pub(super) bytes: u64,
}

impl PassSize {
    fn work(self) -> f64 {
        self.versions as f64 * VERSION_BYTES as f64 + self.bytes as f64
    }
}

/// Prints a line to standard error every few seconds, until the future is dropped. `measure` finds
/// the size of the whole pass, and is not started if the pass ends before the first line.
pub(super) async fn show(
    report: &ImportReport,
    measure: impl Future<Output = Option<PassSize>>,
) -> Infallible {
    let started = Instant::now();
    let total = Cell::new(None);
    tokio::time::sleep(INTERVAL).await;
    let printing = async {
        loop {
            let versions = report.total(|counts| counts.versions + counts.delete_markers);
            let done = PassSize { versions, bytes: report.total(|counts| counts.bytes) };
            let copied = report.total(|counts| counts.copied_bytes);
            // The pass continues if standard error is closed.
            let _ = writeln!(stderr(), "{}", line(done, copied, total.get(), started.elapsed()));
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let (never, ()) = futures::join!(printing, async { total.set(measure.await) });
    never
}

fn line(done: PassSize, copied_bytes: u64, total: Option<PassSize>, elapsed: Duration) -> String {
    let rate = match copied_bytes / elapsed.as_secs().max(1) {
        0 => String::new(),
        rate => format!(", {}/s", bytes(rate)),
    };
    let Some(total) = total.filter(|total| done.versions > 0 && total.work() > done.work()) else {
        return format!("{} versions, {}{rate}", done.versions, bytes(done.bytes));
    };
    let seconds = elapsed.as_secs_f64() * (total.work() / done.work() - 1.0);
    format!(
        "{} of {} versions, {} of {}{rate}, about {} left",
        done.versions,
        total.versions,
        bytes(done.bytes),
        bytes(total.bytes),
        humantime::format_duration(Duration::from_secs(seconds.ceil() as u64))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_share_that_is_done() {
        let done = PassSize { versions: 100, bytes: 1 << 20 };
        let total = PassSize { versions: 400, bytes: 4 << 20 };
        let elapsed = Duration::from_secs(30);
        let shown = line(done, 0, Some(total), elapsed);
        assert!(shown.starts_with("100 of 400 versions") && shown.ends_with("about 1m 30s left"));
        assert!(!line(PassSize::default(), 0, Some(total), elapsed).contains("left"));
        assert!(!line(total, 0, Some(done), elapsed).contains("left"));
    }
}
