//! [`ModelClient`]: finds a model's files, and requests their directory until it is whole.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_cache_api::{DIRECTORY_FILES_MAX, DirectoryRequest, RequestedFile};
use holdfast_hub_format::FilePatterns;
use holdfast_macros::dyn_async;
use holdfast_remote::HttpClient;
use holdfast_types::{Backoff, seam::Clock};

use crate::{
    endpoint::CacheEndpoint,
    error::{AttemptError, ModelError, ModelErrorKind},
    hub,
    prefix::BucketAccess,
    source::{ModelCredentials, ModelSource},
};

/// The most retries after interruptions without progress between them, and the most after changes
/// of the model. Their pauses add up to more than a restart of the cache or of a node.
const RETRIES_MAX: u32 = 6;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));

/// One caller of one cache.
pub struct ModelClient {
    endpoint: CacheEndpoint,
    credentials: ModelCredentials,
    clock: Arc<dyn Clock>,
    reader_uid: Option<u32>,
}

/// How far the cache is.
#[derive(Clone, Copy, Debug)]
pub struct ModelProgress {
    /// The bytes that are on the disk.
    pub done_bytes: u64,
    /// The bytes of all files.
    pub total_bytes: u64,
}

/// A whole directory. The paths are absolute, as the cache sees them.
#[derive(Clone, Debug)]
pub struct ModelDirectory {
    /// The directory that has the files.
    pub path: PathBuf,
    /// The value for `HF_HUB_CACHE`; `None` for a prefix.
    pub hub_cache: Option<PathBuf>,
    /// `None` for a prefix.
    pub commit: Option<String>,
    /// The start of both paths.
    pub root: PathBuf,
    /// The directory's name in a hold. It is as secret as the path.
    pub id: String,
    /// Whether only the reader can enter by the path. That needs a file system with ACLs.
    pub is_private: bool,
}

#[dyn_async]
impl ModelClient {
    /// A client for directories that only root can enter by their paths.
    ///
    /// # Errors
    /// When `endpoint` is not `http(s)://HOST[:PORT]`.
    pub fn new(
        http: HttpClient,
        endpoint: &str,
        credentials: ModelCredentials,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ModelError> {
        let endpoint = CacheEndpoint::new(http, endpoint)?;
        Ok(Self { endpoint, credentials, clock, reader_uid: Some(0) })
    }

    /// Admits this user too, or with `None` everyone who knows the path.
    #[must_use]
    pub fn with_reader(self, reader_uid: Option<u32>) -> Self {
        Self { reader_uid, ..self }
    }

    /// Waits until the directory is whole. If the future is dropped, the cache continues to fetch.
    ///
    /// # Errors
    /// [`ModelError`] names the model, the problem and the next step.
    pub async fn directory(
        &self,
        source: &ModelSource,
        patterns: &FilePatterns,
        progress: &(dyn Fn(ModelProgress) + Send + Sync),
    ) -> Result<ModelDirectory, ModelError> {
        let most_bytes = AtomicU64::new(0);
        let report = |done_bytes: u64, total_bytes: u64| {
            most_bytes.fetch_max(done_bytes, Relaxed);
            progress(ModelProgress { done_bytes, total_bytes });
        };
        let mut interruptions = 0;
        let mut changes = 0;
        let error = loop {
            let before = most_bytes.load(Relaxed);
            let (error, count) = match self.attempt(source, patterns, &report).await {
                Ok(directory) => return Ok(directory),
                Err(AttemptError::Interrupted(error)) if self.endpoint.has_responded() => {
                    interruptions =
                        if most_bytes.load(Relaxed) > before { 1 } else { interruptions + 1 };
                    (error, interruptions)
                }
                Err(AttemptError::Final(error) | AttemptError::Interrupted(error)) => break error,
                Err(AttemptError::Changed(how)) => {
                    changes += 1;
                    let why = format!("it keeps changing ({how}); retry when its upload has ended");
                    (ModelErrorKind::Unavailable.because(why), changes)
                }
            };
            if count > RETRIES_MAX {
                break error;
            }
            tokio::time::sleep(BACKOFF.pause(count)).await;
        };
        Err(error.kind.because(format!("cannot get {source}: {error}")))
    }
}

impl ModelClient {
    async fn attempt(
        &self,
        source: &ModelSource,
        patterns: &FilePatterns,
        progress: &(dyn Fn(u64, u64) + Send + Sync),
    ) -> Result<ModelDirectory, AttemptError> {
        let Self { endpoint, credentials, clock, .. } = self;
        match source {
            ModelSource::Hub { repository, revision } => {
                let header = hub::authorization(credentials, clock.wall_micros() / 1_000_000)?;
                let mut request = hub::resolve(endpoint, header, repository, revision).await?;
                request.files.retain(|file| patterns.selects(&file.path));
                check_files(&request.files, patterns)?;
                self.request(source, request, progress).await
            }
            ModelSource::Prefix { bucket, prefix } => {
                let access = BucketAccess::new(endpoint, credentials, &**clock, bucket)?;
                let listed = access.list(prefix, patterns).await?;
                check_files(&listed, patterns)?;
                let mut request = DirectoryRequest { files: listed.clone(), ..Default::default() };
                for file in &mut request.files {
                    file.target = access.presign(&format!("{prefix}{}", file.path), &[]);
                }
                let directory = self.request(source, request, progress).await?;
                // The cache has checked only the listed objects, and a listing of several pages is
                // not of one moment.
                let current = access.list(prefix, patterns).await?;
                if current.iter().map(version).eq(listed.iter().map(version)) {
                    return Ok(directory);
                }
                Err(AttemptError::Changed("objects were written or deleted meanwhile".to_owned()))
            }
        }
    }

    async fn request(
        &self,
        source: &ModelSource,
        mut request: DirectoryRequest,
        progress: &(dyn Fn(u64, u64) + Send + Sync),
    ) -> Result<ModelDirectory, AttemptError> {
        request.model = source.to_string();
        request.reader_uid = self.reader_uid;
        let ready = self.endpoint.request_directory(&request, progress).await?;
        Ok(ModelDirectory {
            path: ready.path.into(),
            hub_cache: ready.hub_cache.map(PathBuf::from),
            commit: request.hub.map(|hub| hub.commit),
            root: ready.root.into(),
            id: ready.id,
            is_private: ready.is_private,
        })
    }
}

fn version(file: &RequestedFile) -> (&str, u64, Option<&str>) {
    (&file.path, file.size, file.etag.as_deref())
}

/// Refuses too many selected files, none, and a misspelled pattern.
fn check_files(files: &[RequestedFile], patterns: &FilePatterns) -> Result<(), ModelError> {
    if files.len() > DIRECTORY_FILES_MAX {
        let why = format!("it has more than {DIRECTORY_FILES_MAX} files; include only some");
        return Err(ModelErrorKind::Invalid.because(why));
    }
    let used = patterns.check_used(&files.iter().map(|file| &file.path));
    used.map_err(|why| ModelErrorKind::Invalid.because(why))?;
    if files.is_empty() {
        return Err(ModelErrorKind::NotFound.because(format!(
            "it has no files{}; check the name, and for one object, name its directory and \
             include it",
            if patterns.is_empty() { "" } else { " that the patterns select" }
        )));
    }
    Ok(())
}
