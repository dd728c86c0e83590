//! The worker that applies the operator's rule for pruning, if there is one.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_hub_format::{
    PruneRules, RepoKind, Repository, StandingPrune, list_repository_names, plan_prune, prune,
};
use holdfast_jobs::{Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;

use super::state::HubNode;
use crate::response::{HubError, HubResult};

const ROUNDS_PER_DAY: u32 = 24;

/// A change of the rule starts a round within a minute.
const CHECKS_PER_DAY: u32 = 1_440;

pub(crate) struct HubPruning {
    hub: Arc<HubNode>,
    /// The rule of the last round.
    applied: Option<StandingPrune>,
}

#[dyn_async]
impl Worker for HubPruning {
    fn name(&self) -> &'static str {
        "hub-prune"
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        (self.hub.day() / ROUNDS_PER_DAY).max(Duration::from_secs(1))
    }

    fn may_wait(&self) -> bool {
        true
    }

    async fn wait_for_trigger(&mut self) {
        loop {
            tokio::time::sleep((self.hub.day() / CHECKS_PER_DAY).max(Duration::from_secs(1))).await;
            if self.rule().await.is_ok_and(|rule| rule != self.applied) {
                return;
            }
        }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.applied = self.rule().await?;
        if self.applied.is_none() {
            return Ok(());
        }
        let mut failures = Vec::new();
        for kind in RepoKind::ALL {
            let names = list_repository_names(&*self.hub.bucket, kind, None).await;
            let unlisted = |why| WorkerError::Failed(format!("cannot list the hub: {why}"));
            for repository in names.map_err(unlisted)? {
                // One damaged repository must not keep the others from being pruned.
                if let Err(error) = self.apply_rule(&repository).await {
                    failures.push(format!("{}: {error}", repository.url_path()));
                }
            }
        }
        let Some(first) = failures.first() else { return Ok(()) };
        Err(WorkerError::Failed(format!(
            "the hub's rule cannot prune {} of its repositories, such as {first}. \
             `adminctl hub prune --never` ends the rule",
            failures.len()
        )))
    }
}

impl HubPruning {
    pub(crate) const fn new(hub: Arc<HubNode>) -> Self {
        Self { hub, applied: None }
    }

    /// The rule that applies now. A standby does not know what clients use at the primary.
    async fn rule(&self) -> Result<Option<StandingPrune>, StoreError> {
        let Some(rule) = self.hub.rules.read().await?.prune_rule.clone() else { return Ok(None) };
        Ok((!self.hub.bucket.is_standby().await?).then_some(rule))
    }

    /// Reads the rule for each repository, so that a change also applies to a running round.
    #[dyn_async]
    async fn apply_rule(&self, repository: &Repository) -> HubResult<()> {
        let rule = self.rule().await?;
        let Some(rule) = rule.filter(|it| repository.prefix().starts_with(&it.prefix)) else {
            return Ok(());
        };
        let repo = self.hub.bucket.repository(repository);
        let plan = plan_prune(repo, &self.current_rules(&rule, repository).await?).await;
        let plan = plan.map_err(HubError::unavailable)?;
        if plan.files == 0 && plan.revisions.is_empty() {
            return Ok(());
        }
        // A commit may have been used while the plan was made.
        let rules = self.current_rules(&rule, repository).await?;
        let report = prune(repo, &rules, &plan.revisions).await.map_err(HubError::unavailable)?;
        let name = repository.url_path();
        let commits = report.revisions.join(" ");
        tracing::info!(
            repository = name,
            commits,
            bytes = report.bytes,
            "pruned by the hub's rule"
        );
        Ok(())
    }

    async fn current_rules(
        &self,
        rule: &StandingPrune,
        repository: &Repository,
    ) -> HubResult<PruneRules> {
        let uses = self.hub.uses(repository).await?;
        let now_seconds = self.hub.bucket.now_seconds();
        Ok(PruneRules { keep: rule.keep, age_seconds: rule.age_seconds, now_seconds, uses })
    }
}
