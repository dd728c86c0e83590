//! The root keys of this node.

use std::sync::Arc;

use holdfast_engine::keys::{KeySettings, LocalRootKey, RootKey};

use crate::config::Config;

/// The root keys that the settings name, the preferred one first.
///
/// A generated cluster secret is stored beside the data and would protect nothing, so a node
/// without a configured one uses the unprotected key. Every node has that key, so setting a secret
/// later never strands the ring.
pub(crate) fn key_settings(config: &Config) -> KeySettings {
    let named = config.kms.key.iter().map(|named| LocalRootKey::new(named.key()));
    let secrets = config.secret.iter().chain(&config.old_secret);
    let derived = secrets.map(|secret| LocalRootKey::of_cluster_secret(secret.0.as_bytes()));
    let local = named.chain(derived).chain([LocalRootKey::unprotected()]);
    KeySettings {
        roots: local.map(|root| -> Arc<dyn RootKey> { Arc::new(root) }).collect(),
        default_key: config.kms.key.as_ref().map(|named| named.name.clone()),
        ..KeySettings::default()
    }
}
