//! Copies the ranges that make up a large file into a multipart upload, and hashes them.
//!
//! Each piece is freed as soon as it is copied, so that a push needs little more than its size. If
//! the commit then fails, its uploads stay open, and the next attempt reads the parts from there.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use holdfast_engine_api::StoreError;
use holdfast_hub_source::PART_BYTES;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{S3Call, S3Sender as _, UploadedPart, part_bytes};
use http::Method;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};

use super::{
    memory::MemoryLease,
    request::{PushError, PushResult, RepoPush},
    staging::{RangeSource, RepoObject, SourceRange, StagedUploads, read_part},
};
use crate::{
    bucket::{chunks_of, has_status},
    response::HubError,
};

/// The most parts that are written at once. Each adds to the space that a push needs, so a commit
/// gets one for every `PARTS_PER_WRITE` parts of its files.
const WRITES_MAX: usize = 4;
const PARTS_PER_WRITE: u64 = 16;

/// Copies the large files of one commit.
pub(super) struct FileAssembly<'a> {
    push: &'a RepoPush,
    staged: &'a StagedUploads<'a>,
    /// For each piece that may be freed, the bytes that are still to be copied from it.
    uncopied: Mutex<BTreeMap<String, u64>>,
    writes_max: usize,
}

/// A file that is copied into an open upload.
pub(super) struct AssembledFile<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'a str,
    pub(super) upload_id: &'a str,
    pub(super) ranges: &'a [SourceRange],
}

pub(super) fn not_uploaded(path: &str) -> PushError {
    HubError::bad_request(format!(
        "{path} was not uploaded with this SHA-256 and size, or its data has been deleted since; \
         push again"
    ))
    .into()
}

impl<'a> FileAssembly<'a> {
    /// Waits for the memory to copy `files`. Only the pieces in `unneeded` are freed.
    pub(super) async fn new(
        push: &'a RepoPush,
        staged: &'a StagedUploads<'a>,
        (files, unneeded): (&[&[SourceRange]], &BTreeSet<String>),
        memory: &mut MemoryLease,
    ) -> Self {
        let mut uncopied = BTreeMap::new();
        let mut total = 0;
        let mut largest_part = 0;
        for ranges in files {
            let size: u64 = ranges.iter().map(SourceRange::length).sum();
            total += size;
            largest_part = part_bytes(size, PART_BYTES).min(size).max(largest_part);
            for range in *ranges {
                if let Some(id) = range.piece().filter(|id| unneeded.contains(*id)) {
                    *uncopied.entry(id.to_owned()).or_default() += range.length();
                }
            }
        }
        let part = largest_part as usize;
        // One part is read while another is written.
        memory.grow_to(memory.held_bytes() + 2 * part).await;
        let wanted = WRITES_MAX.min(1 + (total / PART_BYTES / PARTS_PER_WRITE) as usize);
        let mut writes_max = 1;
        while writes_max < wanted && memory.take_spare(part) {
            writes_max += 1;
        }
        Self { push, staged, uncopied: Mutex::new(uncopied), writes_max }
    }
}

#[dyn_async]
impl FileAssembly<'_> {
    /// Returns the parts, and the SHA-256 of their content.
    pub(super) async fn copy(
        &self,
        file: &AssembledFile<'_>,
    ) -> PushResult<(Vec<UploadedPart>, String)> {
        let upload = self.push.client.bucket.upload(file.key, file.upload_id);
        let parts = split_into_parts(file.ranges);
        let mut hash = Context::new(&SHA256);
        let mut writes = FuturesOrdered::<BoxFuture<'_, PushResult<String>>>::new();
        let mut etags = Vec::new();
        for (index, ranges) in parts.iter().enumerate() {
            let number = index as u16 + 1;
            let mut reading = self.read_and_hash(file, number, ranges, hash.clone());
            let content;
            (content, hash) = loop {
                tokio::select! {
                    read = &mut reading => break read?,
                    Some(etag) = writes.next() => etags.push(etag?),
                }
            };
            if writes.len() == self.writes_max {
                etags.extend(writes.try_next().await?);
            }
            writes.push_back(self.write(upload.part_call(number.into()), content, ranges));
        }
        while let Some(etag) = writes.try_next().await? {
            etags.push(etag);
        }
        Ok((UploadedPart::numbered(etags), hex::encode(hash.finish())))
    }

    async fn read_and_hash(
        &self,
        file: &AssembledFile<'_>,
        number: u16,
        ranges: &[SourceRange],
        hash: Context,
    ) -> PushResult<(Bytes, Context)> {
        let length: u64 = ranges.iter().map(SourceRange::length).sum();
        let mut content = Vec::with_capacity(length as usize);
        for range in ranges {
            match &range.0 {
                RangeSource::Object(object) => {
                    self.read_object(file.path, object, range, &mut content).await?;
                }
                RangeSource::Piece(id) => {
                    if let Err(error) = self.staged.read_piece(id, &range.1, &mut content).await {
                        self.read_earlier_copy(file, (number, length), error, &mut content).await?;
                        break;
                    }
                }
            }
        }
        let hashing = holdfast_blocking::spawn(move || {
            let mut hash = hash;
            hash.update(&content);
            (Bytes::from(content), hash)
        });
        Ok(hashing.await.map_err(HubError::unavailable)?)
    }

    async fn read_object(
        &self,
        path: &str,
        object: &RepoObject,
        range: &SourceRange,
        into: &mut Vec<u8>,
    ) -> PushResult<()> {
        let bytes = format!("bytes={}-{}", range.1.start, range.1.end - 1);
        let headers = [("if-match", &*object.etag), ("range", &*bytes)];
        let key = object.key(self.push);
        let response = match self.push.client.send(Method::GET, &key, &[], &headers).await {
            Err(error) if [404, 412, 416].iter().any(|it| has_status(&error, *it)) => {
                return Err(not_uploaded(path));
            }
            response => response?,
        };
        let mut chunks = chunks_of(response);
        while let Some(chunk) = chunks.try_next().await? {
            into.extend_from_slice(&chunk);
        }
        Ok(())
    }

    /// Replaces `content` with a part, given by its number and length, that another attempt has
    /// written for the same file. `error` says why the piece could not be read.
    async fn read_earlier_copy(
        &self,
        file: &AssembledFile<'_>,
        part: (u16, u64),
        error: StoreError,
        content: &mut Vec<u8>,
    ) -> PushResult<()> {
        let client = &self.push.client;
        let is_gone = |it: &StoreError| {
            matches!(it, StoreError::NoSuchUpload | StoreError::InvalidPart { .. })
        };
        let mut error = error;
        for upload in client.bucket.uploads_below(file.key).await? {
            content.clear();
            let source = (file.key, upload.upload);
            match read_part(&client.bucket, source, (part.0, 0..part.1), content).await {
                Ok(()) => return Ok(()),
                Err(other) if is_gone(&other) => {}
                Err(other) => error = other,
            }
        }
        // If an equal push has just completed the object, the next attempt finds that.
        if is_gone(&error) && client.current_etag(file.key).await?.is_none() {
            return Err(not_uploaded(file.path));
        }
        Err(error.into())
    }

    /// Writes a part, and frees the pieces that are then copied completely.
    async fn write(
        &self,
        call: S3Call,
        content: Bytes,
        ranges: &[SourceRange],
    ) -> PushResult<String> {
        let etag = self.push.client.put(&call, content).await?;
        let mut copied = Vec::new();
        for range in ranges {
            let Some(id) = range.piece() else { continue };
            if let Some(left) = self.uncopied.lock().get_mut(id) {
                *left -= range.length();
                copied.extend((*left == 0).then(|| id.to_owned()));
            }
        }
        self.staged.abort(copied).await;
        Ok(etag)
    }
}

/// The ranges of each part. An empty file has one empty part.
fn split_into_parts(ranges: &[SourceRange]) -> Vec<Vec<SourceRange>> {
    let part_bytes = part_bytes(ranges.iter().map(SourceRange::length).sum(), PART_BYTES);
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut free = part_bytes;
    for SourceRange(source, range) in ranges {
        let mut start = range.start;
        while start < range.end {
            if free == 0 {
                parts.push(std::mem::take(&mut part));
                free = part_bytes;
            }
            let length = free.min(range.end - start);
            part.push(SourceRange(source.clone(), start..start + length));
            start += length;
            free -= length;
        }
    }
    parts.push(part);
    parts
}
