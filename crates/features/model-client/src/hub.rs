//! Finds the files of a revision in the hub. The hub resolves tags, aliases and short commit IDs,
//! and fetches a missing revision if the caller may pull it through.

use bytes::Bytes;
use holdfast_cache_api::{DirectoryRequest, HubSnapshot, RequestedFile};
use holdfast_hub_format::{HubToken, Repository, TokenScope, is_commit, is_tag};
use holdfast_remote::s3::{CallError, ErrorDocument, ServerRole};
use holdfast_sigv4::sign::escape_path;
use http::Method;
use serde::Deserialize;

use crate::{
    endpoint::CacheEndpoint,
    error::{ModelError, ModelErrorKind, explain},
    source::{ModelCredentials, SIGNATURE_SECONDS},
};

const NEEDS: &str = "use an access key or an HF_TOKEN that may read the model";
const NO_HUB: &str = "the store has no model hub; name the model as s3://BUCKET/PREFIX";

#[derive(Deserialize)]
struct RevisionInfo {
    /// The repository's own name, if the request has an alias.
    id: String,
    sha: String,
    siblings: Vec<RevisionFile>,
}

#[derive(Deserialize)]
struct RevisionFile {
    rfilename: String,
    size: u64,
}

/// The `Authorization` header for the hub.
pub(crate) fn authorization(
    credentials: &ModelCredentials,
    now_seconds: u64,
) -> Result<Option<String>, ModelError> {
    let token = match credentials {
        ModelCredentials::Anonymous => return Ok(None),
        ModelCredentials::Token(token) => token.trim().to_owned(),
        ModelCredentials::Key { access_key, secret_key, session_token: None } => {
            let expires_at = now_seconds + SIGNATURE_SECONDS;
            HubToken::issue(access_key, secret_key, expires_at, TokenScope::Read)
        }
        ModelCredentials::Key { .. } => {
            let why = "the hub takes no temporary credentials; use a permanent access key or an \
                       HF_TOKEN, or name the model by its s3:// URL";
            return Err(ModelErrorKind::Invalid.because(why));
        }
    };
    Ok(Some(format!("Bearer {token}")))
}

/// The request for all files of the commit that `revision` names now.
pub(crate) async fn resolve(
    endpoint: &CacheEndpoint,
    authorization: Option<String>,
    repository: &Repository,
    revision: &str,
) -> Result<DirectoryRequest, ModelError> {
    let kind = repository.kind.plural();
    let escaped = revision.replace('/', "%2F");
    let target = format!("/_hub/api/{kind}/{repository}/revision/{escaped}?blobs=true");
    let json = get(endpoint, &target, authorization.as_deref()).await;
    let info = serde_json::from_slice(&json.map_err(|error| explain(&error, NEEDS))?).ok();
    let info = info.filter(|info: &RevisionInfo| is_commit(&info.sha));
    let RevisionInfo { id, sha: commit, siblings } =
        info.ok_or_else(|| ModelErrorKind::Invalid.because(NO_HUB))?;
    let name = Repository::new(repository.kind, &id).as_ref().unwrap_or(repository).url_path();
    let files = siblings.into_iter().map(|RevisionFile { rfilename: path, size }| {
        let target = escape_path(&format!("/_hub/{name}/resolve/{commit}/{path}"));
        RequestedFile { path, target, size, etag: None }
    });
    let files = files.collect();
    // A loader that names no revision looks for `main`.
    let mut refs = vec!["main".to_owned()];
    refs.extend((revision != "main" && is_tag(revision)).then(|| revision.to_owned()));
    let folder = format!("{kind}/{repository}").replace('/', "--");
    let hub = Some(HubSnapshot { folder, commit, refs });
    Ok(DirectoryRequest { hub, authorization, files, ..DirectoryRequest::default() })
}

async fn get(
    endpoint: &CacheEndpoint,
    target: &str,
    authorization: Option<&str>,
) -> Result<Bytes, CallError> {
    let response = endpoint.send(Method::GET, target, authorization, Bytes::new()).await?;
    let status = response.status;
    let header = |name: &str| Some(response.headers.get(name)?.to_str().ok()?.to_owned());
    let code = header("x-error-code").unwrap_or_else(|| status.as_u16().to_string());
    let message = header("x-error-message");
    let body = endpoint.read(response).await?;
    let role = ServerRole::Source;
    match message {
        _ if status.is_success() => Ok(body),
        Some(message) => Err(CallError::Refused { role, status, code, message, cause: None }),
        None => {
            let error = ErrorDocument::read(status, &body).into_error(role, status);
            Err(if error.is_transient() { error } else { CallError::Invalid(NO_HUB.to_owned()) })
        }
    }
}
