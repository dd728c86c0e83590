//! `api/zip`: objects and directories as one zip file, streamed as they are read.
//!
//! The response has begun before most objects are known. An object that cannot be opened is
//! therefore named in a file at the end of the archive. If reading an object fails halfway, the
//! connection is cut, and the browser reports a failed download.

use std::{io, sync::Arc, time::UNIX_EPOCH};

use bytes::Bytes;
use holdfast_remote::s3::{CallError, ListedPage, ListingCursor, PageMarker, PagedLister};
use holdfast_types::limits::KEY_BYTES_MAX;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use crate::{
    client::{StoreRequest, UserClient},
    message::{
        ConsoleBody, ConsoleBodyError, ConsoleError, ConsoleResult, FormValues, attachment,
        url_decode, xml_text, xml_texts,
    },
    objects::object_path,
    zip::ZipEncoder,
};

/// The most memory for a zip file's central directory, which stays in memory until the archive
/// ends. This is enough for about 300,000 names.
const DIRECTORY_BYTES_MAX: usize = 160 << 20;

/// Only one download at a time may have a central directory larger than this. Other downloads that
/// exceed this size pause until that download ends.
const SMALL_DIRECTORY_BYTES: usize = 32 << 20;
static LARGE_DIRECTORIES: Semaphore = Semaphore::const_new(1);

/// After this many bytes of error messages, the archive ends.
const ERROR_BYTES_MAX: usize = 1 << 20;

const ERRORS_FILE: &str = "MISSING-FILES.txt";

/// The download cannot continue: the browser left, or an object failed halfway.
struct DownloadAborted(String);

impl From<io::Error> for DownloadAborted {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// Responds to a form with `bucket`, the `prefix` to remove from names, and one `name` for each
/// object or directory, relative to that prefix.
pub(crate) fn download(client: UserClient, form: &FormValues) -> ConsoleResult {
    let (bucket, prefix) = read_location(form)?;
    let names = form.0.iter().filter(|(field, _)| field == "name");
    let names: Vec<String> = names.map(|(_, name)| url_decode(name)).collect();
    let title = prefix.rsplit('/').find(|segment| !segment.is_empty()).unwrap_or(&bucket);
    let disposition = attachment(&format!("{title}.zip"));

    let (sender, mut receiver) = mpsc::channel(2);
    let zip = ZipEncoder::new();
    let failures = sender.clone();
    let client = Arc::new(client);
    let writer = ArchiveWriter {
        client,
        bucket,
        prefix,
        zip,
        errors: String::new(),
        sender,
        large_permit: None,
    };
    tokio::spawn(async move {
        if let Err(DownloadAborted(why)) = writer.write(names).await {
            // This fails if the browser has left.
            let _ = failures.send(Err(why)).await;
        }
    });
    let frames = futures::stream::poll_fn(move |context| {
        let to_frame =
            |piece: Result<Bytes, String>| piece.map(Frame::data).map_err(ConsoleBodyError::from);
        receiver.poll_recv(context).map(|piece| piece.map(to_frame))
    });
    let mut response = Response::new(ConsoleBody::new(StreamBody::new(frames)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/zip"));
    headers.insert(header::CONTENT_DISPOSITION, disposition);
    Ok(response)
}

/// The form's bucket and prefix. Both are copied for every name, so their length is limited.
fn read_location(form: &FormValues) -> ConsoleResult<(String, String)> {
    let bucket = form.require("bucket")?.to_owned();
    object_path(&bucket, "")?;
    // Forms rewrite line breaks, so pages URL-encode keys once more.
    let prefix = url_decode(form.get("prefix").unwrap_or_default());
    if bucket.len().max(prefix.len()) > KEY_BYTES_MAX {
        let message = format!("the bucket and the prefix must not exceed {KEY_BYTES_MAX} bytes");
        return Err(ConsoleError::invalid(message));
    }
    Ok((bucket, prefix))
}

struct DirectoryLister {
    client: Arc<UserClient>,
    bucket: String,
}

impl PagedLister for DirectoryLister {
    type Row = String;

    fn name(key: &String) -> (&str, &str) {
        (key, "")
    }

    async fn list(
        &self,
        prefix: &str,
        (token, _): PageMarker,
    ) -> Result<ListedPage<String>, CallError> {
        let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
        query.extend((!token.is_empty()).then_some(("continuation-token", token.as_str())));
        let request = StoreRequest::new(Method::GET, &format!("/{}", self.bucket), &query);
        let xml = self.client.fetch(request, Bytes::new()).await?;
        let keys = xml_texts(&xml, "Key").iter().map(|key| url_decode(key)).collect();
        let next = (xml_text(&xml, "NextContinuationToken"), String::new());
        Ok((keys, (xml_text(&xml, "IsTruncated") == "true").then_some(next)))
    }
}

struct ArchiveWriter {
    client: Arc<UserClient>,
    bucket: String,
    prefix: String,
    zip: ZipEncoder,
    errors: String,
    sender: mpsc::Sender<Result<Bytes, String>>,
    large_permit: Option<SemaphorePermit<'static>>,
}

impl ArchiveWriter {
    async fn write(mut self, names: Vec<String>) -> Result<(), DownloadAborted> {
        for name in names {
            let key = self.prefix.clone() + &name;
            if key.is_empty() || key.ends_with('/') {
                self.add_directory(&key).await?;
            } else {
                self.add_object(&key).await?;
            }
        }
        if self.is_full() {
            self.errors.push_str("The archive is incomplete: it has too many files or errors. ");
            self.errors.push_str("Download fewer directories at a time, or use an S3 client.\n");
        }
        if !self.errors.is_empty() {
            let now = self.client.config.now_seconds();
            let header = self.zip.begin(ERRORS_FILE, self.errors.len() as u64, now)?;
            let text = self.zip.append(self.errors.as_bytes())?;
            self.send([header, text].concat().into()).await?;
        }
        let end = self.zip.finish()?;
        self.sender.send(Ok(end)).await.map_err(|_| browser_left())
    }

    async fn add_directory(&mut self, prefix: &str) -> Result<(), DownloadAborted> {
        let lister = DirectoryLister { client: self.client.clone(), bucket: self.bucket.clone() };
        let mut listing = ListingCursor::new(lister, prefix);
        while !self.is_full() {
            match listing.next_row().await {
                Ok(Some(key)) => self.add_object(&key).await?,
                Ok(None) => break,
                Err(error) => return self.skip(prefix, &error.into()),
            }
        }
        Ok(())
    }

    async fn add_object(&mut self, key: &str) -> Result<(), DownloadAborted> {
        let name = key.strip_prefix(&self.prefix).unwrap_or(key);
        if name.is_empty() || self.is_full() {
            return Ok(());
        }
        if self.large_permit.is_none() && self.zip.directory_bytes() > SMALL_DIRECTORY_BYTES {
            self.large_permit = tokio::select! {
                permit = LARGE_DIRECTORIES.acquire() => permit.ok(),
                () = self.sender.closed() => return Err(browser_left()),
            };
        }
        let opened = match object_path(&self.bucket, key) {
            Ok(path) => {
                self.client.send(StoreRequest::new(Method::GET, &path, &[]), Bytes::new()).await
            }
            Err(error) => Err(error),
        };
        let (stored, mut body) = match opened {
            Ok(response) => response.into_parts(),
            Err(error) => return self.skip(key, &error),
        };
        let (size, modified) = size_and_time(&stored.headers)
            .ok_or_else(|| DownloadAborted("an object has no size or date".to_owned()))?;
        let header = self.zip.begin(name, size, modified)?;
        self.send(header).await?;
        loop {
            let piece = match body.frame().await {
                Some(Ok(frame)) => self.zip.append(&frame.into_data().unwrap_or_default())?,
                Some(Err(error)) => return Err(DownloadAborted(error.to_string())),
                None => return Ok(()),
            };
            self.send(piece).await?;
        }
    }

    /// Records a key that is left out.
    fn skip(&mut self, key: &str, error: &ConsoleError) -> Result<(), DownloadAborted> {
        if self.sender.is_closed() {
            return Err(browser_left());
        }
        self.errors.push_str(&format!("{key:?}: {}: {}\n", error.code, error.message));
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.zip.directory_bytes() > DIRECTORY_BYTES_MAX || self.errors.len() > ERROR_BYTES_MAX
    }

    async fn send(&self, piece: Bytes) -> Result<(), DownloadAborted> {
        self.sender.send(Ok(piece)).await.map_err(|_| browser_left())
    }
}

fn browser_left() -> DownloadAborted {
    DownloadAborted("the browser closed the connection".to_owned())
}

/// An object's size, and its modification time in seconds since 1970.
fn size_and_time(headers: &HeaderMap) -> Option<(u64, u64)> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let modified = httpdate::parse_http_date(text("last-modified")?).ok()?;
    let size = text("content-length")?.parse().ok()?;
    Some((size, modified.duration_since(UNIX_EPOCH).ok()?.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A form with a huge prefix and many names once needed their product in memory.
    #[test]
    fn overlong_bucket_or_prefix_is_refused() {
        let is_valid = |form: String| read_location(&FormValues::parse(&form)).is_ok();
        let longest = "a".repeat(KEY_BYTES_MAX);
        assert!(is_valid(format!("bucket=docs&prefix={longest}")));
        assert!(!is_valid(format!("bucket=docs&prefix={longest}a")));
        assert!(!is_valid(format!("bucket={longest}a")));
    }
}
