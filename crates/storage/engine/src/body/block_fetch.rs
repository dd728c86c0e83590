//! Fetches one verified block, or a part of one, from one shard of a body.

use std::{
    ops::{Range, RangeInclusive},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use holdfast_drive_api::{DriveError, Excerpt, node::BlockStream};

use crate::{
    drives::health::{ReplyKind, Wait},
    task::ReusedTimer,
};

use super::stored::StoredBody;

/// One shard's stream of blocks.
pub(super) struct ShardStream {
    pub(super) shard: u8,
    /// Opened at the first fetch.
    stream: Option<OpenStream>,
    /// Times out the wait for each block.
    timer: ReusedTimer,
}

/// An open stream of blocks.
struct OpenStream {
    /// The number of the next block. `last` is that of the stream's last block.
    next: u64,
    last: u64,
    blocks: BlockStream,
}

impl ShardStream {
    pub(super) fn of(shard: u8) -> Self {
        Self { shard, stream: None, timer: ReusedTimer::default() }
    }

    /// Whether the next block of an open stream is `block`.
    pub(super) fn is_at(&self, block: u64) -> bool {
        self.stream.as_ref().is_some_and(|open| open.next == block && block <= open.last)
    }

    pub(super) fn close(&mut self) {
        self.stream = None;
    }
}

pub(super) type Fetched = (u8, Duration, Result<(ShardStream, Bytes), DriveError>);

/// A block that is being fetched.
pub(super) struct BlockFetch {
    pub(super) shard: u8,
    pub(super) fetched: BoxFuture<'static, Fetched>,
}

impl Future for BlockFetch {
    type Output = Fetched;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Fetched> {
        self.fetched.poll_unpin(context)
    }
}

/// Fetches and verifies the first of `blocks` from a source. Unless the source's stream is at that
/// block, a new stream is opened for all of `blocks`. `opened` is incremented once the stream is
/// open.
pub(super) fn fetch(
    body: Arc<StoredBody>,
    source: ShardStream,
    blocks: RangeInclusive<u64>,
    opened: Arc<AtomicU8>,
) -> BlockFetch {
    let shard = source.shard;
    let fetched = async move {
        let clock = &body.drives().clock;
        let begun = clock.monotonic_micros();
        let idle = body.drives().deadline(Wait::Stream);
        let ShardStream { stream, mut timer, .. } = source;
        let fetched = timer.timeout(idle, fetch_block(&body, shard, stream, blocks, &opened)).await;
        let took = clock.monotonic_micros().saturating_sub(begun);
        let fetched = fetched.unwrap_or_else(|| Err(body.late(shard)));
        let fetched = fetched
            .map(|(stream, block)| (ShardStream { shard, stream: Some(stream), timer }, block));
        (shard, Duration::from_micros(took), fetched)
    };
    BlockFetch { shard, fetched: fetched.boxed() }
}

async fn fetch_block(
    body: &StoredBody,
    shard: u8,
    stream: Option<OpenStream>,
    blocks: RangeInclusive<u64>,
    open_streams: &AtomicU8,
) -> Result<(OpenStream, Bytes), DriveError> {
    let (stripe, last) = blocks.into_inner();
    let mut opened = match stream {
        Some(opened) if opened.next == stripe && stripe <= opened.last => opened,
        _ => {
            let blocks = body.open_blocks(shard, stripe, last).await?;
            OpenStream { next: stripe, last, blocks }
        }
    };
    open_streams.fetch_add(1, Relaxed);
    let block = body.next_block(shard, stripe, &mut opened.blocks).await?;
    opened.next += 1;
    Ok((opened, block))
}

/// The bytes of a data shard's block that are within the `wanted` bytes of its stripe.
pub(super) async fn fetch_excerpt(
    body: &StoredBody,
    shard: u8,
    stripe: u64,
    wanted: &Range<u64>,
) -> Result<Bytes, DriveError> {
    let payload = u64::from(body.geometry.payload_len(stripe));
    let within = |at: u64| at.saturating_sub(u64::from(shard) * payload).min(payload) as u32;
    let offset = within(wanted.start);
    let excerpt = Excerpt { offset, len: within(wanted.end) - offset };
    let drives = body.drives();
    let begun = drives.clock.monotonic_micros();
    let bytes = body.read_excerpt(shard, stripe, excerpt).await?;
    let took = Duration::from_micros(drives.clock.monotonic_micros().saturating_sub(begun));
    drives.health.sample(body.slot_of(shard), ReplyKind::Block, took);
    Ok(bytes)
}
