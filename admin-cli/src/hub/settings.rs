//! The privacy of a repository, and the rule by which the nodes prune.

use holdfast_hub_format::{
    HubStore as _, Repository, StandingPrune, check_pushable, has_private_marker, set_private,
};
use holdfast_remote::s3::CallError;

use super::{bucket::HubBucket, commands::HubPruneArgs, note};
use crate::{
    client::{Client, ClientError, routes},
    confirm::is_confirmed,
};

pub(super) async fn set_visibility(
    bucket: &HubBucket,
    repository: &Repository,
    is_private: bool,
) -> Result<String, CallError> {
    let repo = bucket.repo(repository);
    if !repo.exists().await? {
        return Err(CallError::Invalid(format!(
            "there is no {repository}; see `adminctl hub list`"
        )));
    }
    if is_private {
        check_level(bucket)?;
    }
    set_private(repo, is_private).await?;
    Ok(if is_private {
        format!("only writers of {repository}, and users with s3:ReadPrivateModel, may read it")
    } else {
        format!("all users whose policies allow it may read {repository}")
    })
}

/// Runs before a push or an import stores any file. With `is_private`, a new repository gets its
/// marker. An existing one does not, because that would lock out the clients that load it.
pub(super) async fn prepare_push(
    bucket: &HubBucket,
    repository: &Repository,
    branch: Option<&str>,
    is_private: bool,
) -> Result<(), CallError> {
    let repo = bucket.repo(repository);
    if let Some(branch) = branch {
        check_pushable(repo, branch).await?;
    }
    if !is_private || has_private_marker(repo).await? {
        return Ok(());
    }
    check_level(bucket)?;
    if repo.exists().await? {
        let name = repository.url_path();
        return Err(CallError::Invalid(format!(
            "{name} exists already and is not private; run `adminctl hub visibility {name} \
             private` first, or leave out --private"
        )));
    }
    set_private(repo, true).await
}

/// Nodes of release 0.5 would serve a private repository to everybody.
fn check_level(bucket: &HubBucket) -> Result<(), CallError> {
    let message = "a private repository needs cluster level 8; upgrade all nodes, then run \
                   `adminctl level raise`";
    bucket.stores_by_content().then_some(()).ok_or_else(|| CallError::Invalid(message.to_owned()))
}

/// `adminctl hub prune --always` and `--never`.
pub(super) async fn change_rule(
    client: &Client,
    args: &HubPruneArgs,
) -> Result<String, ClientError> {
    let rule = args.always.then(|| StandingPrune {
        prefix: args.repository.clone().unwrap_or_default(),
        keep: args.keep,
        age_seconds: args.older_than.as_secs(),
    });
    if let Some(rule) = rule.as_ref().filter(|_| !args.yes) {
        note(&format!(
            "Every hour, the nodes will prune {rule}. This replaces any earlier rule. With \
             --dry-run for --always, the command shows what they would delete now."
        ));
        if !is_confirmed() {
            return Err(ClientError::NotConfirmed);
        }
    }
    client.fetch(routes::HUB_PRUNE_RULE, &[], &rule).await?.parse()
}
