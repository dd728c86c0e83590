//! `adminctl hub`: manages the repositories of the model hub, mostly with S3 requests.
//!
//! A commit consists of its files and its *list*, a document with the path, size, hash and ETag of
//! each file. A *hold* keeps concurrent deletions away from the files of a commit that is being
//! written. docs/internals/format/hub.md describes both.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | the command line |
//! | `bucket` | requests to the hub's bucket |
//! | `import`, `directory` | the two sources: another hub, and local files |
//! | `model_card` | the metadata in README.md |
//! | `upload`, `transfer` | storing one verified file, and all files of a commit |
//! | `publish` | storing a commit |
//! | `manage` | `list`, `tag`, `alias` and `remove` |
//! | `pull` | `pull` and `status`, which are admin requests |
//! | `settings` | `visibility`, and `prune --always` |
//! | `verify`, `prune` | the commands of those names |

mod bucket;
mod commands;
mod directory;
mod import;
mod manage;
mod model_card;
mod prune;
mod publish;
mod pull;
mod settings;
mod transfer;
mod upload;
mod verify;

use std::time::{Duration, UNIX_EPOCH};

use holdfast_hub_format::{HubToken, RevisionTarget, TokenScope, read_tag};
use holdfast_preflight::text::printable;
use holdfast_remote::s3::CallError;
use serde_json::json;

pub(crate) use self::commands::{HubCommand, PatternArgs};
use self::{
    bucket::HubBucket,
    publish::{CommitDraft, Publication},
};
use crate::{
    client::{Client, ClientError, routes},
    tables,
};

/// The number of files that are processed concurrently. Each keeps up to two parts in memory: one
/// that is being read, and one that is being sent.
const FILES_AT_ONCE: usize = 8;

pub(crate) async fn run(
    client: &Client,
    command: &HubCommand,
    json: bool,
) -> Result<String, ClientError> {
    let bucket = HubBucket::open(client).await?;
    let publication = match command {
        HubCommand::Import(args) => Box::pin(import::run(&bucket, args)).await,
        HubCommand::Push(args) => Box::pin(push(client, &bucket, args)).await,
        HubCommand::List { repository } => {
            return manage::list(client, &bucket, repository.as_deref(), json).await;
        }
        HubCommand::Tag { target, tag, kind } => {
            return manage::tag(&bucket, target, tag, *kind).await.map_err(failure);
        }
        HubCommand::Visibility { repository, visibility } => {
            let changing = settings::set_visibility(&bucket, repository, visibility == "private");
            return changing.await.map_err(failure);
        }
        HubCommand::Alias { repository, alias } => {
            return manage::alias(&bucket, repository, alias).await.map_err(failure);
        }
        HubCommand::Verify { repository, repair } => {
            return verify::run(client, &bucket, repository.as_deref(), *repair, json).await;
        }
        HubCommand::Pull(args) => return pull::run(client, &bucket, args, json).await,
        HubCommand::Status => return pull::status(client, json).await,
        HubCommand::Limit { size } => {
            return client.call(routes::HUB_LIMIT, &[("bytes", &size.to_string())]).await;
        }
        HubCommand::Disallow { repository } => {
            let query = [("repository", &*repository.url_path())];
            return client.call(routes::HUB_DISALLOW, &query).await;
        }
        HubCommand::Prune(args) if args.always || args.never => {
            return settings::change_rule(client, args).await;
        }
        HubCommand::Prune(args) => return prune::run(client, &bucket, args, json).await,
        HubCommand::Remove(args) => return manage::remove(client, &bucket, args).await,
        HubCommand::Token { expires_in, write } => {
            let scope = if *write { TokenScope::Write } else { TokenScope::Read };
            return token(client, *expires_in, scope, json).await;
        }
    };
    let publication = publication.map_err(failure)?;
    tables::print(json, &publication, || publication.describe(client.endpoint()))
}

/// The query that names `ORG/NAME[@REVISION]` in an admin request. Follows an alias, and completes
/// a short commit ID.
pub(crate) async fn locate_revision(
    client: &Client,
    text: &str,
) -> Result<Vec<(&'static str, String)>, ClientError> {
    let RevisionTarget { mut repository, revision } = RevisionTarget::parse(text)
        .map_err(|why| format!("{text} is neither s3://BUCKET/PREFIX nor a model: {why}"))
        .map_err(ClientError::InvalidArguments)?;
    let mut revision = revision.unwrap_or_else(|| "main".to_owned());
    let bucket = HubBucket::open(client).await?;
    if !bucket.repo(&repository).exists().await.map_err(failure)? {
        let other = bucket.repo(&repository).read_alias().await.map_err(failure)?;
        let missing = || format!("the hub has no {repository}; see `adminctl hub list`");
        repository = other.ok_or_else(|| ClientError::Hub(missing()))?;
    }
    let names = bucket.repo(&repository).list_names().await.map_err(failure)?;
    if let Some(commit) = names.expand(&revision).filter(|_| !names.tags.contains(&revision)) {
        revision = commit.to_owned();
    }
    Ok(vec![("bucket", bucket.name), ("repository", repository.url_path()), ("revision", revision)])
}

async fn push(
    client: &Client,
    bucket: &HubBucket,
    args: &commands::HubPushArgs,
) -> Result<Publication, CallError> {
    let source = &directory::LocalDirectory(args);
    let mut list = source.list().await?;
    bucket.create_if_missing().await?;
    let repository = &args.repository;
    settings::prepare_push(bucket, repository, Some(&args.tag), args.private).await?;
    list.author = client.permanent_keys().map(|keys| keys.access_key.clone());
    list.message.clone_from(&args.message);
    list.parent = read_tag(bucket, repository, &args.tag).await?;
    let mut commit = list.commit_id();
    // A push without a change makes no commit, but stores the files again that are damaged.
    if let Some(parent) = &list.parent
        && let Some(current) = bucket.repo(repository).read_valid_list(parent).await?
        && !current.on_demand
        && current.fingerprint() == list.fingerprint()
    {
        commit.clone_from(parent);
    }
    let selected = list.files.keys().cloned().collect();
    let draft = CommitDraft { bucket, repository, source, selected, tag: Some(&args.tag) };
    let publication = draft.publish(list, &commit).await?;
    if bucket.stop_pull_through(repository).await? {
        note(&format!("{repository} is now local, so pull-through no longer fetches for it"));
    }
    Ok(publication)
}

async fn token(
    client: &Client,
    lifetime: Duration,
    scope: TokenScope<'_>,
    json: bool,
) -> Result<String, ClientError> {
    let keys = client.permanent_keys().ok_or_else(|| {
        ClientError::Hub("a token needs a user or an access key, not temporary credentials".into())
    })?;
    // Check the credentials now, because a token made from wrong ones would fail only when used.
    match client.get("/", &[]).await {
        Err(ClientError::Refused { code, .. }) if code == "AccessDenied" => {}
        response => drop(response?),
    }
    let expires_at = now_seconds() + lifetime.as_secs();
    let token = HubToken::issue(&keys.access_key, &keys.secret_key, expires_at, scope);
    note(&format!(
        "the token of {} expires at {}",
        keys.access_key,
        tables::format_timestamp(expires_at)
    ));
    let view = json!({ "token": token, "access_key": keys.access_key, "expires_at": expires_at });
    tables::print(json, &view, || token)
}

fn now_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn failure(error: CallError) -> ClientError {
    match error {
        CallError::Refused { code, message, cause, .. } => {
            ClientError::Refused { code, message, cause }
        }
        _ => ClientError::Hub(error.to_string()),
    }
}

/// Prints a line to standard error. The command continues if nobody reads it.
fn note(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "{}", printable(text));
}

fn header_text<'a>(headers: &'a http::HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
