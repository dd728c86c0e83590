//! The cluster document that lists the applied files, so that a restart does not apply one again.
//!
//! It also holds a lease, because all nodes start at once: without one, a slow node could undo a
//! change that a user made after the first node became ready. See
//! docs/internals/format/directory.md.

use std::time::Duration;

use holdfast_engine::{StoreError, api::Document};
use holdfast_replication::site::SealedDocument;
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult};
use holdfast_services::users::fill;
use holdfast_types::{OperationId, view::SecretText};
use serde::{Deserialize, Serialize};

use crate::operations::Admin;

const DOCUMENT: &str = "provisioning";

/// The oldest digests are dropped beyond this number, which takes 350 kB.
const DIGESTS_MAX: usize = 10_000;

/// A lease expires when a waiting node has seen no write for this long: five missed renewals.
const LEASE_MICROS: u64 = 15_000_000;
const RENEW_EVERY: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Default, Serialize, Deserialize)]
struct LedgerContent {
    /// The digests of the applied files, oldest first.
    applied: Vec<SecretText>,
    /// A random number of the node that is applying a file.
    lease: Option<u64>,
    #[serde(skip)]
    has_old_key: bool,
}

/// The record of the applied files, as a standby site gets it.
#[must_use]
pub fn shared_ledger() -> SealedDocument {
    SealedDocument { name: DOCUMENT, empty: br#"{"applied":[]}"#.to_vec() }
}

pub(super) struct ProvisionLedger<'a>(pub(super) &'a Admin);

impl ProvisionLedger<'_> {
    /// Waits for the lease. Returns `None` as soon as `digest` is recorded.
    pub(super) async fn acquire(&self, digest: &SecretText) -> AdminResult<Option<u64>> {
        let mut seen = OperationId::NIL;
        let mut expires_micros = 0;
        loop {
            let (version, mut content) = self.read().await?;
            if content.applied.contains(digest) {
                return Ok(None);
            }
            let now = self.0.clock.monotonic_micros();
            if version != seen {
                seen = version;
                expires_micros = now + LEASE_MICROS;
            }
            if content.lease.is_none() || now >= expires_micros {
                content.lease = Some(self.0.random.next_u64());
                if self.write(version, &content).await? {
                    return Ok(content.lease);
                }
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Keeps the lease, and returns only when it is lost.
    pub(super) async fn renew(&self, lease: u64) -> AdminError {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            match self.update(|content| content.lease == Some(lease)).await {
                Ok(true) => {}
                Ok(false) => {
                    let message = "another node has taken over the provisioning".to_owned();
                    return StoreError::Overloaded { message }.into();
                }
                Err(error) => return error,
            }
        }
    }

    pub(super) async fn release(&self, lease: u64) {
        let released = self.update(|content| content.lease.take() == Some(lease)).await;
        if let Err(error) = released {
            tracing::debug!(?error, "cannot release the provisioning lease, which will expire");
        }
    }

    pub(super) async fn record(&self, digest: &SecretText) -> AdminResult<()> {
        let append = |LedgerContent { applied, .. }: &mut LedgerContent| {
            let is_new = !applied.contains(digest);
            applied.push(digest.clone());
            applied.drain(..applied.len().saturating_sub(DIGESTS_MAX));
            is_new
        };
        self.update(append).await.map(drop)
    }

    pub(super) async fn forget(&self, digest: &SecretText) -> AdminResult<()> {
        let remove = |LedgerContent { applied, .. }: &mut LedgerContent| {
            let is_known = applied.contains(digest);
            applied.retain(|other| other != digest);
            is_known
        };
        self.update(remove).await.map(drop)
    }

    pub(super) async fn reencrypt(&self) -> AdminResult<()> {
        self.update(|content| content.has_old_key).await.map(drop)
    }

    /// Writes the edited document if `edit` returns true, and returns whether it did.
    async fn update(&self, edit: impl Fn(&mut LedgerContent) -> bool) -> AdminResult<bool> {
        loop {
            let (version, mut content) = self.read().await?;
            if !edit(&mut content) {
                return Ok(false);
            }
            if self.write(version, &content).await? {
                return Ok(true);
            }
        }
    }

    async fn read(&self) -> AdminResult<(OperationId, LedgerContent)> {
        let document = self.0.store.document(DOCUMENT, OperationId::NIL).await?;
        let Document::Changed(version, sealed) = document else {
            return Ok((OperationId::NIL, LedgerContent::default()));
        };
        let keys = self.0.users.users.keys().await?;
        let Some((json, is_current)) = keys.open_value(DOCUMENT, &sealed) else {
            // This fails if the cluster secret is wrong. Only a cluster without users can change
            // its secret without a rotation.
            self.0.users.directory().await?;
            tracing::warn!(
                "the cluster secret has changed, so all provisioning files count as new"
            );
            return Ok((version, LedgerContent::default()));
        };
        let content = serde_json::from_slice(&json).map_err(|_| StoreError::Internal {
            message: "cannot read the record of applied provisioning files".to_owned(),
        })?;
        Ok((version, LedgerContent { has_old_key: !is_current, ..content }))
    }

    async fn write(&self, from: OperationId, content: &LedgerContent) -> Result<bool, StoreError> {
        let json = serde_json::to_vec(content).expect("it has only strings and numbers");
        let keys = self.0.users.users.keys().await?;
        let sealed = keys.seal_value(DOCUMENT, &json, &mut |nonce| fill(&*self.0.random, nonce));
        self.0.store.replace_document(DOCUMENT, from, sealed.into()).await
    }
}
