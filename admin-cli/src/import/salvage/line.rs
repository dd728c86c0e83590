//! A line of a salvage's reports, and the file with its content.

use std::{
    collections::BTreeMap, fs::File, io, ops::Range, os::unix::fs::FileExt as _, path::Path,
    sync::Arc,
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use holdfast_remote::{
    StreamFailure, StreamedBody,
    s3::{CallBody, CallError},
};
use http_body_util::StreamBody;
use hyper::body::Frame;
use md5::{Digest as _, Md5};
use serde::Deserialize;

use crate::import::{
    details::{METADATA_PREFIX, SourceDetails, SourceEncryption, parse_micros},
    drives::blocking,
    omission::SourceOmission,
    unknown::UnknownKind,
};

/// The bytes that are read from a file at once.
const CHUNK_BYTES: u64 = 1 << 20;

#[derive(Debug, Deserialize)]
struct SalvagedRetention {
    mode: String,
    until: String,
}

/// One line of `objects.jsonl` or `problems.jsonl`. `docs/salvage.md` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::import) struct SalvageLine {
    pub(super) bucket: String,
    pub(in crate::import) key: String,
    pub(in crate::import) version_id: String,
    pub(in crate::import) is_latest: bool,
    pub(in crate::import) delete_marker: bool,
    pub(in crate::import) size: u64,
    pub(in crate::import) etag: String,
    pub(in crate::import) last_modified: String,
    pub(in crate::import) part_sizes: Vec<u64>,
    status: String,
    reason: String,
    from: Option<String>,
    to: Option<String>,
    path: String,
    headers: BTreeMap<String, String>,
    metadata: BTreeMap<String, String>,
    tags: BTreeMap<String, String>,
    legal_hold: Option<bool>,
    retention: Option<SalvagedRetention>,
    encryption: Option<String>,
    kms_key: String,
}

impl SalvageLine {
    pub(super) const fn is_version(&self) -> bool {
        !self.version_id.is_empty()
    }

    pub(in crate::import) fn is_imported(&self) -> bool {
        matches!(self.status.as_str(), "ok" | "maybe-stale")
    }

    /// Why the line makes the import incomplete or uncertain, if it does.
    pub(in crate::import) fn omission(&self) -> Option<SourceOmission> {
        let kind = match self.status.as_str() {
            "ok" | "deleted" | "after-backup" => return None,
            "maybe-stale" => Some(UnknownKind::Stale),
            "maybe-deleted" | "overwritten" | "orphan" => Some(UnknownKind::Leftovers),
            _ => None,
        };
        let bounds = [("from", &self.from), ("to", &self.to)];
        let bounds =
            bounds.iter().filter_map(|(name, key)| Some(format!(" {name} {}", key.as_ref()?)));
        let range: String = bounds.collect();
        let fix =
            "; salvage again with more drives, keys or tiers, or accept that with `finish --force`";
        let fix = if kind.is_none() { fix } else { "" };
        let what = format!("the salvage reports `{}`{range}: {}{fix}", self.status, self.reason);
        Some(SourceOmission { what, kind })
    }

    /// Whether the line stands for a range of keys that could not be read.
    pub(super) fn is_unknown(&self) -> bool {
        self.status == "unknown"
    }

    /// Adds the bucket settings without which this version cannot be stored.
    pub(super) fn add_needed_settings(&self, settings: &mut BTreeMap<String, String>) {
        let is_locked = self.retention.is_some() || self.legal_hold.is_some();
        if is_locked || self.delete_marker || self.version_id != "null" {
            settings.insert("versioning".to_owned(), "Enabled".to_owned());
        }
        if is_locked {
            settings.insert("object-lock".to_owned(), "Enabled".to_owned());
        }
    }

    /// Whether a time in the line cannot be read.
    pub(in crate::import) fn is_malformed(&self) -> bool {
        let mut times = self.retention.iter().map(|it| &it.until).chain([&self.last_modified]);
        times.any(|time| parse_micros(time).is_none())
    }

    pub(in crate::import) fn details(&self) -> SourceDetails {
        let metadata =
            self.metadata.iter().map(|(name, it)| (METADATA_PREFIX.to_owned() + name, it));
        let metadata: Vec<_> = metadata.collect();
        let pairs = self.headers.iter().chain(metadata.iter().map(|(name, value)| (name, *value)));
        let mut found =
            SourceDetails::of_pairs(pairs.map(|(name, it)| (name.as_str(), it.clone())));
        found.details.tags.clone_from(&self.tags);
        found.details.legal_hold = self.legal_hold;
        found.details.retention = self
            .retention
            .as_ref()
            .and_then(|it| Some((it.mode.clone(), parse_micros(&it.until)? / 1000)));
        found.encryption = match self.encryption.as_deref() {
            None => SourceEncryption::None,
            Some("SSE-S3") => SourceEncryption::S3,
            Some("SSE-KMS") => SourceEncryption::Kms(self.kms_key.clone()),
            Some(_) => SourceEncryption::Customer,
        };
        found
    }

    pub(in crate::import) fn body(
        &self,
        root: &Path,
        range: &Range<u64>,
    ) -> Result<CallBody, CallError> {
        let frames = self.chunks(root, range)?.map_ok(Frame::data).map_err(StreamFailure::from);
        Ok(CallBody::Streamed(StreamedBody::new(StreamBody::new(frames)), range.end - range.start))
    }

    pub(in crate::import) async fn digest(
        &self,
        root: &Path,
        range: &Range<u64>,
    ) -> Result<[u8; 16], CallError> {
        let add = |md5: Md5, chunk| std::future::ready(Ok(md5.chain_update(chunk)));
        let md5 = self.chunks(root, range)?.try_fold(Md5::new(), add).await;
        Ok(md5.map_err(|error| self.unreadable(&error))?.finalize().into())
    }

    fn chunks(
        &self,
        root: &Path,
        range: &Range<u64>,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + use<>, CallError> {
        let file = Arc::new(self.open(root).map_err(|error| self.unreadable(&error))?);
        let end = range.end;
        Ok(stream::try_unfold(range.start, move |start| {
            let file = file.clone();
            blocking(move || {
                let mut chunk = vec![0; CHUNK_BYTES.min(end - start) as usize];
                file.read_exact_at(&mut chunk, start)?;
                let next = start + chunk.len() as u64;
                Ok((next > start).then(|| (Bytes::from(chunk), next)))
            })
        }))
    }

    /// Opens the file. It must be inside the salvage's directory, so that a path in a report or a
    /// symbolic link cannot make the import upload another file.
    fn open(&self, root: &Path) -> io::Result<File> {
        let path = root.join(&self.path).canonicalize()?;
        if !path.starts_with(root) {
            return Err(io::Error::other("it is outside the salvage's directory"));
        }
        let status = path.metadata()?;
        if !status.is_file() || status.len() != self.size {
            return Err(io::Error::other(format!("it is not a file of {} bytes", self.size)));
        }
        File::open(path)
    }

    fn unreadable(&self, error: &io::Error) -> CallError {
        let path = &self.path;
        CallError::Invalid(format!("cannot read {path}: {error}; repeat `holdfastd salvage`"))
    }
}
