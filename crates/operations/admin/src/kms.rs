//! Operations on the key ring for encryption at rest (`docs/encryption.md`).

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;
use holdfast_engine_api::{
    StoreError,
    keys::{KeyRing, KeyStatus, LocalRootKey, Rewrapped, RingStatus, RootKey, RootKeyError},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult, coded, invalid, not_implemented};
use holdfast_types::view::{KmsKeyView, KmsView, NodeKmsView, NodeQuery, RootKeyProbe};
use http::StatusCode;

use crate::{operations::Admin, reports::NodeReport};

/// The prefix of the IDs of root keys that are derived from a cluster secret.
const OF_CLUSTER_SECRET: &str = "secret:";

impl Admin {
    pub(crate) fn key_ring(&self) -> AdminResult<&Arc<KeyRing>> {
        self.keys.as_ref().ok_or_else(|| not_implemented("key management on this node"))
    }

    /// The keys as this node last found them.
    pub(crate) async fn kms_keys(&self) -> AdminResult<Vec<KmsKeyView>> {
        Ok(self.key_ring()?.status().await?.keys.into_iter().map(key_view).collect())
    }

    /// The state of the key ring, after every node has tried to unwrap all of its keys.
    pub(crate) async fn kms_status(&self) -> AdminResult<KmsView> {
        let reports = self.nodes()?.ask_all(&NodeQuery::Keys).await;
        let replies = join_all(reports.into_iter().map(NodeReport::first)).await;
        let view = |(node, reply): (String, Result<NodeKmsView, String>)| {
            reply.unwrap_or_else(|error| NodeKmsView { node, error, ..NodeKmsView::default() })
        };
        let mut nodes: Vec<NodeKmsView> = replies.into_iter().map(view).collect();
        nodes.iter_mut().for_each(warn_of_missing_root_key);
        let status = self.key_ring()?.status().await?;
        Ok(KmsView {
            unused_root_keys: unused_root_keys(&status, &nodes),
            root_key: status.root.unwrap_or_default(),
            default_key: status.default_key,
            keys: status.keys.into_iter().map(key_view).collect(),
            inactive_keys: status.inactive_keys,
            nodes,
        })
    }

    /// Creates a key.
    pub(crate) async fn create_kms_key(&self, name: &str) -> AdminResult<String> {
        if !self.key_ring()?.create(name).await.map_err(ring_error)? {
            let message = format!("key {name} exists already");
            return Err(coded("KMS.AlreadyExistsException", StatusCode::CONFLICT, message));
        }
        Ok(logged(format!("created key {name}")))
    }

    /// Adds a version to a key, for new objects.
    pub(crate) async fn rotate_kms_key(&self, name: &str) -> AdminResult<String> {
        let version = self.key_ring()?.rotate(name).await.map_err(ring_error)?;
        Ok(logged(format!("rotated key {name}; new objects use version {version}")))
    }

    /// Wraps the ring with the preferred root key, once every node has shown that it can use it.
    ///
    /// # Errors
    /// When a node would be unable to open the rewrapped ring; the ring is then unchanged. Also
    /// when a key was skipped although the KMS may still have it; the other keys are then
    /// rewrapped. Errors of the store and the KMS are returned too.
    #[dyn_async]
    pub async fn rewrap_key_ring(&self) -> AdminResult<String> {
        let keys = self.key_ring()?;
        let status = keys.status().await?;
        if status.root.is_none() {
            return Ok("the cluster has no keys yet, so there is nothing to rewrap".to_owned());
        }
        let target = self.shared_root_key(&status, false).await;
        let id = target.map_err(|error| {
            conflict(format!("cannot rewrap the key ring: {}", error.message()))
        })?;
        let outcome = keys.rewrap().await.map_err(ring_error)?;
        let versions = outcome.versions;
        with_skipped(
            format!("the key ring ({versions} key versions) is wrapped by root key {id}"),
            &outcome,
        )
    }

    /// Returns the ID of the preferred root key, after the nodes have unwrapped a throwaway key
    /// with it. With `ignores_offline`, offline nodes are skipped. Comparing IDs is not enough,
    /// because a node may be configured for Vault but unable to use it.
    pub(crate) async fn shared_root_key(
        &self,
        status: &RingStatus,
        ignores_offline: bool,
    ) -> AdminResult<String> {
        let root = self.key_ring()?.settings().roots.first().cloned();
        let Some(root) = root.filter(|root| root.id() != LocalRootKey::UNPROTECTED) else {
            return Err(conflict("this node has no root key; set HOLDFAST_KMS_KEY".to_owned()));
        };
        let id = root.id();
        let query = NodeQuery::ProbeRootKey(create_probe(&*root, status).await?);
        let mut reports = self.nodes()?.ask_all(&query).await;
        // An offline node can be ignored for a key that is derived from the cluster secret, because
        // it cannot connect again without that secret.
        if ignores_offline || id.starts_with(OF_CLUSTER_SECRET) {
            reports.retain(|node| node.report.is_ok());
        }
        let replies = join_all(reports.into_iter().map(NodeReport::first::<String>)).await;
        let lacking = |(node, reply): (String, Result<String, String>)| {
            reply.err().map(|why| format!("{node} ({why})"))
        };
        let lacking: Vec<String> = replies.into_iter().filter_map(lacking).collect();
        if lacking.is_empty() {
            return Ok(id.to_owned());
        }
        Err(conflict(format!(
            "every node must be running with root key {id} first, and these are not: {}",
            lacking.join(", ")
        )))
    }

    /// The ring as JSON, still wrapped by its root key.
    pub(crate) async fn export_key_ring(&self) -> AdminResult<Vec<u8>> {
        let missing = || invalid("InvalidRequest", "the cluster has no keys yet");
        self.key_ring()?.export().await?.ok_or_else(missing)
    }

    /// Adds the key versions of an export that the ring lacks.
    pub(crate) async fn import_key_ring(&self, exported: &[u8]) -> AdminResult<String> {
        let outcome = self.key_ring()?.import(exported).await.map_err(ring_error)?;
        let added = outcome.versions;
        with_skipped(format!("imported {added} key versions that the key ring lacked"), &outcome)
    }
}

/// Wraps a throwaway key, under the first key name for which the root key works.
async fn create_probe(root: &dyn RootKey, status: &RingStatus) -> AdminResult<RootKeyProbe> {
    let mut first_failure = None;
    for name in status.keys.iter().map(|key| &key.name).chain([&status.default_key]) {
        let attempt = async {
            let wrapped = root.generate(name).await?;
            root.unwrap(name, &wrapped).await.map(|_| wrapped)
        };
        let error = match attempt.await {
            Ok(wrapped) => return Ok(RootKeyProbe { name: name.clone(), wrapped }),
            Err(error) => error,
        };
        first_failure
            .get_or_insert(format!("root key {} cannot wrap key {name}: {error}", root.id()));
        if error.is_outage() {
            break;
        }
    }
    Err(conflict(first_failure.unwrap_or_default()))
}

/// Appends the skipped keys to the message `done`. The result is an error unless the KMS reports
/// all of them as deleted, because a key that the KMS may still have needs another run of the
/// command.
fn with_skipped(mut done: String, outcome: &Rewrapped) -> AdminResult<String> {
    if !outcome.skipped_removed.is_empty() {
        let names: Vec<&str> = outcome.skipped_removed.iter().map(String::as_str).collect();
        done = format!(
            "{done} (these removed keys were not moved, so restoring them needs their old root \
             key: {})",
            names.join(", ")
        );
    }
    if outcome.skipped.is_empty() {
        return Ok(logged(done));
    }
    let skipped: Vec<_> =
        outcome.skipped.iter().map(|(name, why)| format!("{name} ({why})")).collect();
    let text = logged(format!(
        "{done}, but these keys were skipped: {}; restore them in the KMS and run the command \
         again, or give them up with `adminctl kms remove`",
        skipped.join(", ")
    ));
    let are_deleted = outcome.skipped.values().all(|why| matches!(why, RootKeyError::Deleted(_)));
    if are_deleted { Ok(text) } else { Err(conflict(text)) }
}

fn key_view(key: KeyStatus) -> KmsKeyView {
    KmsKeyView {
        name: key.name,
        versions: key.versions,
        created_at: key.created_micros / 1_000_000,
        rotated_at: key.rotated_micros / 1_000_000,
        error: key.failure.unwrap_or_default(),
    }
}

/// A node warns of a missing root key only once there is a key ring, so that `adminctl status` is
/// quiet in a cluster that does not encrypt. A user who asks about keys must learn of it earlier.
fn warn_of_missing_root_key(node: &mut NodeKmsView) {
    let is_unprotected = node.root_keys.first().is_some_and(|id| id == LocalRootKey::UNPROTECTED);
    if is_unprotected && node.warnings.is_empty() {
        let warning = "encryption is refused, because no root key is set; set HOLDFAST_KMS_KEY";
        node.warnings.push(warning.to_owned());
    }
}

/// The root keys that can be removed from the settings without losing the ring.
fn unused_root_keys(status: &RingStatus, nodes: &[NodeKmsView]) -> Vec<String> {
    let is_unused = |id: &&String| {
        let is_preferred = nodes.iter().any(|node| node.root_keys.first() == Some(*id));
        let wraps_inactive = status.inactive_keys.iter().any(|key| key.root_key == **id);
        !is_preferred
            && !wraps_inactive
            && !status.depends_on(id)
            && *id != LocalRootKey::UNPROTECTED
    };
    let all = nodes.iter().flat_map(|node| &node.root_keys);
    all.filter(is_unused).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

/// Turns `AccessDenied` from the KMS into a conflict. Clients would otherwise tell the user to use
/// other credentials, although the KMS rejected the node's credentials. They would likewise take
/// `NotImplemented` for the response of an older release.
pub(crate) fn ring_error(error: StoreError) -> AdminError {
    match error {
        StoreError::AccessDenied { message } => conflict(message),
        StoreError::Unsupported { what } => conflict(format!("cannot use {what}")),
        error => error.into(),
    }
}

pub(crate) fn conflict(message: String) -> AdminError {
    coded("InvalidRequest", StatusCode::CONFLICT, message)
}

pub(crate) fn logged(message: String) -> String {
    tracing::info!("{message}");
    message
}
