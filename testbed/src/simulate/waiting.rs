//! Waits for a state that a cluster must reach by itself.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

/// Repeats `attempt` after each `pause` until it succeeds, or fails with its error after `limit`.
pub(super) async fn retry_within<T>(
    what: &str,
    limit: Duration,
    pause: Duration,
    attempt: impl AsyncFn() -> Result<T>,
) -> Result<T> {
    let begin = Instant::now();
    loop {
        let result = Box::pin(attempt()).await;
        if result.is_ok() || begin.elapsed() > limit {
            return result.with_context(|| format!("waited {limit:?} for {what}"));
        }
        tokio::time::sleep(pause).await;
    }
}
