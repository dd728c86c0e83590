//! HEAD and GET of a file.

use futures::TryStreamExt as _;
use holdfast_hub_format::{CommitFile, is_commit};
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_sigv4::sign::escape_path;
use http::{Method, Response, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::Frame;

use crate::{
    bucket::header_of,
    client::HubClient,
    pull::{
        record::{DISCARDED_HEADER, forbids_resuming, read_discarded_at},
        stream::WantedFile,
    },
    range,
    response::{HubBody, HubError, HubResult, set_header},
    revisions::{RepoAccess, RepoSnapshot},
    route::ROOT,
};

/// All other headers are dropped. A stored `Content-Encoding` would make clients change the bytes.
const PASSED: [&str; 4] = ["accept-ranges", "content-length", "content-range", "x-amz-request-id"];

pub(crate) async fn serve(
    access: &RepoAccess<'_>,
    snapshot: &RepoSnapshot,
    revision: &str,
    path: &str,
) -> HubResult {
    let client = access.client;
    let mut response = match snapshot.list.files.get(path) {
        None => HubError::no_entry(path).into_response(),
        // Clients download and resume from the URL at which their probe ends. That URL must name
        // the commit, because a tag or a directory can change in between.
        Some(_) if is_probe(client) && !is_commit(revision) => {
            let repository = access.repository.url_path();
            let pinned = format!("{ROOT}{repository}/resolve/{}/{path}", snapshot.commit);
            let mut redirect = Response::new(HubBody::default());
            *redirect.status_mut() = StatusCode::TEMPORARY_REDIRECT;
            set_header(&mut redirect, "location", &escape_path(&pinned));
            redirect
        }
        Some(file) if file.is_stored() => read_stored(access, snapshot, path, file).await?,
        Some(file) => Box::pin(read_unstored(access, snapshot, path, file)).await?,
    };
    set_header(&mut response, "x-repo-commit", &snapshot.commit);
    Ok(response)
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

async fn read_stored(
    access: &RepoAccess<'_>,
    snapshot: &RepoSnapshot,
    path: &str,
    file: &CommitFile,
) -> HubResult {
    let client = access.client;
    let key = snapshot.file_key(access.repository, path);
    let mut range = range_of(client, file);
    // An import may have stored the file after a failed fetch, without `DISCARDED_HEADER`.
    if snapshot.list.on_demand && range.is_some_and(range::is_resumption) {
        let found = read_discarded_at(&client.bucket, access.repository, &snapshot.commit, path);
        let discarded_at = Box::pin(found).await.map_err(HubError::unavailable)?;
        range.take_if(|_| forbids_resuming(discarded_at, client.bucket.now_seconds()));
    }
    let (head, body) = loop {
        let mut headers = vec![("if-match", file.etag.as_str())];
        headers.extend(range.map(|range| ("range", range)));
        let object = client.send(client.request.method.clone(), &key, &[], &headers).await;
        let object = object.map_err(|error| explain(error, access, snapshot, &key))?;
        let discarded_at = header_of(&object, DISCARDED_HEADER).and_then(|at| at.parse().ok());
        let is_resumption = range.take().is_some_and(range::is_resumption);
        if !(is_resumption && forbids_resuming(discarded_at, client.bucket.now_seconds())) {
            break object.into_parts();
        }
    };
    let mut response = file_response(client, file, HubBody::new(body));
    *response.status_mut() = head.status;
    for name in PASSED {
        if let Some(value) = head.headers.get(name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    Ok(response)
}

/// A HEAD is served from the list, and a GET fetches the file.
async fn read_unstored(
    access: &RepoAccess<'_>,
    snapshot: &RepoSnapshot,
    path: &str,
    file: &CommitFile,
) -> HubResult {
    let RepoAccess { client, repository, .. } = *access;
    let key = snapshot.file_key(repository, path);
    if !client.may("s3:GetObject", &key).await? {
        return Err(denied(&key));
    }
    let range = range_of(client, file).and_then(|header| range::select(header, file.size));
    if range.as_ref().is_some_and(std::ops::Range::is_empty) {
        let message = format!("the range is outside the {} bytes of {path}", file.size);
        return Err(HubError::new(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange", message));
    }
    let mut wanted = WantedFile { client, repository, commit: &snapshot.commit, path, file, range };
    let mut body = HubBody::default();
    if client.request.method == Method::GET {
        let fix = "set HOLDFAST_HUB_UPSTREAM on every node, or run `adminctl hub import`";
        let off = || HubError::forbidden(format!("{key} has not been fetched; {fix}"));
        let Some(chunks) = wanted.open(access.pull.ok_or_else(off)?).await? else {
            let snapshot = access.resolve(&snapshot.commit, None).await?;
            let file = snapshot.list.files.get(path).filter(|file| file.is_stored());
            let changed = || HubError::unavailable(format!("{key} has just changed; try again"));
            return read_stored(access, &snapshot, path, file.ok_or_else(changed)?).await;
        };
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
    Ok(response)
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

/// Never `EntryNotFound`: a loader would continue without the file, and cache its absence.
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

fn denied(key: &str) -> HubError {
    HubError::forbidden(format!("access to {key} is denied; it needs s3:GetObject"))
}
