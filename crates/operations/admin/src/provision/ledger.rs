//! The *ledger* is the cluster document that records the applied provisioning files, so that a
//! restart applies only changes.
//!
//! It also holds a lease, so that only one node applies a file at a time. Otherwise, when all nodes
//! start at once, a slow node could undo a change that a user made after the first node became
//! ready. See docs/internals/format/directory.md.

use std::time::Duration;

use holdfast_engine_api::{StoreError, api::Document, documents::DocumentFormat};
use holdfast_provision::{ProvisionHistory, StartupFile};
use holdfast_replication::site::SealedDocument;
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult};
use holdfast_services::users::fill;
use holdfast_types::OperationId;
use serde::{Deserialize, Serialize};

use crate::operations::Admin;

/// The format of the ledger before it is encrypted.
pub(crate) const FORMAT: DocumentFormat<LedgerContent> = DocumentFormat::json("provisioning");
const DOCUMENT: &str = FORMAT.name;

/// A lease expires when a waiting node has seen no write for this long: five missed renewals.
const LEASE_MICROS: u64 = 15_000_000;
const RENEW_EVERY: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LedgerContent {
    #[serde(flatten)]
    history: ProvisionHistory,
    /// The lease: a random number, chosen by the node that is applying a file.
    lease: Option<u64>,
    #[serde(skip)]
    has_old_key: bool,
    /// The decrypted document from which this was read.
    #[serde(skip)]
    stored: Option<Vec<u8>>,
}

/// The record of the applied files, as a standby site gets it.
#[must_use]
pub fn shared_ledger() -> SealedDocument {
    SealedDocument { name: DOCUMENT, empty: br#"{"applied":[]}"#.to_vec() }
}

pub(super) struct ProvisionLedger<'a>(pub(super) &'a Admin);

impl ProvisionLedger<'_> {
    /// Waits for the lease, and returns it with the history. If the file has no changes to apply,
    /// this only records the node's start, and returns no lease.
    pub(super) async fn acquire(
        &self,
        file: &StartupFile,
    ) -> AdminResult<(Option<u64>, ProvisionHistory)> {
        let mut seen = OperationId::NIL;
        let mut expires_micros = 0;
        loop {
            let (version, mut content) = self.read().await?;
            if !content.history.is_change(file) {
                let before = content.history.clone();
                content.history.record_skipped(file);
                if content.history == before || self.write(version, &content).await? {
                    return Ok((None, content.history));
                }
                continue;
            }
            let now = self.0.clock.monotonic_micros();
            if version != seen {
                seen = version;
                expires_micros = now + LEASE_MICROS;
            }
            if content.lease.is_none() || now >= expires_micros {
                content.lease = Some(self.0.random.next_u64());
                if self.write(version, &content).await? {
                    return Ok((content.lease, content.history));
                }
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Keeps renewing the lease. Returns only when the lease is lost or a renewal fails.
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

    pub(super) async fn record(&self, edit: impl Fn(&mut ProvisionHistory)) -> AdminResult<()> {
        let change = move |content: &mut LedgerContent| {
            let before = content.history.clone();
            edit(&mut content.history);
            content.history != before
        };
        self.update(change).await.map(drop)
    }

    pub(super) async fn history(&self) -> AdminResult<ProvisionHistory> {
        Ok(self.read().await?.1.history)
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
            // The ledger was encrypted with another cluster secret. If the cluster has users,
            // reading them fails too, and reports that the secret is wrong. A cluster without users
            // may change its secret without a rotation, so it continues without the history.
            self.0.users.directory().await?;
            tracing::warn!(
                "the cluster secret has changed, so the record of provisioning files is lost"
            );
            let history = ProvisionHistory::lost();
            return Ok((version, LedgerContent { history, ..LedgerContent::default() }));
        };
        let content = FORMAT.decode(Some(&json[..]))?;
        Ok((version, LedgerContent { has_old_key: !is_current, stored: Some(json), ..content }))
    }

    async fn write(&self, from: OperationId, content: &LedgerContent) -> Result<bool, StoreError> {
        let json = FORMAT.encode(content, content.stored.as_deref(), self.0.store.level())?;
        let keys = self.0.users.users.keys().await?;
        let sealed = keys.seal_value(DOCUMENT, &json, &mut |nonce| fill(&*self.0.random, nonce));
        self.0.store.replace_document(DOCUMENT, from, sealed.into()).await
    }
}
