//! The checks of an incoming entry and its inline shard that need no state of the drive.

use bytes::Bytes;
use holdfast_erasure::{Salt, open_block};
use holdfast_types::{DriveId, Entry, RegisterKey, ShardIndex, limits};

use crate::state::decision::Rejection;

/// The maximum length of a key's name. It allows for the escaped names of uploads and parts.
const NAME_BYTES_MAX: usize = 2 * limits::KEY_BYTES_MAX + 64;

/// Checks the limits that the drive relies on, without trusting the sender to keep them.
pub(super) fn check_entry(
    key: &RegisterKey,
    entry: &Entry,
    shard: ShardIndex,
) -> Result<(), Rejection> {
    let geometry = &entry.geometry;
    let blocks_fit = !geometry.has_data()
        || (geometry.data_shards >= 1
            && geometry.block_bytes > 16
            && geometry.block_bytes <= limits::BLOCK_BYTES_MAX);
    if key.name.len() > NAME_BYTES_MAX || shard.0 >= 16 || !blocks_fit {
        return Err(Rejection::invalid("accept: name, shard or geometry beyond its limit"));
    }
    if entry.metadata.len() > limits::METADATA_BYTES_MAX || entry.parts.len() > limits::PARTS_MAX {
        return Err(Rejection::invalid("accept: metadata or part list beyond its limit"));
    }
    Ok(())
}

/// Checks that an inline shard has the length that the entry's geometry requires, that it is short
/// enough to be inline, and that every block passes its checksum.
pub(super) fn check_inline(
    drive: DriveId,
    entry: &Entry,
    shard: ShardIndex,
    bytes: &Bytes,
) -> Result<(), Rejection> {
    let geometry = &entry.geometry;
    let max = limits::INLINE_SHARD_BYTES_MAX + u64::from(geometry.block_bytes.min(4096));
    if bytes.len() as u64 != geometry.shard_len() || bytes.len() as u64 > max {
        let (have, want) = (bytes.len(), geometry.shard_len());
        return Err(Rejection::invalid(format!(
            "accept: {have} bytes inline, the shard has {want}, at most {max} may ride inline"
        )));
    }
    let salt = Salt { operation: entry.operation, drive, shard };
    for block in 0..geometry.stripe_count() {
        let at = geometry.block_offset(block) as usize;
        let end = at + geometry.block_len(block) as usize;
        open_block(&salt, block, &bytes[at..end])
            .map_err(|e| Rejection::Failed(e.class(), e.to_string()))?;
    }
    Ok(())
}
