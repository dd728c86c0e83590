//! The bytes of another hub's file.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_remote::{HttpResponse, s3::CallError, within};
use holdfast_sigv4::sign::escape_path;
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::{sync::mpsc, task::JoinSet};
use url::Url;

use crate::{
    content::{ContentSource, ContentStream},
    requests::header_text,
    revision::UpstreamCommit,
};

/// A parallel download holds at most this many ranges of this size in memory.
const RANGES_AT_ONCE: usize = 4;
const RANGE_BYTES: u64 = 8 << 20;

struct UpstreamFile {
    source: UpstreamCommit,
    path: String,
    /// The listed size, if responses must agree with it.
    size: Option<u64>,
    /// Where the hub has redirected to. Only requests to the hub count against its rate limit.
    location: Mutex<Option<Url>>,
}

/// A download that continues where a broken connection left it.
struct ResumedDownload {
    file: Arc<UpstreamFile>,
    body: Option<Incoming>,
    offset: u64,
    /// `None` reads to the end of the response.
    end: Option<u64>,
    /// The start of `body` that is not wanted, if the server has ignored `Range`.
    repeated_bytes: u64,
}

/// Returns the chunks of one range as they arrive, while the next ranges are downloaded.
struct ParallelDownload {
    file: Arc<UpstreamFile>,
    unrequested: Range<u64>,
    ranges: VecDeque<mpsc::UnboundedReceiver<Result<Bytes, CallError>>>,
    tasks: JoinSet<()>,
}

impl UpstreamCommit {
    /// Exactly these bytes of a file, over several connections if the hub supports ranges.
    #[must_use]
    pub fn read_range(&self, path: &str, size: u64, range: Range<u64>) -> ContentStream<'static> {
        let file = self.file(path, Some(size));
        let opening = async move {
            let first_end = range.end.min(range.start + RANGE_BYTES);
            let mut first = ResumedDownload::new(file.clone(), range.start, Some(first_end));
            if first_end == range.end || !first.open().await? {
                first.end = Some(range.end);
                return Ok(first.into_stream());
            }
            let mut all = ParallelDownload {
                file,
                unrequested: first_end..range.end,
                ranges: VecDeque::new(),
                tasks: JoinSet::new(),
            };
            all.start(first);
            Ok::<_, CallError>(stream::unfold(all, ParallelDownload::next_chunk).boxed())
        };
        futures::TryFutureExt::try_flatten_stream(opening).boxed()
    }

    fn file(&self, path: &str, size: Option<u64>) -> Arc<UpstreamFile> {
        let location = Mutex::default();
        Arc::new(UpstreamFile { source: self.clone(), path: path.to_owned(), size, location })
    }
}

impl ContentSource for UpstreamCommit {
    fn read<'a>(&'a self, path: &'a str) -> ContentStream<'a> {
        ResumedDownload::new(self.file(path, None), 0, None).into_stream()
    }
}

impl UpstreamFile {
    /// No hash covers a range that is passed on, so a proxy's page or another range is refused.
    fn check(&self, response: &HttpResponse, offset: u64) -> Result<(), CallError> {
        let Some(size) = self.size else { return Ok(()) };
        let sent = if response.status == StatusCode::PARTIAL_CONTENT {
            let range = header_text(&response.headers, "content-range");
            let fits = range.is_empty() || range.starts_with(&format!("bytes {offset}-"));
            (!fits).then(|| range.to_owned())
        } else {
            let length = header_text(&response.headers, "content-length").parse::<u64>().ok();
            length.filter(|length| *length != size).map(|length| format!("{length} bytes"))
        };
        let Some(sent) = sent else { return Ok(()) };
        Err(CallError::Invalid(format!(
            "upstream sent {sent} for offset {offset} of {}, which has {size} bytes; check {} and \
             the proxy",
            self.path, self.source.hub.url_setting
        )))
    }

    async fn get(&self, range: Option<&str>) -> Result<HttpResponse, CallError> {
        let UpstreamCommit { hub, repository, commit } = &self.source;
        let location = self.location.lock().clone();
        // A signed URL expires, and then the hub is asked for a new one.
        if let Some(location) = location
            && let Ok((response, _)) = Box::pin(hub.follow(&location, range)).await
            && response.status.is_success()
        {
            return Ok(response);
        }
        let path = format!("{}/resolve/{commit}/{}", repository.url_path(), self.path);
        let url = hub.url(&escape_path(&path));
        let (response, location) = hub.get(&url, range, false).await?;
        *self.location.lock() = (location != url).then_some(location);
        Ok(response)
    }
}

impl ResumedDownload {
    const fn new(file: Arc<UpstreamFile>, offset: u64, end: Option<u64>) -> Self {
        Self { file, body: None, offset, end, repeated_bytes: 0 }
    }

    fn into_stream(self) -> ContentStream<'static> {
        let chunks = stream::try_unfold(self, |mut download| async move {
            Ok(download.next_chunk().await?.map(|chunk| (chunk, download)))
        });
        chunks.boxed()
    }

    /// Returns whether the server has honored a range.
    async fn open(&mut self) -> Result<bool, CallError> {
        let range = match self.end {
            Some(end) => Some(format!("bytes={}-{}", self.offset, end - 1)),
            None => (self.offset > 0).then(|| format!("bytes={}-", self.offset)),
        };
        let response = self.file.get(range.as_deref()).await?;
        self.file.check(&response, self.offset)?;
        let is_range = response.status == StatusCode::PARTIAL_CONTENT;
        self.repeated_bytes = if is_range { 0 } else { self.offset };
        self.body = Some(response.body);
        Ok(is_range)
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, CallError> {
        let file = self.file.clone();
        let hub = &file.source.hub;
        let mut failures = 0;
        while self.end != Some(self.offset) {
            let Some(body) = &mut self.body else {
                self.open().await?;
                continue;
            };
            let reading = async { body.frame().await.transpose().map_err(|it| it.to_string()) };
            let mut chunk = match within(hub.idle_max, reading).await {
                Ok(Some(frame)) => frame.into_data().unwrap_or_default(),
                Ok(None) if self.end.is_none() => break,
                broken => {
                    self.body = None;
                    let why = broken.err().unwrap_or_else(|| "it is shorter than listed".into());
                    let problem = format!("cannot download {}: {why}", file.path);
                    hub.pause(&mut failures, problem, None).await?;
                    continue;
                }
            };
            let repeated = self.repeated_bytes.min(chunk.len() as u64);
            self.repeated_bytes -= repeated;
            let mut new = chunk.split_off(repeated as usize);
            new.truncate(self.end.map_or(usize::MAX, |end| (end - self.offset) as usize));
            if !new.is_empty() {
                self.offset += new.len() as u64;
                return Ok(Some(new));
            }
        }
        Ok(None)
    }
}

impl ParallelDownload {
    fn start(&mut self, download: ResumedDownload) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.ranges.push_back(receiver);
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(async move {
            let mut chunks = download.into_stream();
            while let Some(chunk) = chunks.next().await
                && sender.send(chunk).is_ok()
            {}
        });
    }

    async fn next_chunk(mut self) -> Option<(Result<Bytes, CallError>, Self)> {
        loop {
            while self.ranges.len() < RANGES_AT_ONCE && !self.unrequested.is_empty() {
                let start = self.unrequested.start;
                let end = self.unrequested.end.min(start + RANGE_BYTES);
                self.unrequested.start = end;
                self.start(ResumedDownload::new(self.file.clone(), start, Some(end)));
            }
            if let Some(chunk) = self.ranges.front_mut()?.recv().await {
                return Some((chunk, self));
            }
            self.ranges.pop_front();
        }
    }
}
