//! A small S3 client: one HTTP/1.1 connection at a time, signed requests, path-style addresses.
//!
//! Small on purpose: on a machine that it shares with the servers, what the client costs is missing
//! from the measurement. It never repeats a request: an error is a result.

use std::{
    collections::VecDeque,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context as Poller, Poll},
    time::Duration,
};

use anyhow::Context as _;
use base64::Engine as _;
use bytes::Bytes;
use holdfast_fabric::Connection;
use holdfast_tls::{peer::explain, roots::server_name};
use http::{Method, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::{
    content::Window,
    sign::{
        self, ChunkSigner, Credentials, SIGNED_CHUNKS, UNSIGNED_PAYLOAD, canonical_query,
        escape_path,
    },
};
use crate::machines::ClientHost;

pub use super::failure::OpError;

/// Keys of a page at most (S3: ListObjectsV2, DeleteObjects).
pub const PAGE_KEYS_MAX: u16 = 1_000;

/// A request that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// From so many bytes on bodies are signed chunk by chunk, as SDKs do that need not read them twice.
const CHUNKED_BYTES: u64 = 1 << 20;

/// The body of a request.
#[derive(Clone, Debug)]
pub enum Payload {
    /// Bytes in memory.
    Whole(Option<Bytes>),
    /// An object's content.
    Object(Window),
    /// The same in signed chunks; `None` behind the last.
    Signed(Window, Option<ChunkSigner>),
}

impl Payload {
    /// No body.
    pub const EMPTY: Self = Self::Whole(None);

    fn next_piece(&mut self) -> Option<Bytes> {
        match self {
            Self::Whole(bytes) => bytes.take(),
            Self::Object(window) => window.next_piece(),
            Self::Signed(window, signer) => {
                let piece = window.next_piece().unwrap_or_default();
                let framed = signer.as_mut()?.frame(&piece);
                signer.take_if(|_| piece.is_empty());
                Some(framed.into())
            }
        }
    }

    fn len(&self) -> u64 {
        match self {
            Self::Whole(bytes) => bytes.as_ref().map_or(0, |bytes| bytes.len() as u64),
            Self::Object(window) | Self::Signed(window, None) => window.left(),
            Self::Signed(window, Some(_)) => {
                window.pieces().map(ChunkSigner::framed_len).sum::<u64>()
                    + ChunkSigner::framed_len(0)
            }
        }
    }

    fn sha256(&self) -> String {
        let (mut pieces, mut hash) = (self.clone(), Sha256::new());
        while let Some(piece) = pieces.next_piece() {
            hash.update(&piece);
        }
        hex::encode(hash.finalize())
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Poller<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(self.next_piece().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.len() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len())
    }
}

/// Where and as whom a client speaks.
#[derive(Clone)]
pub struct Target {
    /// `host:port`.
    pub authority: String,
    /// How to speak TLS with it; `None`: in the clear.
    pub tls: Option<TlsConnector>,
    /// The bucket.
    pub bucket: String,
    /// Who signs.
    pub credentials: Arc<Credentials>,
    /// Whether object bodies are hashed and signed.
    pub sign_payload: bool,
    /// The network and the clock.
    pub host: ClientHost,
}

/// A page of a list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys in the order they came.
    pub keys: Vec<String>,
    /// Where the next page begins, when there is one.
    pub next: Option<String>,
}

/// A client.
pub struct Client {
    target: Target,
    connection: Option<http1::SendRequest<Payload>>,
}

impl Client {
    /// A client that is not connected yet.
    pub const fn new(target: Target) -> Self {
        Self { target, connection: None }
    }

    /// S3: CreateBucket; a bucket that is there is ours.
    pub async fn create_bucket(&mut self) -> Result<(), OpError> {
        let done = self.whole(Method::PUT, "", &[], &[], Payload::EMPTY).await;
        match done {
            Err(OpError::Status { status: StatusCode::CONFLICT, .. }) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// S3: PutBucketEncryption with SSE-S3.
    pub(super) async fn encrypt_bucket(&mut self) -> Result<(), OpError> {
        let xml = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                   <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                   </ServerSideEncryptionConfiguration>";
        self.configure("encryption", xml.to_owned()).await
    }

    /// S3: PutBucketVersioning.
    pub(crate) async fn set_versioning(&mut self, status: &str) -> Result<(), OpError> {
        let xml =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.configure("versioning", xml).await
    }

    pub(crate) async fn configure(&mut self, setting: &str, xml: String) -> Result<(), OpError> {
        let digest = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(&xml));
        let headers = [("x-amz-checksum-sha256", digest)];
        let payload = Payload::Whole(Some(xml.into()));
        self.whole(Method::PUT, "", &[(setting, "")], &headers, payload).await.map(drop)
    }

    /// S3: PutObject.
    pub async fn put(&mut self, key: &str, content: Window) -> Result<(), OpError> {
        self.whole(Method::PUT, key, &[], &[], Payload::Object(content)).await.map(drop)
    }

    /// S3: GetObject; every byte is compared with `content`.
    pub async fn get(&mut self, key: &str, content: Window) -> Result<(), OpError> {
        self.download(key, &[], content).await
    }

    /// S3: GetObject of a range, which must not be empty. `content` is the whole object.
    pub(super) async fn get_range(
        &mut self,
        key: &str,
        content: Window,
        range: Range<u64>,
    ) -> Result<(), OpError> {
        let headers = [("range", format!("bytes={}-{}", range.start, range.end - 1))];
        self.download(key, &headers, content.slice(range)).await
    }

    /// Writes an object by a multipart upload, one part after the other.
    pub(super) async fn put_parts(
        &mut self,
        key: &str,
        content: Window,
        part_bytes: u64,
    ) -> Result<(), OpError> {
        let missing = |what| OpError::Corrupt(format!("{key}: the response has no {what}"));
        let created =
            self.whole(Method::POST, key, &[("uploads", "")], &[], Payload::EMPTY).await?;
        let id = texts(&created, "UploadId").pop().ok_or_else(|| missing("upload ID"))?;
        let mut parts = String::new();
        for index in 0..content.left().div_ceil(part_bytes) {
            let number = (index + 1).to_string();
            let query = [("partNumber", number.as_str()), ("uploadId", &id)];
            let part = content.clone().slice(index * part_bytes..(index + 1) * part_bytes);
            let sent = self.send(Method::PUT, key, &query, &[], Payload::Object(part));
            let response = timeout(TIMEOUT, sent).await.map_err(OpError::transport)??;
            let etag = response.headers().get("etag").and_then(|etag| etag.to_str().ok());
            let etag = etag.ok_or_else(|| missing("ETag"))?;
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let xml = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let payload = Payload::Whole(Some(xml.into()));
        let done = self.whole(Method::POST, key, &[("uploadId", &id)], &[], payload).await?;
        // A completion can fail after its status was sent.
        texts(&done, "ETag").pop().map(drop).ok_or_else(|| missing("ETag"))
    }

    async fn download(
        &mut self,
        key: &str,
        headers: &[(&str, String)],
        mut content: Window,
    ) -> Result<(), OpError> {
        let limit = timeout(TIMEOUT, async {
            let mut response = self.send(Method::GET, key, &[], headers, Payload::EMPTY).await?;
            while let Some(frame) = response.body_mut().frame().await {
                let frame = frame.map_err(OpError::transport)?;
                let Some(bytes) = frame.data_ref() else { continue };
                if !content.matches(bytes) {
                    let left = content.left();
                    return Err(OpError::Corrupt(format!("{key}: differs, {left} bytes to go")));
                }
            }
            Ok(())
        });
        let done = limit.await.unwrap_or_else(|_| Err(OpError::transport("timed out")));
        let done = done.and_then(|()| match content.left() {
            0 => Ok(()),
            left => Err(OpError::Corrupt(format!("{key}: {left} bytes are missing"))),
        });
        self.forget_broken(done)
    }

    /// S3: HeadObject; the size is compared.
    pub async fn head(&mut self, key: &str, size: u64) -> Result<(), OpError> {
        let limit = timeout(TIMEOUT, self.send(Method::HEAD, key, &[], &[], Payload::EMPTY));
        let done = limit.await.unwrap_or_else(|_| Err(OpError::transport("timed out")));
        let response = self.forget_broken(done)?;
        let length = response.headers().get(http::header::CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if length != Some(size) {
            return Err(OpError::Corrupt(format!("{key}: size {length:?}, expected {size}")));
        }
        Ok(())
    }

    /// S3: DeleteObject.
    pub async fn delete(&mut self, key: &str) -> Result<(), OpError> {
        self.whole(Method::DELETE, key, &[], &[], Payload::EMPTY).await.map(drop)
    }

    /// S3: DeleteObjects in quiet mode; any key that was not deleted is an error.
    pub async fn delete_many(&mut self, keys: &[String]) -> Result<(), OpError> {
        let objects: String =
            keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
        let xml = format!("<Delete><Quiet>true</Quiet>{objects}</Delete>");
        let digest = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(&xml));
        let headers = [("x-amz-checksum-sha256", digest)];
        let payload = Payload::Whole(Some(xml.into()));
        let body = self.whole(Method::POST, "", &[("delete", "")], &headers, payload).await?;
        match texts(&body, "Code").first() {
            Some(code) => Err(OpError::Corrupt(format!("a key was not deleted: {code}"))),
            None => Ok(()),
        }
    }

    /// S3: ListObjectsV2, one page of at most `keys` keys; servers give 1,000 at most.
    pub async fn list(
        &mut self,
        prefix: &str,
        token: Option<&str>,
        keys: u16,
    ) -> Result<Page, OpError> {
        let keys = keys.to_string();
        let mut query = vec![("list-type", "2"), ("prefix", prefix), ("max-keys", &keys)];
        query.extend(token.map(|token| ("continuation-token", token)));
        let body = self.whole(Method::GET, "", &query, &[], Payload::EMPTY).await?;
        let truncated = texts(&body, "IsTruncated").first().is_some_and(|text| text == "true");
        let next = texts(&body, "NextContinuationToken").into_iter().next();
        if truncated != next.is_some() {
            return Err(OpError::Corrupt("IsTruncated and token contradict".to_owned()));
        }
        Ok(Page { keys: texts(&body, "Key"), next })
    }

    /// A signed request to this client's server.
    pub(super) fn request(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        payload: Payload,
    ) -> Result<Request<Payload>, OpError> {
        self.target.request(method, key, query, headers, payload)
    }

    /// Gives up the connection: its state is unknown.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request and reads the whole answer.
    async fn whole(
        &mut self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        payload: Payload,
    ) -> Result<String, OpError> {
        let limit = timeout(TIMEOUT, async {
            let response = self.send(method, key, query, headers, payload).await?;
            let body = response.into_body().collect().await.map_err(OpError::transport)?;
            Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
        });
        let done = limit.await.unwrap_or_else(|_| Err(OpError::transport("timed out")));
        self.forget_broken(done)
    }

    /// Gives up the connection after an error that leaves its state unknown.
    fn forget_broken<T>(&mut self, done: Result<T, OpError>) -> Result<T, OpError> {
        if matches!(done, Err(OpError::Transport(_) | OpError::Corrupt(_))) {
            self.connection = None;
        }
        done
    }

    /// Signs and sends a request; an answer that is not 2xx is an error.
    async fn send(
        &mut self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        payload: Payload,
    ) -> Result<Response<Incoming>, OpError> {
        let request = self.target.request(method, key, query, headers, payload)?;
        let connection = self.connect().await?;
        let mut response = connection.send_request(request).await.map_err(OpError::transport)?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.body_mut().collect().await.map_err(OpError::transport)?;
        let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        Err(OpError::answered(status, |name| texts(&body, name).into_iter().next()))
    }

    /// The connection, made anew when there is none that can take a request.
    pub(super) async fn connect(&mut self) -> Result<&mut http1::SendRequest<Payload>, OpError> {
        let usable = match &mut self.connection {
            Some(connection) => connection.ready().await.is_ok(),
            None => false,
        };
        if !usable {
            let uri = format!("http://{}", self.target.authority).parse::<http::Uri>();
            let dialed = self.target.host.dialer.connect(uri.map_err(OpError::transport)?);
            let stream = dialed.await.map_err(OpError::transport)?;
            self.connection = Some(self.target.talk(stream).await?);
        }
        Ok(self.connection.as_mut().expect("just made or found usable"))
    }
}

async fn talk<S>(stream: S) -> Result<http1::SendRequest<Payload>, OpError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(OpError::transport)?;
    // Ends with the connection; its errors reach us through the sender.
    tokio::spawn(connection);
    Ok(sender)
}

impl Target {
    /// The server at `endpoint`, `http(s)://HOST:PORT`. `tls` is for those that begin with https.
    pub fn new(
        endpoint: &str,
        tls: Option<&TlsConnector>,
        bucket: &str,
        credentials: &Arc<Credentials>,
        sign_payload: bool,
    ) -> anyhow::Result<Self> {
        let split =
            endpoint.split_once("://").map(|(scheme, rest)| (scheme, rest.trim_end_matches('/')));
        let (scheme, authority) = split
            .filter(|(scheme, rest)| matches!(*scheme, "http" | "https") && !rest.contains('/'))
            .with_context(|| format!("{endpoint} is not http(s)://HOST:PORT"))?;
        Ok(Self {
            authority: authority.to_owned(),
            tls: tls.filter(|_| scheme == "https").cloned(),
            bucket: bucket.to_owned(),
            credentials: Arc::clone(credentials),
            sign_payload,
            host: ClientHost::real(),
        })
    }

    /// HTTP over a new connection, within TLS where that is wanted.
    async fn talk(
        &self,
        stream: Box<dyn Connection>,
    ) -> Result<http1::SendRequest<Payload>, OpError> {
        let Some(tls) = &self.tls else { return talk(stream).await };
        let name = server_name(&self.authority).map_err(OpError::transport)?;
        let stream = tls.connect(name, stream).await.map_err(|error| {
            let url = format!("https://{}", self.authority);
            OpError::Transport(explain(&error, &url, "the file that `ca` names"))
        })?;
        talk(stream).await
    }

    /// A signed request.
    fn request(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        payload: Payload,
    ) -> Result<Request<Payload>, OpError> {
        let slash = if key.is_empty() { "" } else { "/" };
        let path = escape_path(&format!("/{}{slash}{key}", self.bucket));
        let query = canonical_query(query);
        let in_chunks = self.sign_payload && payload.len() >= CHUNKED_BYTES;
        let hash = match payload {
            Payload::Object(_) if !self.sign_payload => UNSIGNED_PAYLOAD.to_owned(),
            Payload::Object(_) if in_chunks => SIGNED_CHUNKS.to_owned(),
            _ => payload.sha256(),
        };
        let length = payload.len().to_string();
        let date = amz_date(self.host.now());
        let mut signed: Vec<(&str, &str)> =
            vec![("host", &self.authority), ("x-amz-content-sha256", &hash), ("x-amz-date", &date)];
        signed.extend(headers.iter().map(|(name, value)| (*name, value.as_str())));
        if in_chunks {
            signed.push(("content-encoding", "aws-chunked"));
            signed.push(("x-amz-decoded-content-length", &length));
        }
        let authorization = self.credentials.authorization(&sign::Request {
            method: method.as_str(),
            path: &path,
            query: &query,
            headers: &signed,
            payload_hash: &hash,
            date: &date,
        });
        let payload = match payload {
            Payload::Object(window) if in_chunks => {
                Payload::Signed(window, Some(self.credentials.chunks(&authorization, &date)))
            }
            other => other,
        };
        let mark = if query.is_empty() { "" } else { "?" };
        let mut request = Request::builder().method(method).uri(format!("{path}{mark}{query}"));
        for (name, value) in signed {
            request = request.header(name, value);
        }
        request.header("authorization", authorization).body(payload).map_err(OpError::transport)
    }
}

/// `20130524T000000Z`.
fn amz_date(now: time::OffsetDateTime) -> String {
    const FORMAT: &[time::format_description::BorrowedFormatItem<'_>] =
        time::macros::format_description!("[year][month][day]T[hour][minute][second]Z");
    now.format(FORMAT).expect("a date has a year, a month and so on")
}

/// The texts of all elements `name` of an S3 answer, in order. S3's answers never nest an element in
/// one of the same name, and ours carry no attributes on those we read.
pub(crate) fn texts(xml: &str, name: &str) -> Vec<String> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let inside = |piece: &str| piece.split_once(&close).map(|(text, _)| unescape(text));
    xml.split(&open).skip(1).filter_map(inside).collect()
}

/// Resolves the five entities of XML.
fn unescape(text: &str) -> String {
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    entities.iter().fold(text.to_owned(), |text, (entity, char)| text.replace(entity, char))
}

/// Clients for `count` workers, spread over the endpoints in turn.
pub fn clients(targets: &[Target], count: usize) -> VecDeque<Client> {
    targets.iter().cycle().take(count).cloned().map(Client::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: lists are read. Method: an answer as S3 sends it.
    #[test]
    fn answers_are_read() {
        let xml = "<?xml version=\"1.0\"?><ListBucketResult xmlns=\"http://x\"><KeyCount>2</KeyCount>\
                   <Contents><Key>a</Key></Contents><Contents><Key>b&amp;lt;</Key></Contents>\
                   </ListBucketResult>";
        assert_eq!(texts(xml, "Key"), ["a", "b&lt;"]);
        assert!(texts(xml, "Code").is_empty());
        let at = time::macros::datetime!(2013-05-24 01:02:03 UTC);
        assert_eq!(amz_date(at), "20130524T010203Z");
    }
}
