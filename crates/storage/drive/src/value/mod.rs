//! The values in the memtable, the sorted runs and the index: a register's entries, the location of
//! an operation's shard, and pending items. docs/internals/format/log.md specifies them under
//! "Values".
//!
//! ```text
//! register  format u8 = 1 | count varint | count *
//!             ( shard index u8 | status u8 | settled u8 | holders u16 | set size u8 | at varint
//!             | entry blob )
//! location  format u8 = 2 | references varint | shard index u8 | corrupt u8 | kind u8
//!             0 none | 1 inline: segment u32, offset u64, length u32
//!             | 2 extents: length varint, count varint,
//!                          count * (volume u32, block u32, blocks u32)
//! pending item     no bytes, because its key has all the information
//! ```

pub mod scrub_state;

use bytes::Bytes;
use holdfast_register::{Held, HolderMask, RegisterState, ShardStatus};
use holdfast_types::{
    Ballot, Entry, EntryKind, OperationId, ShardIndex,
    codec::{CodecError, Reader, Writer},
};

/// The format version of a register's value.
const FORMAT: u8 = 1;

/// The format version of a shard location's value.
const LOCATION_FORMAT: u8 = 2;

pub use holdfast_drive_api::corruption::{
    LOCATION_SPACE, REPAIR_SPACE, TOMBSTONE_SPACE, UNSETTLED_SPACE,
};

/// A register as the drive stores it: the protocol's state, and local data about each entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegisterRecord {
    /// The entries, by descending ballot.
    pub state: RegisterState,
    /// The drive's local data about each entry, in the same order as the entries.
    pub notes: Vec<EntryLocalData>,
}

/// The drive's local data about an entry. This is unrelated to the entry's event note.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EntryLocalData {
    /// Which shard this drive holds.
    pub shard: ShardIndex,
    /// The number of drives in the set, as a Settle reported it; 0 before that.
    pub set_size: u8,
    /// The drive's clock when the entry was accepted, in microseconds.
    pub at: u64,
}

impl RegisterRecord {
    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        debug_assert_eq!(self.state.entries.len(), self.notes.len());
        let mut out = Writer::with_capacity(200);
        out.u8(FORMAT);
        out.varint(self.notes.len() as u64);
        for (held, note) in self.state.entries.iter().zip(&self.notes) {
            encode_held(held, note, &mut out);
        }
        out.into_bytes()
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut record = Self::default();
        record.decode_in_place(bytes)?;
        Ok(record)
    }

    /// As [`Self::decode`], but reuses the memory of this record.
    pub(crate) fn decode_in_place(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        self.state.entries.clear();
        self.notes.clear();
        let mut input = Reader::new(bytes);
        if input.u8()? != FORMAT {
            return Err(CodecError::Unknown("register format"));
        }
        let count = input.narrow::<usize>()?;
        // Most registers have one entry, and a `Vec` that grows by itself allocates four.
        let room = count.min(2);
        self.state.entries.reserve_exact(room);
        self.notes.reserve_exact(room);
        for _ in 0..count {
            let (held, note) = decode_held(&mut input)?;
            self.state.entries.push(held);
            self.notes.push(note);
        }
        input.finish()
    }

    /// A copy with spare capacity for `more` entries.
    pub(crate) fn copy_with_room(&self, more: usize) -> Self {
        let mut entries = Vec::with_capacity(self.notes.len() + more);
        let mut notes = Vec::with_capacity(self.notes.len() + more);
        entries.extend_from_slice(&self.state.entries);
        notes.extend_from_slice(&self.notes);
        Self { state: RegisterState { entries }, notes }
    }

    /// The highest ballot of its entries, or zero if there are none.
    #[must_use]
    pub fn highest(&self) -> Ballot {
        self.state.head().map_or(Ballot::ZERO, |held| held.entry.ballot)
    }

    /// The drive's local data about the entry of `operation`.
    #[must_use]
    pub fn note_of(&self, operation: OperationId) -> Option<&EntryLocalData> {
        self.notes.get(self.at(operation)?)
    }

    /// The index of the entry of `operation`.
    #[must_use]
    pub fn at(&self, operation: OperationId) -> Option<usize> {
        self.state.entries.iter().position(|held| held.entry.operation == operation)
    }

    /// Stores an accepted or installed entry; returns the entries it replaced.
    pub fn accept(&mut self, held: Held, note: EntryLocalData) -> Vec<Held> {
        if self.notes.is_empty() {
            // Most registers stay at one entry, and a `Vec` that grows by itself allocates four.
            self.state.entries.reserve_exact(1);
            self.notes.reserve_exact(1);
            self.state.entries.push(held);
            self.notes.push(note);
            return Vec::new();
        }
        let operation = held.entry.operation;
        let known = self.at(operation).map(|at| self.notes.remove(at));
        let note = EntryLocalData {
            set_size: note.set_size.max(known.map_or(0, |known| known.set_size)),
            ..note
        };
        let gone = self.state.accept(held);
        self.notes.reserve_exact(1);
        self.notes.insert(self.at(operation).expect("the entry was just accepted"), note);
        assert_eq!(self.state.entries.len(), self.notes.len(), "each entry has its note");
        gone
    }

    /// Marks an operation settled; returns the entries dropped below it.
    pub fn settle(
        &mut self,
        operation: OperationId,
        holders: HolderMask,
        set_size: u8,
        drop_below: bool,
    ) -> Vec<Held> {
        let Some(at) = self.at(operation) else { return Vec::new() };
        self.notes[at].set_size = set_size;
        let gone = self.state.settle(operation, holders, drop_below);
        self.notes.truncate(self.state.entries.len());
        gone
    }

    /// Removes entries up to `ballot`; returns them.
    pub fn purge(&mut self, ballot: Ballot) -> Vec<Held> {
        let gone = self.state.purge(ballot);
        self.notes.truncate(self.state.entries.len());
        gone
    }

    /// Sets the shard status `Missing` in the operation's own entry, and in each settled multipart
    /// entry that has the operation as a part. No entry is removed, so the result is always empty.
    pub fn lose(&mut self, operation: OperationId) -> Vec<Held> {
        for held in &mut self.state.entries {
            if claims_shard(held, operation) {
                held.shard = ShardStatus::Missing;
            }
        }
        Vec::new()
    }

    /// Whether [`Self::lose`] would change an entry.
    #[must_use]
    pub(crate) fn claims_shard(&self, operation: OperationId) -> bool {
        self.state.entries.iter().any(|held| claims_shard(held, operation))
    }

    /// The index of the shard of `operation` that this drive should hold. `None` if no entry refers
    /// to the operation.
    pub(crate) fn shard_of(&self, operation: OperationId) -> Option<ShardIndex> {
        let mut entries = self.state.entries.iter().zip(&self.notes);
        let naming =
            entries.find(|(held, _)| held.entry.data_operations().any(|it| it == operation));
        naming.map(|(_, note)| note.shard)
    }

    /// The shards of the settled entry that are missing from the drives that should store them. The
    /// shards that other drives lack are known only once a Settle has reported the set's size.
    #[must_use]
    pub fn missing(&self) -> HolderMask {
        let entries = self.state.entries.iter().zip(&self.notes);
        let Some((held, note)) = entries.into_iter().find(|(held, _)| held.settled) else {
            return HolderMask::default();
        };
        let full = HolderMask::full(note.set_size);
        let mut missing = full.0 & !held.holders.0;
        if held.shard == ShardStatus::Missing {
            missing |= HolderMask::default().with(note.shard.0).0;
        }
        HolderMask(missing)
    }

    /// The keys of this register's pending items.
    #[must_use]
    pub fn pending(&self, register: &[u8]) -> Vec<Vec<u8>> {
        let prefixes = self.pending_prefixes(self.missing());
        prefixes.into_iter().flatten().map(|prefix| prefix.key(register)).collect()
    }

    /// The key prefixes of this register's pending items: first that of an unsettled head or a
    /// settled tombstone, then that of the repair record. `missing` is [`Self::missing`].
    #[inline]
    pub(crate) fn pending_prefixes(&self, missing: HolderMask) -> [Option<PendingPrefix>; 2] {
        let (Some(head), Some(note)) = (self.state.head(), self.notes.first()) else {
            return [None; 2];
        };
        let timed = if head.settled {
            (head.entry.kind == EntryKind::Tombstone).then_some(TOMBSTONE_SPACE)
        } else {
            Some(UNSETTLED_SPACE)
        };
        let repair = PendingPrefix { space: REPAIR_SPACE, at: None };
        [
            timed.map(|space| PendingPrefix { space, at: Some(note.at) }),
            (!missing.is_empty()).then_some(repair),
        ]
    }
}

/// Whether the entry says that this drive has the operation's shard. That is the entry's own shard
/// or, if the entry is settled, the shard of one of its parts.
fn claims_shard(held: &Held, operation: OperationId) -> bool {
    let is_own = held.entry.operation == operation && held.shard == ShardStatus::Present;
    is_own || lacks_by_part(held, operation)
}

/// Whether this entry gets the status `Missing` if the shard of the part `operation` is lost. Only
/// a settled entry does, because an unsettled entry with that status might never get as many
/// holders as it needs. Such an entry gets the status when its Settle arrives.
fn lacks_by_part(held: &Held, operation: OperationId) -> bool {
    held.settled
        && held.shard == ShardStatus::NoData
        && held.entry.parts.iter().any(|part| part.operation == operation)
}

/// The part of a pending item's key that precedes the register key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PendingPrefix {
    space: u8,
    /// Set for items that are kept in the order of their age.
    at: Option<u64>,
}

impl PendingPrefix {
    /// The prefix of an entry that was accepted at this time, and is not settled.
    pub(crate) const fn unsettled(at: u64) -> Self {
        Self { space: UNSETTLED_SPACE, at: Some(at) }
    }

    /// A lower bound on all keys with this prefix.
    pub(crate) fn lower_bound(self) -> [u8; 9] {
        let mut bound = [self.space; 9];
        bound[1..].copy_from_slice(&self.at.unwrap_or(0).to_be_bytes());
        bound
    }

    /// The item's time, if it is that of an unsettled entry.
    pub(crate) fn unsettled_time(self) -> Option<u64> {
        self.at.filter(|_| self.space == UNSETTLED_SPACE)
    }

    /// `space u8 | at u64 big-endian, if any | register key`.
    pub fn key(self, register: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(1 + self.at.map_or(0, |_| 8) + register.len());
        key.push(self.space);
        if let Some(at) = self.at {
            key.extend_from_slice(&at.to_be_bytes());
        }
        key.extend_from_slice(register);
        key
    }
}

/// Appends one entry with the drive's local data about it.
pub(crate) fn encode_held(held: &Held, note: &EntryLocalData, out: &mut Writer) {
    encode_local(held, note, out);
    let start = out.len();
    held.entry.encode(out);
    out.insert_varint(start, (out.len() - start) as u64);
}

/// Appends the fields that precede the entry's blob.
pub(crate) fn encode_local(held: &Held, note: &EntryLocalData, out: &mut Writer) {
    let [high, low] = held.holders.0.to_be_bytes();
    out.raw(&[note.shard.0, held.shard as u8, u8::from(held.settled), high, low, note.set_size]);
    out.varint(note.at);
}

/// The inverse of [`encode_held`].
///
/// # Errors
/// [`CodecError`] if the bytes are malformed.
pub(crate) fn decode_held(input: &mut Reader<'_>) -> Result<(Held, EntryLocalData), CodecError> {
    let shard_index = ShardIndex(input.u8()?);
    let shard = match input.u8()? {
        0 => ShardStatus::NoData,
        1 => ShardStatus::Present,
        2 => ShardStatus::Missing,
        _ => return Err(CodecError::Unknown("shard status")),
    };
    let settled = match input.u8()? {
        0 => false,
        1 => true,
        _ => return Err(CodecError::Unknown("settled flag")),
    };
    if shard_index.0 >= 16 {
        return Err(CodecError::Unknown("shard index"));
    }
    let holders = HolderMask(u16::from_be_bytes(input.array()?));
    let set_size = input.u8()?;
    let at = input.varint()?;
    let entry = Entry::from_bytes(input.blob()?)?;
    let note = EntryLocalData { shard: shard_index, set_size, at };
    Ok((Held { entry, shard, settled, holders }, note))
}

/// Contiguous 4 KiB units in a volume. The code for volumes calls these units *blocks*.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Extent {
    /// The volume.
    pub volume: u32,
    /// The first block of 4 KiB.
    pub block: u32,
    /// The number of blocks.
    pub blocks: u32,
}

/// The location of a shard's bytes on the drive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum ShardLocation {
    /// Nowhere: entries refer to the operation, but the drive does not have its shard.
    #[default]
    None,
    /// In a segment of the log.
    Inline {
        /// The segment.
        segment: u32,
        /// The offset in the segment's file.
        offset: u64,
        /// The shard's length.
        len: u32,
    },
    /// In volumes.
    Extents {
        /// Bytes of the shard.
        len: u64,
        /// The extents in order. Each starts with a header block.
        extents: Vec<Extent>,
    },
}

impl ShardLocation {
    /// Bytes of the shard.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a place without bytes is none: `is_none`")]
    pub const fn len(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::Inline { len, .. } => *len as u64,
            Self::Extents { len, .. } => *len,
        }
    }

    /// Whether this is [`Self::None`].
    #[must_use]
    pub const fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// Appends the encoded location.
    pub fn encode(&self, out: &mut Writer) {
        match self {
            Self::None => out.u8(0),
            Self::Inline { segment, offset, len } => {
                out.u8(1);
                out.raw(&segment.to_be_bytes());
                out.raw(&offset.to_be_bytes());
                out.raw(&len.to_be_bytes());
            }
            Self::Extents { len, extents } => {
                out.u8(2);
                out.varint(*len);
                out.varint(extents.len() as u64);
                for extent in extents {
                    out.raw(&extent.volume.to_be_bytes());
                    out.raw(&extent.block.to_be_bytes());
                    out.raw(&extent.blocks.to_be_bytes());
                }
            }
        }
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match input.u8()? {
            0 => Self::None,
            1 => Self::Inline {
                segment: u32::from_be_bytes(input.array()?),
                offset: u64::from_be_bytes(input.array()?),
                len: u32::from_be_bytes(input.array()?),
            },
            2 => {
                let len = input.varint()?;
                let count = input.narrow::<usize>()?;
                let mut extents = Vec::new();
                for _ in 0..count {
                    extents.push(Extent {
                        volume: u32::from_be_bytes(input.array()?),
                        block: u32::from_be_bytes(input.array()?),
                        blocks: u32::from_be_bytes(input.array()?),
                    });
                }
                Self::Extents { len, extents }
            }
            _ => return Err(CodecError::Unknown("place")),
        })
    }
}

/// The location of an operation's shard, and the number of entries on this drive that refer to the
/// operation. The bytes are freed with the last such entry (INV-REF-1).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocationRecord {
    /// The number of entries that refer to the operation.
    pub references: u64,
    /// Which shard it is.
    pub shard: ShardIndex,
    /// Whether a block of the shard was found corrupt. The bytes are kept until another copy
    /// arrives, because the intact blocks may be needed to restore their stripes (INV-ROT-1).
    pub corrupt: bool,
    /// The shard's location.
    pub location: ShardLocation,
}

impl LocationRecord {
    /// Whether the drive has the shard, and has not found it corrupt.
    #[must_use]
    pub const fn is_intact(&self) -> bool {
        !self.location.is_none() && !self.corrupt
    }

    /// The key under which an operation's record is stored.
    #[must_use]
    pub fn key(operation: OperationId) -> [u8; 17] {
        let mut key = [LOCATION_SPACE; 17];
        key[1..].copy_from_slice(&operation.to_bytes());
        key
    }

    /// The inverse of [`Self::key`]; `None` for other keys.
    pub(crate) fn operation_of(key: &[u8]) -> Option<OperationId> {
        key.strip_prefix(&[LOCATION_SPACE])?.try_into().ok().map(OperationId::from_bytes)
    }

    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::with_capacity(40);
        out.u8(LOCATION_FORMAT);
        out.varint(self.references);
        out.u8(self.shard.0);
        out.u8(u8::from(self.corrupt));
        self.location.encode(&mut out);
        out.into_bytes()
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(bytes);
        if input.u8()? != LOCATION_FORMAT {
            return Err(CodecError::Unknown("place format"));
        }
        let references = input.varint()?;
        let shard = ShardIndex(input.u8()?);
        let corrupt = match input.u8()? {
            0 => false,
            1 => true,
            _ => return Err(CodecError::Unknown("corruption flag")),
        };
        let location = ShardLocation::decode(&mut input)?;
        input.finish()?;
        Ok(Self { references, shard, corrupt, location })
    }
}

/// One value, decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// The value of a register key.
    Register(RegisterRecord),
    /// The value of an operation's key.
    Location(LocationRecord),
    /// The empty value of a pending item's key.
    Pending,
}

impl Value {
    /// Encodes the value.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Register(record) => record.encode().into(),
            Self::Location(location) => location.encode().into(),
            Self::Pending => Bytes::new(),
        }
    }

    /// Decodes a value. The first byte of `key` determines its type.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not such a value.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<Self, CodecError> {
        match key.first() {
            Some(1..=6) => RegisterRecord::decode(bytes).map(Self::Register),
            Some(&LOCATION_SPACE) => LocationRecord::decode(bytes).map(Self::Location),
            Some(&REPAIR_SPACE | &UNSETTLED_SPACE | &TOMBSTONE_SPACE) => Ok(Self::Pending),
            _ => Err(CodecError::Unknown("key space")),
        }
    }

    /// The highest ballot of a register, and zero for other values.
    #[must_use]
    pub fn highest(&self) -> Ballot {
        if let Self::Register(record) = self { record.highest() } else { Ballot::ZERO }
    }

    /// An estimate of the value's size in memory, in bytes.
    #[must_use]
    pub fn weight(&self) -> u64 {
        match self {
            Self::Register(record) => {
                let entries = record.state.entries.iter();
                entries
                    .map(|h| 280 + h.entry.metadata.len() as u64 + h.entry.parts.len() as u64 * 56)
                    .sum()
            }
            Self::Location(_) => 96,
            Self::Pending => 16,
        }
    }
}
