//! A rate-limited log of the failed requests that an operator needs to know about:
//!
//! - status 503 with its cause, because the client is only told to retry;
//! - signature mismatches, because a proxy may cause them;
//! - ambiguous host names, and status 500.
//!
//! Refusals that only an operator can end are also counted for `adminctl status`.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_types::{seam::Clock, view::RefusalCause};
use http::StatusCode;
use parking_lot::Mutex;

use crate::{activity::shown, context::RequestInfo, error::code_of};

/// The window of the rate limit.
const WINDOW_MICROS: u64 = 10_000_000;

/// The most bytes of a host or path in a line.
const TEXT_BYTES_MAX: usize = 200;

/// The most lines in one window, enough to see a pattern. Without a limit, every request would log
/// a line while a set is down.
const LINES_MAX: u32 = 20;

tokio::task_local! {
    static ASKED: (Arc<RequestInfo>, Arc<RefusalLog>);
}

/// The rate limits of one gateway's log.
pub(crate) struct RefusalLog {
    clock: Arc<dyn Clock>,
    window: Mutex<LogWindow>,
    /// The limit for status 500. It is separate so that a flood of refusals cannot hide a bug.
    failures: Mutex<LogWindow>,
}

#[derive(Default)]
struct LogWindow {
    begun_micros: u64,
    lines: u32,
    left_out: u64,
}

impl LogWindow {
    /// Returns `None` if a line at `now` must be suppressed. Otherwise returns how many lines were
    /// suppressed since the last one that was logged.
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

    /// Runs `answering`, and attributes the refusals that are logged meanwhile to `request_info`.
    pub(crate) async fn watch<T>(
        self: &Arc<Self>,
        request_info: &Arc<RequestInfo>,
        answering: impl Future<Output = T>,
    ) -> T {
        ASKED.scope((request_info.clone(), self.clone()), answering).await
    }
}

/// Truncates a client's host or path for the log, and removes the credentials of a presigned URL
/// whose question mark was escaped.
fn cut(text: &str) -> String {
    let shown = shown::path(text);
    shown[..shown.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Logs an error if its client gets a 503, and counts it if a quota or a limit is its cause.
pub(crate) fn note(error: &StoreError) {
    let _ = ASKED.try_with(|(request_info, _)| count(request_info, error));
    let (code, status) = code_of(error);
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return;
    }
    log(|RequestInfo { request_id, method, path, .. }, left_out| {
        let path = cut(path);
        tracing::warn!(%method, path, request_id, code, left_out, "request refused: {error}");
    });
}

fn count(RequestInfo { activity, resource, .. }: &RequestInfo, error: &StoreError) {
    match (error, resource.get().and_then(|named| named.bucket())) {
        (StoreError::QuotaExceeded { .. }, Some(bucket)) => {
            activity.count_refusal(RefusalCause::Quota, bucket);
        }
        (StoreError::Overloaded { .. }, _) if activity.timers.drives.has_met_limit() => {
            activity.count_refusal(RefusalCause::Memory, "");
        }
        _ => {}
    }
}

/// Counts a request whose signature was verified with a key that has expired.
pub(crate) fn note_expired_key(access_key: &str) {
    let _ = ASKED.try_with(|(request_info, _)| {
        request_info.activity.sign(access_key);
        request_info.activity.count_refusal(RefusalCause::ExpiredKey, access_key);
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

/// Logs a line if the rate limit allows it. Does nothing outside [`RefusalLog::watch`].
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

    /// A window admits [`LINES_MAX`] lines, and the next admitted line reports how many were
    /// suppressed.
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
    /// A long path is truncated at a character boundary, so that one request cannot fill the log.
    #[test]
    fn long_texts_are_cut() {
        assert_eq!(cut("/a"), "/a");
        assert_eq!(cut("/b/k%3FX-Amz-Signature=ab"), "/b/k%3F...");
        assert_eq!(cut(&"€".repeat(5000)), "€".repeat(66));
    }
}
