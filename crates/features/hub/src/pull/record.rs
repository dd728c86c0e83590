//! The record of a file's fetch. It is the claim of the node that fetches, tells the other nodes
//! how far they can read, and is what the console shows. Every write of it is conditional.

use holdfast_hub_format::{Repository, short_hash};
use holdfast_remote::s3::CallError;
use http::Method;
use serde::{Deserialize, Serialize};

use crate::bucket::{ObjectIdentity, ServedBucket, read_document, replacing};

pub(super) const RECORDS_PREFIX: &str = ".fetches/";

/// Keeps [`FetchRecord::discarded_at`] with the stored file.
pub(crate) const DISCARDED_HEADER: &str = "x-amz-meta-hub-discarded-at";

/// For this long, a client may come back with a partial file that has discarded bytes.
pub(super) const DISCARDED_SECONDS: u64 = 86_400;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FetchState {
    #[default]
    Running,
    Stored,
    Failed,
}

/// Times are in seconds since 1970.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FetchRecord {
    pub(super) repository: String,
    pub(super) commit: String,
    pub(super) path: String,
    pub(super) size: u64,
    /// The pieces before this offset can be read.
    pub(super) fetched_bytes: u64,
    pub(super) state: FetchState,
    pub(super) error: String,
    /// The HTTP status that clients get with `error`.
    pub(super) status: u16,
    pub(super) node: String,
    pub(super) user: String,
    pub(super) started_at: u64,
    pub(super) updated_at: u64,
    /// Names the pieces. One generation never has two contents, even if another node takes over.
    pub(super) generation: u64,
    /// Whether the generation must not be continued.
    pub(super) is_discarded: bool,
    /// When pieces that clients may have received were last deleted without being verified.
    pub(super) discarded_at: Option<u64>,
    /// The open multipart upload.
    pub(super) upload: Option<String>,
    /// Of the stored file.
    pub(super) etag: String,
}

impl FetchRecord {
    pub(super) fn key(&self) -> String {
        record_key(&self.repository, &self.commit, &self.path)
    }

    pub(super) fn file_key(&self) -> String {
        format!("{}{}/{}", self.repository_prefix(), self.commit, self.path)
    }

    /// Inside the repository, so that its policies also cover the pieces.
    pub(super) fn pieces_prefix(&self) -> String {
        format!("{}.fetch/{:016x}/", self.repository_prefix(), self.generation)
    }

    pub(super) fn piece_key(&self, offset: u64) -> String {
        format!("{}{offset:013}/{}", self.pieces_prefix(), self.path)
    }

    fn repository_prefix(&self) -> String {
        Repository::parse(&self.repository).map(|it| it.prefix()).unwrap_or_default()
    }

    pub(super) fn discard(&mut self, now: u64) {
        if !self.is_discarded && self.fetched_bytes > 0 && self.state != FetchState::Stored {
            self.discarded_at = Some(now);
        }
        self.is_discarded = true;
    }
}

fn record_key(repository: &str, commit: &str, path: &str) -> String {
    RECORDS_PREFIX.to_owned() + &short_hash(&format!("{repository} {commit} {path}"))
}

/// When a fetch of the file was last discarded, if its record still exists.
pub(crate) async fn read_discarded_at(
    bucket: &ServedBucket,
    repository: &Repository,
    commit: &str,
    path: &str,
) -> Result<Option<u64>, CallError> {
    let key = record_key(&repository.url_path(), commit, path);
    Ok(RecordSlot::read(bucket, key).await?.1.and_then(|record| record.discarded_at))
}

/// Whether a client that resumes must get the whole file, because its start may be wrong.
pub(crate) fn forbids_resuming(discarded_at: Option<u64>, now: u64) -> bool {
    discarded_at.is_some_and(|at| now.saturating_sub(at) < DISCARDED_SECONDS)
}

/// The object that holds a record, as it was last read or written.
pub(super) struct RecordSlot<'a> {
    bucket: &'a ServedBucket,
    key: String,
    pub(super) object: Option<ObjectIdentity>,
}

impl<'a> RecordSlot<'a> {
    /// A record that is corrupt, or that is about another file, counts as none.
    pub(super) async fn read(
        bucket: &'a ServedBucket,
        key: String,
    ) -> Result<(Self, Option<FetchRecord>), CallError> {
        let Some(response) = bucket.find(Method::GET, &key).await? else {
            return Ok((Self { bucket, key, object: None }, None));
        };
        let object = Some(ObjectIdentity::of(&response));
        let record = serde_json::from_slice::<FetchRecord>(&read_document(response).await?);
        let record = record.ok().filter(|record| record.key() == key);
        Ok((Self { bucket, key, object }, record))
    }

    /// Fails if another node has written the record in between.
    pub(super) async fn write(&mut self, record: &FetchRecord) -> Result<(), CallError> {
        let record = FetchRecord { updated_at: self.bucket.now_seconds(), ..record.clone() };
        let json = serde_json::to_vec(&record).expect("it is a plain value").into();
        let condition = [replacing(self.object.as_ref().map(|object| &*object.etag))];
        let response = self.bucket.send(Method::PUT, &self.key, &[], &condition, json).await?;
        if let Some(old) = self.object.replace(ObjectIdentity::of(&response))
            && old.version.as_deref().is_some_and(|version| version != "null")
        {
            // A failure is ignored. The cleanup finds this version once it has deleted the newer
            // ones.
            let _ = self.bucket.delete(&self.key, &old).await;
        }
        Ok(())
    }

    pub(super) async fn delete(self) -> Result<(), CallError> {
        let Some(object) = &self.object else { return Ok(()) };
        self.bucket.delete(&self.key, object).await
    }
}
