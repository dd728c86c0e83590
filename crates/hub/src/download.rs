//! HEAD and GET of a file.

use holdfast_hub_format::{CommitFile, is_commit};
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_sigv4::sign::escape_path;
use http::{Method, Response, StatusCode, header, request::Parts};

use crate::{
    client::HubClient,
    response::{HubBody, HubError, HubResult, set_header},
    revisions::{RepoAccess, RepoSnapshot},
    route::ROOT,
};

/// All other headers are dropped. A stored `Content-Encoding` would make clients change the bytes.
const PASSED: [&str; 4] = ["accept-ranges", "content-length", "content-range", "x-amz-request-id"];

pub(crate) async fn serve(access: &RepoAccess<'_>, revision: &str, path: &str) -> HubResult {
    let client = access.client;
    // The usual download takes one S3 request, which checks both the permission and the content.
    if let Some(snapshot) = access.cached(revision)
        && let Some(file) = snapshot.list.files.get(path)
    {
        match read_file(client, &snapshot, path, file).await {
            Err(error) if !error.is_transient() => {}
            response => return Ok(response?),
        }
    }
    let snapshot = access.resolve(revision, Some(path)).await?;
    let mut response = match snapshot.list.files.get(path) {
        None => HubError::no_entry(path).into_response(),
        // Clients download and resume from the URL at which their probe ends. That URL must name
        // the commit, because a tag or a directory can change in between.
        Some(_) if is_probe(client.request) && !is_commit(revision) => {
            let repository = access.repository.url_path();
            let pinned = format!("{ROOT}{repository}/resolve/{}/{path}", snapshot.commit);
            let mut redirect = Response::new(HubBody::default());
            *redirect.status_mut() = StatusCode::TEMPORARY_REDIRECT;
            set_header(&mut redirect, "location", &escape_path(&pinned));
            redirect
        }
        Some(file) => {
            let response = read_file(client, &snapshot, path, file).await;
            return response.map_err(|error| explain(error, &snapshot, path));
        }
    };
    set_header(&mut response, "x-repo-commit", &snapshot.commit);
    Ok(response)
}

/// Whether a client asks only for a file's size. The JavaScript client requests one byte for that.
fn is_probe(request: &Parts) -> bool {
    request.method == Method::HEAD || range_of(request) == Some("bytes=0-0")
}

fn range_of(request: &Parts) -> Option<&str> {
    request.headers.get(header::RANGE)?.to_str().ok()
}

async fn read_file(
    client: &HubClient<'_>,
    snapshot: &RepoSnapshot,
    path: &str,
    file: &CommitFile,
) -> Result<Response<HubBody>, CallError> {
    let request = client.request;
    let etag = format!("\"{}\"", file.content_hash());
    let mut headers = vec![("if-match", file.etag.as_str())];
    let range = range_of(request);
    if file.size > 0 && request.headers.get(header::IF_RANGE).is_none_or(|known| *known == etag) {
        headers.extend(range.map(|range| ("range", range)));
    }
    let key = format!("{}{path}", snapshot.prefix);
    let (head, body) = client.send(request.method.clone(), &key, &[], &headers).await?.into_parts();
    let mut response = Response::new(HubBody::new(body));
    *response.status_mut() = head.status;
    for name in PASSED {
        if let Some(value) = head.headers.get(name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    if file.size == 0 && range.is_some() {
        // S3 refuses every range of an empty object, but a probe needs the size from this header.
        set_header(&mut response, "content-range", "bytes */0");
    }
    set_header(&mut response, "content-type", "application/octet-stream");
    set_header(&mut response, "etag", &etag);
    set_header(&mut response, "x-repo-commit", &snapshot.commit);
    Ok(response)
}

/// Never `EntryNotFound`: a loader would continue without the file, and cache its absence.
fn explain(error: CallError, snapshot: &RepoSnapshot, path: &str) -> HubError {
    let RepoSnapshot { prefix, commit, list_etag, .. } = snapshot;
    let fix = match list_etag {
        Some(_) => "repeat its `adminctl hub import` or `adminctl hub push` to restore the file",
        None => "start the download again to get the directory's new commit",
    };
    match error.status_from(ServerRole::Source) {
        Some(404 | 412) => HubError::no_revision(format!(
            "{prefix}{path} was overwritten or deleted after commit {commit}; {fix}"
        )),
        // Clients report a 403 without this code as a network problem.
        Some(403) => {
            let message = format!("access to {prefix}{path} is denied; it needs s3:GetObject");
            HubError::new(StatusCode::FORBIDDEN, "GatedRepo", message)
        }
        _ => error.into(),
    }
}
