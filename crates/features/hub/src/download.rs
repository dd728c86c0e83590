//! HEAD and GET of a file.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::{ops::Range, sync::Arc};

use futures::TryStreamExt as _;
use holdfast_hub_format::{CommitFile, is_commit};
use holdfast_remote::s3::{CONTENT_ID_HEADER, CallError, ServerRole, TICKET_HEADER};
use holdfast_sigv4::sign::escape_path;
use http::{Method, Response, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::Frame;

use crate::{
    bucket::{is_lost_race, is_verified},
    client::HubClient,
    pull::stream::WantedFile,
    range,
    response::{HubBody, HubError, HubResult, is_hidden, set_header},
    revisions::{RepoAccess, RepoSnapshot},
    route::{ROOT, api_path},
};

/// The largest file that `huggingface_hub` downloads without Xet.
const PLAIN_BYTES_MAX: u64 = 50_000_000_000;

/// The headers of the S3 response that are passed on to the client. All others are dropped. A
/// stored `Content-Encoding` would make clients change the bytes.
const PASSED: [&str; 7] = [
    "accept-ranges",
    "content-length",
    "content-range",
    "x-amz-request-id",
    "x-amz-server-side-encryption",
    CONTENT_ID_HEADER,
    TICKET_HEADER,
];

pub(crate) async fn serve(
    access: &RepoAccess<'_>,
    snapshot: &Arc<RepoSnapshot>,
    revision: &str,
    path: &str,
) -> HubResult {
    let client = access.client;
    let mut response = match snapshot.list.files.get(path) {
        None => HubError::no_entry(path).into_response(),
        // A client first sends a *probe*, a request for the file's size. It then downloads and
        // resumes from the URL that the probe was redirected to. That URL must name the commit,
        // because a tag or a directory can change between the requests.
        Some(_) if is_probe(client) && !is_commit(revision) => {
            let repository = access.repository.url_path();
            let pinned = format!("{ROOT}{repository}/resolve/{}/{path}", snapshot.commit);
            let mut redirect = Response::new(HubBody::default());
            *redirect.status_mut() = StatusCode::TEMPORARY_REDIRECT;
            set_header(&mut redirect, "location", &escape_path(&pinned));
            redirect
        }
        Some(file) => {
            let mut response = read(access, snapshot, path, file).await?;
            if client.request.method == Method::HEAD && file.size > PLAIN_BYTES_MAX {
                // These headers make a client use Xet.
                let route = format!("xet-read-token/{}", snapshot.commit);
                let url = client.url(&api_path(access.repository, &route))?;
                set_header(&mut response, "x-xet-hash", &xet_hash(file));
                set_header(&mut response, "x-xet-refresh-route", &url);
            }
            response
        }
    };
    set_header(&mut response, "x-repo-commit", &snapshot.commit);
    Ok(response)
}

/// The file's name in the hub's Xet service. A file of a plain directory has only a shorter hash.
pub(crate) fn xet_hash(file: &CommitFile) -> String {
    format!("{:0<64}", file.content_hash())
}

/// Whether a client asks only for a file's size. The JavaScript client requests one byte for that.
fn is_probe(client: &HubClient) -> bool {
    client.request.method == Method::HEAD || client.range() == Some("bytes=0-0")
}

/// The `Range`, unless it must be ignored. S3 refuses every range of an empty object.
fn range_of<'a>(client: &'a HubClient, file: &CommitFile) -> Option<&'a str> {
    let known = client.request.headers.get(header::IF_RANGE);
    client.range().filter(|_| file.size > 0 && known.is_none_or(|it| *it == quoted_hash(file)))
}

fn quoted_hash(file: &CommitFile) -> String {
    format!("\"{}\"", file.content_hash())
}

/// Whether the client's `If-None-Match` names the file.
fn has_file(client: &HubClient, file: &CommitFile) -> bool {
    let tags = client.request.headers.get(header::IF_NONE_MATCH).and_then(|it| it.to_str().ok());
    let mut tags = tags.into_iter().flat_map(|tags| tags.split(',')).map(str::trim);
    tags.any(|tag| tag == "*" || tag.trim_start_matches("W/") == quoted_hash(file))
}

pub(crate) async fn read(
    access: &RepoAccess<'_>,
    snapshot: &Arc<RepoSnapshot>,
    path: &str,
    file: &CommitFile,
) -> HubResult {
    let client = access.client;
    let mut range = range_of(client, file);
    let key = snapshot.named_key(path);
    if !snapshot.list.on_demand {
        let object = read_object(client, (&key, &file.etag), file, range).await;
        return object.map_err(|error| explain(error, access, snapshot, &key));
    }
    // If a fetch of this file had a wrong hash, a client that resumes gets the whole file, because
    // the bytes that it already has may be wrong.
    let fetch_key = access.repository.fetch_key(&snapshot.commit, path, file);
    if range.is_some_and(range::is_resumption)
        && access.node.rejected_at(&fetch_key).await?.is_some()
    {
        range = None;
    }
    if let Some(response) = read_fetched(access, snapshot, path, range).await? {
        return Ok(response);
    }
    // The second attempt is for a file that was evicted as soon as it was stored.
    for _ in 0..2 {
        let fetching = Box::pin(read_unstored(access, snapshot, path, file, range));
        if let Some(response) = fetching.await? {
            return Ok(response);
        }
        let snapshot = access.resolve(&snapshot.commit, None).await?;
        if let Some(response) = read_fetched(access, &snapshot, path, range).await? {
            return Ok(response);
        }
    }
    Err(HubError::unavailable(format!("{key} has just changed; try again")))
}

/// Reads a file of a commit whose files are fetched on demand. `None` if the file is not stored
/// now.
async fn read_fetched(
    access: &RepoAccess<'_>,
    snapshot: &Arc<RepoSnapshot>,
    path: &str,
    range: Option<&str>,
) -> HubResult<Option<Response<HubBody>>> {
    let client = access.client;
    let Some(file) = snapshot.list.files.get(path) else { return Ok(None) };
    let listed_key = access.repository.file_key(&snapshot.commit, path, file);
    let named = &snapshot.named_key(path);
    let own_key = file.directory.is_some().then_some(named);
    for key in own_key.into_iter().chain([&listed_key]) {
        let Some(meta) = client.bucket.describe(key).await? else { continue };
        let etag = format!("\"{}\"", meta.etag);
        if is_verified(&meta, file) || (*key == listed_key && etag == file.etag) {
            match read_object(client, (named, &etag), file, range).await {
                Err(error) if is_lost_race(&error) => {}
                // A caller who may not list gets 403 for an object that has just been deleted.
                Err(error) if is_hidden(&error) && client.bucket.describe(key).await?.is_none() => {
                }
                object => {
                    return object.map(Some).map_err(|it| explain(it, access, snapshot, named));
                }
            }
        }
    }
    Ok(None)
}

async fn read_object(
    client: &HubClient,
    (key, etag): (&str, &str),
    file: &CommitFile,
    range: Option<&str>,
) -> Result<Response<HubBody>, CallError> {
    // Only a stored object has a content ID, so a cache never keeps unverified bytes.
    // The file's hash would not do, because the writer of a list can claim any hash.
    let cached_id = client.request.headers.get(CONTENT_ID_HEADER).and_then(|id| id.to_str().ok());
    let mut headers = vec![("if-match", etag)];
    headers.extend(range.map(|range| ("range", range)));
    headers.extend(cached_id.map(|id| (CONTENT_ID_HEADER, id)));
    let wants_ticket = client.request.headers.contains_key(TICKET_HEADER);
    headers.extend(wants_ticket.then_some((TICKET_HEADER, "1")));
    headers.extend(has_file(client, file).then_some(("if-none-match", etag)));
    let object = client.send(client.request.method.clone(), key, &[], &headers).await?;
    let (head, body) = object.into_parts();
    let mut response = file_response(client, file, HubBody::new(body));
    *response.status_mut() = head.status;
    for name in PASSED {
        if let Some(value) = head.headers.get(name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    Ok(response)
}

/// A HEAD is served from the list, and a GET fetches the file. `None` if a GET finds that the file
/// has been stored in the meantime.
async fn read_unstored(
    access: &RepoAccess<'_>,
    snapshot: &RepoSnapshot,
    path: &str,
    file: &CommitFile,
    range: Option<&str>,
) -> HubResult<Option<Response<HubBody>>> {
    let RepoAccess { client, repository, .. } = *access;
    let key = snapshot.named_key(path);
    if !client.may("s3:GetObject", &key).await? {
        return Err(denied(&key));
    }
    let range = range.and_then(|header| range::select(header, file.size));
    if range.as_ref().is_some_and(Range::is_empty) {
        let message = format!("the range is outside the {} bytes of {path}", file.size);
        return Err(HubError::new(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange", message));
    }
    let wanted = WantedFile { client, repository, commit: &snapshot.commit, path, file, range };
    let mut body = HubBody::default();
    if client.request.method == Method::GET {
        let Some(chunks) = wanted.open(access.node).await? else { return Ok(None) };
        body = HubBody::new(StreamBody::new(chunks.map_ok(Frame::data).err_into()));
    }
    let mut response = file_response(client, file, body);
    let length = wanted.range.as_ref().map_or(file.size, |range| range.end - range.start);
    set_header(&mut response, "content-length", &length.to_string());
    set_header(&mut response, "accept-ranges", "bytes");
    if let Some(range) = wanted.range {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        let bytes = format!("bytes {}-{}/{}", range.start, range.end - 1, file.size);
        set_header(&mut response, "content-range", &bytes);
    }
    Ok(Some(response))
}

fn file_response(client: &HubClient, file: &CommitFile, body: HubBody) -> Response<HubBody> {
    let mut response = Response::new(body);
    if file.size == 0 && client.range().is_some() {
        // A probe needs the size from this header.
        set_header(&mut response, "content-range", "bytes */0");
    }
    set_header(&mut response, "content-type", "application/octet-stream");
    set_header(&mut response, "etag", &quoted_hash(file));
    response
}

/// Turns a failed read into the error for the client. The error is never `EntryNotFound`, because a
/// loader would continue without the file, and cache its absence.
fn explain(
    error: CallError,
    access: &RepoAccess<'_>,
    snapshot: &RepoSnapshot,
    key: &str,
) -> HubError {
    let fix = match snapshot.list_etag {
        Some(_) => format!("run `adminctl hub verify --repair {}`", access.repository.url_path()),
        None => "start the download again to get the directory's new commit".to_owned(),
    };
    match error.status_from(ServerRole::Source) {
        Some(404 | 412) => HubError::no_revision(format!(
            "{key} was rewritten or deleted after commit {}; {fix}",
            snapshot.commit
        )),
        Some(403) => denied(key),
        _ => error.into(),
    }
}

pub(crate) fn denied(key: &str) -> HubError {
    HubError::forbidden(format!("access to {key} is denied; it needs s3:GetObject"))
}
