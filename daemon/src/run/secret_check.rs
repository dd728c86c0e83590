//! Keeps a node unready while its cluster secret cannot decrypt the users or the key ring. The node
//! still serves root, whose commands recover from a lost secret.

use std::time::Duration;

use holdfast_engine_api::StoreError;

use super::Running;

const CHECK_EVERY: Duration = Duration::from_millis(500);

const USERS: &str = "the stored users were encrypted with a different cluster secret; restore \
    that secret as HOLDFAST_CLUSTER_SECRET or HOLDFAST_CLUSTER_SECRET_OLD and restart, or run \
    `adminctl user reset` if it is lost";

const KEY_RING: &str = "the keys of encrypted objects need a different cluster secret; restore \
    that secret as HOLDFAST_CLUSTER_SECRET or HOLDFAST_CLUSTER_SECRET_OLD and restart, or run \
    `adminctl kms reset` if it is lost";

impl Running {
    /// Repeats the check until it passes. No check is needed after that, because only a restart
    /// changes the secret. Never returns.
    pub(super) async fn watch_secret<T>(&self) -> T {
        while !self.check_secret().await {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        std::future::pending().await
    }

    /// Updates the health checks, and returns whether the secret is known to be right. A failed
    /// read keeps the previous result.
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
        let ring = self.engine.keys.status().await?;
        let is_missing = |id: &String| id.starts_with("secret:") && !ring.node_roots.contains(id);
        if ring.root.as_ref().is_some_and(is_missing) {
            return Ok(Some(KEY_RING));
        }
        users.map(|_| None)
    }
}
