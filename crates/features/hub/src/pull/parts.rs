//! The state of a *fetch*, the download of one file from the upstream hub. The download updates
//! this state, and readers watch it. The file is divided into parts, which have these stages:
//!
//! ```text
//! Missing --> Loading --> Loaded --> Stored
//! ```
//!
//! Parts that readers wait for are downloaded first, unless upstream does not support ranges.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use holdfast_hub_format::{FetchState, FetchView};
use holdfast_hub_source::{RANGE_BYTES, UpstreamFile};
use holdfast_remote::s3::part_bytes;
use holdfast_types::OperationId;
use tokio::sync::watch;

use super::calls::FileRequest;
use crate::response::HubResult;

/// The number of bytes at the end of a file that a response holds back until the hash has
/// matched. A smaller file is held back whole, so that a failure can still be reported with an HTTP
/// status.
pub(super) const TAIL_BYTES: u64 = 64 << 10;

/// The most bytes that a reader copies while it locks the state.
const COPY_BYTES_MAX: usize = 256 << 10;

pub(super) enum FilePart {
    Missing,
    Loading(BytesMut),
    Loaded(Bytes),
    /// The part is stored in the upload, and has this ETag.
    Stored(String),
}

/// Where a reader finds the bytes at its offset.
pub(super) enum PartBytes {
    Memory(Bytes),
    Upload { upload: OperationId, number: u16, etag: String, range: Range<u64> },
}

#[derive(Default)]
pub(super) struct FetchProgress {
    pub(super) parts: Vec<FilePart>,
    /// The indices of the missing parts. `wanted` has those that readers wait for.
    missing: BTreeSet<usize>,
    wanted: VecDeque<usize>,
    pub(super) upload: Option<OperationId>,
    pub(super) fetched_bytes: u64,
    /// Whether the fetch has passed its first checks, so that a missing part only waits for space,
    /// memory, a rate limit or other parts.
    pub(super) is_admitted: bool,
    pub(super) waits_for: &'static str,
    pub(super) outcome: Option<HubResult<()>>,
    /// When the fetch ended, on the monotonic clock.
    pub(super) ended_micros: u64,
}

pub(super) struct FileFetch {
    pub(super) request: FileRequest,
    pub(super) upstream: Arc<UpstreamFile>,
    pub(super) progress: watch::Sender<FetchProgress>,
    part_bytes: u64,
    started_at: u64,
}

impl FetchProgress {
    /// The missing part to download next.
    pub(super) fn next_missing(&mut self, is_in_order: bool) -> Option<usize> {
        self.wanted.retain(|index| self.missing.contains(index));
        self.wanted.front().filter(|_| !is_in_order).or(self.missing.first()).copied()
    }

    pub(super) fn set(&mut self, index: usize, part: FilePart) {
        self.missing.remove(&index);
        self.parts[index] = part;
    }
}

impl FileFetch {
    pub(super) fn new(request: FileRequest, upstream: Arc<UpstreamFile>, started_at: u64) -> Self {
        let size = request.file.size;
        let part_bytes = part_bytes(size, RANGE_BYTES);
        let indices = 0..size.div_ceil(part_bytes).max(1) as usize;
        let parts = indices.clone().map(|_| FilePart::Missing).collect();
        let progress = FetchProgress { parts, missing: indices.collect(), ..Default::default() };
        Self { request, upstream, progress: watch::Sender::new(progress), part_bytes, started_at }
    }

    pub(super) fn range_of(&self, index: usize) -> Range<u64> {
        let start = index as u64 * self.part_bytes;
        start..self.request.file.size.min(start + self.part_bytes)
    }

    /// Moves the part with this offset ahead of those that nobody waits for.
    pub(super) fn want(&self, offset: u64) {
        let index = (offset / self.part_bytes) as usize;
        self.progress.send_if_modified(|it| {
            let is_new = it.missing.contains(&index) && !it.wanted.contains(&index);
            it.wanted.extend(is_new.then_some(index));
            is_new
        });
    }

    /// The first bytes of a range that is not empty, if they have arrived.
    pub(super) fn find(&self, progress: &FetchProgress, range: &Range<u64>) -> Option<PartBytes> {
        let index = (range.start / self.part_bytes) as usize;
        let part = self.range_of(index);
        let range = range.start - part.start..range.end.min(part.end) - part.start;
        let start = range.start as usize;
        let end = range.end as usize;
        match progress.parts.get(index)? {
            FilePart::Loading(buffer) if start < buffer.len() => {
                let end = end.min(buffer.len()).min(start + COPY_BYTES_MAX);
                Some(PartBytes::Memory(Bytes::copy_from_slice(&buffer[start..end])))
            }
            // A slow reader must not keep the whole part in memory.
            FilePart::Loaded(bytes) => {
                let end = end.min(start + COPY_BYTES_MAX);
                Some(PartBytes::Memory(Bytes::copy_from_slice(&bytes[start..end])))
            }
            FilePart::Stored(etag) => {
                let number = index as u16 + 1;
                Some(PartBytes::Upload {
                    upload: progress.upload?,
                    number,
                    etag: etag.clone(),
                    range,
                })
            }
            FilePart::Missing | FilePart::Loading(_) => None,
        }
    }

    /// Whether the byte at this offset is queued behind other work: the fetch is admitted but has
    /// not started the byte's part, or earlier bytes of that part are still to arrive.
    pub(super) fn is_queued(&self, offset: u64) -> bool {
        let index = (offset / self.part_bytes) as usize;
        let progress = self.progress.borrow();
        match progress.parts.get(index) {
            Some(FilePart::Missing) => progress.is_admitted,
            Some(FilePart::Loading(buffer)) => offset % self.part_bytes > buffer.len() as u64,
            _ => false,
        }
    }

    pub(super) fn view(&self, node: &str) -> FetchView {
        let progress = self.progress.borrow();
        let error = progress.outcome.as_ref().and_then(|outcome| outcome.as_ref().err());
        FetchView {
            repository: self.request.repository.url_path(),
            commit: self.request.commit.clone(),
            path: self.request.path.clone(),
            key: self.request.key(),
            size: self.request.file.size,
            fetched_bytes: progress.fetched_bytes,
            state: match progress.outcome {
                None => FetchState::Running,
                Some(Ok(())) => FetchState::Stored,
                Some(Err(_)) => FetchState::Failed,
            },
            error: error.map_or_else(|| progress.waits_for.to_owned(), ToString::to_string),
            lacks_space: error.is_some_and(|error| error.code == "NoSpace"),
            node: node.to_owned(),
            user: self.request.user.clone(),
            started_at: self.started_at,
        }
    }
}
