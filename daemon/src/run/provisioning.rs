//! Applies the provisioning file and creates the default buckets, before the node reports ready.
//!
//! A mistake in the file or in the list of buckets stops the node only while the cluster has no
//! buckets or users. A cluster that is in use keeps serving, and shows the mistake as the error of
//! the `provisioning` worker. A read-only site waits, and applies the file when it is promoted.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{
    Admin,
    provision::{self, ProvisionError, ProvisionOutcome},
};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_node::{cluster::level::LevelKeeper, failure::FatalError};
use holdfast_provision::{BucketSpec, LineError, Manifest};
use tokio::sync::watch;

use super::{Process, Running};
use crate::config::provision::ProvisionSettings;

const RETRY_EVERY: Duration = Duration::from_secs(2);

/// The pause between comparisons of the cluster's state with a provisioning file that was only
/// partly applied.
const COMPARE_EVERY: Duration = Duration::from_secs(10);

/// How long provisioning may delay a node of a cluster that is in use. A node holds a lease while
/// it applies the file, and this wait is long enough for the lease to expire if that node has died.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns when the node may report ready.
pub(super) async fn provision(process: &Process, running: &Running) -> Result<(), FatalError> {
    let settings = process.config.provision.clone();
    let is_rotating = process.config.old_secret.is_some();
    if settings == ProvisionSettings::default() && !is_rotating {
        return Ok(());
    }
    let admin = running.router.admin().expect("S3 is opened before the node becomes ready");
    let (progress, mut watched) = watch::channel(ProvisionProgress::default());
    process.workers.start(Provisioner {
        admin,
        cluster: running.engine.membership.current_layout().cluster.to_string(),
        node: running.members.me().map(|index| index.to_string()),
        level: running.level.clone(),
        remaining: settings,
        progress,
        mistakes: Vec::new(),
        unconfirmed: None,
        is_retry: false,
        awaits_promotion: false,
    });
    drop(watched.wait_for(|it| it.is_in_use.is_some()).await);
    let is_in_use = watched.borrow().is_in_use == Some(true);
    tokio::select! {
        done = watched.wait_for(|it| it.outcome.is_some()) => {
            done.ok().and_then(|it| it.outcome.clone()).unwrap_or(Ok(()))
        }
        () = tokio::time::sleep(WAIT_MAX), if is_in_use => {
            tracing::warn!("provisioning has not finished; it continues while the node serves");
            Ok(())
        }
    }
}

#[derive(Default)]
struct ProvisionProgress {
    /// Whether the cluster had buckets or users before this node changed anything.
    is_in_use: Option<bool>,
    outcome: Option<Result<(), FatalError>>,
}

struct Provisioner {
    admin: Arc<Admin>,
    cluster: String,
    /// This node's index; `None` on a gateway, which has no identity that survives a restart.
    node: Option<String>,
    level: Arc<LevelKeeper>,
    /// The file and the default buckets that `apply` works on. The `file` field is cleared once the
    /// file is applied or its mistake is recorded, so that a retry skips the file.
    remaining: ProvisionSettings,
    progress: watch::Sender<ProvisionProgress>,
    /// The mistakes in the file and in the default buckets. They are collected only if the cluster
    /// is in use, because otherwise they are fatal.
    mistakes: Vec<String>,
    /// The applied file, kept until a check shows that none of its changes remains skipped. Changes
    /// can be skipped if the cluster has no record of the previous file.
    unconfirmed: Option<Manifest>,
    is_retry: bool,
    awaits_promotion: bool,
}

/// Why a step did not succeed.
enum StepError {
    Invalid(FatalError),
    Interrupted(String),
}

impl StepError {
    fn for_worker(self) -> WorkerError {
        match self {
            Self::Invalid(failure) => WorkerError::Blocked(failure.line()),
            Self::Interrupted(why) => WorkerError::Failed(format!("it will be retried: {why}")),
        }
    }
}

#[dyn_async]
impl Worker for Provisioner {
    fn name(&self) -> &'static str {
        "provisioning"
    }

    fn pause(&self) -> Duration {
        if self.has_ended() && self.unconfirmed.is_some() { COMPARE_EVERY } else { RETRY_EVERY }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        if self.awaits_promotion && self.is_read_only().await.map_err(StepError::for_worker)? {
            return Ok(());
        }
        if !self.has_ended() {
            let outcome = match Box::pin(self.apply()).await {
                Ok(()) => Ok(()),
                Err(StepError::Invalid(failure)) => Err(failure),
                Err(error) => return Err(error.for_worker()),
            };
            self.progress.send_modify(|it| it.outcome = Some(outcome));
        }
        let mut problems = self.mistakes.clone();
        problems.extend(self.skipped_edits().await.map_err(WorkerError::Failed)?);
        match problems.is_empty() {
            true => Ok(()),
            false => Err(WorkerError::Blocked(problems.join("; "))),
        }
    }

    fn is_finished(&self) -> bool {
        self.has_ended() && self.mistakes.is_empty() && self.unconfirmed.is_none()
    }
}

impl Provisioner {
    fn has_ended(&self) -> bool {
        self.progress.borrow().outcome.is_some() && !self.awaits_promotion
    }

    async fn is_read_only(&self) -> Result<bool, StepError> {
        Ok(matches!(self.attempt(provision::is_read_only(&self.admin)).await?, Ok(true)))
    }

    async fn skipped_edits(&mut self) -> Result<Option<String>, String> {
        let Some(manifest) = &self.unconfirmed else { return Ok(None) };
        let differences = provision::skipped_edits(&self.admin, manifest).await?;
        let Some(first) = differences.first() else {
            self.unconfirmed = None;
            return Ok(None);
        };
        Ok(Some(format!(
            "the previous provisioning file is not recorded, so edits such as `{first}` were \
             skipped ({} in all); review them with `adminctl apply --dry-run`, and then correct \
             the file or apply it",
            differences.len()
        )))
    }

    async fn apply(&mut self) -> Result<(), StepError> {
        if std::mem::replace(&mut self.is_retry, true) {
            self.level.catch_up_at_startup().await;
        }
        if self.progress.borrow().is_in_use.is_none() {
            let is_in_use = provision::is_in_use(&self.admin).await;
            let is_in_use = is_in_use.map_err(|error| StepError::Interrupted(error.to_string()))?;
            self.progress.send_modify(|it| it.is_in_use = Some(is_in_use));
        }
        let reencrypted = provision::reencrypt_ledger(&self.admin).await;
        reencrypted.map_err(|error| StepError::Interrupted(error.message().to_owned()))?;
        if self.is_read_only().await? {
            tracing::info!("provisioning is skipped while this site is read-only");
            self.awaits_promotion = self.remaining != ProvisionSettings::default();
            // The node serves from now on, so a mistake can no longer stop it.
            self.progress.send_modify(|it| it.is_in_use = Some(true));
            return Ok(());
        }
        if let Some((path, manifest)) = self.remaining.file.clone()
            && let Err(why) = self.apply_file(&path, &manifest).await?
        {
            let cause = format!("cannot apply the provisioning file {path}: {why}");
            self.fail(cause, "nothing in it was applied; correct the file and restart the node")?;
        }
        self.remaining.file = None;
        if let Some(buckets) = &self.remaining.buckets
            && let Err(why) = self.create_buckets(buckets).await?
        {
            self.fail(
                format!("invalid HOLDFAST_DEFAULT_BUCKETS: {why}"),
                "none of its buckets was created; correct the variable and restart the node",
            )?;
        }
        self.awaits_promotion = false;
        Ok(())
    }

    /// Applies the provisioning file. The inner error is the mistake in the file.
    async fn apply_file(
        &mut self,
        path: &str,
        read: &Result<Manifest, String>,
    ) -> Result<Result<(), String>, StepError> {
        let manifest = match read {
            Ok(manifest) => manifest,
            Err(why) => return Ok(Err(why.clone())),
        };
        let name = std::path::absolute(path).unwrap_or_else(|_| path.into()).display().to_string();
        let node = self.node.clone();
        let apply = provision::apply_at_startup(&self.admin, &name, manifest, &self.cluster, node);
        match self.attempt(apply).await? {
            Ok(ProvisionOutcome::Applied) => tracing::info!("applied the provisioning file {path}"),
            Ok(ProvisionOutcome::Unchanged) => {
                tracing::info!(
                    "{path} was applied before; to apply it again, run `adminctl apply`"
                );
            }
            Ok(ProvisionOutcome::Stale) => {
                tracing::warn!(
                    "{path} was applied before, and the cluster has a newer version; update the \
                     file, or go back to it with `adminctl apply`"
                );
                return Ok(Ok(()));
            }
            Err(error) => return Ok(Err(error.to_string())),
        }
        self.unconfirmed = Some(manifest.clone());
        Ok(Ok(()))
    }

    /// Creates the missing default buckets. The inner error is the mistake in their list.
    async fn create_buckets(
        &self,
        read: &Result<Vec<BucketSpec>, String>,
    ) -> Result<Result<(), String>, StepError> {
        let buckets = match read {
            Ok(buckets) => buckets,
            Err(why) => return Ok(Err(why.clone())),
        };
        let created = self.attempt(provision::create_missing(&self.admin, buckets)).await?;
        Ok(created.map_err(|error| error.cause))
    }

    /// Separates a mistake, which is the inner error, from a failure that a retry may overcome.
    async fn attempt<T>(
        &self,
        step: impl Future<Output = Result<T, ProvisionError>>,
    ) -> Result<Result<T, LineError>, StepError> {
        // A new cluster refuses the settings of the newest level until it has stored that level.
        let has_level = self.level.engine.level() >= self.level.mark.get();
        let why = match step.await {
            Ok(outcome) => return Ok(Ok(outcome)),
            Err(ProvisionError::Invalid(error)) if has_level => return Ok(Err(error)),
            Err(ProvisionError::Invalid(error)) => error.to_string(),
            Err(ProvisionError::Interrupted(error)) => error.message().to_owned(),
        };
        Err(StepError::Interrupted(why))
    }

    fn fail(&mut self, cause: String, fix: &str) -> Result<(), StepError> {
        let failure = FatalError::new(cause, fix);
        if self.progress.borrow().is_in_use != Some(true) {
            return Err(StepError::Invalid(failure));
        }
        self.mistakes.push(failure.line());
        Ok(())
    }
}
