//! `adminctl hub prune`: plans the deletions in every repository, asks once, and then deletes.

use comfy_table::Cell;
use holdfast_hub_format::{CommitUses, PruneRules, RemovalReport, Repository, plan_prune, prune};
use holdfast_remote::s3::CallError;
use serde::Serialize;

use super::{bucket::HubBucket, commands::HubPruneArgs, failure, note, now_seconds};
use crate::{
    client::{Client, ClientError, routes},
    confirm::is_confirmed,
    tables::{self, bytes, number},
};

#[derive(Serialize)]
struct PrunedRepository<'a> {
    #[serde(skip)]
    name: &'a Repository,
    repository: String,
    #[serde(flatten)]
    report: RemovalReport,
    error: Option<String>,
}

impl<'a> PrunedRepository<'a> {
    fn new(name: &'a Repository, result: Result<RemovalReport, CallError>) -> Self {
        let error = result.as_ref().err().map(ToString::to_string);
        Self { name, repository: name.url_path(), report: result.unwrap_or_default(), error }
    }

    fn has_work(&self) -> bool {
        self.report.files > 0 || !self.report.revisions.is_empty()
    }
}

pub(super) async fn run(
    client: &Client,
    bucket: &HubBucket,
    args: &HubPruneArgs,
    json: bool,
) -> Result<String, ClientError> {
    let repositories =
        bucket.repositories(client, args.repository.as_deref()).await.map_err(failure)?;
    let mut rows = Vec::new();
    let mut is_too_early = false;
    for (name, _) in &repositories {
        let planning = async {
            let rules = read_rules(client, name, args).await?;
            let known_seconds = rules.now_seconds.saturating_sub(rules.uses.known_since);
            is_too_early |= known_seconds < rules.age_seconds;
            plan_prune(bucket.repo(name), &rules).await
        };
        rows.push(PrunedRepository::new(name, planning.await));
    }
    if is_too_early {
        note(
            "all commits are kept, because their use has been recorded for less than \
             --older-than",
        );
    }
    rows.retain(|row| row.has_work() || row.error.is_some());
    if !args.dry_run && !args.yes && rows.iter().any(PrunedRepository::has_work) {
        note(&describe(&rows, "This deletes"));
        if !is_confirmed() {
            return Err(ClientError::NotConfirmed);
        }
    }
    for row in rows.iter_mut().filter(|row| !args.dry_run && row.has_work()) {
        // Read the times of last use again, because a commit may have been used during the prompt.
        let result = match read_rules(client, row.name, args).await {
            Ok(rules) => prune(bucket.repo(row.name), &rules, &row.report.revisions).await,
            Err(error) => Err(error),
        };
        *row = PrunedRepository::new(row.name, result);
    }
    let verb = if args.dry_run { "would delete" } else { "deleted" };
    let text = tables::print(json, &rows, || describe(&rows, verb))?;
    let has_failed = rows.iter().any(|row| row.error.is_some());
    if has_failed { Err(ClientError::PartlyDone(text)) } else { Ok(text) }
}

async fn read_rules(
    client: &Client,
    repository: &Repository,
    args: &HubPruneArgs,
) -> Result<PruneRules, CallError> {
    let uses = read_uses(client, repository).await?;
    let age_seconds = args.older_than.as_secs();
    Ok(PruneRules { keep: args.keep, age_seconds, now_seconds: now_seconds(), uses })
}

/// When a repository's commits were last used, and what caches pin of it.
pub(super) async fn read_uses(
    client: &Client,
    repository: &Repository,
) -> Result<CommitUses, CallError> {
    let uses = client.call(routes::HUB_USES, &[("repository", &repository.url_path())]).await;
    uses.map_err(|why| CallError::Invalid(format!("the use of its commits is unknown: {why}")))
}

fn describe(rows: &[PrunedRepository<'_>], verb: &str) -> String {
    if rows.is_empty() {
        return "nothing to prune".to_owned();
    }
    let mut table = tables::table(&["repository", "commits", "files", "size"]);
    let mut errors = String::new();
    for PrunedRepository { repository, report, error, .. } in rows {
        errors.extend(error.iter().map(|why| format!("\npruning {repository} failed: {why}")));
        table.add_row([
            Cell::new(repository),
            Cell::new(report.revisions.join("\n")),
            number(report.files),
            number(bytes(report.bytes)),
        ]);
    }
    format!("{table}\n{verb} {}{errors}", bytes(rows.iter().map(|row| row.report.bytes).sum()))
}
