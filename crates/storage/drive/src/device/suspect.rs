//! Which drives are slow against their siblings (docs/internals/drive.md): [`Meter`] measures what
//! a drive's own threads wait for its device, [`Suspicion`] is the verdict, a pure function of it.
//!
//! ```text
//!             slow, WINDOWS_IN in a row; or it hangs
//!   healthy ----------------------------------------> suspect
//!           <----------------------------------------
//!             calm, WINDOWS_OUT times without a slow one between
//! ```
//!
//! Between slow and calm lies a band in which nothing changes, so that a drive at the border does not
//! flicker. Who has no sibling that did anything cannot be slow against them: on a quiet node a drive writes once in a
//! while, and that alone in its window. What is measured is the device alone, not the queue before it: a drive is not suspect for
//! being asked more than others.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_trace::Counter;
use holdfast_types::{DriveIo, seam::Clock};
use parking_lot::{Mutex, RwLock};

use super::delay::Delay;

/// How often drives are judged.
pub const WINDOW_MICROS: u64 = 1_000_000;

/// Slow: so many times the median of the siblings. Drives of one kind differ by less, bursts included.
const SLOW_FACTOR: u64 = 8;

/// Calm: at most so many times the median of the siblings.
const CALM_FACTOR: u64 = 3;

/// Nothing below this is slow, whatever the siblings do: a reader's hedge hides it.
const SLOW_MICROS_MIN: u64 = 40_000;

/// A call under way for this long hangs, whatever the siblings do.
const HANG_MICROS: u64 = 2_000_000;

/// Slow windows in a row until a drive is suspect.
const WINDOWS_IN: u8 = 3;

/// Calm windows, none slow between, until it is not any more.
const WINDOWS_OUT: u8 = 5;

/// Percent of calls that the quantile covers.
const QUANTILE_PERCENT: u64 = 95;

const _: () = assert!(CALM_FACTOR < SLOW_FACTOR && HANG_MICROS > SLOW_MICROS_MIN);

/// What one window showed of a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    /// Calls that ended.
    pub calls: u64,
    /// Most of them took no longer than this, rounded up to a power of two.
    pub quantile_micros: u64,
    /// How long the oldest call under way has been.
    pub oldest_micros: u64,
}

impl Latency {
    /// The one figure that is compared.
    const fn effective(self) -> u64 {
        if self.oldest_micros > self.quantile_micros {
            self.oldest_micros
        } else {
            self.quantile_micros
        }
    }
}

/// The verdict on one drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Suspicion {
    /// Whether it is slow against its siblings.
    pub is_suspect: bool,
    /// Windows in a row that speak against the verdict.
    streak: u8,
}

impl Suspicion {
    /// The verdict after one more window, beside what the window showed of the siblings.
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

/// The median of the siblings that did something.
fn median(siblings: &[Latency]) -> Option<u64> {
    let busy = siblings.iter().filter(|sibling| sibling.calls > 0);
    let mut all: Vec<u64> = busy.map(|sibling| sibling.quantile_micros).collect();
    all.sort_unstable();
    // The lower one of two, so that of two drives the slow one does not excuse itself.
    all.get(all.len().saturating_sub(1) / 2).copied()
}

/// Calls to a device that have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CallTimes {
    /// How many took less than 2^i microseconds, and no less than half of that, by i. The last one has all longer ones.
    pub counts: [u64; 32],
    /// What all of them took together.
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

/// What was seen of a device since its drive was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeviceCalls {
    /// Those that have ended.
    pub ended: CallTimes,
    /// How many are under way.
    pub under_way: usize,
    /// What a call took on average in the last window that had any.
    pub recent_micros: u64,
}

/// Measures the calls to one drive's device, and tells its verdict to whoever asks the drive.
pub struct Meter {
    clock: Arc<dyn Clock>,
    delay: Delay,
    state: Mutex<MeterState>,
    verdict: RwLock<Option<String>>,
}

#[derive(Default)]
struct MeterState {
    /// Those that ended in this window.
    ended: CallTimes,
    /// Those that ended before it.
    earlier: CallTimes,
    /// What one took on average in the last window that had any.
    recent_micros: u64,
    /// Calls under way, by number: when they began.
    under_way: BTreeMap<u64, u64>,
    next: u64,
    /// By [`AwaitedIo`].
    progress: [IoProgress; 2],
}

/// The kinds of I/O that requests wait for. Each has its own threads, and can hang alone.
#[derive(Clone, Copy)]
pub(crate) enum AwaitedIo {
    Log = 0,
    Read = 1,
}

#[derive(Default)]
struct IoProgress {
    in_progress: usize,
    /// When a call last ended, or began while none was in progress.
    last_micros: u64,
}

/// A call under way; it ends when this is dropped.
pub struct Call {
    meter: Arc<Meter>,
    number: u64,
    awaited: Option<AwaitedIo>,
}

impl Meter {
    /// A meter that has seen nothing.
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

    /// Measures a read that a request waits for, and returns its microseconds too.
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

    /// A call begins.
    #[must_use]
    pub fn begin(self: &Arc<Self>) -> Call {
        self.begin_as(None)
    }

    fn begin_as(self: &Arc<Self>, awaited: Option<AwaitedIo>) -> Call {
        let now = self.clock.monotonic_micros();
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.under_way.insert(number, now);
        if let Some(kind) = awaited {
            let progress = &mut state.progress[kind as usize];
            if progress.in_progress == 0 {
                progress.last_micros = now;
            }
            progress.in_progress += 1;
        }
        Call { meter: Arc::clone(self), number, awaited }
    }

    /// For how long the log or the reads have had calls in progress without completing any.
    pub(crate) fn stalled_micros(&self) -> u64 {
        let now = self.clock.monotonic_micros();
        let state = self.state.lock();
        let busy = state.progress.iter().filter(|progress| progress.in_progress > 0);
        busy.map(|progress| now.saturating_sub(progress.last_micros)).max().unwrap_or(0)
    }

    /// What was seen since this was asked last.
    #[must_use]
    pub fn window(&self) -> Latency {
        let now = self.clock.monotonic_micros();
        let mut state = self.state.lock();
        let ended = std::mem::take(&mut state.ended);
        let oldest = state.under_way.values().next().map_or(0, |began| now.saturating_sub(*began));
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

    /// Adds what was seen since the drive was opened.
    pub(crate) fn add_to(&self, io: &mut DriveIo) {
        let seen = self.calls();
        (io.calls, io.call_micros) = (seen.ended.calls(), seen.ended.micros);
        io.waiting += seen.under_way as u64;
    }

    /// All that was seen.
    #[must_use]
    pub fn calls(&self) -> DeviceCalls {
        let state = self.state.lock();
        let mut ended = state.earlier;
        ended.add(&state.ended);
        let under_way = state.under_way.len();
        DeviceCalls { ended, under_way, recent_micros: state.recent_micros }
    }

    /// Whether a call has been under way for so long that the device hangs.
    #[must_use]
    pub fn hangs(&self) -> bool {
        let now = self.clock.monotonic_micros();
        let oldest = self.state.lock().under_way.values().next().copied();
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
        if let Some(began) = state.under_way.remove(&self.number) {
            let took = now.saturating_sub(began);
            let bucket = (u64::BITS - took.leading_zeros()) as usize;
            let last = state.ended.counts.len() - 1;
            state.ended.counts[bucket.min(last)] += 1;
            state.ended.micros += took;
            Counter::DeviceCalls.count(took as usize);
        }
    }
}

/// One line of cause and cure for a suspect drive.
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

    /// Goal: the drawing of the module: slow against siblings for a while, never for one burst, not
    /// when all are slow, back when calm, no flicker between. Method: a table of windows.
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

    /// Goal: on a quiet node whose device is busy with other things a drive is not suspect, and does not stay so: it happened
    /// that one was for minutes, for its few writes took 65 ms and its siblings had none in those seconds. Method: windows
    /// without busy siblings; calm ones with others between that are neither slow nor calm.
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

    /// Goal: a hang is seen at once, with or without siblings; of two drives the slow one is found.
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
        clock.advance_micros(100);
        assert_eq!(meter.stalled_micros(), 0);
    }

    /// Goal: the meter covers the quantile, forgets each window, and sees what is under way.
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
        assert_eq!((calls.ended.counts[7], calls.ended.counts[16], calls.under_way), (96, 4, 1));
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
        assert_eq!((calls.ended.calls(), calls.under_way), (101, 0), "windows take nothing away");
        assert_eq!(calls.recent_micros, 7_000 + HANG_MICROS, "an idle window says nothing");
    }
}
