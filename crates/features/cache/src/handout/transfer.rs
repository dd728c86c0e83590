//! Fetches a missing file, or repairs a suspect one.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use holdfast_cache_api::DirectoryFailure;
use tokio::{sync::Semaphore, task::JoinSet};

use super::{
    on_disk,
    source::{FileOrigin, RequestedSource},
};
use crate::{
    fill::ContentFill,
    limits::BLOCK_BYTES,
    models::{ExpectedHash, FileClaim, FilePatch, FileState, ModelStore},
};

/// The size of one request to the store, and of one write.
const RANGE_BYTES: u64 = 16 * BLOCK_BYTES;

/// A file's ranges are fetched this many at once, but hashed and written in order.
const RANGES_AT_ONCE: usize = 4;

/// A file is fetched at most this often while its hash is wrong.
const DOWNLOADS_MAX: usize = 3;

pub(super) struct FileTransfers {
    store: Arc<ModelStore>,
    /// One for each file of more than a block that is being fetched, to limit the memory.
    permits: Semaphore,
    pub(super) repaired_count: AtomicU64,
}

impl FileTransfers {
    pub(super) fn new(store: Arc<ModelStore>, files_at_once: usize) -> Self {
        Self { store, permits: Semaphore::new(files_at_once), repaired_count: AtomicU64::new(0) }
    }

    /// Makes the claimed file intact. If another fill is at it, this waits, and goes on from where
    /// that one has failed.
    pub(super) async fn complete(
        &self,
        claim: &Arc<FileClaim>,
        source: &Arc<RequestedSource>,
        hash: Option<ExpectedHash>,
    ) -> Result<(), DirectoryFailure> {
        let _writer = claim.writer.lock().await;
        if claim.state() == FileState::Intact {
            return Ok(());
        }
        let permits = u32::from(claim.content.size > BLOCK_BYTES);
        let _permit = self.permits.acquire_many(permits).await;
        if claim.state() == FileState::Suspect {
            self.repair(claim, source).await?;
        }
        if claim.state() == FileState::Missing {
            download_verified(claim, source, hash).await?;
        }
        Ok(())
    }

    async fn repair(
        &self,
        claim: &Arc<FileClaim>,
        source: &Arc<RequestedSource>,
    ) -> Result<(), DirectoryFailure> {
        let checked = claim.clone();
        let Some((patch, ranges)) = on_disk(move || checked.begin_repair(RANGE_BYTES)).await?
        else {
            return Ok(());
        };
        let patch: Arc<FilePatch> = Arc::new(patch);
        let was_corrupt = !ranges.is_empty();
        let origin = FileOrigin { source: source.clone(), content: claim.content };
        for range in ranges {
            let offset = range.start;
            let bytes = ContentFill::ALONE.fetch(range, &origin).await?.concat();
            let patch = patch.clone();
            on_disk(move || patch.write(offset, &bytes)).await?;
        }
        let claim = claim.clone();
        on_disk(move || claim.finish_repair(&patch)).await?;
        if was_corrupt {
            self.repaired_count.fetch_add(1, Relaxed);
            let text = format!(
                "{} was corrupt, and is repaired; restart the programs that have loaded it, and \
                 replace the disk if this recurs",
                source.name
            );
            tracing::warn!("{text}");
            self.store.report_repair(text);
        }
        Ok(())
    }
}

/// A second download tells a damaged one from an ETag that only looks like a hash, and from the
/// outdated hash of an edited object.
async fn download_verified(
    claim: &Arc<FileClaim>,
    source: &Arc<RequestedSource>,
    hash: Option<ExpectedHash>,
) -> Result<(), DirectoryFailure> {
    let mut earlier = Vec::new();
    while earlier.len() < DOWNLOADS_MAX {
        download(claim, source, hash.clone(), earlier.is_empty()).await?;
        let claim = claim.clone();
        let wrong = hash.as_ref().zip(claim.digits()).filter(|(hash, digits)| {
            hash.digits() != digits && (hash.is_certain() || !earlier.contains(digits))
        });
        let Some((_, digits)) = wrong else { return on_disk(move || claim.commit()).await };
        earlier.push(digits);
        let discard = move || {
            claim.discard();
            Ok(())
        };
        on_disk(discard).await?;
    }
    Err(source.unavailable(
        "its bytes do not have the hash that the store names; check the network, and for a model \
         in the hub run `adminctl hub verify`",
    ))
}

/// Only the first attempt uses cached blocks and peers.
async fn download(
    claim: &Arc<FileClaim>,
    source: &Arc<RequestedSource>,
    hash: Option<ExpectedHash>,
    is_first: bool,
) -> Result<(), DirectoryFailure> {
    let content = claim.content;
    let resumed = claim.clone();
    let mut offset = on_disk(move || resumed.resume(hash.as_ref())).await?;
    let mut starts = (offset..content.size).step_by(RANGE_BYTES as usize);
    let fill =
        if is_first { ContentFill::begin(&source.proxy, content) } else { ContentFill::ALONE };
    let fill = Arc::new(fill);
    // Each range has a task, so that it arrives during the writes. A set aborts it when dropped.
    let start_fetch = |start: u64| {
        let range = start..content.size.min(start + RANGE_BYTES);
        let mut task = JoinSet::new();
        let origin = FileOrigin { source: source.clone(), content };
        task.spawn(read_range(origin, fill.clone(), range, is_first));
        task
    };
    let mut ahead: VecDeque<_> = starts.by_ref().take(RANGES_AT_ONCE).map(start_fetch).collect();
    while let Some(mut task) = ahead.pop_front() {
        let Some(Ok(fetched)) = task.join_next().await else {
            return Err(source.unavailable("its task has failed"));
        };
        let blocks = fetched?;
        ahead.extend(starts.next().map(start_fetch));
        let at = offset;
        offset = content.size.min(offset + RANGE_BYTES);
        let claim = claim.clone();
        on_disk(move || claim.append(at, &blocks)).await?;
    }
    Ok(())
}

/// Takes the range's first blocks from the disk cache, as far as it has them.
async fn read_range(
    origin: FileOrigin,
    fill: Arc<ContentFill>,
    range: Range<u64>,
    may_use_blocks: bool,
) -> Result<Vec<Bytes>, DirectoryFailure> {
    let FileOrigin { source, content } = &origin;
    let mut blocks = Vec::new();
    let mut offset = range.start;
    if let Some(disk) = source.proxy.sources.blocks.disk.as_ref().filter(|_| may_use_blocks) {
        while offset < range.end
            && let Some(block) = disk.read(*content, &content.block_at(offset)).await
        {
            offset = block.range().end;
            blocks.push(block.bytes);
        }
    }
    if offset < range.end {
        blocks.extend(fill.fetch(offset..range.end, &origin).await?);
    }
    Ok(blocks)
}
