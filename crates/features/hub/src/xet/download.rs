//! Serves a file by Xet, which `huggingface_hub` demands above 50 GB. The file's SHA-256 stands for
//! its Xet hash, and each *slice* of the file for a xorb of uncompressed chunks.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use holdfast_hub_format::CommitFile;
use holdfast_hub_xet::{
    chunk::CHUNK_BYTES_MAX,
    xorb::{HEADER_BYTES, plain_header},
};
use holdfast_remote::s3::CONTENT_ID_HEADER;
use holdfast_sigv4::sign::sha256_hex;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::{Map, json};

use crate::{
    download::{self, xet_hash},
    range,
    response::{HubBody, HubError, HubResult, json_response, set_header},
    revisions::{RepoAccess, RepoSnapshot},
    route::api_path,
};

const SLICE_BYTES: u64 = 32 << 20;

/// The most bytes that one response describes. Current clients ask for up to 8 GB.
const DESCRIBED_BYTES_MAX: u64 = 1 << 40;

/// Serves `path` below the URL of a commit's Xet service.
pub(crate) async fn serve(
    access: &RepoAccess<'_>,
    snapshot: &Arc<RepoSnapshot>,
    path: &str,
) -> HubResult {
    let find = |hash: &str| {
        let mut files = snapshot.list.files.iter();
        // A client that has listed the commit at the upstream hub uses that hub's hashes.
        files
            .find(|(_, file)| xet_hash(file) == hash || file.xet_hash.as_deref() == Some(hash))
            .ok_or_else(|| HubError::no_entry(hash))
    };
    match path.split('/').collect::<Vec<_>>()[..] {
        ["v1", "reconstructions", hash] | ["reconstructions" | "reconstruction", hash] => {
            describe(access, &snapshot.commit, find(hash)?.1)
        }
        ["slices", hash, slice] => {
            let (path, file) = find(hash)?;
            let slice = range::select(&format!("bytes={slice}"), file.size);
            let slice = slice.filter(|it| !it.is_empty()).ok_or_else(|| outside(file))?;
            read_slice(access, snapshot, path, slice).await
        }
        _ => Err(HubError::no_route()),
    }
}

fn describe(access: &RepoAccess<'_>, commit: &str, file: &CommitFile) -> HubResult {
    let asked = access.client.range().and_then(|header| range::select(header, file.size));
    let Range { start, end } = asked.unwrap_or(0..file.size);
    if start >= end {
        return Err(outside(file));
    }
    if end - start > DESCRIBED_BYTES_MAX {
        return Err(HubError::bad_request("ask for at most 1 TiB at once; upgrade hf_xet"));
    }
    let mut terms = Vec::new();
    let mut sources = Map::new();
    for first in (start..end).step_by(SLICE_BYTES as usize) {
        let length = SLICE_BYTES.min(end - first);
        let name = format!("{}/{first}-{}", xet_hash(file), first + length - 1);
        // Clients cache chunks by this hash.
        let hash = sha256_hex(name.as_bytes());
        let path = api_path(access.repository, &format!("xet-read/{commit}/slices/{name}"));
        let chunks = json!({ "start": 0, "end": length.div_ceil(CHUNK_BYTES_MAX as u64) });
        terms.push(json!({ "hash": hash, "unpacked_length": length, "range": chunks }));
        let bytes = json!({ "start": 0, "end": framed_length(length) - 1 });
        let url = access.client.signed_url(&path)?;
        sources.insert(hash, json!([{ "range": chunks, "url": url, "url_range": bytes }]));
    }
    let json = json!({ "offset_into_first_range": 0, "terms": terms, "fetch_info": sources });
    Ok(json_response(json.to_string()))
}

/// Reads a slice as an ordinary download would, and puts a header before each chunk.
async fn read_slice(
    access: &RepoAccess<'_>,
    snapshot: &Arc<RepoSnapshot>,
    path: &str,
    slice: Range<u64>,
) -> HubResult {
    let mut client = access.client.clone();
    let headers = &mut client.request.headers;
    for condition in ["if-range", "if-none-match", CONTENT_ID_HEADER] {
        headers.remove(condition);
    }
    let range = HeaderValue::try_from(format!("bytes={}-{}", slice.start, slice.end - 1));
    headers.insert(header::RANGE, range.expect("the value is printable"));
    let access = RepoAccess { client: &client, ..*access };
    let plain = download::serve(&access, snapshot, &snapshot.commit, path).await?;
    let length = slice.end - slice.start;
    let mut offset = 0;
    let frames = plain.into_body().into_data_stream().map_ok(move |mut bytes| {
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            let within = (offset % CHUNK_BYTES_MAX as u64) as usize;
            if within == 0 {
                let chunk = length.saturating_sub(offset).min(CHUNK_BYTES_MAX as u64) as usize;
                frames.push(Ok(Frame::data(Bytes::copy_from_slice(&plain_header(chunk)))));
            }
            let taken = bytes.split_to(bytes.len().min(CHUNK_BYTES_MAX - within));
            offset += taken.len() as u64;
            frames.push(Ok(Frame::data(taken)));
        }
        stream::iter(frames)
    });
    let mut response = Response::new(HubBody::new(StreamBody::new(frames.try_flatten())));
    set_header(&mut response, "content-type", "application/octet-stream");
    set_header(&mut response, "content-length", &framed_length(length).to_string());
    Ok(response)
}

fn framed_length(length: u64) -> u64 {
    length + length.div_ceil(CHUNK_BYTES_MAX as u64) * HEADER_BYTES as u64
}

fn outside(file: &CommitFile) -> HubError {
    let message = format!("the range is outside the file's {} bytes", file.size);
    HubError::new(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange", message)
}
