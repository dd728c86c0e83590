//! The *packed* form of a batch of requests that only accept, settle or read: a compact encoding
//! that replaces one protobuf message for each request. If consecutive requests differ only in
//! their drives and shards, their common body is encoded and decoded once.
//!
//! Below, a number is a length in bytes, and a *blob* is bytes preceded by their length.
//!
//! ```text
//! request       drive 16 | kind u8 | body (omitted if kind is REPEAT) | shard (only for an Accept)
//! shard         index u8 | inline u8 (0: no data; 1: the next element of `CallRequest.shards`)
//! scope         bucket stamp | set varint | set epoch varint | `ahead_of_clock` u8
//!
//! The body of each kind:
//! ACCEPT        scope | key blob | version 16 | entry
//! SETTLE        scope | key blob | version 16 | operation 16 | holders varint | set size u8
//! READ          scope | key blob | version 16 | `KeyExtent` u8 | inline u8 | known u8
//!                 | if known is 1: operation 16, ballot
//! SETTLE_BATCH  scope | set size u8 | count varint
//!                 | for each item: register blob, operation 16, holders varint
//! ```

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::{
    Accept, DriveRequest, Read, Scope, Settle, SettleBatch, SettleItem, ShardSource,
};
use holdfast_proto::{v1, value};
use holdfast_register::{HolderMask, KeyExtent};
use holdfast_types::{
    Ballot, BucketStamp, DriveId, Entry, EntryId, OperationId, RegisterKey, SetEpoch, SetIndex,
    ShardIndex, VersionId,
    codec::{CodecError, Reader, Writer},
    limits,
};

const REPEAT: u8 = 0;
const ACCEPT: u8 = 1;
const SETTLE: u8 = 2;
const READ: u8 = 3;
const SETTLE_BATCH: u8 = 4;

/// A batch as a packed message; `None` if one of its requests has no packed form.
pub fn call(deadline: Duration, batch: &[(DriveId, DriveRequest)]) -> Option<v1::CallRequest> {
    if !batch.iter().all(|(_, request)| is_packable(request)) {
        return None;
    }
    let mut out = Writer::with_capacity(384 + 64 * batch.len());
    let mut shards = Vec::new();
    let mut previous = None;
    for (drive, request) in batch {
        out.id(drive.to_bytes());
        match request {
            _ if previous.is_some_and(|it| is_repeated(it, request)) => out.u8(REPEAT),
            DriveRequest::Accept(accept) => {
                out.u8(ACCEPT);
                write_register(&accept.scope, &accept.key, accept.version, &mut out);
                accept.entry.encode(&mut out);
            }
            DriveRequest::Settle(settle) => {
                out.u8(SETTLE);
                write_register(&settle.scope, &settle.key, settle.version, &mut out);
                out.id(settle.operation.to_bytes());
                out.varint(settle.holders.0.into());
                out.u8(settle.set_size);
            }
            DriveRequest::SettleBatch(settles) => {
                out.u8(SETTLE_BATCH);
                write_settle_batch(settles, &mut out);
            }
            DriveRequest::Read(read) => write_lookup(read, &mut out),
            _ => return None,
        }
        if let DriveRequest::Accept(accept) = request {
            out.u8(accept.shard.0);
            out.u8(u8::from(accept.source != ShardSource::NoData));
            if let ShardSource::Inline(bytes) = &accept.source {
                shards.push(bytes.clone());
            }
        }
        previous = Some(request);
    }
    let deadline_micros = u64::try_from(deadline.as_micros()).unwrap_or(u64::MAX);
    let packed = out.into_bytes().into();
    Some(v1::CallRequest { deadline_micros, packed, shards, ..Default::default() })
}

/// The requests of a message that [`call`] created.
pub(super) fn read_batch(
    packed: &[u8],
    shards: Vec<Bytes>,
) -> Result<Vec<(DriveId, DriveRequest)>, CodecError> {
    let mut input = Reader::new(packed);
    let mut shards = shards.into_iter();
    let mut batch: Vec<(DriveId, DriveRequest)> = Vec::new();
    while input.remaining() > 0 {
        if batch.len() == limits::BATCH_REQUESTS_MAX {
            return Err(CodecError::TooLong("batch"));
        }
        let drive = DriveId::from_bytes(input.array()?);
        let mut request = match (input.u8()?, batch.last()) {
            (REPEAT, Some((_, previous))) => previous.clone(),
            (ACCEPT, _) => read_accept(&mut input)?,
            (READ, _) => read_lookup(&mut input)?,
            (SETTLE, _) => read_settle(&mut input)?,
            (SETTLE_BATCH, _) => read_settle_batch(&mut input)?,
            _ => return Err(CodecError::Unknown("request kind")),
        };
        if let DriveRequest::Accept(accept) = &mut request {
            accept.shard = ShardIndex(input.u8()?);
            accept.source = match input.u8()? {
                0 => ShardSource::NoData,
                1 => ShardSource::Inline(shards.next().ok_or(CodecError::Truncated)?),
                _ => return Err(CodecError::Unknown("shard source")),
            };
        }
        batch.push((drive, request));
    }
    shards.next().map_or(Ok(batch), |_| Err(CodecError::Trailing))
}

fn is_packable(request: &DriveRequest) -> bool {
    match request {
        DriveRequest::Accept(accept) => {
            accept.guard.is_none()
                && matches!(accept.source, ShardSource::NoData | ShardSource::Inline(_))
        }
        DriveRequest::Settle(_) | DriveRequest::SettleBatch(_) | DriveRequest::Read(_) => true,
        _ => false,
    }
}

/// Whether two requests differ at most in their shards.
fn is_repeated(previous: &DriveRequest, request: &DriveRequest) -> bool {
    let (DriveRequest::Accept(previous), DriveRequest::Accept(it)) = (previous, request) else {
        return previous == request;
    };
    let Accept { scope, key, version, entry, guard, shard: _, source: _ } = &**previous;
    (entry, key, version, scope, guard) == (&it.entry, &it.key, &it.version, &it.scope, &it.guard)
}

fn write_scope(scope: &Scope, out: &mut Writer) {
    scope.bucket.encode(out);
    out.varint(scope.set.0.into());
    out.varint(scope.set_epoch.0);
    out.u8(scope.ahead_of_clock.into());
}

fn read_scope(input: &mut Reader<'_>) -> Result<Scope, CodecError> {
    Ok(Scope {
        bucket: BucketStamp::decode(input)?,
        set: SetIndex(input.narrow()?),
        set_epoch: SetEpoch(input.varint()?),
        ahead_of_clock: input.u8()? != 0,
    })
}

fn write_register(scope: &Scope, key: &RegisterKey, version: VersionId, out: &mut Writer) {
    write_scope(scope, out);
    out.blob(&key.encode());
    out.id(version.0.to_be_bytes());
}

fn read_register(input: &mut Reader<'_>) -> Result<(Scope, RegisterKey, VersionId), CodecError> {
    let scope = read_scope(input)?;
    let key = value::read_key(input.blob()?).map_err(|_| CodecError::Unknown("key"))?;
    Ok((scope, key, VersionId(u128::from_be_bytes(input.array()?))))
}

/// An Accept without its shard.
fn read_accept(input: &mut Reader<'_>) -> Result<DriveRequest, CodecError> {
    let (scope, key, version) = read_register(input)?;
    Ok(DriveRequest::Accept(Box::new(Accept {
        scope,
        key,
        version,
        entry: Entry::decode(input)?,
        shard: ShardIndex(0),
        source: ShardSource::NoData,
        guard: None,
    })))
}

fn read_settle(input: &mut Reader<'_>) -> Result<DriveRequest, CodecError> {
    let (scope, key, version) = read_register(input)?;
    Ok(DriveRequest::Settle(Settle {
        scope,
        key,
        version,
        operation: OperationId::from_bytes(input.array()?),
        holders: HolderMask(input.narrow()?),
        set_size: input.u8()?,
    }))
}

pub(super) fn write_settle_batch(batch: &SettleBatch, out: &mut Writer) {
    write_scope(&batch.scope, out);
    out.u8(batch.set_size);
    out.varint(batch.items.len() as u64);
    for SettleItem { register, operation, holders } in &*batch.items {
        out.blob(register);
        out.id(operation.to_bytes());
        out.varint(holders.0.into());
    }
}

pub(super) fn read_settle_batch(input: &mut Reader<'_>) -> Result<DriveRequest, CodecError> {
    let scope = read_scope(input)?;
    let set_size = input.u8()?;
    let count = input.narrow()?;
    if count > SettleBatch::ITEMS_MAX {
        return Err(CodecError::TooLong("batch of settles"));
    }
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let register = input.blob()?;
        let (key, _version) = register.split_last_chunk::<16>().ok_or(CodecError::Truncated)?;
        value::read_key(key).map_err(|_| CodecError::Unknown("key"))?;
        items.push(SettleItem {
            register: Bytes::copy_from_slice(register),
            operation: OperationId::from_bytes(input.array()?),
            holders: HolderMask(input.narrow()?),
        });
    }
    Ok(DriveRequest::SettleBatch(SettleBatch { scope, set_size, items: items.into() }))
}

fn write_lookup(read: &Read, out: &mut Writer) {
    let Read { scope, key, extent, inline, known } = read;
    let (extent, version) = match *extent {
        KeyExtent::Front => (0, VersionId::NULL),
        KeyExtent::Only(version) => (1, version),
        KeyExtent::Through(version) => (2, version),
    };
    out.u8(READ);
    write_register(scope, key, version, out);
    out.raw(&[extent, (*inline).into(), known.is_some().into()]);
    if let Some(known) = known {
        out.id(known.operation.to_bytes());
        known.ballot.encode(out);
    }
}

fn read_lookup(input: &mut Reader<'_>) -> Result<DriveRequest, CodecError> {
    let (scope, key, version) = read_register(input)?;
    let [extent, inline, is_known] = input.array()?;
    let extent = match extent {
        0 => KeyExtent::Front,
        1 => KeyExtent::Only(version),
        2 => KeyExtent::Through(version),
        _ => return Err(CodecError::Unknown("extent")),
    };
    let mut known = None;
    if is_known != 0 {
        let operation = OperationId::from_bytes(input.array()?);
        known = Some(Box::new(EntryId { operation, ballot: Ballot::decode(input)? }));
    }
    Ok(DriveRequest::Read(Read { scope, key, extent, inline: inline != 0, known }))
}
