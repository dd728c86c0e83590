//! Keeps files between their transfer and their commit.
//!
//! They are kept in multipart uploads that are never completed. Unlike objects, such uploads are
//! not locked, replicated or announced. A *session* is one transfer of one client. Below a
//! repository's `.uploads/SESSION/` there are these kinds:
//!
//! | name | part 1, in JSON | parts 2 to 9 | part 10 |
//! |---|---|---|---|
//! | a xorb's hash or `SHA256.NUMBER`, a *piece* | where its chunks end | its bytes | its chunks |
//! | `SHA256.file`, a *recipe* | the ranges that make up a file | none | the file's chunks |
//! | `CHUNK.start`, `shard`, `broken` and `end`, the *markers* of `sessions` | none | none | none |
//!
//! Part 1 is written last, so an upload that has it is whole. A repeated request makes a second
//! upload under the same key. Nothing here is trusted before the commit has checked the SHA-256.

use std::{
    collections::BTreeMap,
    ops::Range,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest, PutPart},
};
use holdfast_hub_xet::chunk::{self, XetChunk};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::MultipartUpload;
use holdfast_types::OperationId;
use http::Method;
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    limits::{DOCUMENT_BYTES_MAX, FILE_BYTES_MAX, PIECE_BYTES_MAX},
    request::{BranchHead, PushResult, RepoPush},
    route::SESSION_DIGITS,
};
use crate::{
    bucket::ServedBucket,
    response::{HubError, HubResult},
};

pub(super) const STAGING: &str = ".uploads";
pub(super) const START_SUFFIX: &str = ".start";
pub(super) const SHARD: &str = "shard";
pub(super) const BROKEN: &str = "broken";
pub(super) const END: &str = "end";
const RECIPE_SUFFIX: &str = ".file";

const PART_BYTES: u64 = 8 << 20;
const DOCUMENT_PART: u16 = 1;
const FIRST_DATA_PART: u16 = 2;
const CHUNKS_PART: u16 = 10;
const ABORTS_AT_ONCE: usize = 8;

/// Where some bytes of a file are.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum RangeSource {
    /// The upload ID of a piece.
    Piece(String),
    Object(RepoObject),
}

/// A stored file. Its key is relative to the repository, so it cannot name another one's file.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RepoObject {
    path: String,
    pub(super) etag: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SourceRange(pub(super) RangeSource, pub(super) Range<u64>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StagedKind {
    Piece,
    Recipe,
    Start,
    Shard,
    Broken,
    End,
}

pub(super) struct StagedUpload {
    pub(super) key: String,
    pub(super) id: OperationId,
    pub(super) created_micros: u64,
}

/// Writes a piece, a recipe or a marker.
pub(super) struct StagedWriter<'a> {
    bucket: &'a ServedBucket,
    key: String,
    id: OperationId,
    pending: Vec<Bytes>,
    pub(super) written_bytes: u64,
}

/// What a repository has staged.
pub(super) struct StagedUploads<'a> {
    pub(super) bucket: &'a ServedBucket,
    by_id: BTreeMap<String, StagedUpload>,
    /// The IDs of the uploads of each name in all sessions, the newest first.
    by_name: BTreeMap<String, Vec<String>>,
    by_session: BTreeMap<String, Vec<String>>,
}

/// The body of a staged part. The file's SHA-256 checks it, so it needs no MD5.
struct PartBody(std::vec::IntoIter<Bytes>);

pub(super) fn new_session() -> HubResult<String> {
    let random = generate::<[u8; SESSION_DIGITS / 2]>(&SystemRandom::new());
    let random = random.map_err(|_| HubError::unavailable("the system has no randomness"))?;
    Ok(hex::encode(random.expose()))
}

fn staged_key(push: &RepoPush, session: &str, name: &str) -> String {
    format!("{}{session}/{name}", push.repository.files_prefix(STAGING))
}

/// A staged key without its last element.
pub(super) fn session_of(key: &str) -> &str {
    key.rsplit_once('/').unwrap_or_default().0
}

pub(super) async fn write_recipe(
    push: &RepoPush,
    session: &str,
    sha256: &str,
    (ranges, chunks): (&[SourceRange], &[XetChunk]),
) -> PushResult<()> {
    let name = format!("{sha256}{RECIPE_SUFFIX}");
    let mut writer = StagedWriter::create(push, session, &name).await?;
    let written = writer.finish(chunks, Some(json_of(&ranges))).await;
    if written.is_err() {
        writer.abort().await;
    }
    written
}

/// Fails unless the caller may write.
pub(super) async fn check_permission(push: &RepoPush) -> PushResult<()> {
    let session = new_session()?;
    if push.client.may("s3:PutObject", &staged_key(push, &session, "check")).await? {
        return Ok(());
    }
    // A policy can demand the headers of encryption, which only a real attempt adds.
    StagedWriter::create(push, &session, "check").await?.abort().await;
    Ok(())
}

pub(super) fn json_of(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the value serializes to JSON")
}

/// Appends a range of one part of an open upload to `into`.
#[dyn_async]
pub(super) async fn read_part(
    bucket: &ServedBucket,
    upload: (&str, OperationId),
    part: (u16, Range<u64>),
    into: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let reading =
        bucket.store().read_part(&bucket.name, upload.0.as_bytes(), upload.1, part.0, part.1);
    let (_, mut body) = reading.await?;
    while let Some(bytes) = body.try_next().await? {
        into.extend_from_slice(&bytes);
    }
    Ok(())
}

/// Aborts uploads, which are given by key and ID. What cannot be aborted now expires.
#[dyn_async]
pub(super) async fn abort_all(bucket: &ServedBucket, uploads: Vec<(String, String)>) {
    for batch in uploads.chunks(ABORTS_AT_ONCE) {
        let mut aborts = Vec::new();
        for (key, id) in batch {
            aborts.push(bucket.abort_upload(key, id));
        }
        futures::future::join_all(aborts).await;
    }
}

/// The object and the size of each large file that a branch has, by SHA-256.
pub(super) fn stored_files(
    push: &RepoPush,
    head: &BranchHead,
) -> BTreeMap<String, (RepoObject, u64)> {
    let commit = head.commit.as_deref().unwrap_or_default();
    let files = head.list.files.iter().filter(|(_, file)| file.is_stored());
    let entries = files.filter_map(|(path, file)| {
        let key = push.repository.file_key(commit, path, file);
        Some((file.sha256.clone()?, (RepoObject::new(push, &key, &file.etag), file.size)))
    });
    entries.collect()
}

impl RepoObject {
    pub(super) fn new(push: &RepoPush, key: &str, etag: &str) -> Self {
        let path = key.strip_prefix(&push.repository.prefix()).unwrap_or(key);
        Self { path: path.to_owned(), etag: etag.to_owned() }
    }

    pub(super) fn key(&self, push: &RepoPush) -> String {
        push.repository.prefix() + &self.path
    }
}

impl SourceRange {
    pub(super) const fn length(&self) -> u64 {
        self.1.end - self.1.start
    }

    pub(super) fn piece(&self) -> Option<&str> {
        match &self.0 {
            RangeSource::Piece(id) => Some(id),
            RangeSource::Object(_) => None,
        }
    }

    fn is_valid(&self) -> bool {
        let end_max = if self.piece().is_some() { PIECE_BYTES_MAX } else { FILE_BYTES_MAX };
        self.1.start < self.1.end && self.1.end <= end_max
    }
}

impl StagedKind {
    pub(super) fn of(key: &str) -> Self {
        match key.rsplit('/').next().unwrap_or_default() {
            SHARD => Self::Shard,
            BROKEN => Self::Broken,
            END => Self::End,
            name if name.ends_with(START_SUFFIX) => Self::Start,
            name if name.ends_with(RECIPE_SUFFIX) => Self::Recipe,
            _ => Self::Piece,
        }
    }
}

impl StagedUpload {
    pub(super) fn session(&self) -> &str {
        self.key.rsplit('/').nth(1).unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn kind(&self) -> StagedKind {
        StagedKind::of(&self.key)
    }
}

impl<'a> StagedWriter<'a> {
    /// The caller creates the upload, so that policies and encryption apply to its parts.
    pub(super) async fn create(push: &'a RepoPush, session: &str, name: &str) -> PushResult<Self> {
        let bucket = &*push.client.bucket;
        let key = staged_key(push, session, name);
        let (id, _) =
            MultipartUpload::create(&push.client, bucket.call(Method::POST, &key)).await?;
        let id = id.parse().map_err(|_| HubError::unavailable("the upload's ID is not valid"))?;
        Ok(Self { bucket, key, id, pending: Vec::new(), written_bytes: 0 })
    }

    /// The bytes that were written but are not stored yet.
    pub(super) const fn pending_bytes(&self) -> usize {
        (self.written_bytes % PART_BYTES) as usize
    }

    pub(super) async fn write(&mut self, mut bytes: Bytes) -> PushResult<()> {
        if self.written_bytes + bytes.len() as u64 > PIECE_BYTES_MAX {
            let message = "a xorb or a part has more than 64 MiB".to_owned();
            return Err(HubError::too_large(message).into());
        }
        while !bytes.is_empty() {
            let room = PART_BYTES as usize - self.pending_bytes();
            let first = bytes.split_to(room.min(bytes.len()));
            self.written_bytes += first.len() as u64;
            self.pending.push(first);
            if self.pending_bytes() == 0 {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Stores the remaining bytes, then `chunks`, and then `document` if the upload is whole.
    pub(super) async fn finish(
        &mut self,
        chunks: &[XetChunk],
        document: Option<Vec<u8>>,
    ) -> PushResult<()> {
        if !self.pending.is_empty() {
            self.flush().await?;
        }
        if !chunks.is_empty() {
            self.put(CHUNKS_PART, vec![chunk::encode(chunks).into()]).await?;
        }
        match document {
            Some(document) => self.put(DOCUMENT_PART, vec![document.into()]).await,
            None => Ok(()),
        }
    }

    /// If this fails, the upload expires.
    pub(super) async fn abort(&self) {
        let _ = self.bucket.abort_upload(&self.key, &self.id.to_string()).await;
    }

    async fn flush(&mut self) -> PushResult<()> {
        let part = std::mem::take(&mut self.pending);
        self.put(FIRST_DATA_PART + ((self.written_bytes - 1) / PART_BYTES) as u16, part).await
    }

    async fn put(&self, number: u16, content: Vec<Bytes>) -> PushResult<()> {
        let put = PutPart {
            bucket: self.bucket.name.clone(),
            key: self.key.clone().into(),
            upload: self.id,
            number,
            length: Some(content.iter().map(Bytes::len).sum::<usize>() as u64),
            ..PutPart::default()
        };
        self.bucket.store().put_part(put, Box::pin(PartBody(content.into_iter()))).await?;
        Ok(())
    }
}

impl Stream for PartBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.get_mut().0.next().map(Ok))
    }
}

impl Body for PartBody {
    fn digest(&mut self) -> BodyDigest {
        BodyDigest { etag: "staged".to_owned(), checksum: None }
    }
}

impl<'a> StagedUploads<'a> {
    /// Lists one session, or all sessions if `session` is empty.
    pub(super) async fn list(push: &'a RepoPush, session: &str) -> PushResult<Self> {
        let bucket = &*push.client.bucket;
        let (by_id, by_name, by_session) = Default::default();
        let mut staged = Self { bucket, by_id, by_name, by_session };
        let prefix = push.repository.files_prefix(STAGING) + session;
        let mut uploads = bucket.uploads_below(&prefix).await?;
        uploads.sort_by_key(|it| it.created_micros);
        for info in uploads.into_iter().rev() {
            let key = String::from_utf8_lossy(&info.key).into_owned();
            let upload = StagedUpload { key, id: info.upload, created_micros: info.created_micros };
            let id = upload.id.to_string();
            staged.by_name.entry(upload.name().to_owned()).or_default().push(id.clone());
            staged.by_session.entry(upload.session().to_owned()).or_default().push(id.clone());
            staged.by_id.insert(id, upload);
        }
        Ok(staged)
    }

    pub(super) fn all(&self) -> Vec<&StagedUpload> {
        self.by_id.values().collect()
    }

    pub(super) fn get(&self, id: &str) -> Option<&StagedUpload> {
        self.by_id.get(id)
    }

    /// The uploads of one name in all sessions, the newest first.
    pub(super) fn named(&self, name: &str) -> Vec<&StagedUpload> {
        self.by_name.get(name).into_iter().flatten().map(|id| &self.by_id[id]).collect()
    }

    /// The uploads of a session, the newest first.
    pub(super) fn of_session(&self, session: &str) -> Vec<&StagedUpload> {
        self.by_session.get(session).into_iter().flatten().map(|id| &self.by_id[id]).collect()
    }

    /// The recipes of a file, the newest first.
    pub(super) fn recipes(&self, sha256: &str) -> Vec<&StagedUpload> {
        self.named(&format!("{sha256}{RECIPE_SUFFIX}"))
    }

    /// The newest whole piece of a session that has this name, and where its chunks end.
    pub(super) async fn find_piece(
        &self,
        session: &str,
        name: &str,
    ) -> PushResult<Option<(&StagedUpload, Vec<u32>)>> {
        for upload in self.named(name) {
            if upload.session() == session
                && let Some(ends) = self.read_document(upload).await?
            {
                return Ok(Some((upload, ends)));
            }
        }
        Ok(None)
    }

    /// The newest recipe of a file that has all its pieces, or else the newest. A commit that has
    /// failed may have freed pieces whose copies still exist.
    pub(super) async fn find_recipe(
        &self,
        sha256: &str,
    ) -> PushResult<Option<(&StagedUpload, Vec<SourceRange>)>> {
        let mut newest = None;
        for upload in self.recipes(sha256) {
            let Some(ranges) = self.read_recipe(upload).await? else { continue };
            if ranges.iter().filter_map(SourceRange::piece).all(|id| self.get(id).is_some()) {
                return Ok(Some((upload, ranges)));
            }
            newest.get_or_insert((upload, ranges));
        }
        Ok(newest)
    }

    pub(super) async fn read_recipe(
        &self,
        upload: &StagedUpload,
    ) -> PushResult<Option<Vec<SourceRange>>> {
        let ranges: Option<Vec<SourceRange>> = self.read_document(upload).await?;
        Ok(ranges.filter(|ranges| ranges.iter().all(SourceRange::is_valid)))
    }

    /// The chunks of a piece or a recipe; none if they are unknown.
    pub(super) async fn read_chunks(&self, upload: &StagedUpload) -> PushResult<Vec<XetChunk>> {
        Ok(chunk::decode(&self.read_whole_part(upload, CHUNKS_PART).await?).unwrap_or_default())
    }

    /// Appends a range of a piece to `into`.
    pub(super) async fn read_piece(
        &self,
        id: &str,
        range: &Range<u64>,
        into: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let upload = self.get(id).ok_or(StoreError::NoSuchUpload)?;
        for index in range.start / PART_BYTES..range.end.div_ceil(PART_BYTES) {
            let start = index * PART_BYTES;
            let within = range.start.saturating_sub(start)..PART_BYTES.min(range.end - start);
            let part = (FIRST_DATA_PART + index as u16, within);
            read_part(self.bucket, (&upload.key, upload.id), part, into).await?;
        }
        Ok(())
    }

    /// Aborts the uploads with these IDs.
    pub(super) async fn abort(&self, ids: Vec<String>) {
        let uploads = ids.into_iter().filter_map(|id| Some((self.get(&id)?.key.clone(), id)));
        let uploads = uploads.collect();
        abort_all(self.bucket, uploads).await;
    }

    async fn read_document<T: DeserializeOwned>(
        &self,
        upload: &StagedUpload,
    ) -> PushResult<Option<T>> {
        Ok(serde_json::from_slice(&self.read_whole_part(upload, DOCUMENT_PART).await?).ok())
    }
}

#[dyn_async]
impl StagedUploads<'_> {
    /// The result is empty if the part or the upload is missing.
    async fn read_whole_part(
        &self,
        upload: &StagedUpload,
        number: u16,
    ) -> Result<Vec<u8>, StoreError> {
        let parts = self.bucket.parts_of(&upload.key, upload.id).await?;
        let size =
            parts.iter().find(|it| it.part.number == u32::from(number)).map(|it| it.part.size);
        let mut content = Vec::new();
        let Some(size) = size.filter(|it| *it <= DOCUMENT_BYTES_MAX as u64) else {
            return Ok(content);
        };
        let part = (number, 0..size);
        match read_part(self.bucket, (&upload.key, upload.id), part, &mut content).await {
            Err(StoreError::NoSuchUpload) => Ok(Vec::new()),
            read => read.map(|()| content),
        }
    }
}
