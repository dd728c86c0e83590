//! How a drive's scrub stands: every live byte read again from the medium.

use holdfast_types::codec::{CodecError, Reader, Writer};

/// Shards and their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardCount {
    /// Shards.
    pub shards: u64,
    /// Bytes, checksums of blocks included.
    pub bytes: u64,
}

impl ShardCount {
    /// One shard of so many bytes.
    #[must_use]
    pub const fn one(bytes: u64) -> Self {
        Self { shards: 1, bytes }
    }

    /// Counts more.
    pub const fn add(&mut self, more: Self) {
        self.shards += more.shards;
        self.bytes += more.bytes;
    }

    /// Counts less, never below nothing: where rot hid records the table itself may count wrong, and a
    /// ledger that went below would owe more than there is.
    pub const fn take(&mut self, less: Self) {
        self.shards = self.shards.saturating_sub(less.shards);
        self.bytes = self.bytes.saturating_sub(less.bytes);
    }

    /// Whether it is nothing.
    #[must_use]
    pub const fn is_zero(&self) -> bool {
        self.shards == 0 && self.bytes == 0
    }

    /// Appends it.
    pub fn encode(self, out: &mut Writer) {
        out.varint(self.shards);
        out.varint(self.bytes);
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not what it appends.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self { shards: input.varint()?, bytes: input.varint()? })
    }
}

/// What a drive does of its scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ScrubPhase {
    /// Nothing: no pass is under way.
    #[default]
    Idle = 0,
    /// Reads shards, in the order of their operations.
    Shards = 1,
    /// Reads the blocks of the runs.
    Runs = 2,
}

impl ScrubPhase {
    /// Its number.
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

/// A pass that came to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubPass {
    /// Its number, from 1.
    pub pass: u64,
    /// When it began, by the drive's clock in microseconds.
    pub started_at: u64,
    /// When it ended.
    pub finished_at: u64,
    /// Shards read whole, rotten ones included.
    pub read: ShardCount,
    /// Live shards that it owed at its end.
    pub missed: ShardCount,
    /// Shards found rotten while it was under way, by it or by readers.
    pub found: u64,
    /// Bytes of runs read.
    pub run_bytes: u64,
    /// Bytes of runs that are not what was written, or could not be read.
    pub run_missed: u64,
}

impl ScrubPass {
    /// Whether it read all that was live (INV-SCRUB-1).
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.missed.is_zero() && self.run_missed == 0
    }

    /// Appends it.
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
    /// [`CodecError`] when the bytes are not what it appends.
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

/// How a drive's scrub stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubStatus {
    /// What it does.
    pub phase: ScrubPhase,
    /// Whether it is held.
    pub paused: bool,
    /// Bytes a second.
    pub rate: u64,
    /// The pass under way, or the last; `finished_at` is 0.
    pub pass: ScrubPass,
    /// Live shards that the pass has not read yet.
    pub owed: ShardCount,
    /// Bytes of runs that the pass has not read yet.
    pub runs_left: u64,
    /// The last pass that came to its end.
    pub last: Option<ScrubPass>,
    /// The last pass that was complete.
    pub complete: Option<ScrubPass>,
}
