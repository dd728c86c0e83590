//! The *packed* form of results: a compact encoding for replies to the requests of the `packed`
//! module. If consecutive results have the same registers, those are encoded and decoded once.
//!
//! ```text
//! result    kind u8, and then, depending on the kind:
//!             VIEW                     list of register | view
//!             REPEATED_VIEW            view (the registers are those of the previous result)
//!             DONE                     nothing
//!             a shard status           nothing (the result is `Accepted` with this status)
//! register  version 16 | list of (entry | shard status u8 | settled u8 | holders varint)
//! view      more u8 | remembers u8 | counts u8 | highest ballot | promised ballot | list of shard
//! shard     operation 16 | index u8 (the shard's bytes are the next element of `CallReply.shards`)
//! ```
//!
//! A number is a length in bytes. Each list begins with its length as a varint. `more`, `remembers`
//! and `counts` are fields of [`KeyView`]. A view with memory or a purge floor has no packed form.

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, DriveResult, InlineShard};
use holdfast_proto::v1;
use holdfast_register::{Held, HolderMask, KeyView, RegisterState, Registers, ShardStatus};
use holdfast_types::{
    Ballot, Entry, OperationId, ShardIndex, VersionId,
    codec::{CodecError, Reader, Writer},
    limits,
};

use crate::settings::CALL_BATCH_BYTES;

const VIEW: u8 = 253;
const REPEATED_VIEW: u8 = 254;
const DONE: u8 = 255;

/// Encodes results as a packed message. `None` if a result has no packed form, or if together they
/// exceed `CALL_BATCH_BYTES`.
pub fn reply<'a>(results: impl Iterator<Item = &'a DriveResult>) -> Option<v1::CallReply> {
    let mut out = Writer::with_capacity(768);
    let mut shards = Vec::new();
    let mut shard_bytes = 0;
    let mut last_registers = None;
    for result in results {
        let previous = last_registers.take();
        match result.as_ref().ok()? {
            DriveReply::Accepted(status) => out.u8(*status as u8),
            DriveReply::Done => out.u8(DONE),
            DriveReply::View { view, inline }
                if view.memory.is_empty() && view.purge_floor.is_none() =>
            {
                write_view(view, previous, &mut out);
                last_registers = Some(&view.registers);
                out.varint(inline.len() as u64);
                for InlineShard { operation, shard, bytes } in inline {
                    out.id(operation.to_bytes());
                    out.u8(shard.0);
                    shard_bytes += bytes.len();
                    shards.push(bytes.clone());
                }
            }
            _ => return None,
        }
        if out.len() + shard_bytes > CALL_BATCH_BYTES {
            return None;
        }
    }
    Some(v1::CallReply { packed: out.into_bytes().into(), shards, ..Default::default() })
}

/// The results of a message that [`reply`] created.
pub fn read_replies(packed: &[u8], shards: Vec<Bytes>) -> Result<Vec<DriveReply>, CodecError> {
    let mut input = Reader::new(packed);
    let mut shards = shards.into_iter();
    let mut replies = Vec::new();
    while input.remaining() > 0 {
        if replies.len() == limits::BATCH_REQUESTS_MAX {
            return Err(CodecError::TooLong("batch"));
        }
        let reply = match (input.u8()?, replies.last()) {
            (DONE, _) => DriveReply::Done,
            (VIEW, _) => read_view(read_registers(&mut input)?, &mut input, &mut shards)?,
            (REPEATED_VIEW, Some(DriveReply::View { view, .. })) => {
                read_view(view.registers.clone(), &mut input, &mut shards)?
            }
            (status, _) => DriveReply::Accepted(read_status(status)?),
        };
        replies.push(reply);
    }
    shards.next().map_or(Ok(replies), |_| Err(CodecError::Trailing))
}

fn write_view(view: &KeyView, previous: Option<&Registers>, out: &mut Writer) {
    let KeyView { registers, more, highest, promise, remembers, counts, .. } = view;
    if previous == Some(registers) {
        out.u8(REPEATED_VIEW);
    } else {
        out.u8(VIEW);
        out.varint(registers.len() as u64);
        for (version, RegisterState { entries }) in registers.iter() {
            out.id(version.0.to_be_bytes());
            out.varint(entries.len() as u64);
            for Held { entry, shard, settled, holders } in entries {
                entry.encode(out);
                out.raw(&[*shard as u8, (*settled).into()]);
                out.varint(holders.0.into());
            }
        }
    }
    out.raw(&[*more, *remembers, *counts].map(u8::from));
    highest.encode(out);
    promise.encode(out);
}

fn read_registers(input: &mut Reader<'_>) -> Result<Registers, CodecError> {
    let mut registers = Registers::with_capacity(1);
    for _ in 0..input.varint()? {
        let version = VersionId(u128::from_be_bytes(input.array()?));
        let mut entries = Vec::with_capacity(1);
        for _ in 0..input.varint()? {
            entries.push(Held {
                entry: Entry::decode(input)?,
                shard: read_status(input.u8()?)?,
                settled: input.u8()? != 0,
                holders: HolderMask(input.narrow()?),
            });
        }
        if registers.insert(version, RegisterState { entries }).is_some() {
            return Err(CodecError::Unknown("second register of a version"));
        }
    }
    Ok(registers)
}

fn read_view(
    registers: Registers,
    input: &mut Reader<'_>,
    shards: &mut impl Iterator<Item = Bytes>,
) -> Result<DriveReply, CodecError> {
    let [more, remembers, counts] = input.array::<3>()?.map(|byte| byte != 0);
    let highest = Ballot::decode(input)?;
    let promise = Ballot::decode(input)?;
    let mut inline = Vec::new();
    for _ in 0..input.varint()? {
        inline.push(InlineShard {
            operation: OperationId::from_bytes(input.array()?),
            shard: ShardIndex(input.u8()?),
            bytes: shards.next().ok_or(CodecError::Truncated)?,
        });
    }
    let view = KeyView {
        registers,
        more,
        highest,
        promise,
        memory: Vec::new(),
        remembers,
        purge_floor: None,
        counts,
    };
    Ok(DriveReply::View { view, inline })
}

fn read_status(byte: u8) -> Result<ShardStatus, CodecError> {
    super::values::read_status(byte.into()).map_err(|_| CodecError::Unknown("shard status"))
}
