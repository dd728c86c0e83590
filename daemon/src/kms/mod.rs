//! The root keys of this node.
//!
//! | module | holds |
//! |---|---|
//! | `vault` | Vault's Transit engine as a root key |
//! | `approle` | logging in to Vault |
//! | `login_history` | which logins cannot cause a lockout, given those of all nodes |
//! | `vault_client` | HTTP requests to Vault, with its redirects and rate limits |

mod approle;
mod login_history;
mod vault;
mod vault_client;

use std::{sync::Arc, time::Duration};

use holdfast_admin::{Admin, reports::keys};
use holdfast_engine::keys::{KeyRing, KeySettings, LocalRootKey, RootKey};

use self::vault::Vault;
use crate::{
    config::{Config, NodeSecret, kms::NamedKey},
    failure::FatalError,
};

/// Keys are unwrapped again this many times within their lifetime in the cache, so that a short
/// outage of the KMS goes unnoticed.
const REFRESHES: u32 = 12;

/// The pause between attempts to move the key ring off an old cluster secret.
const REWRAP_RETRY: Duration = Duration::from_secs(2);

/// The root keys that the settings name, the preferred one first.
///
/// A generated cluster secret is stored beside the data and would protect nothing, so a node
/// without a configured one uses the unprotected key. Every node has that key, so setting a secret
/// later never strands the ring. Old keys follow it, because they must never wrap a new ring.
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
        roots.insert(position, Arc::new(Vault::new(settings.clone(), config.connector())?));
    }
    let defaults = KeySettings::default();
    let lifetime = kms.cache_ttl.unwrap_or(defaults.lifetime);
    let refresh = (lifetime / REFRESHES).clamp(Duration::from_secs(1), defaults.refresh);
    Ok(KeySettings { roots, default_key: kms.default_key.clone(), refresh, lifetime })
}

/// Moves the key ring off the old cluster secret as soon as that is safe. Operators who rotate the
/// secret may not know that it also wraps the ring, and would lose data by discarding it.
pub(crate) fn leave_old_secret(config: &Config, ring: Arc<KeyRing>, admin: Arc<Admin>) {
    let Some(old) = config.old_secret.as_ref().filter(|old| config.secret.as_ref() != Some(old))
    else {
        return;
    };
    let old = derived(old).id().to_owned();
    tokio::spawn(async move {
        let mut last_error = String::new();
        loop {
            if let Some(status) = keys::status(&ring).await {
                if !status.depends_on(&old) {
                    return;
                }
                let Err(error) = admin.rewrap_key_ring().await else { return };
                if error.message() != last_error {
                    error.message().clone_into(&mut last_error);
                    tracing::warn!("keep HOLDFAST_CLUSTER_SECRET_OLD for now: {last_error}");
                }
            }
            tokio::time::sleep(REWRAP_RETRY).await;
        }
    });
}

fn derived(secret: &NodeSecret) -> LocalRootKey {
    LocalRootKey::of_cluster_secret(secret.0.as_bytes())
}
