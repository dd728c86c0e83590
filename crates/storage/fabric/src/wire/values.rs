//! Converts the values that requests and replies have in common to and from messages.

use holdfast_drive_api::ShardSource;
use holdfast_proto::{WireError, v1, value};
use holdfast_register::ShardStatus;
use holdfast_types::OperationId;

use super::{handle, read_handle};

pub(crate) fn source(source: &ShardSource) -> v1::ShardSource {
    use v1::shard_source::Source;
    let kind = match source {
        ShardSource::NoData => Source::NoData(true),
        ShardSource::Inline(bytes) => Source::Inline(bytes.clone()),
        ShardSource::Upload(upload) => Source::Upload(handle(*upload)),
        ShardSource::Held => Source::Held(true),
        ShardSource::Missing => Source::Missing(true),
    };
    v1::ShardSource { source: Some(kind) }
}

pub(crate) fn read_source(message: Option<v1::ShardSource>) -> Result<ShardSource, WireError> {
    use v1::shard_source::Source;
    let source = message.and_then(|message| message.source);
    Ok(match source.ok_or(WireError::Missing("shard source"))? {
        Source::NoData(_) => ShardSource::NoData,
        Source::Inline(bytes) => ShardSource::Inline(bytes),
        Source::Upload(upload) => ShardSource::Upload(read_handle(upload)),
        Source::Held(_) => ShardSource::Held,
        Source::Missing(_) => ShardSource::Missing,
    })
}

pub(crate) fn operation(bytes: &[u8]) -> Result<OperationId, WireError> {
    value::read_id(bytes, "operation").map(OperationId::from_bytes)
}

pub(crate) fn read_status(number: u32) -> Result<ShardStatus, WireError> {
    [ShardStatus::NoData, ShardStatus::Present, ShardStatus::Missing]
        .into_iter()
        .find(|status| u32::from(*status as u8) == number)
        .ok_or(WireError::Malformed("shard status"))
}
