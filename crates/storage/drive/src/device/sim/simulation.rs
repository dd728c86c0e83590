//! What simulations of whole nodes need from a [`SimDisk`]: latency, faults that require no
//! knowledge of its files, and a digest for comparing two runs of a simulation.

use std::{ops::RangeInclusive, time::Duration};

use futures::future::BoxFuture;
use holdfast_types::seam::{Random, SeededRandom};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::device::{BLOCK_U64, delay::TimedDevice};

use super::{SimDisk, SimState, below, media::is_unreadable};

/// The resolution of tokio's timer. tokio rounds any shorter sleep up to this duration.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

/// A seeded series of latencies.
#[derive(Debug, Default, Clone)]
pub(super) struct SeededLatency {
    min: Duration,
    spread_micros: u64,
    seed: u64,
}

impl SeededLatency {
    fn draw(&mut self) -> Duration {
        self.seed = SeededRandom::new(self.seed).next_u64();
        self.min + Duration::from_micros(self.seed % (self.spread_micros + 1))
    }
}

impl SimDisk {
    /// Sets how long each step of a job waits in a simulation. A wait below 1 ms only yields.
    pub fn set_latency(&self, range: RangeInclusive<Duration>, seed: u64) {
        let (min, max) = range.into_inner();
        let spread_micros = max.saturating_sub(min).as_micros() as u64;
        self.shared.state.lock().latencies = SeededLatency { min, spread_micros, seed };
    }

    /// Cuts the power when a file is next synced, so that the writes before it stay unsynced.
    pub fn cut_power_at_next_sync(&self) {
        self.shared.state.lock().cuts_power_at_sync = true;
    }

    /// Takes all free space away, until [`Self::set_capacity`].
    pub fn fill(&self) {
        let mut state = self.shared.state.lock();
        state.capacity = state.used();
    }

    /// Flips one bit in a written block of the files whose paths contain `part`. Returns the file
    /// and the offset, or `None` if those files have no readable block with data.
    pub fn corrupt(&self, part: &str, random: &dyn Random) -> Option<(String, u64)> {
        let state = self.shared.state.lock();
        let mut blocks = Vec::new();
        for (path, inode) in state.seen.iter().filter(|(path, _)| path.contains(part)) {
            let inode = &state.inodes[inode];
            let readable = inode.seen.iter().filter(|(_, bytes)| !is_unreadable(bytes));
            blocks.extend(readable.map(|(block, _)| (path, block * BLOCK_U64, inode.len)));
        }
        let chosen = random.next_u64().checked_rem(blocks.len() as u64)?;
        let (path, start, file_len) = blocks[chosen as usize];
        let path = path.clone();
        drop(state);
        let offset = start + below(random, BLOCK_U64.min(file_len - start));
        self.flip_bits(&path, offset, 1 << below(random, 8));
        Some((path, offset))
    }

    /// Permanently removes all files and directories. Calls on open files fail from now on.
    pub fn wipe(&self) {
        let mut state = self.shared.state.lock();
        state.inodes.clear();
        state.seen.clear();
        state.media.clear();
        state.unsynced.clear();
        state.directories.clear();
        self.shared.sectors.reset();
    }

    /// A hash of the calls that [`Self::calls`] counts, with their data and in their order.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.shared.state.lock().digest
    }
}

impl TimedDevice for SimDisk {
    fn wait(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let latency = self.shared.state.lock().latencies.draw();
            if latency < TIMER_RESOLUTION {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(latency).await;
            }
            while self.shared.state.lock().is_stopped() {
                self.shared.resumed.notified().await;
            }
        })
    }
}

impl SimState {
    const fn is_stopped(&self) -> bool {
        self.hung || self.off
    }

    pub(super) fn add_to_digest(&mut self, fields: &[&[u8]]) {
        for field in fields {
            self.digest = xxh3_64_with_seed(field, self.digest);
        }
    }
}
