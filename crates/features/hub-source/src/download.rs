//! The bytes of another hub's file. They are always requested as ranges, because huggingface.co's
//! CDN refuses other requests for very large files.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, stream, stream::BoxStream};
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
    requests::{UpstreamError, header_text},
    revision::UpstreamCommit,
};

/// The most ranges of one file that are downloaded at a time.
const RANGES_AT_ONCE: usize = 4;

/// The size of a range, which is held in memory.
pub const RANGE_BYTES: u64 = 8 << 20;

/// One file, and what its requests have shown about the hub.
pub struct UpstreamFile {
    source: UpstreamCommit,
    path: String,
    size: u64,
    /// The URL that the hub has redirected to. Later ranges are requested there directly, because
    /// only requests to the hub count against its rate limit.
    location: Mutex<Option<Url>>,
    has_ranges: OnceLock<bool>,
    /// The unread rest of a response that contains the whole file. The next range is read from it.
    parked: Mutex<Option<OpenBody>>,
}

struct OpenBody {
    body: Incoming,
    /// Received, but not used yet.
    pending: Bytes,
    /// The place of `pending` in the file.
    offset: u64,
    /// Whether the server has ignored `Range`.
    is_whole: bool,
}

/// A download that continues where a broken connection left it.
struct ResumedDownload {
    file: Arc<UpstreamFile>,
    open: Option<OpenBody>,
    left: Range<u64>,
}

/// Returns the chunks of one range as they arrive, while the next ranges are downloaded.
struct ParallelDownload {
    file: Arc<UpstreamFile>,
    unrequested: Range<u64>,
    ranges: VecDeque<mpsc::UnboundedReceiver<Result<Bytes, UpstreamError>>>,
    tasks: JoinSet<()>,
}

impl UpstreamCommit {
    /// The file with this path and listed size. Nothing is requested yet.
    #[must_use]
    pub fn file(&self, path: &str, size: u64) -> Arc<UpstreamFile> {
        Arc::new(UpstreamFile {
            source: self.clone(),
            path: path.to_owned(),
            size,
            location: Mutex::default(),
            has_ranges: OnceLock::new(),
            parked: Mutex::default(),
        })
    }
}

impl ContentSource for UpstreamCommit {
    fn read<'a>(&'a self, path: &'a str, size: u64) -> ContentStream<'a> {
        let download = ParallelDownload {
            file: self.file(path, size),
            unrequested: 0..size,
            ranges: VecDeque::new(),
            tasks: JoinSet::new(),
        };
        stream::unfold(download, ParallelDownload::next_chunk).boxed()
    }
}

impl UpstreamFile {
    /// Streams exactly the bytes of `range`.
    #[must_use]
    pub fn read(
        self: &Arc<Self>,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, UpstreamError>> {
        let download = ResumedDownload { file: self.clone(), open: None, left: range };
        let chunks = stream::try_unfold(download, |mut download| async move {
            Ok(download.next_chunk().await?.map(|chunk| (chunk, download)))
        });
        chunks.boxed()
    }

    /// Whether the hub serves ranges; `None` before its first response. If it does not, ranges
    /// should be read in order, because they then share one response.
    #[must_use]
    pub fn has_ranges(&self) -> Option<bool> {
        self.has_ranges.get().copied()
    }

    /// The number of ranges that may be read at a time now.
    #[must_use]
    pub fn ranges_at_once(&self) -> usize {
        if self.has_ranges() == Some(true) { RANGES_AT_ONCE } else { 1 }
    }

    async fn open(&self, range: &Range<u64>) -> Result<OpenBody, UpstreamError> {
        if let Some(parked) = self.parked.lock().take_if(|it| it.offset <= range.start) {
            return Ok(parked);
        }
        let response = self.get(&format!("bytes={}-{}", range.start, range.end - 1)).await?;
        self.check(&response, range.start)?;
        let is_whole = response.status != StatusCode::PARTIAL_CONTENT;
        self.has_ranges.get_or_init(|| !is_whole);
        let offset = if is_whole { 0 } else { range.start };
        Ok(OpenBody { body: response.body, pending: Bytes::new(), offset, is_whole })
    }

    /// Refuses a response with an unexpected range or length, such as a proxy's error page. The
    /// file's hash would show the error too late, because a node passes the bytes to clients as
    /// they arrive.
    fn check(&self, response: &HttpResponse, offset: u64) -> Result<(), CallError> {
        let size = self.size;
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
            "upstream sent {sent} for offset {offset} of {}, whose size is {size} bytes; check {} \
             and the proxy",
            self.path, self.source.hub.url_setting
        )))
    }

    async fn get(&self, range: &str) -> Result<HttpResponse, UpstreamError> {
        let UpstreamCommit { hub, repository, commit } = &self.source;
        let location = self.location.lock().clone();
        // A signed URL expires, and then the hub is asked for a new one.
        if let Some(location) = location
            && let Ok((response, _)) = Box::pin(hub.follow(&location, Some(range))).await
            && response.status.is_success()
        {
            return Ok(response);
        }
        let path = format!("{}/resolve/{commit}/{}", repository.url_path(), self.path);
        let url = hub.url(&escape_path(&path));
        let is_first = !hub.is_patient && self.has_ranges().is_none();
        let (response, location) = hub.get(&url, Some(range), is_first).await?;
        *self.location.lock() = (location != url).then_some(location);
        Ok(response)
    }
}

impl ResumedDownload {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, UpstreamError> {
        let Self { file, left, .. } = self;
        let hub = &file.source.hub;
        let mut failures = 0;
        while left.start < left.end {
            let mut open = match self.open.take() {
                Some(open) => open,
                None => file.open(left).await?,
            };
            if open.pending.is_empty() {
                let reading =
                    async { open.body.frame().await.transpose().map_err(|it| it.to_string()) };
                match within(hub.idle_max, reading).await {
                    Ok(Some(frame)) => open.pending = frame.into_data().unwrap_or_default(),
                    broken => {
                        let why = broken.err();
                        let why = why.unwrap_or_else(|| "it is shorter than listed".into());
                        let problem = format!("cannot download {}: {why}", file.path);
                        hub.pause(&mut failures, CallError::Invalid(problem).into(), None).await?;
                        continue;
                    }
                }
            }
            let skipped = (left.start - open.offset).min(open.pending.len() as u64);
            open.pending.advance(skipped as usize);
            let length = (left.end - left.start).min(open.pending.len() as u64);
            let chunk = open.pending.split_to(length as usize);
            open.offset += skipped + length;
            left.start += length;
            if left.start == left.end && open.is_whole {
                *file.parked.lock() = Some(open);
            } else {
                self.open = Some(open);
            }
            if length > 0 {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }
}

impl ParallelDownload {
    fn start(&mut self, range: Range<u64>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.ranges.push_back(receiver);
        while self.tasks.try_join_next().is_some() {}
        let mut chunks = self.file.read(range);
        self.tasks.spawn(async move {
            while let Some(chunk) = chunks.next().await
                && sender.send(chunk).is_ok()
            {}
        });
    }

    async fn next_chunk(mut self) -> Option<(Result<Bytes, CallError>, Self)> {
        loop {
            while self.ranges.len() < self.file.ranges_at_once() && !self.unrequested.is_empty() {
                let start = self.unrequested.start;
                let end = self.unrequested.end.min(start + RANGE_BYTES);
                self.unrequested.start = end;
                self.start(start..end);
            }
            if let Some(chunk) = self.ranges.front_mut()?.recv().await {
                return Some((chunk.map_err(CallError::from), self));
            }
            self.ranges.pop_front();
        }
    }
}
