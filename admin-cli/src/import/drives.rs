//! Uses the drives of a stopped MinIO as the source. `holdfast_minio_drives` does blocking I/O, so
//! bodies and listings are read on other threads.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use holdfast_minio_drives::{
    MinioBody, MinioBucketSettings, MinioDrives, MinioError, MinioKey, MinioKeyWalk, MinioVersion,
};
use holdfast_placement::notation::expand;
use holdfast_remote::{
    StreamFailure, StreamedBody,
    s3::{CallBody, CallError, ListedPage, PageMarker},
};
use holdfast_sigv4::sent::utf8;
use http_body_util::StreamBody;
use hyper::body::Frame;
use md5::{Digest as _, Md5};

use super::details::{SourceDetails, parse_tags};
use crate::client::ClientError;

/// The scheme of the source URL that a bucket records for an import from drives. MinIO's deployment
/// ID follows it.
pub(super) const DRIVES_SCHEME: &str = "drives:";

/// A page ends after the key that brings it to this many versions.
const PAGE_VERSIONS: usize = 500;

/// Opens the directories of `--drives`.
pub(super) fn open_drives(patterns: &[String]) -> Result<MinioDrives, ClientError> {
    let mut paths = Vec::new();
    for pattern in patterns {
        if pattern.contains("://") {
            let message = "--drives takes directories of this machine, not URLs";
            return Err(ClientError::InvalidArguments(message.to_owned()));
        }
        let expanded =
            expand(pattern).map_err(|error| ClientError::InvalidArguments(error.to_string()))?;
        paths.extend(expanded.into_iter().map(PathBuf::from));
    }
    Ok(MinioDrives::open(&paths).map_err(unreadable)?)
}

pub(super) fn unreadable(error: MinioError) -> CallError {
    CallError::Invalid(error.to_string())
}

/// Truncates a time to milliseconds, as MinIO's listings do. An import from the drives and one from
/// the running server must find the same times.
pub(super) const fn listed_micros(nanos: u64) -> u64 {
    nanos / 1_000_000 * 1_000
}

pub(super) struct BucketOnDrives {
    drives: MinioDrives,
    name: String,
    pub(super) settings: MinioBucketSettings,
    /// The listings in progress, by the marker of their next page.
    walks: RefCell<BTreeMap<PageMarker, MinioKeyWalk>>,
    page_count: Cell<u64>,
}

impl BucketOnDrives {
    pub(super) fn open(drives: &MinioDrives, name: &str) -> Result<Self, CallError> {
        Ok(Self {
            drives: drives.clone(),
            name: name.to_owned(),
            settings: drives.bucket_settings(name).map_err(unreadable)?,
            walks: RefCell::default(),
            page_count: Cell::new(0),
        })
    }

    pub(super) async fn page(&self, prefix: &str, marker: &PageMarker) -> ListedPage<MinioKey> {
        let walk = self.walks.borrow_mut().remove(marker);
        let mut walk = walk.unwrap_or_else(|| MinioKeyWalk::new(&self.drives, &self.name, prefix));
        let (keys, rest) = blocking(move || {
            let mut keys = Vec::new();
            let mut count = 0;
            while count < PAGE_VERSIONS {
                let Some(key) = walk.next() else { return (keys, None) };
                count += key.versions.len() + key.problems.len();
                keys.push(key);
            }
            (keys, Some(walk))
        })
        .await;
        let Some(walk) = rest else { return (keys, None) };
        let next = (self.page_count.replace(self.page_count.get() + 1).to_string(), String::new());
        self.walks.borrow_mut().insert(next.clone(), walk);
        (keys, Some(next))
    }

    /// Reads the versions of one key. Errors of kind `MinioError::Leftover` are ignored, because
    /// the pass over the listing reports them.
    pub(super) fn key(&self, key: &str) -> Result<MinioKey, CallError> {
        let mut found = self.drives.key(&self.name, key);
        let mut errors = std::mem::take(&mut found.problems).into_iter().map(|(_, error)| error);
        match errors.find(|error| !matches!(error, MinioError::Leftover(_))) {
            Some(error) => Err(unreadable(error)),
            None => Ok(found),
        }
    }
}

#[derive(Debug)]
pub(super) struct VersionOnDrives {
    pub(super) stored: MinioVersion,
    /// The first error in reading the body. A failed body looks like a network error, so the
    /// request is retried. The retry then fails at once with this error.
    failure: Arc<OnceLock<MinioError>>,
}

impl VersionOnDrives {
    pub(super) fn new(stored: MinioVersion) -> Self {
        Self { stored, failure: Arc::default() }
    }

    /// The value of a metadata entry; empty if there is none.
    pub(super) fn text(&self, name: &str) -> String {
        self.stored.metadata.get(name).map(|value| utf8(value).into_owned()).unwrap_or_default()
    }

    pub(super) fn details(&self) -> SourceDetails {
        let pairs = self.stored.metadata.keys().map(|name| (name.as_str(), self.text(name)));
        let mut found = SourceDetails::of_pairs(pairs);
        found.details.tags = parse_tags(&self.text("X-Amz-Tagging"));
        found
    }

    pub(super) fn body(&self, range: &Range<u64>) -> Result<CallBody, CallError> {
        if let Some(error) = self.failure.get() {
            return Err(unreadable(error.clone()));
        }
        let failure = self.failure.clone();
        let frames = self
            .chunks(range)
            .map_ok(Frame::data)
            .map_err(move |error| StreamFailure::from(failure.get_or_init(|| error).clone()));
        Ok(CallBody::Streamed(StreamedBody::new(StreamBody::new(frames)), range.end - range.start))
    }

    pub(super) async fn digest(&self, range: &Range<u64>) -> Result<[u8; 16], CallError> {
        digest_body(self.stored.read(range.clone())).await
    }

    fn chunks(&self, range: &Range<u64>) -> impl Stream<Item = Result<Bytes, MinioError>> + use<> {
        stream::unfold(self.stored.read(range.clone()), |mut body| {
            blocking(move || body.next().map(|chunk| (chunk.map(Bytes::from), body)))
        })
    }
}

pub(super) async fn digest_body(body: MinioBody) -> Result<[u8; 16], CallError> {
    blocking(move || {
        let mut md5 = Md5::new();
        for chunk in body {
            md5.update(chunk.map_err(unreadable)?);
        }
        Ok(md5.finalize().into())
    })
    .await
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    holdfast_blocking::spawn(work).await.expect("reading the drives does not panic")
}
