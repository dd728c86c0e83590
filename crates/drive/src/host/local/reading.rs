//! Shards on their way out of this process's drives: a few chunks ahead of the reader.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use holdfast_drive_api::{
    DriveError, ShardRead,
    node::{BlockStream, Blocks},
};
use holdfast_types::{DriveId, ErrorClass, limits};
use tokio::sync::oneshot;

use crate::{
    device::io_pool::Priority,
    host::{
        actor::OpenShard,
        supervisor::{Bulk, NodeShared},
    },
    volume::read::{Medium, ShardReader},
};

/// Chunks read ahead of the reader: one on its way out, one being read.
const CHUNKS_AHEAD: usize = 2;

/// A drive that gives no chunk for this long is lost to the stream.
const PROGRESS: Duration = Duration::from_micros(limits::STREAM_IDLE_MICROS);

/// Opens a stream of blocks.
pub(crate) async fn open(shared: &NodeShared, read: ShardRead) -> Result<BlockStream, DriveError> {
    let drive = read.drive;
    let routes = shared.routes();
    let route = routes.route_to(drive)?;
    let (done, opened) = oneshot::channel();
    let done = Box::new(move |reader| {
        // The caller may have gone; the reader lets go of its bytes then.
        let _ = done.send(reader);
    });
    let (first, count, verify) = (read.first_block, read.block_count, read.verify);
    let block_bytes = read.geometry.block_bytes;
    let medium = route.bulk.recent_reads.choose_medium(&read);
    if let Some(done) = route.drive.try_open_shard(&read, done) {
        route.actor.do_send(OpenShard { read, done });
    }
    let reader = match tokio::time::timeout(PROGRESS, opened).await {
        Ok(Ok(reader)) => reader?,
        Ok(Err(_)) => return Err(crate::host::actor::gone(drive)),
        Err(_) => return Err(stalled(drive)),
    };
    let end = first.checked_add(count).filter(|end| *end <= reader.block_count());
    let Some(end) = end else {
        let message = format!("read shard: it has {} blocks", reader.block_count());
        return Err(DriveError::failed(drive, ErrorClass::Invalid, message));
    };
    let bulk = route.bulk.clone();
    let chunk_blocks =
        (shared.limits.read_chunk_bytes as u64 / u64::from(block_bytes.max(1))).max(1);
    let reader = Arc::new(reader);
    Ok(chunks(StreamSource { drive, reader, bulk, medium, verify }, first..end, chunk_blocks))
}

/// What a stream reads from.
#[derive(Clone)]
struct StreamSource {
    drive: DriveId,
    reader: Arc<ShardReader>,
    bulk: Bulk,
    medium: Medium,
    verify: bool,
}

/// Reads the blocks chunk by chunk, in order. The first error ends the stream.
fn chunks(source: StreamSource, blocks: std::ops::Range<u64>, chunk_blocks: u64) -> BlockStream {
    let starts = (blocks.start..blocks.end).step_by(chunk_blocks as usize);
    let read = move |start: u64| {
        let count = chunk_blocks.min(blocks.end - start);
        read_chunk(source.clone(), start, count)
    };
    let chunks = stream::iter(starts).map(read).buffered(CHUNKS_AHEAD);
    let until_error = chunks.scan(false, |failed, chunk: Result<Blocks, DriveError>| {
        let show = !std::mem::replace(failed, chunk.is_err());
        futures::future::ready(show.then_some(chunk))
    });
    until_error.boxed()
}

async fn read_chunk(source: StreamSource, first: u64, count: u64) -> Result<Blocks, DriveError> {
    let StreamSource { drive, reader, bulk, medium, verify } = source;
    let (done, chunk) = oneshot::channel();
    let span = holdfast_trace::span!("shard.read", %drive, first, count);
    let meter = bulk.meter;
    let job = move || {
        let _within = span.entered();
        // The reader of the stream may have gone, while a slow drive was behind.
        if !done.is_closed() {
            let call = meter.begin();
            let sealed = reader.read_sealed(medium, first, count);
            drop(call);
            // Whoever asked from elsewhere verifies what reached him: to look twice at every byte cost 6 % of a large GET. Who
            // asks from here is spared to fetch it from memory once more. Rot is his to find, and to tell the drive of.
            let _ = done.send(sealed.map(|bytes| {
                let verified = verify && reader.verify(first, first + count, &bytes).is_ok();
                Blocks { bytes, verified }
            }));
        }
    };
    bulk.io.submit(Priority::Foreground, job).map_err(|refusal| {
        DriveError::failed(drive, ErrorClass::Overloaded, refusal.to_string())
    })?;
    match tokio::time::timeout(PROGRESS, chunk).await {
        Ok(Ok(chunk)) => chunk,
        Ok(Err(_)) => Err(crate::host::actor::gone(drive)),
        Err(_) => Err(stalled(drive)),
    }
}

fn stalled(drive: DriveId) -> DriveError {
    let message = "the drive returns no data; its device may be hanging";
    DriveError::failed(drive, ErrorClass::TimedOut, message)
}
