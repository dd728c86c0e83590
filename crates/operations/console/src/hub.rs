//! The model hub's repositories and tokens.
//!
//! Each change names the state that the page showed, and is refused if that is out of date.

use bytes::Bytes;
use holdfast_hub_format::{
    COMMIT_FILES_MAX, CachePins, CommitUses, HubListing, HubReader, HubStore, HubToken, RefKind,
    RepoStore, Repository, TAG_RANGE, TAG_RULE, TokenScope, create_ref, delete_ref, is_commit,
    is_file_path, is_revision, is_tag, move_ref, read_catalog, remove_untagged,
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use http_body_util::BodyExt as _;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    client::{StoreRequest, UserClient},
    message::{ConsoleError, ConsoleResult, FormValues, json_response},
};

/// The size limit of a document. It is enough for the file list of the largest allowed commit.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

#[derive(Deserialize)]
pub(crate) struct HubChangeForm {
    repository: String,
    #[serde(flatten)]
    change: RevisionChange,
}

/// `shown` is the commit that the page showed for the tag.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
enum RevisionChange {
    Tag { tag: String, revision: String, kind: RefKind },
    Move { tag: String, revision: String, shown: String },
    Untag { tag: String, shown: String },
    Remove { revision: String, tags: Vec<String>, modified: String },
}

/// The access key for which a hub token is issued. The page creates a new key for each token, so
/// that the token can be revoked separately.
#[derive(Deserialize)]
pub(crate) struct HubTokenForm {
    access_key: String,
    secret_key: String,
    expires_at: u64,
    #[serde(default)]
    may_write: bool,
}

/// Issues a hub token. Pages cannot sign one themselves, because browsers have no HMAC on plain
/// HTTP.
pub(crate) fn issue_token(form: &HubTokenForm) -> ConsoleResult {
    let scope = if form.may_write { TokenScope::Write } else { TokenScope::Read };
    let token = HubToken::issue(&form.access_key, &form.secret_key, form.expires_at, scope);
    Ok(json_response(&json!({ "token": token })))
}

/// The revisions of the repository `name` and, with `pins=true`, what caches pin of them.
pub(crate) async fn describe_repository(client: &UserClient, parts: &Parts) -> ConsoleResult {
    let query = FormValues::parse(parts.uri.query().unwrap_or_default());
    let repository = parse_repository(query.require("name")?)?;
    let revisions = read_catalog(&UserBucket::open(client)?, &repository.prefix()).await?;
    let pins = if query.get("pins") == Some("true") && !revisions.is_empty() {
        read_pins(client, &repository).await
    } else {
        Ok(CachePins::default())
    };
    let pins_error = pins.as_ref().err().map(|error| error.message.clone());
    let pins = pins.unwrap_or_default();
    let pinned = revisions.iter().filter(|it| pins.covers(it));
    let pinned: Vec<&str> = pinned.map(|it| it.revision.as_str()).collect();
    Ok(json_response(&json!({
        "name": repository.url_path(),
        "prefix": repository.prefix(),
        "revisions": revisions,
        "pinned_names": pins.revisions,
        "pinned_revisions": pinned,
        "pins_error": pins_error,
    })))
}

/// All files of a commit, also those that pull-through has not fetched, or of a plain directory.
pub(crate) async fn list_files(client: &UserClient, parts: &Parts) -> ConsoleResult {
    let query = FormValues::parse(parts.uri.query().unwrap_or_default());
    let repository = &parse_repository(query.require("name")?)?;
    let revision = query.require("revision")?;
    let store = &UserBucket::open(client)?;
    let mut files = Vec::new();
    if is_commit(revision) {
        let list = RepoStore { store, repository }.read_with_fetched(revision).await?;
        let list = list.ok_or_else(|| out_of_date(revision))?;
        files.extend(list.files.iter().map(|(path, it)| file_entry(path, it.size, it.is_stored())));
    } else if is_revision(revision) {
        let mut listing = HubListing::new(store, repository.files_prefix(revision));
        while let Some(object) = listing.next_entry().await? {
            if files.len() == COMMIT_FILES_MAX {
                let message = format!("it has over {COMMIT_FILES_MAX} files; open it in Buckets");
                return Err(ConsoleError::invalid(message));
            }
            if is_file_path(&object.path) {
                files.push(file_entry(&object.path, object.size, true));
            }
        }
    } else {
        return Err(ConsoleError::invalid("the revision's name is not valid"));
    }
    Ok(json_response(&files.into()))
}

fn file_entry(path: &str, size: u64, is_stored: bool) -> Value {
    json!({ "path": path, "size": size, "is_stored": is_stored })
}

/// Changes a tag, or removes a revision. The change continues if the browser disconnects,
/// because it may hold the repository's lock, and abandoning that lock would delay other writers.
pub(crate) async fn change_revision(client: UserClient, form: HubChangeForm) -> ConsoleResult {
    let task = tokio::spawn(async move { apply(&client, form).await });
    task.await.map_err(|why| ConsoleError::unavailable(format!("change the revision: {why}")))?
}

async fn apply(client: &UserClient, form: HubChangeForm) -> ConsoleResult {
    let repository = &parse_repository(&form.repository)?;
    let repo = RepoStore { store: &UserBucket::open(client)?, repository };
    let (tag, is_done) = match &form.change {
        RevisionChange::Tag { tag, revision, kind } if is_tag(tag) && is_commit(revision) => {
            (tag, create_ref(repo, tag, revision, *kind).await?)
        }
        RevisionChange::Move { tag, revision, shown } if is_tag(tag) && is_commit(revision) => {
            (tag, move_ref(repo, tag, shown, revision).await?)
        }
        RevisionChange::Untag { tag, shown } if is_revision(tag) => {
            if read_pins(client, repository).await?.has_revision(tag) {
                return Err(pinned_error(repository, tag));
            }
            (tag, delete_ref(repo, tag, shown).await?)
        }
        RevisionChange::Remove { revision, tags, modified } => {
            return remove(client, repo, revision, (tags, modified)).await;
        }
        _ => return Err(ConsoleError::invalid(TAG_RULE)),
    };
    if is_done { Ok(json_response(&json!({}))) } else { Err(out_of_date(tag)) }
}

/// Removes a revision with its tags, if those and its time are as the page showed them.
async fn remove(
    client: &UserClient,
    repo: RepoStore<'_>,
    revision: &str,
    (tags, modified): (&[String], &str),
) -> ConsoleResult {
    let revisions = read_catalog(repo.store, &repo.repository.prefix()).await?;
    let current = revisions.iter().find(|it| it.revision == revision);
    let current = current.filter(|it| it.tags == tags && it.modified == modified);
    let current = current.ok_or_else(|| out_of_date(revision))?;
    if read_pins(client, repo.repository).await?.covers(current) {
        return Err(pinned_error(repo.repository, revision));
    }
    for tag in tags {
        if !delete_ref(repo, tag, revision).await? {
            return Err(out_of_date(tag));
        }
    }
    let report = remove_untagged(repo, revision).await?.ok_or_else(|| out_of_date(revision))?;
    Ok(json_response(&json!(report)))
}

async fn read_pins(client: &UserClient, repository: &Repository) -> ConsoleResult<CachePins> {
    let name = repository.url_path();
    let request = StoreRequest::new(Method::GET, "/_admin/v1/hub/uses", &[("repository", &name)]);
    let uses = serde_json::from_str::<CommitUses>(&client.fetch(request, Bytes::new()).await?);
    Ok(uses.map_err(|why| ConsoleError::unavailable(format!("read the pins: {why}")))?.cache_pins)
}

fn parse_repository(name: &str) -> ConsoleResult<Repository> {
    let invalid = || ConsoleError::invalid("the repository's name is not valid");
    Repository::parse(name).ok_or_else(invalid)
}

fn out_of_date(name: &str) -> ConsoleError {
    let message = format!("{name} has changed since this page was loaded; reload the page");
    ConsoleError::new(StatusCode::CONFLICT, "PageOutOfDate", message)
}

fn pinned_error(repository: &Repository, name: &str) -> ConsoleError {
    let message = format!(
        "caches pin {}@{name}; first withdraw the pin on the Caches page, or with `adminctl cache \
         forget`",
        repository.url_path()
    );
    ConsoleError::new(StatusCode::CONFLICT, "PinnedByCaches", message)
}

struct UserBucket<'a> {
    client: &'a UserClient,
    bucket: &'a str,
}

impl<'a> UserBucket<'a> {
    fn open(client: &'a UserClient) -> ConsoleResult<Self> {
        let bucket = client.config.hub_bucket.as_deref();
        let bucket =
            bucket.ok_or_else(|| ConsoleError::invalid("HOLDFAST_HUB_BUCKET is not set"))?;
        Ok(Self { client, bucket })
    }
}

#[dyn_async]
impl HubStore for UserBucket<'_> {
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        let mut request = StoreRequest::new(method, &format!("/{}/{key}", self.bucket), &[]);
        if request.method == Method::PUT {
            request.headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        for &(name, value) in headers {
            let value = value.parse().map_err(|_| CallError::Invalid(format!("invalid {name}")))?;
            request.headers.insert(name, value);
        }
        let (head, mut body) = self.client.send(request, body).await?.into_parts();
        let mut whole = Vec::new();
        // A larger object is cut off, and so is not a valid document.
        while whole.len() <= DOCUMENT_BYTES_MAX {
            let Some(frame) = body.frame().await else { break };
            let frame = frame.map_err(|why| CallError::Invalid(format!("read {key}: {why}")))?;
            whole.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        let etag = head.headers.get(header::ETAG).and_then(|value| value.to_str().ok());
        Ok((etag.unwrap_or_default().to_owned(), whole.into()))
    }
}

#[dyn_async]
impl HubReader for UserBucket<'_> {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        let mut request = StoreRequest::new(Method::GET, &format!("/{}/{key}", self.bucket), query);
        if !key.is_empty() {
            // The only objects that are read this way are the hub's tags.
            request.headers.insert("range", HeaderValue::from_static(TAG_RANGE));
        }
        Ok(self.client.fetch(request, Bytes::new()).await?.into())
    }
}
