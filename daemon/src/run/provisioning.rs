//! Applies the provisioning file and creates the default buckets, before the node reports ready.
//!
//! A mistake stops the node only while the cluster has no buckets or users. A cluster that is in
//! use logs the mistake and keeps serving.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{
    Admin,
    provision::{self, ProvisionError, ProvisionOutcome},
};
use holdfast_provision::{BucketSpec, LineError, Manifest};

use super::{Process, Running};
use crate::{
    cluster::level::LevelKeeper, config::provision::ProvisionSettings, failure::FatalError,
};

const RETRY_EVERY: Duration = Duration::from_secs(2);

/// How long provisioning may delay a node of a cluster that is in use. It is longer than the lease
/// of a node that died while it applied the file.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Returns when the node may report ready.
pub(super) async fn provision(process: &Process, running: &Running) -> Result<(), FatalError> {
    let settings = process.config.provision.clone();
    let is_rotating = process.config.old_secret.is_some();
    if settings == ProvisionSettings::default() && !is_rotating {
        return Ok(());
    }
    let admin = running.router.admin().expect("S3 is opened before the node becomes ready");
    let is_in_use = loop {
        match provision::is_in_use(&admin).await {
            Ok(is_in_use) => break is_in_use,
            Err(error) => tracing::warn!("cannot start provisioning yet: {error}"),
        }
        tokio::time::sleep(RETRY_EVERY).await;
    };
    let cluster = running.engine.membership.current_layout().cluster.to_string();
    let node = running.members.me().map(|index| format!("{cluster}/{index}"));
    let job = ProvisionJob { admin, node, level: running.level.clone(), is_in_use };
    let work = Box::pin(job.run(settings));
    let task = tokio::spawn(process.ending.clone().run_until_cancelled_owned(work));
    tokio::select! {
        done = task => done.expect("provisioning does not panic").unwrap_or(Ok(())),
        () = tokio::time::sleep(WAIT_MAX), if is_in_use => {
            tracing::warn!("provisioning has not finished; it continues while the node serves");
            Ok(())
        }
    }
}

struct ProvisionJob {
    admin: Arc<Admin>,
    /// Gateways have no lasting identity.
    node: Option<String>,
    level: Arc<LevelKeeper>,
    is_in_use: bool,
}

impl ProvisionJob {
    async fn run(self, settings: ProvisionSettings) -> Result<(), FatalError> {
        while let Err(error) = provision::reencrypt_ledger(&self.admin).await {
            tracing::warn!("provisioning will be retried: {}", error.message());
            tokio::time::sleep(RETRY_EVERY).await;
        }
        if matches!(self.retry(|| provision::is_read_only(&self.admin)).await, Ok(true)) {
            tracing::info!("provisioning is skipped, because this site is read-only");
            return Ok(());
        }
        if let Some((path, manifest)) = settings.file
            && let Err(why) = self.apply_file(&path, manifest).await
        {
            self.fail(FatalError::new(
                format!("cannot apply the provisioning file {path}: {why}"),
                "nothing in it was applied; correct the file and restart the node",
            ))?;
        }
        if let Some(buckets) = settings.buckets
            && let Err(why) = self.create_buckets(buckets).await
        {
            self.fail(FatalError::new(
                format!("invalid HOLDFAST_DEFAULT_BUCKETS: {why}"),
                "none of its buckets was created; correct the variable and restart the node",
            ))?;
        }
        Ok(())
    }

    async fn apply_file(&self, path: &str, read: Result<Manifest, String>) -> Result<(), String> {
        let manifest = read?;
        let apply = || provision::apply_at_startup(&self.admin, &manifest, self.node.clone());
        match self.retry(apply).await.map_err(|error| error.to_string())? {
            ProvisionOutcome::Applied => tracing::info!("applied the provisioning file {path}"),
            ProvisionOutcome::Unchanged => {
                tracing::info!(
                    "{path} was applied before; to apply it again, run `adminctl apply`"
                );
            }
            ProvisionOutcome::Stale => {
                tracing::warn!(
                    "{path} was applied before, and the cluster has a newer version; update the \
                     file, or go back to it with `adminctl apply`"
                );
            }
        }
        Ok(())
    }

    async fn create_buckets(&self, read: Result<Vec<BucketSpec>, String>) -> Result<(), String> {
        let buckets = read?;
        let created = self.retry(|| provision::create_missing(&self.admin, &buckets)).await;
        created.map_err(|error| error.cause)
    }

    /// Repeats a step until it succeeds or turns out to be invalid.
    async fn retry<T, F>(&self, step: impl Fn() -> F) -> Result<T, LineError>
    where
        F: Future<Output = Result<T, ProvisionError>>,
    {
        loop {
            // A new cluster refuses most settings until it has stored its level.
            let has_level = self.level.engine.level() >= self.level.mark.get();
            let why = match step().await {
                Ok(outcome) => return Ok(outcome),
                Err(ProvisionError::Invalid(error)) if has_level => return Err(error),
                Err(ProvisionError::Invalid(error)) => error.to_string(),
                Err(ProvisionError::Interrupted(error)) => error.message().to_owned(),
            };
            tracing::warn!("provisioning will be retried: {why}");
            tokio::time::sleep(RETRY_EVERY).await;
            self.level.catch_up_at_startup().await;
        }
    }

    fn fail(&self, failure: FatalError) -> Result<(), FatalError> {
        if !self.is_in_use {
            return Err(failure);
        }
        tracing::error!("{}", failure.line());
        Ok(())
    }
}
