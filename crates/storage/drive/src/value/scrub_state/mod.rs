//! [`ScrubState`]: the state of a drive's scrub, which is stored in the log and the manifests.
//!
//! ```text
//! Idle --started or due--> Shards --all shards read--> Runs --all runs read--> Idle
//! ```
//!
//! The [`Ledger`] shows whether a pass was complete. It counts the shards that the pass has yet to
//! read (INV-SCRUB-1). The count starts at the drive's live shards. The code that adds or drops a
//! shard ahead of the pass adjusts the count, and the pass subtracts each shard that it reads. A
//! remainder at the end means that shards were missed, for whatever reason, and the pass is
//! incomplete. A new shard does not count if the pass has already gone past its key.
//!
//! ```text
//! state phase u8 (0 idle, 1 shards, 2 runs) | paused u8 | rate varint | current pass
//!         | first key not yet covered, blob | shards and bytes still to read, varints
//!         | next run, last run varint
//!         | last pass, last complete pass: each a u8 and, if that is 1, a pass
//! pass  as in `ScrubPass::encode`
//! ```

mod ledger;

use holdfast_types::codec::{CodecError, Reader, Writer};

pub use holdfast_drive_api::scrub::{ScrubPass, ScrubPhase, ScrubStatus, ShardCount};
pub use ledger::Ledger;

use crate::value::LOCATION_SPACE;

/// The lowest automatic scrub rate in bytes per second, a tenth of what slow drives can read. In a
/// [`ScrubState`], this value means that no operator has set a rate: see [`rate_set`].
pub const RATE_DEFAULT: u64 = 16 << 20;

/// The highest rate: faster than any device.
pub const RATE_MAX: u64 = 64 << 30;

/// The rate that reads `bytes` in five sevenths of the interval between passes. The rest of the
/// interval is a margin for new data and restarts. The result is kept between [`RATE_DEFAULT`] and
/// [`RATE_MAX`].
#[must_use]
pub(crate) fn rate_for(bytes: u64, every_micros: u64) -> u64 {
    let rate = u128::from(bytes) * 7 * 1_000_000 / (5 * u128::from(every_micros.max(1)));
    u64::try_from(rate).unwrap_or(u64::MAX).clamp(RATE_DEFAULT, RATE_MAX)
}

/// The stored form of a rate that an operator set. It is never the marker [`RATE_DEFAULT`].
#[must_use]
pub(crate) const fn rate_set(rate: u64) -> u64 {
    if rate == RATE_DEFAULT { rate + 1 } else { rate }
}

/// The first key after all shard locations.
pub(crate) const LOCATIONS_END: [u8; 1] = [LOCATION_SPACE + 1];

/// The stored state of a drive's scrub.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScrubState {
    /// The current phase.
    pub phase: ScrubPhase,
    /// Whether an operator has paused the scrub.
    pub paused: bool,
    /// The rate in bytes per second, or [`RATE_DEFAULT`] for an automatic rate.
    pub rate: u64,
    /// The progress of the current pass. Its `finished_at` is 0.
    pub pass: ScrubPass,
    /// The shards that the pass has yet to read.
    pub ledger: Ledger,
    /// The number of the next sorted run to be read.
    pub next_run: u64,
    /// The last sorted run that the pass reads. Later runs were written after the pass had read the
    /// shards.
    pub last_run: u64,
    /// The last pass.
    pub last: Option<ScrubPass>,
    /// The last pass that was complete.
    pub complete: Option<ScrubPass>,
}

impl Default for ScrubState {
    fn default() -> Self {
        Self {
            phase: ScrubPhase::Idle,
            paused: false,
            rate: RATE_DEFAULT,
            pass: ScrubPass::default(),
            ledger: Ledger::default(),
            next_run: 0,
            last_run: 0,
            last: None,
            complete: None,
        }
    }
}

impl ScrubState {
    /// Starts a pass over the `live` shards.
    pub fn begin(&mut self, live: ShardCount, now: u64) {
        assert_eq!(self.phase, ScrubPhase::Idle, "only one scrub pass runs at a time");
        self.pass = ScrubPass { pass: self.pass.pass + 1, started_at: now, ..ScrubPass::default() };
        self.ledger = Ledger::begin(live);
        self.phase = ScrubPhase::Shards;
    }

    /// Records that the shard location at `key` was added (`is_added`) or removed.
    pub fn moved(&mut self, key: &[u8], bytes: u64, is_added: bool) {
        if self.phase != ScrubPhase::Shards || bytes == 0 {
            return;
        }
        if is_added {
            self.ledger.location_added(key, bytes);
        } else {
            self.ledger.location_removed(key, bytes);
        }
    }

    /// Counts a corrupt shard that the scrub or a reader has found, if the corruption is new and a
    /// pass is in progress.
    pub fn found(&mut self, is_new: bool) {
        self.pass.found += u64::from(is_new && self.phase != ScrubPhase::Idle);
    }

    /// Marks the pass as incomplete if it is reading shards. Called when a corrupt range is
    /// recorded. A replay over that range may keep locations that the ledger has already
    /// subtracted, so the ledger's count may be too low and proves nothing. The number of missed
    /// bytes is unknown.
    pub(crate) fn run_is_corrupt(&mut self) {
        if self.phase == ScrubPhase::Shards {
            self.pass.run_missed = self.pass.run_missed.max(1);
        }
    }

    /// Ends the shard phase, counts the ledger's remainder as missed, and starts on the runs.
    pub(crate) fn begin_runs(&mut self, last_run: u64) {
        assert_eq!(self.phase, ScrubPhase::Shards, "runs are scrubbed after the shards");
        self.pass.missed.add(self.ledger.owed());
        self.ledger = Ledger::default();
        self.phase = ScrubPhase::Runs;
        (self.next_run, self.last_run) = (0, last_run);
    }

    /// Ends the pass and returns its result.
    pub fn finish(&mut self, now: u64) -> ScrubPass {
        assert_eq!(self.phase, ScrubPhase::Runs, "a scrub pass ends after the runs");
        let pass = ScrubPass { finished_at: now, ..self.pass };
        self.phase = ScrubPhase::Idle;
        self.last = Some(pass);
        if pass.is_complete() {
            self.complete = Some(pass);
        }
        pass
    }

    /// The state to resume from after a restart, in which the current step has not started.
    #[must_use]
    pub(crate) fn at_restart(&self) -> Self {
        Self { ledger: self.ledger.at_restart(), ..self.clone() }
    }

    /// Applies a `Scrub` record. This has an effect only during replay: a running drive has just
    /// logged the record from its current state, and keeps that state with its step in progress.
    pub fn adopt(&mut self, stored: &Self) {
        if self.at_restart() != *stored {
            *self = stored.clone();
        }
    }

    /// Appends the encoded state.
    pub fn encode(&self, out: &mut Writer) {
        let ledger = self.ledger.at_restart();
        out.u8(self.phase as u8);
        out.u8(u8::from(self.paused));
        out.varint(self.rate);
        self.pass.encode(out);
        out.blob(ledger.from());
        ledger.owed().encode(out);
        out.varint(self.next_run);
        out.varint(self.last_run);
        for pass in [&self.last, &self.complete] {
            out.u8(u8::from(pass.is_some()));
            if let Some(pass) = pass {
                pass.encode(out);
            }
        }
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let phase = ScrubPhase::from_number(input.u8()?)?;
        let paused = input.u8()? != 0;
        let rate = input.varint()?;
        let pass = ScrubPass::decode(input)?;
        let from = input.blob_bytes()?;
        let owed = ShardCount::decode(input)?;
        let ledger = Ledger::at(from, owed);
        let (next_run, last_run) = (input.varint()?, input.varint()?);
        let mut passes = [None, None];
        for pass in &mut passes {
            if input.u8()? != 0 {
                *pass = Some(ScrubPass::decode(input)?);
            }
        }
        let [last, complete] = passes;
        Ok(Self { phase, paused, rate, pass, ledger, next_run, last_run, last, complete })
    }

    /// The status to report. `runs_left` is the number of bytes of runs that are still to be read.
    #[must_use]
    pub fn status(&self, runs_left: u64) -> ScrubStatus {
        let is_in_progress = self.phase != ScrubPhase::Idle;
        ScrubStatus {
            phase: self.phase,
            paused: self.paused,
            rate: self.rate,
            speed: 0,
            pass: self.pass,
            owed: self.ledger.owed(),
            runs_left: if is_in_progress { runs_left } else { 0 },
            last: self.last,
            complete: self.complete,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// The encoded state round-trips, and every truncation is rejected.
    #[test]
    fn books_round_trip() {
        let mut book = ScrubState { rate: 5, paused: true, ..ScrubState::default() };
        book.begin(ShardCount { shards: 9, bytes: 900 }, 77);
        book.ledger.step(Bytes::from_static(&[LOCATION_SPACE, 3]), ShardCount::one(100));
        book.pass.read = ShardCount::one(100);
        book.last = Some(ScrubPass { pass: 4, run_missed: 1, ..book.pass });
        let mut out = Writer::new();
        book.encode(&mut out);
        let bytes = out.into_bytes();
        let mut input = Reader::new(&bytes);
        assert_eq!(ScrubState::decode(&mut input), Ok(book.at_restart()));
        assert!(input.finish().is_ok() && !book.last.unwrap().is_complete());
        for at in 0..bytes.len() {
            assert!(ScrubState::decode(&mut Reader::new(&bytes[..at])).is_err(), "cut at {at}");
        }
    }

    /// A pass ends before the next is due, however large the drive. At a fixed 16 MiB/s, a drive of
    /// 15.36 TB would take 10.6 days, but a pass is due every 7 days.
    #[test]
    fn passes_fit_the_time_between_them() {
        const DAY: u64 = 86_400 * 1_000_000;
        for bytes in [0, 1 << 40, 15_360_000_000_000, 122_880_000_000_000] {
            let rate = rate_for(bytes, 7 * DAY);
            assert!(rate >= RATE_DEFAULT && bytes / rate <= 5 * 86_400 + 1, "{bytes} at {rate}");
        }
        assert_eq!(rate_for(15_360_000_000_000, 7 * DAY), 35_555_555);
        assert_ne!(rate_set(RATE_DEFAULT), RATE_DEFAULT);
    }

    /// Applying a logged state does not disturb a step in progress, and restores the state after a
    /// restart.
    #[test]
    fn a_book_is_adopted() {
        let mut book = ScrubState::default();
        book.begin(ShardCount { shards: 2, bytes: 20 }, 1);
        book.ledger.step(Bytes::from_static(&[LOCATION_SPACE, 1]), ShardCount::one(10));
        let stored = book.at_restart();
        let before = book.clone();
        book.adopt(&stored);
        assert_eq!(book, before);
        let mut fresh = ScrubState::default();
        fresh.adopt(&stored);
        assert_eq!(fresh, stored);
    }
}
