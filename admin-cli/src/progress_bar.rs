//! The progress of a command that waits for the nodes, on standard error.

use std::{
    io::{IsTerminal as _, Write as _},
    time::{Duration, Instant},
};

/// The shortest time between two progress lines if standard error is not a terminal.
const LINE_PAUSE: Duration = Duration::from_secs(10);

const WIDTH: usize = 20;

#[derive(Default)]
pub(crate) struct ProgressBar {
    last_line_at: Option<Instant>,
}

impl ProgressBar {
    /// Shows the progress. Write errors are ignored, so that the command continues if standard
    /// error is closed.
    pub(crate) fn show(&mut self, percent: u64, line: &str, is_over: bool) {
        let mut output = std::io::stderr();
        if output.is_terminal() {
            let bar = "#".repeat(percent as usize * WIDTH / 100);
            let end = if is_over { "\n" } else { "" };
            let _ = write!(output, "\r\x1b[K[{bar:WIDTH$}] {line}{end}");
        } else if !is_over && self.last_line_at.is_none_or(|at| at.elapsed() >= LINE_PAUSE) {
            let _ = writeln!(output, "{line}");
            self.last_line_at = Some(Instant::now());
        }
    }
}
