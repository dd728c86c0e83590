//! Detects suspect drives: those that hang, or are much slower than their *siblings*, the other
//! drives of the same node (docs/internals/drive.md).
//!
//! [`Meter`] times the calls that a drive's threads make to its device. After each *window* of
//! [`WINDOW_MICROS`], [`Suspicion`] compares the drive's latency with the median of its siblings:
//!
//! ```text
//!             hangs, or is slow for WINDOWS_IN consecutive windows
//!   healthy -------------------------------------------------------> suspect
//!           <-------------------------------------------------------
//!             is calm for WINDOWS_OUT windows, with no slow one between
//! ```
//!
//! The threshold for *calm* is lower than that for *slow*, so that a borderline drive does not
//! flap. If no sibling completed a call in a window, there is no median to compare with, and the
//! drive counts as calm unless it hangs. Such windows are common on a quiet node. Time spent in the
//! drive's queues is not measured, so a drive does not become suspect just because it gets more
//! requests.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_trace::Counter;
use holdfast_types::{DriveIo, seam::Clock};
use parking_lot::{Mutex, RwLock};

use super::delay::Delay;

/// The length of a window, after which the drives are compared.
pub const WINDOW_MICROS: u64 = 1_000_000;

/// A drive is slow above this multiple of its siblings' median latency. Drives of one kind differ
/// by less, even during bursts.
const SLOW_FACTOR: u64 = 8;

/// A drive is calm up to this multiple of its siblings' median latency.
const CALM_FACTOR: u64 = 3;

/// A latency up to this is never slow, because readers hide it by also reading from another drive
/// (hedged reads). A latency up to half of this is always calm.
const SLOW_MICROS_MIN: u64 = 40_000;

/// A drive hangs if one call has been in progress for this long, regardless of its siblings.
const HANG_MICROS: u64 = 2_000_000;

/// The number of consecutive slow windows that make a drive suspect.
const WINDOWS_IN: u8 = 3;

/// The number of calm windows, with no slow one between them, that make a suspect drive healthy
/// again.
const WINDOWS_OUT: u8 = 5;

/// The percentile of call durations that is taken as a window's latency.
const QUANTILE_PERCENT: u64 = 95;

const _: () = assert!(CALM_FACTOR < SLOW_FACTOR && HANG_MICROS > SLOW_MICROS_MIN);

/// A drive's latency during one window.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    /// The number of calls that ended.
    pub calls: u64,
    /// The 95th percentile of their durations, rounded up to a power of two.
    pub quantile_micros: u64,
    /// The age of the oldest call that is still in progress.
    pub oldest_micros: u64,
}

impl Latency {
    /// The value that is compared with the siblings' median.
    const fn effective(self) -> u64 {
        if self.oldest_micros > self.quantile_micros {
            self.oldest_micros
        } else {
            self.quantile_micros
        }
    }
}

/// Whether one drive is suspect, and how many windows have counted towards the opposite state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Suspicion {
    /// Whether the drive hangs or is much slower than its siblings.
    pub is_suspect: bool,
    /// The windows counted so far towards changing `is_suspect`.
    streak: u8,
}

impl Suspicion {
    /// The state after one more window, given the latencies of the drive and its siblings in it.
    #[must_use]
    pub fn judge(self, own: Latency, siblings: &[Latency]) -> Self {
        let hangs = own.oldest_micros >= HANG_MICROS;
        let (usual, took) = (median(siblings), own.effective());
        let is_above =
            |factor: u64, least: u64| usual.is_some_and(|usual| took > least.max(usual * factor));
        let slow = hangs || is_above(SLOW_FACTOR, SLOW_MICROS_MIN);
        let calm = !hangs && !is_above(CALM_FACTOR, SLOW_MICROS_MIN / 2);
        let (streak, needed) = match self.is_suspect {
            true if slow => (0, WINDOWS_OUT),
            true => (self.streak + u8::from(calm), WINDOWS_OUT),
            false if slow => (self.streak + 1, WINDOWS_IN),
            false => (0, WINDOWS_IN),
        };
        let turns = streak >= needed || (hangs && !self.is_suspect);
        if turns {
            Self { is_suspect: !self.is_suspect, streak: 0 }
        } else {
            Self { streak, ..self }
        }
    }
}

/// The median latency of the siblings that completed a call.
fn median(siblings: &[Latency]) -> Option<u64> {
    let busy = siblings.iter().filter(|sibling| sibling.calls > 0);
    let mut all: Vec<u64> = busy.map(|sibling| sibling.quantile_micros).collect();
    all.sort_unstable();
    // Take the lower of two middle values, so that another slow drive does not raise the median.
    all.get(all.len().saturating_sub(1) / 2).copied()
}

/// A histogram of the durations of completed calls to a device.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallTimes {
    /// Element i counts the calls that took from 2^(i-1) up to 2^i microseconds. The last element
    /// also counts all longer calls.
    pub counts: [u64; 32],
    /// The sum of all durations.
    pub micros: u64,
}

impl CallTimes {
    fn add(&mut self, more: &Self) {
        self.counts.iter_mut().zip(more.counts).for_each(|(count, more)| *count += more);
        self.micros += more.micros;
    }

    fn calls(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// The number of completed calls, and the sum of their durations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallTotals {
    /// The number of calls.
    pub calls: u64,
    /// The sum of their durations.
    pub micros: u64,
}

/// Statistics of the calls to a device since its drive was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeviceCalls {
    /// The completed calls.
    pub ended: CallTimes,
    /// The number of calls in progress.
    pub in_flight: usize,
    /// The mean duration of a call in the last window in which any completed.
    pub recent_micros: u64,
    /// The completed writes of the log, each with its flush.
    pub log_writes: CallTotals,
}

/// Times the calls to one drive's device. It also holds the supervisor's verdict on whether the
/// drive is suspect, which the drive reports in its `DriveFacts`.
pub struct Meter {
    clock: Arc<dyn Clock>,
    delay: Delay,
    state: Mutex<MeterState>,
    verdict: RwLock<Option<String>>,
}

#[derive(Default)]
struct MeterState {
    /// The calls that ended in the current window.
    ended: CallTimes,
    /// The calls that ended in earlier windows.
    earlier: CallTimes,
    /// See [`DeviceCalls::recent_micros`].
    recent_micros: u64,
    log_writes: CallTotals,
    /// The start time of each call in progress, by call number.
    in_flight: BTreeMap<u64, u64>,
    next: u64,
    /// Indexed by [`AwaitedIo`].
    progress: [IoProgress; 2],
}

/// The kinds of I/O that requests wait for. Each kind has its own threads, so one can hang while
/// the other works.
#[derive(Clone, Copy)]
pub(crate) enum AwaitedIo {
    Log = 0,
    Read = 1,
}

#[derive(Default)]
struct IoProgress {
    in_progress: usize,
    /// The time of the last progress: either the end of a call, or the start of a call while no
    /// other was in progress.
    last_micros: u64,
}

/// A call in progress. Dropping this records its end.
pub struct Call {
    meter: Arc<Meter>,
    number: u64,
    awaited: Option<AwaitedIo>,
}

impl Meter {
    /// A meter with no measurements.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, delay: Delay) -> Arc<Self> {
        let (state, verdict) = (Mutex::default(), RwLock::new(None));
        Arc::new(Self { clock, delay, state, verdict })
    }

    /// The device's latency in a simulation.
    pub(crate) const fn delay(&self) -> &Delay {
        &self.delay
    }

    /// Runs and measures a call to the device.
    pub(crate) async fn measure<T>(self: &Arc<Self>, call: impl FnOnce() -> T) -> T {
        let _call = self.begin();
        self.delay.around(call).await
    }

    /// Runs and measures a read that a request waits for. Returns the read's result, and its
    /// duration in microseconds.
    pub(crate) async fn time<T>(self: &Arc<Self>, call: impl FnOnce() -> T) -> (T, u64) {
        let began = self.clock.monotonic_micros();
        let result = self.measure_awaited(AwaitedIo::Read, call).await;
        (result, self.clock.monotonic_micros().saturating_sub(began))
    }

    /// As [`Self::measure`], for a call that counts in [`Self::stalled_micros`].
    pub(crate) async fn measure_awaited<T>(
        self: &Arc<Self>,
        kind: AwaitedIo,
        call: impl FnOnce() -> T,
    ) -> T {
        let _call = self.begin_as(Some(kind));
        self.delay.around(call).await
    }

    /// Records the start of a call.
    #[must_use]
    pub fn begin(self: &Arc<Self>) -> Call {
        self.begin_as(None)
    }

    fn begin_as(self: &Arc<Self>, awaited: Option<AwaitedIo>) -> Call {
        let now = self.clock.monotonic_micros();
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.in_flight.insert(number, now);
        if let Some(kind) = awaited {
            let progress = &mut state.progress[kind as usize];
            if progress.in_progress == 0 {
                progress.last_micros = now;
            }
            progress.in_progress += 1;
        }
        Call { meter: Arc::clone(self), number, awaited }
    }

    /// The time for which log writes or reads have been in progress without any call of the same
    /// kind completing. If both kinds are stalled, this is the longer of the two times.
    pub(crate) fn stalled_micros(&self) -> u64 {
        let now = self.clock.monotonic_micros();
        let state = self.state.lock();
        let busy = state.progress.iter().filter(|progress| progress.in_progress > 0);
        busy.map(|progress| now.saturating_sub(progress.last_micros)).max().unwrap_or(0)
    }

    /// Ends the current window, and returns its latency.
    #[must_use]
    pub fn window(&self) -> Latency {
        let now = self.clock.monotonic_micros();
        let mut state = self.state.lock();
        let ended = std::mem::take(&mut state.ended);
        let oldest = state.in_flight.values().next().map_or(0, |began| now.saturating_sub(*began));
        let calls = ended.calls();
        state.earlier.add(&ended);
        state.recent_micros = ended.micros.checked_div(calls).unwrap_or(state.recent_micros);
        let wanted = (calls * QUANTILE_PERCENT).div_ceil(100);
        let mut seen = 0;
        let covers = |count: &u64| {
            seen += count;
            seen >= wanted
        };
        let at = ended.counts.iter().position(covers).unwrap_or(0);
        let quantile_micros = if calls == 0 { 0 } else { 1 << at };
        Latency { calls, quantile_micros, oldest_micros: oldest }
    }

    /// Fills in the call statistics of `io`, and adds the calls in progress to its `waiting`.
    pub(crate) fn add_to(&self, io: &mut DriveIo) {
        let seen = self.calls();
        (io.calls, io.call_micros) = (seen.ended.calls(), seen.ended.micros);
        io.waiting += seen.in_flight as u64;
    }

    /// The statistics since the drive was opened.
    #[must_use]
    pub fn calls(&self) -> DeviceCalls {
        let state = self.state.lock();
        let mut ended = state.earlier;
        ended.add(&state.ended);
        let in_flight = state.in_flight.len();
        DeviceCalls {
            ended,
            in_flight,
            recent_micros: state.recent_micros,
            log_writes: state.log_writes,
        }
    }

    /// Whether a call has been in progress for so long that the device counts as hung.
    #[must_use]
    pub fn hangs(&self) -> bool {
        let now = self.clock.monotonic_micros();
        let oldest = self.state.lock().in_flight.values().next().copied();
        oldest.is_some_and(|began| now.saturating_sub(began) >= HANG_MICROS)
    }

    /// Sets the verdict: why the drive is suspect, `None` when it is not.
    pub(crate) fn set_verdict(&self, reason: Option<String>) {
        *self.verdict.write() = reason;
    }

    /// Why the drive is suspect, when it is.
    #[must_use]
    pub fn verdict(&self) -> Option<String> {
        self.verdict.read().clone()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let now = self.meter.clock.monotonic_micros();
        let mut state = self.meter.state.lock();
        if let Some(kind) = self.awaited {
            let progress = &mut state.progress[kind as usize];
            progress.in_progress -= 1;
            progress.last_micros = now;
        }
        if let Some(began) = state.in_flight.remove(&self.number) {
            let took = now.saturating_sub(began);
            let bucket = (u64::BITS - took.leading_zeros()) as usize;
            let last = state.ended.counts.len() - 1;
            state.ended.counts[bucket.min(last)] += 1;
            state.ended.micros += took;
            if matches!(self.awaited, Some(AwaitedIo::Log)) {
                state.log_writes.calls += 1;
                state.log_writes.micros += took;
            }
            Counter::DeviceCalls.count(took as usize);
        }
    }
}

/// The message for operators about a suspect drive, with the cause and the fix.
#[must_use]
pub fn reason(own: Latency) -> String {
    let took = own.effective() / 1000;
    format!(
        "its device takes {took} ms, much longer than the node's other drives; check the kernel \
         log and its SMART values, and replace it if this continues"
    )
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::ManualClock;

    use super::*;

    fn of(micros: u64) -> Latency {
        Latency { calls: 10, quantile_micros: micros, oldest_micros: 0 }
    }

    fn after(mut suspicion: Suspicion, windows: u8, own: Latency, others: &[Latency]) -> Suspicion {
        for _ in 0..windows {
            suspicion = suspicion.judge(own, others);
        }
        suspicion
    }

    /// Checks the module's diagram. A drive becomes suspect if it stays slower than its siblings,
    /// but not after one burst or if all drives are slow. It becomes healthy again when it is calm,
    /// and does not flap between the two thresholds.
    #[test]
    fn slow_against_siblings_with_hysteresis() {
        let fresh = Suspicion::default();
        let quick = [of(1_000), of(2_000), of(1_000)];
        assert!(!after(fresh, WINDOWS_IN - 1, of(200_000), &quick).is_suspect);
        let suspect = after(fresh, WINDOWS_IN, of(200_000), &quick);
        assert!(suspect.is_suspect);
        let burst = after(fresh, 2, of(200_000), &quick).judge(of(1_000), &quick);
        assert!(!after(burst, 2, of(200_000), &quick).is_suspect, "windows in a row");
        assert!(
            !after(fresh, 20, of(30_000), &quick).is_suspect,
            "nothing below the floor is slow"
        );
        let slow = [of(100_000), of(150_000), of(100_000)];
        assert!(!after(fresh, 20, of(200_000), &slow).is_suspect, "all are slow: a busy node");
        assert!(after(suspect, WINDOWS_OUT - 1, of(2_000), &quick).is_suspect);
        assert!(!after(suspect, WINDOWS_OUT, of(2_000), &quick).is_suspect);
        assert!(after(suspect, 50, of(30_000), &quick).is_suspect, "neither slow nor calm");
        assert!(
            !after(suspect, WINDOWS_OUT, Latency::default(), &quick).is_suspect,
            "idle is calm"
        );
    }

    /// A drive whose few writes take 65 ms while its siblings are idle does not become suspect, and
    /// does not stay suspect. Windows that are neither slow nor calm do not restart its recovery.
    #[test]
    fn who_cannot_be_compared_is_not_slow() {
        let (quick, idle) = ([of(1_000); 3], [Latency::default(); 3]);
        assert!(!after(Suspicion::default(), 20, of(65_000), &idle).is_suspect);
        let suspect = after(Suspicion::default(), WINDOWS_IN, of(200_000), &quick);
        assert!(!after(suspect, WINDOWS_OUT, of(65_000), &idle).is_suspect);
        let calm_and_not = |all: Suspicion| all.judge(of(2_000), &quick).judge(of(30_000), &quick);
        let back = (0..WINDOWS_OUT).fold(suspect, |all, _| calm_and_not(all));
        assert!(!back.is_suspect);
    }

    /// A hang makes a drive suspect at once, with or without siblings. Of two drives, only the
    /// slower one becomes suspect.
    #[test]
    fn a_hang_is_seen_at_once() {
        let hung = Latency { calls: 0, quantile_micros: 0, oldest_micros: HANG_MICROS };
        assert!(Suspicion::default().judge(hung, &[]).is_suspect);
        assert!(after(Suspicion::default(), 40, hung, &[of(9_000_000)]).is_suspect);
        let slow = after(Suspicion::default(), WINDOWS_IN, of(1_000_000), &[of(1_000)]);
        assert!(slow.is_suspect);
        assert!(!after(Suspicion::default(), 20, of(1_000), &[of(1_000_000)]).is_suspect);
    }

    #[test]
    fn only_completions_of_the_same_kind_end_a_stall() {
        let clock = ManualClock::at(1_000_000);
        let meter = Meter::new(Arc::new(clock.clone()), Delay::default());
        let _upload = meter.begin();
        clock.advance_micros(100);
        assert_eq!(meter.stalled_micros(), 0, "no request waits for an upload");
        let slow_read = meter.begin_as(Some(AwaitedIo::Read));
        clock.advance_micros(100);
        let read = meter.begin_as(Some(AwaitedIo::Read));
        assert_eq!(meter.stalled_micros(), 100);
        drop(read);
        assert_eq!(meter.stalled_micros(), 0);
        let write = meter.begin_as(Some(AwaitedIo::Log));
        clock.advance_micros(100);
        drop(slow_read);
        assert_eq!(meter.stalled_micros(), 100, "a read does not excuse the log");
        drop(write);
        assert_eq!(meter.calls().log_writes, CallTotals { calls: 1, micros: 100 });
        clock.advance_micros(100);
        assert_eq!(meter.stalled_micros(), 0);
    }

    /// The meter reports each window's percentile, starts every window empty, and includes the
    /// calls in progress.
    #[test]
    fn the_meter_measures() {
        let clock = ManualClock::at(1_000_000);
        let meter = Meter::new(Arc::new(clock.clone()), Delay::default());
        assert_eq!(meter.window(), Latency::default());
        for n in 0..100 {
            let call = meter.begin();
            clock.advance_micros(if n < 96 { 100 } else { 50_000 });
            drop(call);
        }
        let open = meter.begin();
        let mut io = DriveIo::default();
        meter.add_to(&mut io);
        assert_eq!((io.calls, io.call_micros, io.waiting), (100, 96 * 100 + 4 * 50_000, 1));
        clock.advance_micros(7_000);
        let window = meter.window();
        assert_eq!(window, Latency { calls: 100, quantile_micros: 128, oldest_micros: 7_000 });
        let calls = meter.calls();
        assert_eq!((calls.ended.counts[7], calls.ended.counts[16], calls.in_flight), (96, 4, 1));
        assert_eq!((calls.ended.micros, calls.recent_micros), (209_600, 2_096));
        assert!(!meter.hangs());
        clock.advance_micros(HANG_MICROS);
        assert!(meter.hangs());
        drop(open);
        assert_eq!(
            meter.window(),
            Latency { calls: 1, quantile_micros: 1 << 21, oldest_micros: 0 }
        );
        let _idle = meter.window();
        let calls = meter.calls();
        assert_eq!((calls.ended.calls(), calls.in_flight), (101, 0), "windows take nothing away");
        assert_eq!(calls.recent_micros, 7_000 + HANG_MICROS, "an idle window says nothing");
    }
}
