//! Reads the inline shards of a segment in *windows* of a few MiB, because a whole segment can be
//! too large to keep in memory.

use bytes::Bytes;
use holdfast_types::{DriveId, OperationId, codec::Reader};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{BLOCK, BLOCK_U64, DiskError, DiskFile, bad_sectors::tried},
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        record::Record,
    },
    value::ShardLocation,
};

/// Bytes read at once, unless a single batch is longer.
const WINDOW_BYTES: u64 = 4 << 20;

/// A shard that was found in a segment. It may no longer be live.
#[derive(Clone)]
pub struct WindowShard {
    /// The operation that wrote the shard.
    pub operation: OperationId,
    /// The shard's location.
    pub location: ShardLocation,
    /// Its bytes.
    pub bytes: Bytes,
}

/// The content of one window.
#[derive(Default)]
pub struct Window {
    /// The shards in the window.
    pub found: Vec<WindowShard>,
    /// The offset of the next window; `None` at the end of the segment.
    pub next: Option<u64>,
    /// Whether the segment's file is *lost* (missing or unreadable), with all shards in it.
    pub is_lost: bool,
}

/// Reads the shards of the batches in the window that starts at offset `from`. Blocks that are not
/// part of an intact batch are skipped. The shards of a corrupt batch or a lost segment are
/// therefore left out, and reads of them will detect the loss.
///
/// # Errors
/// When the device fails.
pub(crate) fn read_window(
    file: &dyn DiskFile,
    drive: DriveId,
    segment: u32,
    from: u64,
) -> Result<Window, DiskError> {
    match read_shards(file, drive, segment, from) {
        Err(error) if error.means_corruption() => {
            tracing::error!(%drive, segment, %error, "a segment of the log is lost: its shards are missing");
            Ok(Window { is_lost: true, ..Window::default() })
        }
        read => read,
    }
}

fn read_shards(
    file: &dyn DiskFile,
    drive: DriveId,
    segment: u32,
    from: u64,
) -> Result<Window, DiskError> {
    let len = file.len()? / BLOCK_U64 * BLOCK_U64;
    let left = len.saturating_sub(from);
    let mut bytes = file.read_new(from, left.min(WINDOW_BYTES) as usize)?;
    // A read gives up after many bad sectors. The next window starts where it gave up.
    bytes.truncate(tried(from, &bytes).0);
    let (mut found, mut at) = (Vec::new(), 0);
    while at + BLOCK <= bytes.len() {
        let header = BatchHeader::decode(&bytes[at..at + HEADER_BYTES]).ok();
        let fits = |header: &BatchHeader| at as u64 + header.total_bytes() <= left;
        let ours = header.filter(|(header, _)| header.drive == drive && fits(header));
        let Some((header, _)) = ours else {
            at += BLOCK;
            continue;
        };
        let total = header.total_bytes() as usize;
        if at + total > bytes.len() {
            if at > 0 {
                // This batch starts the next window.
                break;
            }
            bytes = file.read_new(from, total)?;
        }
        let start = at + HEADER_BYTES;
        let body = &bytes[start..start + header.length as usize];
        if xxh3_128(body) == header.body {
            find_shards(body, header.records, segment, from + start as u64, &mut found);
            at += total;
        } else {
            at += BLOCK;
        }
    }
    let next = from + at as u64;
    Ok(Window { found, next: (next < len).then_some(next), is_lost: false })
}

/// Adds the inline shards of a batch's records, which start at `offset` in their segment.
fn find_shards(body: &[u8], records: u32, segment: u32, offset: u64, found: &mut Vec<WindowShard>) {
    let end = offset + body.len() as u64;
    let mut input = Reader::new(body);
    for _ in 0..records {
        let Ok((record, inline_end)) = Record::decode(&mut input, end) else { return };
        let Some((operation, bytes)) = record.inline() else { continue };
        let len = bytes.len() as u32;
        let location = ShardLocation::Inline { segment, offset: inline_end - u64::from(len), len };
        found.push(WindowShard { operation, location, bytes: bytes.clone() });
    }
}
