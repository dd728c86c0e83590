//! The records of the log, from which all of a drive's state is derived
//! (docs/internals/format/log.md). `lsm::corruption` defines the states of corrupt ranges.
//!
//! After corruption, three scans repair the drive's state: the *recount* recreates shard locations
//! and pending items, the *census* corrects reference counts, and the *tally* recomputes the
//! counters and the used space.
//!
//! ```text
//! record   type u8 | length varint | payload
//! 1 Accept   register key blob | held (see `value`) | location; inline bytes come last:
//!              location u8: 0 none | 1 inline: length varint, bytes | 2 as in `value`
//! 2 Settle   register key blob | operation 16 | holders u16 | set size u8 | drop below u8
//! 3 Purge    register key blob | ballot 28
//! 4 Bucket   stamp
//! 5 Ceiling  ballot 28
//! 6 Open     open count varint | wall clock, us varint
//! 7 Move     operation 16 | old location | new location, as in Accept
//! 8 Lost     register key blob | operation 16 | location
//! 9 Member   set epoch varint | membership blob, empty if unchanged
//! 10 Stand   standing u8 | floor 28 | purge floor 28
//! 11 Erase   register key blob
//! 12 Corruption  first key blob | end blob | log position varint | highest ballot 28
//! 13 Scrub   scrub state, as in `value::scrub_state`
//! 14 Fill    set epoch varint | floor 28
//! 15 Filled  count varint, each: range, as in the manifest
//! 16 Healed  count varint, each: range, as in the manifest
//! 17 Recount u8: 1 to include all pending items
//! 18 Named   register key blob
//! 19 Tally   registers, repairs, shards, used bytes: varint
//! 20 References  operation 16 | count varint
//! ```

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, corruption::RANGES_MAX, member::Standing};
use holdfast_register::{Held, HolderMask};
use holdfast_types::{
    Ballot, BucketStamp, OperationId, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

use crate::{
    lsm::checkpoint::RecomputedCounters,
    value::{
        EntryLocalData, ShardLocation, decode_held, encode_held, encode_local,
        scrub_state::ScrubState,
    },
};

const ACCEPT: u8 = 1;
const SETTLE: u8 = 2;
const PURGE: u8 = 3;
const BUCKET: u8 = 4;
const CEILING: u8 = 5;
const OPEN: u8 = 6;
const MOVE: u8 = 7;
const LOST: u8 = 8;
const MEMBER: u8 = 9;
const STAND: u8 = 10;
const ERASE: u8 = 11;
const CORRUPTION: u8 = 12;
const SCRUB: u8 = 13;
const FILL: u8 = 14;
const FILLED: u8 = 15;
const HEALED: u8 = 16;
const RECOUNT: u8 = 17;
const NAMED: u8 = 18;
const TALLY: u8 = 19;
const REFERENCES: u8 = 20;

/// The tag of a shard whose bytes are in the record itself.
const INLINE: u8 = 1;

/// One change of the drive's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// An entry was accepted or installed.
    Accept {
        /// The encoded register key.
        register: Bytes,
        /// The entry.
        held: Held,
        /// The drive's local data about the entry.
        note: EntryLocalData,
        /// The shard that came with it.
        shard: NewShard,
    },
    /// An operation was chosen.
    Settle {
        /// The encoded register key.
        register: Bytes,
        /// The operation.
        operation: OperationId,
        /// Its known holders.
        holders: HolderMask,
        /// The number of drives in the set.
        set_size: u8,
        /// Whether the entries with lower ballots are removed.
        drop_below: bool,
    },
    /// A register's entries up to a ballot are removed.
    Purge {
        /// The encoded register key.
        register: Bytes,
        /// The highest ballot that is removed.
        ballot: Ballot,
    },
    /// A bucket has a new stamp.
    Bucket(BucketStamp),
    /// The drive may promise ballots up to this one.
    Ceiling(Ballot),
    /// The drive was opened.
    Open {
        /// The open count, including this opening.
        open_count: u64,
        /// The wall-clock time in microseconds.
        at: u64,
    },
    /// A live shard was copied to a new location. Applies only if the old location is current.
    Move {
        /// The operation.
        operation: OperationId,
        /// The old location.
        old: ShardLocation,
        /// The new location, or the bytes if they stay in the log.
        new: NewShard,
    },
    /// A shard was found corrupt or missing. Applies only if its location is current.
    Lost {
        /// The encoded key of a register with an entry that refers to the shard.
        register: Bytes,
        /// The operation.
        operation: OperationId,
        /// The location at which it was found corrupt.
        location: ShardLocation,
    },
    /// The drive adopted a set epoch.
    Member {
        /// The epoch.
        epoch: SetEpoch,
        /// The membership of that epoch. Empty if the drive has learned only the epoch.
        membership: Bytes,
    },
    /// The drive's [`Standing`], which is its stage in joining its set, has changed.
    Stand {
        /// The new standing.
        standing: Standing,
        /// Every key counts as promised at this ballot or higher.
        floor: Ballot,
        /// Entries up to this ballot may have been purged.
        purge_floor: Ballot,
    },
    /// A register of a deleted bucket is removed, whatever it contains.
    Erase {
        /// The encoded register key.
        register: Bytes,
    },
    /// A corrupt block of a run hides a range of keys.
    Corruption(CorruptRange),
    /// The scrub's progress, exact as of this record.
    Scrub(Box<ScrubState>),
    /// Opens the hidden ranges of registers, if they were recorded under a set epoch below `epoch`.
    /// All earlier records of the keys in those ranges become void.
    Fill {
        /// The set epoch that min(W, n - 1) other drives have adopted.
        epoch: SetEpoch,
        /// Every key counts as promised at this ballot or higher.
        floor: Ballot,
    },
    /// Marks these open ranges as filled. The record can also name a hidden range. Such a range is
    /// opened instead, and keeps the keys whose values are provably current: see
    /// `CorruptRanges::fill`.
    Filled(Vec<CorruptRange>),
    /// These filled ranges have no void item left in the runs or the index, and are forgotten.
    Healed(Vec<CorruptRange>),
    /// Starts the recount of corrupt ranges of shard locations and pending items. It covers the
    /// hidden ranges, and the ranges whose last recount did not finish. All earlier records of the
    /// keys in these ranges become void.
    Recount {
        /// Whether all pending items are recounted too, hidden or not.
        pending: bool,
    },
    /// The recount has reached a register. Each shard that the register refers to gets a reference
    /// and counts as missing, and the register's pending items are recreated. This affects only the
    /// shard locations and pending items in the ranges being recounted.
    Named {
        /// The encoded register key.
        register: Bytes,
    },
    /// The drive's counters as `state::table::tally` has recomputed them, exact as of this record.
    Tally(RecomputedCounters),
    /// Sets the number of entries that refer to an operation.
    References {
        /// The operation.
        operation: OperationId,
        /// The number of entries.
        count: u64,
    },
}

/// The shard that a record stores or refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewShard {
    /// The record has no shard.
    None,
    /// The bytes are in the record.
    Inline(Bytes),
    /// The bytes are in volumes, and were synced before the record was written.
    At(ShardLocation),
}

impl Record {
    /// The record's inline shard and its operation, if it has one.
    #[must_use]
    pub const fn inline(&self) -> Option<(OperationId, &Bytes)> {
        match self {
            Self::Accept { held, shard: NewShard::Inline(bytes), .. } => {
                Some((held.entry.operation, bytes))
            }
            Self::Move { operation, new: NewShard::Inline(bytes), .. } => Some((*operation, bytes)),
            _ => None,
        }
    }

    /// Whether the record changes which keys are hidden, void or being recounted.
    #[must_use]
    pub(crate) const fn changes_corruption(&self) -> bool {
        matches!(
            self,
            Self::Corruption(_) | Self::Fill { .. } | Self::Filled(_) | Self::Recount { .. }
        )
    }

    /// The record's length in a batch.
    #[must_use]
    pub(crate) fn encoded_bytes(&self) -> usize {
        let mut head = Writer::new();
        let tail = self.encode_head(&mut head).len();
        head.into_bytes().len() + tail
    }

    /// Appends the record without its inline shard. Returns that shard, for the caller to append.
    pub(crate) fn encode_head<'a>(&'a self, out: &mut Writer) -> &'a [u8] {
        let start = out.len();
        let kind = self.encode_body(None, out);
        let tail = self.inline().map_or(&[][..], |(_, bytes)| bytes);
        out.insert_varint(start, (out.len() - start + tail.len()) as u64);
        out.insert_u8(start, kind);
        tail
    }

    /// Appends the type and length that [`Self::encode_head`] puts before a payload.
    pub(super) fn encode_prefix(kind: u8, payload_bytes: usize, out: &mut Writer) {
        out.raw(&[kind]);
        out.varint(payload_bytes as u64);
    }

    /// Appends the payload without its inline shard. Returns the record's type.
    /// `entry` is the entry of an Accept, if the caller has encoded it already.
    pub(super) fn encode_body(&self, entry: Option<&[u8]>, out: &mut Writer) -> u8 {
        match self {
            Self::Accept { register, held, note, shard } => {
                out.blob(register);
                if let Some(entry) = entry {
                    debug_assert_eq!(
                        entry,
                        held.entry.to_bytes(),
                        "the encoded entry matches the record's entry"
                    );
                    encode_local(held, note, out);
                    out.blob(entry);
                } else {
                    encode_held(held, note, out);
                }
                shard.encode_head(out);
                ACCEPT
            }
            Self::Settle { register, operation, holders, set_size, drop_below } => {
                out.blob(register);
                out.raw(&operation.to_bytes());
                let [high, low] = holders.0.to_be_bytes();
                out.raw(&[high, low, *set_size, u8::from(*drop_below)]);
                SETTLE
            }
            Self::Purge { register, ballot } => {
                out.blob(register);
                ballot.encode(out);
                PURGE
            }
            Self::Move { operation, old, new } => {
                out.id(operation.to_bytes());
                old.encode(out);
                new.encode_head(out);
                MOVE
            }
            Self::Lost { register, operation, location } => {
                out.blob(register);
                out.id(operation.to_bytes());
                location.encode(out);
                LOST
            }
            Self::Member { epoch, membership } => {
                out.varint(epoch.0);
                out.blob(membership);
                MEMBER
            }
            Self::Stand { standing, floor, purge_floor } => {
                out.u8(*standing as u8);
                floor.encode(out);
                purge_floor.encode(out);
                STAND
            }
            Self::Erase { register } => {
                out.blob(register);
                ERASE
            }
            rare => rare.encode_rare(out),
        }
    }

    /// Encodes the rare record types.
    fn encode_rare(&self, out: &mut Writer) -> u8 {
        match self {
            Self::Bucket(stamp) => {
                stamp.encode(out);
                BUCKET
            }
            Self::Ceiling(ballot) => {
                ballot.encode(out);
                CEILING
            }
            Self::Open { open_count, at } => {
                out.varint(*open_count);
                out.varint(*at);
                OPEN
            }
            Self::Corruption(range) => {
                range.encode_finding(out);
                CORRUPTION
            }
            Self::Fill { epoch, floor } => {
                out.varint(epoch.0);
                floor.encode(out);
                FILL
            }
            Self::Filled(ranges) => {
                encode_ranges(ranges, out);
                FILLED
            }
            Self::Healed(ranges) => {
                encode_ranges(ranges, out);
                HEALED
            }
            Self::Scrub(book) => {
                book.encode(out);
                SCRUB
            }
            Self::Recount { pending } => {
                out.u8(u8::from(*pending));
                RECOUNT
            }
            Self::Named { register } => {
                out.blob(register);
                NAMED
            }
            Self::Tally(counted) => {
                counted.encode(out);
                TALLY
            }
            Self::References { operation, count } => {
                out.id(operation.to_bytes());
                out.varint(*count);
                REFERENCES
            }
            _ => unreachable!("the caller encodes the other record kinds"),
        }
    }

    /// Reads one record from `input`, which has the remaining records of a batch. `end` is the file
    /// offset at which `input` ends. Also returns the file offset at which the record ends. An
    /// inline shard is the last part of its record, so it ends at the same offset.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not a record.
    pub fn decode(input: &mut Reader<'_>, end: u64) -> Result<(Self, u64), CodecError> {
        let kind = input.u8()?;
        let body = input.blob()?;
        let inline_end = end - input.remaining() as u64;
        let mut body = Reader::new(body);
        let record = Self::decode_body(kind, &mut body)?;
        body.finish()?;
        Ok((record, inline_end))
    }

    fn decode_body(kind: u8, body: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match kind {
            ACCEPT => {
                let register = body.blob_bytes()?;
                let (held, note) = decode_held(body)?;
                Self::Accept { register, held, note, shard: NewShard::decode(body)? }
            }
            SETTLE => Self::Settle {
                register: body.blob_bytes()?,
                operation: OperationId::from_bytes(body.array()?),
                holders: HolderMask(u16::from_be_bytes(body.array()?)),
                set_size: body.u8()?,
                drop_below: body.u8()? != 0,
            },
            PURGE => Self::Purge { register: body.blob_bytes()?, ballot: Ballot::decode(body)? },
            BUCKET => Self::Bucket(BucketStamp::decode(body)?),
            CEILING => Self::Ceiling(Ballot::decode(body)?),
            OPEN => Self::Open { open_count: body.varint()?, at: body.varint()? },
            MOVE => Self::Move {
                operation: OperationId::from_bytes(body.array()?),
                old: ShardLocation::decode(body)?,
                new: NewShard::decode(body)?,
            },
            LOST => Self::Lost {
                register: body.blob_bytes()?,
                operation: OperationId::from_bytes(body.array()?),
                location: ShardLocation::decode(body)?,
            },
            MEMBER => {
                Self::Member { epoch: SetEpoch(body.varint()?), membership: body.blob_bytes()? }
            }
            STAND => Self::Stand {
                standing: Standing::try_from(body.u8()?)?,
                floor: Ballot::decode(body)?,
                purge_floor: Ballot::decode(body)?,
            },
            ERASE => Self::Erase { register: body.blob_bytes()? },
            CORRUPTION => Self::Corruption(CorruptRange::decode_finding(body)?),
            FILL => Self::Fill { epoch: SetEpoch(body.varint()?), floor: Ballot::decode(body)? },
            FILLED => Self::Filled(decode_ranges(body)?),
            HEALED => Self::Healed(decode_ranges(body)?),
            SCRUB => Self::Scrub(Box::new(ScrubState::decode(body)?)),
            RECOUNT => Self::Recount { pending: body.u8()? != 0 },
            NAMED => Self::Named { register: body.blob_bytes()? },
            TALLY => Self::Tally(RecomputedCounters::decode(body)?),
            REFERENCES => Self::References {
                operation: OperationId::from_bytes(body.array()?),
                count: body.varint()?,
            },
            _ => return Err(CodecError::Unknown("log record")),
        })
    }
}

fn encode_ranges(ranges: &[CorruptRange], out: &mut Writer) {
    out.varint(ranges.len() as u64);
    ranges.iter().for_each(|range| range.encode(out));
}

fn decode_ranges(input: &mut Reader<'_>) -> Result<Vec<CorruptRange>, CodecError> {
    let count = input.narrow::<usize>()?;
    if count > RANGES_MAX {
        return Err(CodecError::TooLong("ranges"));
    }
    (0..count).map(|_| CorruptRange::decode(input)).collect()
}

impl NewShard {
    fn encode_head(&self, out: &mut Writer) {
        match self {
            Self::None => ShardLocation::None.encode(out),
            Self::Inline(bytes) => {
                out.raw(&[INLINE]);
                out.varint(bytes.len() as u64);
            }
            Self::At(location) => {
                debug_assert!(
                    !matches!(location, ShardLocation::Inline { .. }),
                    "an inline shard is encoded with its bytes, not as a location"
                );
                location.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut ahead = input.clone();
        if ahead.u8()? == INLINE {
            let bytes = ahead.blob_bytes()?;
            *input = ahead;
            return Ok(Self::Inline(bytes));
        }
        Ok(match ShardLocation::decode(input)? {
            ShardLocation::None => Self::None,
            location => Self::At(location),
        })
    }
}
