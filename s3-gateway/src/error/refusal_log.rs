//! Logs refusals that an operator has to know of, within a bound: requests that got a 503, with what the store said,
//! for such a client is only told to repeat; and signatures that do not match, for a proxy may be the reason.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_types::seam::Clock;
use http::StatusCode;
use parking_lot::Mutex;

use crate::{activity::shown, context::RequestInfo, error::code_of};

/// Lines are counted over this time.
const WINDOW_MICROS: u64 = 10_000_000;

/// The most bytes of a host or path in a line.
const TEXT_BYTES_MAX: usize = 200;

/// The most lines in that time: enough to see a pattern. When a set is down, every request would be a line.
const LINES_MAX: u32 = 20;

tokio::task_local! {
    static ASKED: (Arc<RequestInfo>, Arc<RefusalLog>);
}

/// The lines of one gateway, with their bound.
pub(crate) struct RefusalLog {
    clock: Arc<dyn Clock>,
    window: Mutex<LogWindow>,
    /// Separate, so that a flood of refusals cannot hide a defect.
    failures: Mutex<LogWindow>,
}

#[derive(Default)]
struct LogWindow {
    begun_micros: u64,
    lines: u32,
    left_out: u64,
}

impl LogWindow {
    /// Whether one more line may be written at `now`, and then how many were left out since the last.
    fn admit(&mut self, now: u64) -> Option<u64> {
        if now.saturating_sub(self.begun_micros) >= WINDOW_MICROS {
            (self.begun_micros, self.lines) = (now, 0);
        }
        if self.lines >= LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

impl RefusalLog {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, window: Mutex::default(), failures: Mutex::default() })
    }

    /// Logs a response with status 500, whichever layer produced it.
    pub(crate) fn note_status(&self, request_info: &RequestInfo, status: StatusCode) {
        if status != StatusCode::INTERNAL_SERVER_ERROR {
            return;
        }
        let RequestInfo { request_id, method, path, .. } = request_info;
        let admitted = self.failures.lock().admit(self.clock.monotonic_micros());
        if let Some(left_out) = admitted {
            let path = cut(path);
            tracing::error!(%method, path, request_id, left_out, "request failed with status 500");
        }
    }

    /// Runs `answering`. Refusals meanwhile are logged as refusals of `request_info`.
    pub(crate) async fn watch<T>(
        self: &Arc<Self>,
        request_info: &Arc<RequestInfo>,
        answering: impl Future<Output = T>,
    ) -> T {
        ASKED.scope((request_info.clone(), self.clone()), answering).await
    }
}

/// The beginning of what a client sent: a line has room for it, whatever its length. A signed URL whose question mark was escaped
/// stands in the path with its proof.
fn cut(text: &str) -> String {
    let shown = shown::path(text);
    shown[..shown.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Logs an error, if its client gets a 503.
pub(crate) fn note(error: &StoreError) {
    let (code, status) = code_of(error);
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return;
    }
    log(|RequestInfo { request_id, method, path, .. }, left_out| {
        let path = cut(path);
        tracing::warn!(%method, path, request_id, code, left_out, "request refused: {error}");
    });
}

/// Logs a signature that does not match, with the host and path that it should have covered.
pub(crate) fn note_signature(host: &str, path: &str) {
    let (host, path) = (cut(host), cut(path));
    log(|RequestInfo { request_id, method, .. }, left_out| {
        tracing::warn!(
            %method, host, path, request_id, left_out,
            "signature refused: wrong secret key, or a proxy that changes the Host header or the \
             path"
        );
    });
}

/// Logs a host that may begin with a bucket's name.
pub(crate) fn note_host(host: &str) {
    let host = cut(host);
    log(|RequestInfo { request_id, method, path, .. }, left_out| {
        let path = cut(path);
        tracing::warn!(
            %method, host, path, request_id, left_out,
            "host refused: this may be a virtual-hosted-style request; start the nodes with \
             --domain (HOLDFAST_DOMAIN)"
        );
    });
}

/// Writes a line if there is room. Outside of a request nothing is logged.
fn log(line: impl FnOnce(&RequestInfo, u64)) {
    let _ = ASKED.try_with(|(request_info, refusals)| {
        let admitted = refusals.window.lock().admit(refusals.clock.monotonic_micros());
        if let Some(left_out) = admitted {
            line(request_info, left_out);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: so many lines in a window, and none of the others is forgotten. Method: thirty at once, then
    /// one in the next window, and one more.
    #[test]
    fn lines_are_bounded_and_those_left_out_are_counted() {
        let mut window = LogWindow::default();
        let begun = 5 * WINDOW_MICROS;
        let admitted = (0..30).filter_map(|n| window.admit(begun + n)).collect::<Vec<_>>();
        assert_eq!(admitted, vec![0; LINES_MAX as usize]);
        assert_eq!(window.admit(begun + WINDOW_MICROS - 1), None);
        assert_eq!(window.admit(begun + WINDOW_MICROS), Some(11));
        assert_eq!(window.admit(begun + WINDOW_MICROS), Some(0));
    }
    /// Goal: a stranger does not fill the log with one request. Method: a long path whose characters do not end at the bound.
    #[test]
    fn long_texts_are_cut() {
        assert_eq!(cut("/a"), "/a");
        assert_eq!(cut("/b/k%3FX-Amz-Signature=ab"), "/b/k%3F...");
        assert_eq!(cut(&"€".repeat(5000)), "€".repeat(66));
    }
}
