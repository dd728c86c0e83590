//! Decodes stored bodies one stripe at a time, from any blocks that pass their checksums.

use std::cmp::Reverse;

use bytes::Bytes;
use holdfast_drive::offline::OfflineShard;
use holdfast_engine::offline::embedded_document;
use holdfast_erasure::{Salt, decode_stripe, open_block};
use holdfast_types::{Entry, Geometry, OperationId, RegisterKey, SetIndex, ShardIndex};

use crate::{
    drives::{SourceDrives, UNKNOWN_SET},
    error::{ExtractError, PieceSink},
    merge::{MergedRegisters, PrefixRange},
};

/// The readable copies of a cluster document, the newest first.
pub(crate) fn read_document(drives: &SourceDrives, name: &str) -> Vec<Vec<u8>> {
    let mut copies = Vec::new();
    let range = PrefixRange::new(RegisterKey::document(name).encode());
    for register in MergedRegisters::new(drives, &range) {
        let mut entries: Vec<_> = register.entries().collect();
        entries.sort_by_key(|(_, entry)| Reverse(entry.ballot));
        entries.dedup();
        for (set, entry) in entries {
            if let Some(bytes) = embedded_document(entry) {
                copies.push(bytes.to_vec());
                continue;
            }
            let mut bytes = Vec::new();
            let read = read_entry(drives, set, entry, &mut |piece| {
                bytes.extend_from_slice(piece);
                Ok(())
            });
            copies.extend(read.ok().map(|()| bytes));
        }
    }
    copies
}

/// Passes the stored bytes of an entry to `sink`.
pub(crate) fn read_entry(
    drives: &SourceDrives,
    set: SetIndex,
    entry: &Entry,
    sink: PieceSink<'_>,
) -> Result<(), ExtractError> {
    let parts = entry.parts.iter().map(|part| (part.operation, part.geometry));
    let mut bodies = [(entry.operation, entry.geometry)].into_iter().chain(parts);
    bodies.try_for_each(|(operation, geometry)| read_body(drives, set, operation, &geometry, sink))
}

/// Passes the bytes that one operation stored to `sink`.
pub(crate) fn read_body(
    drives: &SourceDrives,
    set: SetIndex,
    operation: OperationId,
    geometry: &Geometry,
    sink: PieceSink<'_>,
) -> Result<(), ExtractError> {
    if !geometry.has_data() {
        return Ok(());
    }
    let in_set = |other| other == set || other == UNKNOWN_SET || set == UNKNOWN_SET;
    let mut readers = drives.all.iter().filter(|it| in_set(it.set)).map(|it| &it.reader);
    let mut shards: Vec<_> = readers.clone().flat_map(|it| it.shards(operation)).collect();
    // Data shards come first, because they need no decoding.
    shards.sort_by_key(|shard| shard.index);
    let needed = usize::from(geometry.data_shards);
    for stripe in 0..geometry.stripe_count() {
        let mut payloads = vec![None; geometry.total_shards.into()];
        let mut next = 0;
        while payloads.iter().flatten().count() < needed {
            if let Some(shard) = shards.get_mut(next) {
                if let Some(payload) = read_block(shard, operation, geometry, stripe) {
                    payloads[shard.index.get()] = Some(payload);
                }
                next += 1;
            } else if let Some(reader) = readers.next() {
                shards.extend(reader.search_shards(operation));
            } else {
                let intact = payloads.iter().flatten().count();
                let reason = format!("too few intact shards: found {intact}, need {needed}");
                return Err(ExtractError::Lost(reason));
            }
        }
        let pieces = decode_stripe(geometry, stripe, &payloads);
        let pieces = pieces.map_err(|error| ExtractError::Lost(error.to_string()))?;
        pieces.iter().try_for_each(|piece| sink(piece))?;
    }
    Ok(())
}

/// The verified payload of a block (INV-BLOCK-1). Corrects the shard's index if it was wrong.
fn read_block(
    shard: &mut OfflineShard,
    operation: OperationId,
    geometry: &Geometry,
    stripe: u64,
) -> Option<Bytes> {
    let mut block =
        shard.read(geometry.block_offset(stripe), geometry.block_len(stripe) as usize)?;
    let indexes = [shard.index.0].into_iter().chain(0..geometry.total_shards);
    let mut indexes = indexes.filter(|index| *index < geometry.total_shards).map(ShardIndex);
    shard.index = indexes.find(|index| {
        open_block(&Salt { operation, drive: shard.drive, shard: *index }, stripe, &block).is_ok()
    })?;
    block.truncate(geometry.payload_len(stripe) as usize);
    Some(block.into())
}
