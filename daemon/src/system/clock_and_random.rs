//! The real clock and the real source of randomness, which other code gets only through traits.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdfast_types::seam::{Clock, Random};
use rand::{RngCore, TryRngCore, rngs::OsRng};
use rustix::time::{ClockId, clock_gettime};

/// The machine's clocks.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock {
    started: Instant,
}

impl Default for SystemClock {
    fn default() -> Self {
        Self { started: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn wall_micros(&self) -> u64 {
        // A clock before 1970 reads as 0. That is harmless, because a node refuses to start with
        // such a clock.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    fn monotonic_micros(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn boottime_micros(&self) -> u64 {
        let since = Duration::try_from(clock_gettime(ClockId::Boottime));
        let since = since.expect("the clock is never negative");
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }
}

/// The thread's generator, seeded and reseeded by the kernel.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SystemRandom;

impl Random for SystemRandom {
    fn next_u64(&self) -> u64 {
        rand::rng().next_u64()
    }
}

/// Generates a secret of `length` letters, digits, `-` and `_`, with randomness from the kernel.
///
/// # Errors
/// When the kernel provides no randomness.
pub(crate) fn draw_secret(length: usize) -> std::io::Result<String> {
    /// 64 characters, so that six bits choose one without a bias.
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut bytes = vec![0; length];
    OsRng.try_fill_bytes(&mut bytes).map_err(std::io::Error::other)?;
    Ok(bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte & 63)])).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The boot time matches the kernel's uptime, which includes time spent suspended. Leases
    /// therefore expire on time after a suspend.
    #[test]
    fn boot_time_is_the_machines_uptime() {
        let uptime = || {
            let text = std::fs::read_to_string("/proc/uptime").expect("Linux has it");
            let seconds = text.split(' ').next().and_then(|seconds| seconds.parse().ok());
            Duration::from_secs_f64(seconds.expect("seconds come first"))
        };
        let clock = SystemClock::default();
        let (before, now, after) = (uptime(), clock.boottime_micros(), uptime());
        // `/proc/uptime` is rounded down to hundredths of a second.
        let bounds = before..=after + Duration::from_millis(10);
        assert!(bounds.contains(&Duration::from_micros(now)), "{now} is not in {bounds:?}");
    }
}
