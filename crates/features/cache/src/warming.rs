//! Keeps the warmer and the clients from fetching the same bytes at the same time. Whichever comes
//! second waits for a limited time, and then finds the bytes in the cache.

use std::{ops::Range, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{content::NamedContent, fetch::SharedFetches};

/// The warmer ignores fetches that are further away, and a client with a longer range never waits.
const DISTANCE_BYTES_MAX: u64 = 64 << 20;

/// How long a client waits for the warmer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The warmer checks the clients' fetches at this interval. It stops waiting after
/// [`CHECKS_MAX`] checks, or after [`IDLE_CHECKS_MAX`] in a row without progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CHECKS_MAX: u32 = 100;
const IDLE_CHECKS_MAX: u32 = 20;

/// The ranges that the warmer is fetching. A channel closes when its fetch has ended.
#[derive(Default)]
pub(crate) struct WarmedChunks(Mutex<Vec<(NamedContent, Range<u64>, watch::Receiver<()>)>>);

impl WarmedChunks {
    /// Makes clients wait for `range` until the result is dropped.
    pub(crate) fn announce(&self, content: NamedContent, range: Range<u64>) -> watch::Sender<()> {
        let (open, closed) = watch::channel(());
        let mut chunks = self.0.lock();
        chunks.retain(|(_, _, closed)| closed.has_changed().is_ok());
        chunks.push((content, range, closed));
        open
    }

    /// Waits while the warmer fetches a part of a client's range.
    pub(crate) async fn wait_for(&self, content: NamedContent, range: &Range<u64>) {
        if range.end - range.start > DISTANCE_BYTES_MAX {
            return;
        }
        let mut awaited = Vec::new();
        for (of, chunk, closed) in &*self.0.lock() {
            if *of == content && chunk.start < range.end && range.start < chunk.end {
                awaited.push(closed.clone());
            }
        }
        let all_closed = async {
            for closed in &mut awaited {
                let _ = closed.changed().await;
            }
        };
        let _ = timeout(CLIENT_TIMEOUT, all_closed).await;
    }
}

/// Waits while clients fetch a part of the warmer's range, or are about to.
pub(crate) async fn wait_for_clients(
    fetches: &SharedFetches,
    content: NamedContent,
    range: &Range<u64>,
) {
    let mut before = Vec::new();
    let mut idle_checks = 0;
    for _ in 0..CHECKS_MAX {
        let mut rests = fetches.rests(content);
        rests.retain(|rest| {
            (range.start.saturating_sub(DISTANCE_BYTES_MAX)..range.end).contains(&rest.start)
                && range.start < rest.end
        });
        idle_checks = if rests == before { idle_checks + 1 } else { 0 };
        if rests.is_empty() || idle_checks >= IDLE_CHECKS_MAX {
            return;
        }
        before = rests;
        sleep(CHECK_INTERVAL).await;
    }
}
