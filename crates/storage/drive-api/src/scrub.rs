//! The status of a drive's scrub. Each *pass* rereads every live byte from the medium: first the
//! shards, and then the sorted runs.

use holdfast_types::codec::{CodecError, Reader, Writer};

/// What each shard costs against the rate beyond its bytes, because even a small one needs a seek.
/// The lowest automatic rate then allows 256 shards a second, about what a hard disk can do.
pub const SEEK_BYTES: u64 = 64 << 10;

/// A number of shards and their total size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardCount {
    /// Shards.
    pub shards: u64,
    /// Bytes, including the checksums of the blocks.
    pub bytes: u64,
}

impl ShardCount {
    /// One shard of this size.
    #[must_use]
    pub const fn one(bytes: u64) -> Self {
        Self { shards: 1, bytes }
    }

    /// Adds another count.
    pub const fn add(&mut self, more: Self) {
        self.shards += more.shards;
        self.bytes += more.bytes;
    }

    /// Subtracts another count, stopping at zero. The drive's own totals can be wrong after it has
    /// lost records to corruption, and a count that wrapped around would claim shards that do not
    /// exist.
    pub const fn take(&mut self, less: Self) {
        self.shards = self.shards.saturating_sub(less.shards);
        self.bytes = self.bytes.saturating_sub(less.bytes);
    }

    /// What reading these shards costs against the scrub's rate, in bytes.
    #[must_use]
    pub const fn cost(self) -> u64 {
        self.bytes.saturating_add(self.shards.saturating_mul(SEEK_BYTES))
    }

    /// Whether both numbers are zero.
    #[must_use]
    pub const fn is_zero(&self) -> bool {
        self.shards == 0 && self.bytes == 0
    }

    /// Appends the stored form.
    pub fn encode(self, out: &mut Writer) {
        out.varint(self.shards);
        out.varint(self.bytes);
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self { shards: input.varint()?, bytes: input.varint()? })
    }
}

/// The current activity of a drive's scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ScrubPhase {
    /// No pass is in progress.
    #[default]
    Idle = 0,
    /// The pass reads shards, in the order of their operation IDs.
    Shards = 1,
    /// The pass reads the blocks of the sorted runs.
    Runs = 2,
}

impl ScrubPhase {
    /// The phase with this stored number.
    ///
    /// # Errors
    /// [`CodecError`] when there is no such phase.
    pub const fn from_number(number: u8) -> Result<Self, CodecError> {
        Ok(match number {
            0 => Self::Idle,
            1 => Self::Shards,
            2 => Self::Runs,
            _ => return Err(CodecError::Unknown("scrub phase")),
        })
    }
}

/// The counters of one pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubPass {
    /// Its number, from 1.
    pub pass: u64,
    /// The start time, in microseconds on the drive's clock.
    pub started_at: u64,
    /// The end time, or 0 while the pass is in progress.
    pub finished_at: u64,
    /// The shards that were read to their end, including corrupt ones.
    pub read: ShardCount,
    /// The live shards that were still unread when the pass ended.
    pub missed: ShardCount,
    /// The corrupt shards that the scrub or a reader found during the pass.
    pub found: u64,
    /// Bytes of runs read.
    pub run_bytes: u64,
    /// Bytes of runs that were corrupt or unreadable.
    pub run_missed: u64,
}

impl ScrubPass {
    /// For a pass that has ended, whether it read every live byte (INV-SCRUB-1).
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.missed.is_zero() && self.run_missed == 0
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Writer) {
        for number in [self.pass, self.started_at, self.finished_at] {
            out.varint(number);
        }
        self.read.encode(out);
        self.missed.encode(out);
        for number in [self.found, self.run_bytes, self.run_missed] {
            out.varint(number);
        }
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            pass: input.varint()?,
            started_at: input.varint()?,
            finished_at: input.varint()?,
            read: ShardCount::decode(input)?,
            missed: ShardCount::decode(input)?,
            found: input.varint()?,
            run_bytes: input.varint()?,
            run_missed: input.varint()?,
        })
    }
}

/// The status of a drive's scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubStatus {
    /// The current activity.
    pub phase: ScrubPhase,
    /// Whether the scrub is paused.
    pub paused: bool,
    /// The rate limit, in bytes per second.
    pub rate: u64,
    /// How fast the drive has recently read for the scrub, in the unit of `rate`; 0 if unknown.
    pub speed: u64,
    /// The pass in progress, or else the last one. Its `finished_at` is always 0.
    pub pass: ScrubPass,
    /// Live shards that the pass has not read yet.
    pub owed: ShardCount,
    /// Bytes of runs that the pass has not read yet.
    pub runs_left: u64,
    /// The last pass that ended.
    pub last: Option<ScrubPass>,
    /// The last pass that was [complete](ScrubPass::is_complete).
    pub complete: Option<ScrubPass>,
}

impl ScrubStatus {
    /// The time that the rest of the pass takes at its rate, or at the drive's speed if that is
    /// lower. `None` if no pass is running.
    #[must_use]
    pub fn seconds_left(&self) -> Option<u64> {
        let cost = self.owed.cost().saturating_add(self.runs_left);
        let rate = if self.speed == 0 { self.rate } else { self.rate.min(self.speed) };
        (self.phase != ScrubPhase::Idle && !self.paused).then(|| cost / rate.max(1))
    }
}
