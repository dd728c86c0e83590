//! Keeps a node unready while it lacks a key that the cluster uses (INV-CRYPT-8).
//!
//! That key is either the cluster secret that encrypts the stored users, or a key of the key ring.
//! The node still serves the root user, who can run the commands that recover from a lost key.

use std::time::Duration;

use holdfast_engine_api::StoreError;
use holdfast_types::seam::Clock;

use super::Running;

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// If the KMS takes longer than this to unwrap the ring, it is assumed to have an outage. An outage
/// does not make a node unready.
const KMS_WAIT: Duration = Duration::from_secs(10);

const USERS: &str = "the stored users were encrypted with a different cluster secret; restore \
    that secret as HOLDFAST_CLUSTER_SECRET or HOLDFAST_CLUSTER_SECRET_OLD and restart, or run \
    `adminctl user reset` if it is lost";

impl Running {
    /// Repeats [`Self::check_secret`] until it passes. If another node creates or rewraps the key
    /// ring after that, this node stays ready, because one node's setting must not stop all others.
    /// Never returns.
    pub(super) async fn watch_secret<T>(&self, clock: &dyn Clock) -> T {
        let mut has_passed = false;
        loop {
            if !has_passed || self.router.secret_problem().is_some() {
                has_passed = self.check_secret().await;
            }
            tokio::time::sleep(clock.align_pause(CHECK_EVERY)).await;
        }
    }

    /// Updates the health checks, and returns whether no key is known to be missing. If a read
    /// fails, the health checks keep their previous state and this returns `false`.
    pub(super) async fn check_secret(&self) -> bool {
        let Ok(problem) = Box::pin(self.find_secret_problem()).await else { return false };
        if self.router.replace_secret_problem(problem) != problem
            && let Some(problem) = problem
        {
            tracing::error!("not ready: {problem}");
        }
        problem.is_none()
    }

    async fn find_secret_problem(&self) -> Result<Option<&'static str>, StoreError> {
        let gateway = self.router.gateway().expect("a running node has opened S3");
        let users = gateway.users().directory().await;
        if matches!(users, Err(StoreError::KeyUnavailable { .. })) {
            return Ok(Some(USERS));
        }
        let keys = &self.engine.keys;
        // Read the ring outside the time limit, so that slow drives are not mistaken for a KMS
        // outage.
        keys.status().await?;
        let found = tokio::time::timeout(KMS_WAIT, keys.find_missing_key()).await;
        if let Some(missing) = found.unwrap_or_else(|_| Ok(keys.missing_key()))? {
            return Ok(Some(missing.advice()));
        }
        users.map(|_| None)
    }
}
