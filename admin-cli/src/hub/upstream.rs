//! Another hub as the source of a commit. Nothing that it sends is trusted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_hub_format::{
    COMMIT_FILES_MAX, CommitFile, CommitList, HubToken, Repository, is_commit,
};
use holdfast_remote::{
    HttpClient, HttpResponse, OutboundGuard,
    s3::{CallError, ServerRole},
    within,
};
use holdfast_sigv4::sign::escape_path;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::Value;
use url::Url;

use super::{
    commands::{FilePatterns, HubImportArgs, PUBLIC_HUB},
    content::{ContentSource, ContentStream},
    header_text, note,
};
use crate::client::transport::open_connector;

/// A request fails if no byte arrives for this long.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// With pauses that double from one second, these retries outlast an outage of a minute.
const RETRIES_MAX: u32 = 6;

/// Limits the pause that a server can ask for.
const PAUSE_SECONDS_MAX: u64 = 600;

const REDIRECTS_MAX: usize = 10;
const JSON_BYTES_MAX: usize = 64 << 20;

/// Keeps a part of a file, which is held in memory, at about 100 MiB.
const FILE_BYTES_MAX: u64 = 1 << 40;

const TOKEN_HINT: &str =
    "if the repository is gated or private, get access to it and set SOURCE_HF_TOKEN";

pub(super) struct UpstreamHub {
    http: HttpClient,
    base: Url,
    token: Option<String>,
    repository: Repository,
    /// Empty until the hub has responded for the first time.
    pub(super) commit: String,
}

/// A download that continues where a broken connection left it.
#[derive(Default)]
struct ResumedDownload {
    body: Option<Incoming>,
    received_bytes: u64,
    /// The start of `body` that was received before, if the server has ignored `Range`.
    repeated_bytes: u64,
}

impl UpstreamHub {
    /// Resolves the revision. Everything else is requested by commit, because a branch can move.
    pub(super) async fn open(args: &HubImportArgs, revision: &str) -> Result<Self, CallError> {
        let connector = open_connector(args.source_ca.as_deref(), ServerRole::Source);
        let mut hub = Self {
            http: HttpClient::new(connector.with_guard(OutboundGuard::default())),
            base: args.from.clone(),
            token: source_token(&args.from),
            repository: args.target.repository.clone(),
            commit: String::new(),
        };
        let url = hub.api_url(&format!("revision/{}", revision.replace('/', "%2F")));
        let (info, _) = hub.get_json(&url).await?;
        let commit = info["sha"].as_str().unwrap_or_default();
        if !is_commit(commit) || (is_commit(revision) && commit != revision) {
            return Err(malformed(&url));
        }
        commit.clone_into(&mut hub.commit);
        Ok(hub)
    }

    /// The selected files of the commit.
    pub(super) async fn list(&self, patterns: &FilePatterns) -> Result<CommitList, CallError> {
        let mut url = self.api_url(&format!("tree/{}", self.commit));
        let mut files = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut next = Some("recursive=true&expand=false".to_owned());
        while let Some(query) = next.filter(|_| files.len() <= COMMIT_FILES_MAX) {
            url.set_query(Some(&query));
            let (page, headers) = self.get_json(&url).await?;
            let entries = page.as_array().filter(|_| seen.insert(query));
            for entry in entries.ok_or_else(|| malformed(&url))? {
                let path = entry["path"].as_str().ok_or_else(|| malformed(&url))?;
                if entry["type"] != "directory" && patterns.selects(path) {
                    let problem = || format!("{path} has no valid size or hash; {TOKEN_HINT}");
                    let file = parse_file(entry).ok_or_else(|| CallError::Invalid(problem()))?;
                    files.insert(path.to_owned(), file);
                }
            }
            next = next_query(&headers);
        }
        patterns.check(&files)?;
        Ok(CommitList::new(files))
    }

    fn api_url(&self, rest: &str) -> Url {
        self.url(&format!("api/{}/{}/{rest}", self.repository.kind.plural(), self.repository))
    }

    fn url(&self, escaped_path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{escaped_path}", self.base.path().trim_end_matches('/')));
        url
    }

    async fn get_json(&self, url: &Url) -> Result<(Value, HeaderMap), CallError> {
        let response = self.get(url, 0).await?;
        let headers = response.headers.clone();
        let body = within(IDLE_MAX, response.bytes(JSON_BYTES_MAX)).await;
        let body = body.map_err(|why| CallError::Invalid(format!("cannot read {url}: {why}")))?;
        Ok((serde_json::from_slice(&body).map_err(|_| malformed(url))?, headers))
    }

    /// A successful response, after redirects and retries.
    async fn get(&self, url: &Url, offset: u64) -> Result<HttpResponse, CallError> {
        let mut failures = 0;
        loop {
            let (problem, asked_seconds) = match self.follow(url, offset).await {
                Ok(response) if response.status.is_success() => return Ok(response),
                Ok(response) if matches!(response.status.as_u16(), 408 | 429 | 500 | 502..=504) => {
                    (refusal(url, &response), asked_pause(&response.headers))
                }
                Ok(response) => return Err(CallError::Invalid(refusal(url, &response))),
                // A wrong URL is reported at once.
                Err(error) if self.commit.is_empty() || !error.is_transient() => return Err(error),
                Err(error) => (error.to_string(), None),
            };
            pause(&mut failures, problem, asked_seconds).await?;
        }
    }

    async fn follow(&self, first: &Url, offset: u64) -> Result<HttpResponse, CallError> {
        let mut url = first.clone();
        for _ in 0..REDIRECTS_MAX {
            let mut request = Request::get(url.as_str()).header("accept-encoding", "identity");
            if let Some(token) = self.token.as_ref().filter(|_| url.origin() == first.origin()) {
                request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
            }
            if offset > 0 {
                request = request.header(header::RANGE, format!("bytes={offset}-"));
            }
            let request = request.body(Bytes::new()).map_err(|_| {
                CallError::Invalid(format!("the token for {first}, or its redirect, is malformed"))
            })?;
            let sending = async { self.http.send(request).await.map_err(String::from) };
            // The rest of a redirect's URL may be a secret.
            let response =
                within(IDLE_MAX, sending).await.map_err(|why| CallError::Unreachable {
                    role: ServerRole::Source,
                    detail: format!("{}: {why}", url.origin().ascii_serialization()),
                })?;
            if !response.status.is_redirection() {
                return Ok(response);
            }
            let target = url.join(header_text(&response.headers, "location")).ok();
            let target = target.filter(|it| it.scheme() == "https" || it.scheme() == url.scheme());
            url = target.ok_or_else(|| {
                CallError::Invalid(format!("{first} redirects to an invalid or insecure URL"))
            })?;
            response.into_status().await;
        }
        Err(CallError::Invalid(format!("{first} redirects too many times")))
    }

    async fn next_chunk(
        &self,
        path: &str,
        download: &mut ResumedDownload,
    ) -> Result<Option<Bytes>, CallError> {
        let mut failures = 0;
        loop {
            let Some(body) = &mut download.body else {
                let file = format!("{}/resolve/{}/{path}", self.repository.url_path(), self.commit);
                let url = self.url(&escape_path(&file));
                let response = Box::pin(self.get(&url, download.received_bytes)).await?;
                let is_resumed = response.status == StatusCode::PARTIAL_CONTENT;
                download.repeated_bytes = if is_resumed { 0 } else { download.received_bytes };
                download.body = Some(response.body);
                continue;
            };
            let reading = async { body.frame().await.transpose().map_err(|it| it.to_string()) };
            let mut chunk = match within(IDLE_MAX, reading).await {
                Ok(Some(frame)) => frame.into_data().unwrap_or_default(),
                Ok(None) => return Ok(None),
                Err(why) => {
                    download.body = None;
                    pause(&mut failures, format!("cannot download {path}: {why}"), None).await?;
                    continue;
                }
            };
            let repeated = download.repeated_bytes.min(chunk.len() as u64);
            download.repeated_bytes -= repeated;
            let new = chunk.split_off(repeated as usize);
            if !new.is_empty() {
                download.received_bytes += new.len() as u64;
                return Ok(Some(new));
            }
        }
    }
}

impl ContentSource for UpstreamHub {
    fn read<'a>(&'a self, path: &'a str) -> ContentStream<'a> {
        let chunks =
            stream::try_unfold(ResumedDownload::default(), move |mut download| async move {
                let chunk = self.next_chunk(path, &mut download).await;
                chunk.map(|chunk| chunk.map(|chunk| (chunk, download)))
            });
        chunks.boxed_local()
    }
}

/// `HF_TOKEN` goes only to huggingface.co, and only if it is not a token of Holdfast.
fn source_token(source: &Url) -> Option<String> {
    let read = |name: &str| {
        Some(std::env::var(name).ok()?.trim().to_owned()).filter(|token| !token.is_empty())
    };
    let fits =
        |token: &String| source.as_str() == PUBLIC_HUB && !token.starts_with(HubToken::PREFIX);
    read("SOURCE_HF_TOKEN").or_else(|| read("HF_TOKEN").filter(fits))
}

fn parse_file(entry: &Value) -> Option<CommitFile> {
    let file = CommitFile {
        size: entry["size"].as_u64().filter(|size| *size <= FILE_BYTES_MAX)?,
        oid: entry["oid"].as_str()?.to_owned(),
        sha256: entry["lfs"]["oid"].as_str().map(str::to_owned),
        etag: String::new(),
    };
    file.has_valid_hashes().then_some(file)
}

/// Only the query of the next page is used, because mirrors pass on links to huggingface.co.
fn next_query(headers: &HeaderMap) -> Option<String> {
    let lines = headers.get_all(header::LINK).iter().filter_map(|line| line.to_str().ok());
    let mut links = lines.flat_map(|line| line.split('<')).filter_map(|it| it.split_once('>'));
    let (url, _) = links.find(|(_, relation)| relation.replace('"', "").contains("rel=next"))?;
    Some(url.split_once('?').map_or("", |(_, query)| query).to_owned())
}

/// The seconds in `Retry-After`, or in `RateLimit: "api";r=0;t=SECONDS`.
fn asked_pause(headers: &HeaderMap) -> Option<u64> {
    let until_reset = || header_text(headers, "ratelimit").split_once(";r=0;t=")?.1.parse().ok();
    header_text(headers, "retry-after").parse().ok().or_else(until_reset)
}

/// Waits before a retry, or fails with `problem` after the last one.
async fn pause(failures: &mut u32, problem: String, seconds: Option<u64>) -> Result<(), CallError> {
    if *failures == RETRIES_MAX {
        return Err(CallError::Invalid(problem));
    }
    let seconds = seconds.unwrap_or(1 << *failures).min(PAUSE_SECONDS_MAX);
    *failures += 1;
    note(&format!("{problem}; retrying in {seconds} s"));
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    Ok(())
}

fn refusal(url: &Url, response: &HttpResponse) -> String {
    let details = ["x-error-code", "x-error-message"].map(|it| header_text(&response.headers, it));
    let problem = format!("{url} returned {}: {}", response.status, details.join(" ").trim());
    let problem = problem.trim_end_matches([' ', ':', '.']);
    match response.status.as_u16() {
        401 | 403 | 404 => format!("{problem}; check the name and the revision, and {TOKEN_HINT}"),
        _ => problem.to_owned(),
    }
}

fn malformed(url: &Url) -> CallError {
    CallError::Invalid(format!("{url} did not return what a hub's API returns; check --from"))
}
