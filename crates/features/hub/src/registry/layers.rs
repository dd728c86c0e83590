//! The bytes of a blob, put together from fixed bytes and a commit's files while they are sent.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitList, Repository};
use holdfast_remote::s3::CONTENT_ID_HEADER;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use ring::digest::{Context, SHA256};

use super::tar;
use crate::{
    client::HubClient,
    download,
    finding::RepoRequest,
    image_format::LayerFiles,
    pull::state::HubNode,
    range,
    response::{HubBody, HubChunks, HubError, HubResult, set_header},
    revisions::{RepoSnapshot, SnapshotCache},
};

const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";

pub(super) enum LayerPiece {
    Fixed(Bytes),
    File(String, CommitFile),
}

/// The files of one commit, as one caller sees them.
pub(super) struct OpenedCommit {
    pub(super) client: HubClient,
    pub(super) node: Arc<HubNode>,
    pub(super) cache: Arc<SnapshotCache>,
    pub(super) repository: Repository,
    pub(super) snapshot: Arc<RepoSnapshot>,
}

impl LayerFiles {
    pub(super) fn pieces(&self, list: &CommitList) -> HubResult<Vec<LayerPiece>> {
        let mut pieces = Vec::new();
        for path in &self.paths {
            let file = list.files.get(path).ok_or_else(|| HubError::no_entry(path))?;
            pieces
                .extend(self.is_tar.then(|| LayerPiece::Fixed(tar::file_header(path, file.size))));
            pieces.push(LayerPiece::File(path.clone(), file.clone()));
            pieces.extend(self.is_tar.then(|| LayerPiece::Fixed(tar::padding(file.size))));
        }
        pieces.extend(self.is_tar.then(|| LayerPiece::Fixed(tar::end())));
        Ok(pieces)
    }
}

impl LayerPiece {
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Fixed(bytes) => bytes.len() as u64,
            Self::File(_, file) => file.size,
        }
    }
}

impl OpenedCommit {
    pub(super) fn request<'a>(&'a self, client: &'a HubClient) -> RepoRequest<'a> {
        RepoRequest { client, node: &self.node, cache: &self.cache }
    }

    /// Responds to the caller's HEAD or GET with the pieces.
    pub(super) async fn respond(self: &Arc<Self>, pieces: Vec<LayerPiece>) -> HubResult {
        let size = pieces.iter().map(LayerPiece::size).sum();
        let mut response = Response::new(HubBody::default());
        *response.headers_mut() = self.probe(&pieces).await?;
        set_header(&mut response, "accept-ranges", "bytes");
        set_header(&mut response, "content-type", "application/octet-stream");
        let range = self.client.range().and_then(|header| range::select(header, size));
        if let Some(range) = &range {
            if range.is_empty() {
                let message = format!("the range is outside the blob's {size} bytes");
                return Err(HubError::new(
                    StatusCode::RANGE_NOT_SATISFIABLE,
                    "InvalidRange",
                    message,
                ));
            }
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
            let bytes = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            set_header(&mut response, "content-range", &bytes);
        }
        let cached_id = self.client.request.headers.get(CONTENT_ID_HEADER);
        if cached_id.is_some() && cached_id == response.headers().get(CONTENT_ID_HEADER) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            return Ok(response);
        }
        let range = range.unwrap_or(0..size);
        set_header(&mut response, "content-length", &(range.end - range.start).to_string());
        if self.client.request.method == Method::GET {
            let frames = self.stream(pieces, range).map_ok(Frame::data).err_into();
            *response.body_mut() = HubBody::new(StreamBody::new(frames));
        }
        Ok(response)
    }

    /// Checks that the caller may read each file, and returns the headers for caches. The content
    /// ID comes from those of the objects and not from the digest, which a writer could choose.
    async fn probe(&self, pieces: &[LayerPiece]) -> HubResult<HeaderMap> {
        let mut headers = HeaderMap::new();
        let mut id =
            self.client.request.headers.get(CONTENT_ID_HEADER).map(|_| Context::new(&SHA256));
        for piece in pieces {
            let field = match piece {
                LayerPiece::Fixed(bytes) => Some(bytes.clone()),
                LayerPiece::File(path, file) => {
                    // Only the response to a GET has a content ID.
                    let reading = match id.is_some() && file.size > 0 {
                        true => self.read(Method::GET, path, file, Some(0..1)),
                        false => self.read(Method::HEAD, path, file, None),
                    };
                    let head = reading.await?.into_parts().0;
                    if let Some(mode) = head.headers.get(ENCRYPTION_HEADER) {
                        headers.insert(ENCRYPTION_HEADER, mode.clone());
                    }
                    let own_id = head.headers.get(CONTENT_ID_HEADER).map(HeaderValue::as_bytes);
                    own_id.map(Bytes::copy_from_slice).or((file.size == 0).then(Bytes::new))
                }
            };
            id = id.zip(field).map(|(mut id, field)| {
                id.update(&[u8::from(matches!(piece, LayerPiece::Fixed(_)))]);
                id.update(&(field.len() as u64).to_be_bytes());
                id.update(&field);
                id
            });
        }
        if let Some(id) = id {
            let id = HeaderValue::try_from(hex::encode(id.finish())).expect("digits are printable");
            headers.insert(CONTENT_ID_HEADER, id);
        }
        Ok(headers)
    }

    /// The digest of the pieces.
    pub(super) async fn hash(self: &Arc<Self>, pieces: Vec<LayerPiece>) -> HubResult<String> {
        let mut chunks = self.stream(pieces, 0..u64::MAX);
        let mut hash = Context::new(&SHA256);
        while let Some(chunk) = chunks.try_next().await? {
            let hashing = holdfast_blocking::spawn(move || {
                hash.update(&chunk);
                hash
            });
            hash = hashing.await.expect("hashing does not panic");
        }
        Ok(format!("sha256:{}", hex::encode(hash.finish())))
    }

    /// The bytes of the pieces that lie in `range`. Each file is opened when its turn comes.
    pub(super) fn stream(
        self: &Arc<Self>,
        pieces: Vec<LayerPiece>,
        range: Range<u64>,
    ) -> HubChunks {
        let mut start = 0;
        let mut wanted = Vec::new();
        for piece in pieces {
            let size = piece.size();
            let inside = |offset: u64| offset.saturating_sub(start).min(size);
            let part = inside(range.start)..inside(range.end);
            wanted.extend((!part.is_empty()).then_some((piece, part)));
            start += size;
        }
        let files = self.clone();
        let open = move |(piece, part)| files.clone().open(piece, part).boxed();
        stream::iter(wanted).then(open).try_flatten().boxed()
    }

    async fn open(self: Arc<Self>, piece: LayerPiece, part: Range<u64>) -> HubResult<HubChunks> {
        match piece {
            LayerPiece::Fixed(bytes) => {
                Ok(stream::iter([Ok(bytes.slice(part.start as usize..part.end as usize))]).boxed())
            }
            LayerPiece::File(path, file) => {
                let part = Some(part).filter(|part| *part != (0..file.size));
                let body = self.read(Method::GET, &path, &file, part).await?.into_body();
                Ok(body.into_data_stream().map_err(HubError::unavailable).boxed())
            }
        }
    }

    /// Reads a file as the hub's own route does, which includes pull-through.
    async fn read(
        &self,
        method: Method,
        path: &str,
        file: &CommitFile,
        part: Option<Range<u64>>,
    ) -> HubResult {
        let mut client = self.client.clone();
        let mut headers = HeaderMap::new();
        if client.request.headers.contains_key(CONTENT_ID_HEADER) {
            headers.insert(CONTENT_ID_HEADER, HeaderValue::from_static("none"));
        }
        if let Some(part) = part {
            let range = HeaderValue::try_from(format!("bytes={}-{}", part.start, part.end - 1));
            headers.insert(header::RANGE, range.expect("digits are printable"));
        }
        (client.request.method, client.request.headers) = (method, headers);
        let request = self.request(&client);
        Box::pin(download::read(&request.access(&self.repository), &self.snapshot, path, file))
            .await
    }
}
