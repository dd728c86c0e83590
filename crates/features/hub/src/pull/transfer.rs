//! Copies a file from upstream. Its bytes are staged, hashed and uploaded as they arrive, and the
//! upload is completed only if the hash matches.

use std::{ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, HASH_HEADER, is_full};
use holdfast_hub_source::{ContentStream, HashingReader, UpstreamCommit};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallError, ErrorDocument, ServerRole, UploadedPart, completion_document, expect_root,
};
use http::{Method, StatusCode};
use tokio::sync::watch;

use super::{
    record::{DISCARDED_HEADER, FetchRecord},
    staging,
    state::PullThrough,
};
use crate::bucket::{chunks_of, etag_of, header_of, is_lost_race, read_document, replacing};

/// A piece is staged when it is this large or this old, so bytes flow at any speed of upstream.
const PIECE_BYTES: usize = 8 << 20;
const PIECE_TIME: Duration = Duration::from_millis(250);

/// For fewer bytes, searching the other commits for a copy would cost more than it saves.
const COPY_BYTES_MIN: u64 = 1 << 20;

pub(super) enum TransferError {
    /// The file has this hash instead of the listed one.
    WrongHash(String),
    Call(CallError),
}

impl From<CallError> for TransferError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

pub(super) struct FileTransfer<'a> {
    pub(super) pull: &'a PullThrough,
    pub(super) source: &'a UpstreamCommit,
    pub(super) file: &'a CommitFile,
    /// As it was when the fetch was claimed.
    pub(super) claim: &'a FetchRecord,
    pub(super) progress: &'a watch::Sender<FetchRecord>,
}

impl FileTransfer<'_> {
    /// Continues after the `staged` pieces, and returns the stored file's ETag.
    pub(super) async fn run(&self, staged: Vec<Range<u64>>) -> Result<String, TransferError> {
        let mut reader = self.hashing(self.content(staged, self.open_rest().await?));
        let mut body = reader.next_part().await?;
        let discarded_at = self.claim.discarded_at.map(|at| at.to_string());
        let mut headers = vec![(HASH_HEADER, self.file.content_hash())];
        headers.extend(discarded_at.as_deref().map(|at| (DISCARDED_HEADER, at)));
        let mut upload = None;
        if !reader.is_at_end() {
            let created = self.post(("uploads", ""), &headers, Bytes::new()).await?;
            let created = expect_root(&created, "InitiateMultipartUploadResult")?;
            let id = upload.insert(created.text_of("UploadId").to_owned());
            self.progress.send_modify(|record| record.upload = Some(id.clone()));
            body = self.put_parts(id, body, &mut reader).await?;
        }
        let hash = reader.finish().await?;
        if hash != self.file.content_hash() {
            return Err(TransferError::WrongHash(hash));
        }
        match self.complete(upload.as_deref(), &headers, body.clone()).await {
            // The pieces are verified now, so they can make space for the file.
            Err(error) if is_full(&error) => {
                let pieces = FetchRecord { is_discarded: true, ..self.claim.clone() };
                staging::clean(&self.pull.bucket, &pieces).await?;
                Ok(self.complete(upload.as_deref(), &headers, body).await?)
            }
            stored => Ok(stored?),
        }
    }

    /// `body` completes the upload or, without one, is the whole file.
    #[dyn_async]
    async fn complete(
        &self,
        upload: Option<&str>,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<String, CallError> {
        // Other commits may name the ETag of an intact object, so that one must stay.
        let replaced = match self.inspect_stored().await? {
            Some((etag, true)) => return Ok(etag),
            other => other.map(|(etag, _)| etag),
        };
        let condition = replacing(replaced.as_deref());
        let Some(upload) = upload else {
            let headers = [headers, &[condition]].concat();
            let key = self.claim.file_key();
            let stored = self.pull.bucket.send(Method::PUT, &key, &[], &headers, body).await?;
            return Ok(etag_of(&stored));
        };
        let result = self.post(("uploadId", upload), &[condition], body).await?;
        let root = expect_root(&result, "CompleteMultipartUploadResult").map_err(|_| {
            // A slow completion reports its error after the status 200.
            let status = StatusCode::SERVICE_UNAVAILABLE;
            ErrorDocument::read(status, &result).into_error(ServerRole::Destination, status)
        })?;
        self.progress.send_modify(|record| record.upload = None);
        Ok(root.text_of("ETag").to_owned())
    }

    /// The bytes after the staged pieces. Another commit may have fetched the same file since this
    /// one was listed.
    #[dyn_async]
    async fn open_rest(&self) -> Result<ContentStream<'static>, CallError> {
        let Self { pull, source, file, claim, .. } = *self;
        let offset = claim.fetched_bytes.min(file.size);
        let store = pull.bucket.repository(&source.repository);
        if file.size - offset >= COPY_BYTES_MIN
            && let Some(equal) = store.find_equal_file(&claim.path, file).await?
        {
            let key = source.repository.file_key(&source.commit, &claim.path, &equal);
            let range = format!("bytes={offset}-{}", file.size - 1);
            let headers = [("if-match", &*equal.etag), ("range", &range)];
            match pull.bucket.send(Method::GET, &key, &[], &headers, Bytes::new()).await {
                Err(error) if is_lost_race(&error) => {}
                response => return response.map(chunks_of),
            }
        }
        let counters = pull.config.counters.clone();
        let count = move |chunk: &Bytes| _ = counters.bytes.fetch_add(chunk.len() as u64, Relaxed);
        Ok(source.read_range(&claim.path, file.size, offset..file.size).inspect_ok(count).boxed())
    }

    /// Staged pieces are hashed again, because they are what clients have received.
    fn content(&self, staged: Vec<Range<u64>>, rest: ContentStream<'static>) -> ContentStream<'_> {
        let old = stream::iter(staged).then(move |piece| async move {
            let key = self.claim.piece_key(piece.start);
            self.pull.bucket.send(Method::GET, &key, &[], &[], Bytes::new()).await.map(chunks_of)
        });
        let offset = self.claim.fetched_bytes.min(self.file.size);
        let new = stream::try_unfold((rest, offset), move |(mut chunks, offset)| async move {
            if offset == self.file.size {
                return Ok(None);
            }
            let piece = next_piece(&mut chunks, self.file.size - offset).await?;
            let end = offset + piece.len() as u64;
            if end < self.file.size {
                let key = self.claim.piece_key(offset);
                let is_new = [replacing(None)];
                self.pull.bucket.send(Method::PUT, &key, &[], &is_new, piece.clone()).await?;
                self.progress.send_modify(|record| record.fetched_bytes = end);
            }
            Ok(Some((piece, (chunks, end))))
        });
        old.try_flatten().chain(new).boxed()
    }

    /// Returns the document that completes the upload.
    async fn put_parts(
        &self,
        upload: &str,
        mut part: Bytes,
        reader: &mut HashingReader<'_>,
    ) -> Result<Bytes, CallError> {
        let key = self.claim.file_key();
        let mut etags = Vec::new();
        while !part.is_empty() {
            let number = (etags.len() + 1).to_string();
            let query = [("uploadId", upload), ("partNumber", &number)];
            let sending = self.pull.bucket.send(Method::PUT, &key, &query, &[], part);
            let storing = async { sending.await.map(|response| etag_of(&response)) };
            let (etag, next) = futures::try_join!(storing, reader.next_part())?;
            etags.push(etag);
            part = next;
        }
        Ok(completion_document(&UploadedPart::numbered(&etags)))
    }

    /// The ETag of the object at the file's key, and whether its content is right.
    async fn inspect_stored(&self) -> Result<Option<(String, bool)>, CallError> {
        let Some(stored) = self.pull.bucket.find(Method::GET, &self.claim.file_key()).await? else {
            return Ok(None);
        };
        let etag = etag_of(&stored);
        let has_size = header_of(&stored, "content-length") == Some(&self.file.size.to_string());
        let is_intact =
            has_size && self.hashing(chunks_of(stored)).finish().await? == self.file.content_hash();
        Ok(Some((etag, is_intact)))
    }

    fn hashing<'a>(&'a self, chunks: ContentStream<'a>) -> HashingReader<'a> {
        let is_lfs = self.file.sha256.is_some();
        HashingReader::from_stream(chunks, &self.claim.path, self.file.size, is_lfs)
    }

    async fn post(
        &self,
        query: (&'static str, &str),
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<Bytes, CallError> {
        let key = self.claim.file_key();
        let response = self.pull.bucket.send(Method::POST, &key, &[query], headers, body).await?;
        read_document(response).await
    }
}

async fn next_piece(chunks: &mut ContentStream<'_>, left_bytes: u64) -> Result<Bytes, CallError> {
    let ended = || CallError::Invalid("the download ended early".to_owned());
    let mut piece = BytesMut::from(&chunks.try_next().await?.ok_or_else(ended)?[..]);
    let filling = async {
        while piece.len() < PIECE_BYTES && (piece.len() as u64) < left_bytes {
            piece.extend_from_slice(&chunks.try_next().await?.ok_or_else(ended)?);
        }
        Ok::<_, CallError>(())
    };
    tokio::time::timeout(PIECE_TIME, filling).await.unwrap_or(Ok(()))?;
    Ok(piece.freeze())
}
