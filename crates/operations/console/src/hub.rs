//! The model hub's repositories and tokens.

use bytes::Bytes;
use holdfast_hub_format::{
    HubReader, HubStore, HubToken, RepoStore, Repository, TAG_RANGE, TAG_RULE, TokenScope,
    is_commit, is_revision, is_tag, read_catalog, remove_revisions,
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::{HeaderValue, Method, header, request::Parts};
use http_body_util::BodyExt as _;
use serde::Deserialize;
use serde_json::json;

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

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
enum RevisionChange {
    Tag { revision: String, tag: String },
    Untag { tag: String },
    Remove { revision: String },
}

/// The access key for which a hub token is issued. The page creates a new key for each token, so
/// that the token can be revoked separately.
#[derive(Deserialize)]
pub(crate) struct HubTokenForm {
    access_key: String,
    secret_key: String,
    expires_at: u64,
}

/// Issues a hub token. Pages cannot sign one themselves, because browsers have no HMAC on plain
/// HTTP.
pub(crate) fn issue_token(form: &HubTokenForm) -> ConsoleResult {
    let token =
        HubToken::issue(&form.access_key, &form.secret_key, form.expires_at, TokenScope::Read);
    Ok(json_response(&json!({ "token": token })))
}

/// The revisions whose keys start with the query's `prefix`.
pub(crate) async fn list_revisions(client: &UserClient, parts: &Parts) -> ConsoleResult {
    let query = FormValues::parse(parts.uri.query().unwrap_or_default());
    let revisions = read_catalog(&UserBucket::open(client)?, query.require("prefix")?).await?;
    Ok(json_response(&json!(revisions)))
}

/// Adds or removes a tag, or removes a revision. The change continues if the browser disconnects,
/// because it may hold the repository's lock, and abandoning that lock would delay other writers.
pub(crate) async fn change_revision(client: UserClient, form: HubChangeForm) -> ConsoleResult {
    let task = tokio::spawn(async move { apply(&client, form).await });
    task.await.map_err(|why| ConsoleError::unavailable(format!("change the revision: {why}")))?
}

async fn apply(client: &UserClient, form: HubChangeForm) -> ConsoleResult {
    let repository = &Repository::parse(&form.repository)
        .ok_or_else(|| ConsoleError::invalid("the repository's name is not valid"))?;
    let repo = RepoStore { store: &UserBucket::open(client)?, repository };
    match form.change {
        RevisionChange::Tag { revision, tag } if is_tag(&tag) => {
            if !(is_commit(&revision) && repo.tag_commit(&tag, &revision).await?) {
                let message = format!("{repository} has no commit {revision}; reload the page");
                return Err(ConsoleError::invalid(message));
            }
        }
        RevisionChange::Untag { tag } if is_revision(&tag) => {
            repo.delete_tag(&tag).await?;
        }
        RevisionChange::Remove { revision } if is_revision(&revision) => {
            let report = remove_revisions(repo, &[revision]).await?;
            return Ok(json_response(&json!(report)));
        }
        RevisionChange::Remove { .. } => {
            return Err(ConsoleError::invalid("the revision's name is not valid"));
        }
        _ => return Err(ConsoleError::invalid(TAG_RULE)),
    }
    Ok(json_response(&json!({})))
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
