//! The root keys of this node.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{Admin, reports::keys};
use holdfast_engine_api::keys::{KeyRing, KeySettings, LocalRootKey, RootKey};
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_providers::vault::Vault;
use holdfast_services::NodeSecret;

use crate::config::{Config, kms::NamedKey};

/// Keys are unwrapped again this many times within their lifetime in the cache, so that a short
/// outage of the KMS goes unnoticed. `key_settings` clamps the resulting interval.
const REFRESHES: u32 = 12;

/// The pause between attempts to rewrap a key ring that depends on the old cluster secret.
const REWRAP_RETRY: Duration = Duration::from_secs(2);

/// The root keys that the settings name, the preferred one first.
///
/// A generated cluster secret is stored beside the data and would protect nothing, so a node
/// without a configured secret prefers [`LocalRootKey::unprotected`], and so refuses to encrypt.
/// Every node has the unprotected key, to open a ring that it wraps. Old keys come after the
/// unprotected key, because they must never wrap a new ring.
///
/// # Errors
/// [`FatalError`] when Vault's CA certificates cannot be read.
pub(crate) fn key_settings(config: &Config) -> Result<KeySettings, FatalError> {
    let kms = &config.kms;
    let named = |key: &NamedKey| LocalRootKey::new(key.key());
    let local = [
        kms.key.as_ref().map(named),
        config.secret.as_ref().map(derived),
        Some(LocalRootKey::unprotected()),
        kms.old_key.as_ref().map(named),
        config.old_secret.as_ref().map(derived),
    ];
    let local = local.into_iter().flatten();
    let mut roots: Vec<Arc<dyn RootKey>> = local.map(|root| Arc::new(root) as _).collect();
    if let Some(settings) = &kms.vault {
        let position = if settings.is_old { roots.len() } else { 0 };
        let vault = Vault::new(settings.clone(), config.connector()).map_err(|error| {
            FatalError::new(
                format!("cannot load the CA certificates for Vault: {error}"),
                "set HOLDFAST_KMS_VAULT_CA to a PEM file that this user can read",
            )
        })?;
        roots.insert(position, Arc::new(vault));
    }
    let defaults = KeySettings::default();
    let lifetime = kms.cache_ttl.unwrap_or(defaults.lifetime);
    let refresh = (lifetime / REFRESHES).clamp(Duration::from_secs(1), defaults.refresh);
    Ok(KeySettings { roots, default_key: kms.default_key.clone(), refresh, lifetime })
}

/// Rewraps the key ring as soon as that is safe, if the ring depends on the old cluster secret.
/// Operators who rotate the secret may not know that it also wraps the ring, and would lose data by
/// discarding the old secret.
pub(crate) fn start_key_ring_rewrap(
    config: &Config,
    ring: Arc<KeyRing>,
    admin: Arc<Admin>,
    workers: &Arc<WorkerRunner>,
) {
    let Some(old) = config.old_secret.as_ref().filter(|old| config.secret.as_ref() != Some(old))
    else {
        return;
    };
    let old = derived(old).id().to_owned();
    workers.start(KeyRingRewrapper { ring, admin, old, is_done: false });
}

struct KeyRingRewrapper {
    ring: Arc<KeyRing>,
    admin: Arc<Admin>,
    /// The ID of the root key that is derived from the old secret.
    old: String,
    is_done: bool,
}

#[dyn_async]
impl Worker for KeyRingRewrapper {
    fn name(&self) -> &'static str {
        "key-ring-rewrap"
    }

    fn pause(&self) -> Duration {
        REWRAP_RETRY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let failed = |why: &str| {
            WorkerError::Failed(format!("keep HOLDFAST_CLUSTER_SECRET_OLD for now: {why}"))
        };
        let status = keys::status(&self.ring).await;
        if status.ok_or_else(|| failed("cannot read the key ring"))?.depends_on(&self.old) {
            self.admin.rewrap_key_ring().await.map_err(|error| failed(error.message()))?;
        }
        self.is_done = true;
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.is_done
    }
}

fn derived(secret: &NodeSecret) -> LocalRootKey {
    LocalRootKey::of_cluster_secret(secret.0.as_bytes())
}
