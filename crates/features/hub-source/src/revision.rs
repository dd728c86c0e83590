//! A revision of another hub, and its list of files.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_hub_format::{
    COMMIT_FILES_MAX, CommitFile, ModelMetadata, Repository, is_commit, is_hex,
};
use holdfast_macros::dyn_async;
use holdfast_remote::{s3::CallError, within};
use http::{HeaderMap, StatusCode, header};
use serde_json::Value;
use url::Url;

use crate::requests::{UpstreamError, UpstreamHub};

const JSON_BYTES_MAX: usize = 64 << 20;

/// Ends a listing that never sends its last page. The limit on files is not enough, because pages
/// can be empty or repeat their files.
const PAGES_MAX: usize = 10_000;

/// The largest file. It limits each part of the upload, which is held in memory, to about 100 MiB.
const FILE_BYTES_MAX: u64 = 1 << 40;

/// What a hub says about a revision.
pub struct UpstreamRevision {
    /// Its commit.
    pub source: UpstreamCommit,
    /// The hub's own name for the repository, which can differ from the requested name in letter
    /// case or because of a rename.
    pub id: Repository,
    /// Whether the repository is gated or private.
    pub is_restricted: bool,
    /// The number of files in the hub's description of the revision, which is separate from the
    /// listing of files; 0 if the description names none.
    pub file_count: usize,
    /// The fields of the model's description that clients need.
    pub metadata: ModelMetadata,
}

/// A commit of another hub. Files are requested by commit, because a branch can move.
#[derive(Clone)]
pub struct UpstreamCommit {
    /// The hub.
    pub hub: UpstreamHub,
    /// The name that is requested.
    pub repository: Repository,
    /// The full ID.
    pub commit: String,
}

impl UpstreamHub {
    /// Finds the commit of a branch, a tag or a commit ID.
    ///
    /// # Errors
    /// [`UpstreamError`] distinguishes a missing revision from a failure.
    #[dyn_async]
    pub async fn resolve(
        &self,
        repository: &Repository,
        revision: &str,
    ) -> Result<UpstreamRevision, UpstreamError> {
        let url = self.api_url(repository, &format!("revision/{}", revision.replace('/', "%2F")));
        let (info, _) = self.get_json(&url, true).await?;
        if info["sha"].as_str().is_some_and(|commit| is_hex(commit, 64)) {
            return Err(unsupported("it is a Git repository with SHA-256 commit IDs"));
        }
        self.parse_revision(repository, revision, &info).ok_or_else(|| self.malformed(&url).into())
    }

    /// `None` if `info` names no commit, or another commit than the requested one.
    pub(crate) fn parse_revision(
        &self,
        repository: &Repository,
        revision: &str,
        info: &Value,
    ) -> Option<UpstreamRevision> {
        let commit = info["sha"].as_str().unwrap_or_default().to_owned();
        if !is_commit(&commit) || (is_commit(revision) && commit != revision) {
            return None;
        }
        let id = info["id"].as_str().and_then(|id| Repository::new(repository.kind, id));
        let is_set = |field: &str| !matches!(info[field], Value::Null | Value::Bool(false));
        Some(UpstreamRevision {
            source: UpstreamCommit { hub: self.clone(), repository: repository.clone(), commit },
            id: id.unwrap_or_else(|| repository.clone()),
            is_restricted: is_set("gated") || is_set("private"),
            file_count: info["siblings"].as_array().map_or(0, Vec::len),
            metadata: ModelMetadata::from_info(info),
        })
    }

    /// The commit of each branch and tag.
    ///
    /// # Errors
    /// When the request fails.
    #[dyn_async]
    pub async fn refs(
        &self,
        repository: &Repository,
    ) -> Result<BTreeMap<String, String>, UpstreamError> {
        let (refs, _) = self.get_json(&self.api_url(repository, "refs"), true).await?;
        Ok(parse_refs(&refs))
    }

    fn api_url(&self, repository: &Repository, rest: &str) -> Url {
        self.url(&format!("api/{}/{repository}/{rest}", repository.kind.plural()))
    }

    async fn get_json(
        &self,
        url: &Url,
        is_first: bool,
    ) -> Result<(Value, HeaderMap), UpstreamError> {
        let (response, _) = self.get(url, None, is_first).await?;
        let headers = response.headers.clone();
        let body = within(self.idle_max, response.bytes(JSON_BYTES_MAX)).await;
        let body = body.map_err(|why| CallError::Invalid(format!("cannot read {url}: {why}")))?;
        Ok((serde_json::from_slice(&body).map_err(|_| self.malformed(url))?, headers))
    }
}

impl UpstreamCommit {
    /// The selected files. The caller must check their paths, and their number: the listing stops
    /// once it has more than [`COMMIT_FILES_MAX`].
    ///
    /// # Errors
    /// When a request fails, an entry is malformed, or the listing does not end.
    #[dyn_async]
    pub async fn list(
        &self,
        selects: &(dyn for<'p> Fn(&'p str) -> bool + Sync),
    ) -> Result<BTreeMap<String, CommitFile>, UpstreamError> {
        let hub = &self.hub;
        let mut url = hub.api_url(&self.repository, &format!("tree/{}", self.commit));
        let mut files = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut next = Some("recursive=true&expand=false".to_owned());
        while let Some(query) = next.filter(|_| files.len() <= COMMIT_FILES_MAX) {
            url.set_query(Some(&query));
            let (page, headers) = hub.get_json(&url, false).await?;
            let entries = page.as_array().filter(|_| admit_page(&mut seen, query));
            for entry in entries.ok_or_else(|| hub.malformed(&url))? {
                let path = entry["path"].as_str().ok_or_else(|| hub.malformed(&url))?;
                if entry["type"] != "directory" && selects(path) {
                    let file = parse_file(entry).ok_or_else(|| unusable(hub, path, entry))?;
                    files.insert(path.to_owned(), file);
                }
            }
            next = next_query(&headers);
        }
        Ok(files)
    }
}

/// Records the query of a page, and returns whether the page is new and within the limit.
fn admit_page(seen: &mut BTreeSet<String>, query: String) -> bool {
    seen.len() < PAGES_MAX && seen.insert(query)
}

/// The error for an entry without a valid size or hash. The hub shows the hashes of a gated
/// repository as asterisks to a caller without access.
fn unusable(hub: &UpstreamHub, path: &str, entry: &Value) -> UpstreamError {
    if is_xet_only(entry) {
        return unsupported(&format!("it is a Xet V2 repository, so {path} has no SHA-256"));
    }
    let message = format!("{path} has no valid size or hash; {}", hub.token_hint());
    if !entry["lfs"]["oid"].as_str().is_some_and(|hash| hash.starts_with('*')) {
        return CallError::Invalid(message).into();
    }
    UpstreamError::Refused {
        status: StatusCode::FORBIDDEN,
        code: "GatedRepo".to_owned(),
        message: format!("upstream has not granted access to this gated repository, so {message}"),
        headers: Vec::new(),
        wait_seconds: None,
    }
}

/// The `oid` of such an entry is the hash of a pointer, so its content cannot be verified.
fn is_xet_only(entry: &Value) -> bool {
    entry["xetHash"].is_string() && entry["lfs"]["oid"].is_null()
}

/// Its status makes clients show the message instead of retrying.
fn unsupported(why: &str) -> UpstreamError {
    UpstreamError::Refused {
        status: StatusCode::BAD_REQUEST,
        code: String::new(),
        message: format!(
            "Holdfast cannot copy this repository, because {why}; download it with `hf download \
             --local-dir`, and publish that directory with `adminctl hub push`"
        ),
        headers: Vec::new(),
        wait_seconds: None,
    }
}

pub(crate) fn parse_refs(refs: &Value) -> BTreeMap<String, String> {
    let entries = ["tags", "branches"].into_iter().filter_map(|kind| refs[kind].as_array());
    let named = entries.flatten().filter_map(|entry| {
        let commit = entry["targetCommit"].as_str().filter(|commit| is_commit(commit))?;
        Some((entry["name"].as_str()?.to_owned(), commit.to_owned()))
    });
    named.collect()
}

pub(crate) fn parse_file(entry: &Value) -> Option<CommitFile> {
    let file = CommitFile {
        size: entry["size"].as_u64().filter(|size| *size <= FILE_BYTES_MAX)?,
        oid: entry["oid"].as_str()?.to_owned(),
        sha256: entry["lfs"]["oid"].as_str().map(str::to_owned),
        xet_hash: entry["xetHash"].as_str().filter(|it| is_hex(it, 64)).map(str::to_owned),
        ..CommitFile::default()
    };
    (file.has_valid_hashes() && !is_xet_only(entry)).then_some(file)
}

/// The query of the next page's URL, from the `Link` header. The rest of that URL is ignored,
/// because mirrors return links that still point to huggingface.co.
pub(crate) fn next_query(headers: &HeaderMap) -> Option<String> {
    let lines = headers.get_all(header::LINK).iter().filter_map(|line| line.to_str().ok());
    let mut links = lines.flat_map(|line| line.split('<')).filter_map(|it| it.split_once('>'));
    let (url, _) = links.find(|(_, relation)| relation.replace('"', "").contains("rel=next"))?;
    Some(url.split_once('?').map_or("", |(_, query)| query).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_with_endless_new_cursors_is_refused() {
        let mut seen = BTreeSet::new();
        let refused = (0..=PAGES_MAX).find(|page| !admit_page(&mut seen, format!("cursor={page}")));
        assert_eq!(refused, Some(PAGES_MAX));
    }
}
