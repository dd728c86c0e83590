//! `adminctl hub`: the repositories of the model hub. Everything is done with S3 requests.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | the command line |
//! | `bucket` | requests to the hub's bucket |
//! | `upstream`, `directory` | the two sources: another hub, and local files |
//! | `content` | reading and hashing a source's file |
//! | `upload` | storing one verified file |
//! | `publish` | storing a commit |
//! | `manage` | `list`, `tag` and `remove` |

mod bucket;
mod commands;
mod content;
mod directory;
mod manage;
mod publish;
mod upload;
mod upstream;

use std::time::{Duration, UNIX_EPOCH};

use holdfast_hub_format::{HubToken, is_commit};
use holdfast_preflight::text::printable;
use holdfast_remote::s3::CallError;
use serde_json::json;

pub(crate) use self::commands::HubCommand;
use self::{bucket::HubBucket, publish::Publication, upstream::UpstreamHub};
use crate::{
    client::{Client, ClientError},
    tables,
};

pub(crate) async fn run(
    client: &Client,
    command: &HubCommand,
    json: bool,
) -> Result<String, ClientError> {
    let bucket = HubBucket::open(client).await?;
    let publication = match command {
        HubCommand::Import(args) => import(&bucket, args).await,
        HubCommand::Push(args) => push(&bucket, args).await,
        HubCommand::List { repository } => {
            return manage::list(&bucket, repository.as_deref(), json).await;
        }
        HubCommand::Tag { target, tag } => {
            return manage::tag(&bucket, target, tag).await.map_err(failure);
        }
        HubCommand::Remove(args) => return manage::remove(&bucket, args).await,
        HubCommand::Token { expires_in } => return token(client, *expires_in, json).await,
    };
    let publication = publication.map_err(failure)?;
    tables::print(json, &publication, || publication.describe(client.endpoint()))
}

async fn import(
    bucket: &HubBucket,
    args: &commands::HubImportArgs,
) -> Result<Publication, CallError> {
    let revision = args.target.revision.as_deref().unwrap_or("main");
    let upstream = UpstreamHub::open(args, revision).await?;
    let list = upstream.list(&args.patterns).await?;
    let tag = args.tag.as_deref().or((!is_commit(revision)).then_some(revision));
    publish::run(bucket, &args.target.repository, &upstream, list, &upstream.commit, tag).await
}

async fn push(bucket: &HubBucket, args: &commands::HubPushArgs) -> Result<Publication, CallError> {
    let source = directory::LocalDirectory(args.directory.clone());
    let list = source.list(&args.patterns).await?;
    let commit = list.fingerprint();
    publish::run(bucket, &args.repository, &source, list, &commit, Some(&args.tag)).await
}

async fn token(client: &Client, lifetime: Duration, json: bool) -> Result<String, ClientError> {
    let keys = client.permanent_keys().ok_or_else(|| {
        ClientError::Hub("a token needs a user or an access key, not temporary credentials".into())
    })?;
    // Wrong credentials would otherwise give a token that fails only later.
    match client.get("/", &[]).await {
        Err(ClientError::Refused { code, .. }) if code == "AccessDenied" => {}
        response => drop(response?),
    }
    let expires_at = (UNIX_EPOCH.elapsed().unwrap_or_default() + lifetime).as_secs();
    let token = HubToken::issue(&keys.access_key, &keys.secret_key, expires_at);
    note(&format!("the token of {} expires at {}", keys.access_key, tables::moment(expires_at)));
    let view = json!({ "token": token, "access_key": keys.access_key, "expires_at": expires_at });
    tables::print(json, &view, || token)
}

fn failure(error: CallError) -> ClientError {
    match error {
        CallError::Refused { code, message, .. } => ClientError::Refused { code, message },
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
