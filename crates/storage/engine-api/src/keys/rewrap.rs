//! Rewraps key versions with another root key. A version that cannot be unwrapped stays as it is,
//! and the others are still rewrapped. An outage of the KMS fails the whole rewrap.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_crypt::{
    Key,
    key_ring::{RingDocument, VersionState, WrappedVersion},
};

use crate::error::StoreError;

use super::{
    ring::KeyRing,
    root::{LocalRootKey, RootKey, RootKeyError},
};

/// The result of a rewrap or an import.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rewrapped {
    /// The number of versions that were rewrapped or imported.
    pub versions: usize,
    /// The keys with an active version that could not be unwrapped, and why.
    pub skipped: BTreeMap<String, RootKeyError>,
    /// The keys with a removed version that could not be moved from another root key.
    pub skipped_removed: BTreeSet<String>,
}

/// The same ring under another root key.
pub(super) async fn wrapped_by(
    keys: &KeyRing,
    old: &RingDocument,
    target: &dyn RootKey,
) -> Result<(RingDocument, Rewrapped), StoreError> {
    let mut new = old.clone();
    target.id().clone_into(&mut new.root);
    let mut outcome = Rewrapped::default();
    for (name, key) in &mut new.keys {
        for version in &mut key.versions {
            let obstacle = move_version(keys, old, name, version, target).await;
            match obstacle.map_err(|error| error.for_key(name))? {
                Some(_) if version.state == VersionState::Removed => {
                    let stays = version.root.as_deref().is_some_and(|id| id != target.id());
                    outcome.skipped_removed.extend(stays.then(|| name.clone()));
                }
                _ if !version.state.is_active() => {}
                Some(error) => drop(outcome.skipped.insert(name.clone(), error)),
                None => outcome.versions += 1,
            }
        }
    }
    match outcome.skipped.first_key_value() {
        // Nothing could be unwrapped, so this may be another KMS server with the same ID
        // (INV-CRYPT-4).
        Some((name, error)) if outcome.versions == 0 => Err(error.clone().for_key(name)),
        _ => Ok((new, outcome)),
    }
}

/// Wraps one version of `ring` with `target`, or returns why it stays under its root key.
async fn move_version(
    keys: &KeyRing,
    ring: &RingDocument,
    name: &str,
    version: &mut WrappedVersion,
    target: &dyn RootKey,
) -> Result<Option<RootKeyError>, RootKeyError> {
    let source = ring.root_of(version).to_owned();
    let is_same_root = source == target.id();
    let wrapped = match keys.unwrap(ring, name, version).await {
        Ok(plain) => {
            let old = is_same_root.then_some(&version.wrapped[..]);
            match wrap_verified(target, name, &plain, old).await {
                // A failure to wrap is tolerated only for a removed version, because the target's
                // KMS need not have a key of that name.
                Err(error) if version.state != VersionState::Removed => return Err(error),
                wrapped => wrapped,
            }
        }
        Err(error) => Err(error),
    };
    version.exposed |= source == LocalRootKey::UNPROTECTED;
    match wrapped {
        Ok(wrapped) => {
            version.wrapped = wrapped;
            version.root = None;
            if version.state == VersionState::Lost {
                version.state = VersionState::Active;
            }
            Ok(None)
        }
        Err(error) if error.is_outage() => Err(error),
        Err(error) => {
            if !is_same_root {
                version.root = Some(source);
            }
            Ok(Some(error))
        }
    }
}

/// Wraps a key. The result replaces the only copy, so it is verified by unwrapping it again. `old`
/// is the key's present wrapped form, if `target` produced that form too.
async fn wrap_verified(
    target: &dyn RootKey,
    name: &str,
    plain: &Key,
    old: Option<&[u8]>,
) -> Result<Vec<u8>, RootKeyError> {
    let wrapped = match old {
        Some(old) => target.rewrap(name, old).await?,
        None => target.wrap(name, plain).await?,
    };
    if target.unwrap(name, &wrapped).await?.fingerprint() != plain.fingerprint() {
        return Err(RootKeyError::Unavailable("it changed when it was wrapped".to_owned()));
    }
    Ok(wrapped)
}

/// Adds an imported version, or replaces the ring's copy of it. A removed version stays removed.
pub(super) fn merge(ring: &mut RingDocument, name: &str, imported: WrappedVersion) {
    let versions = &mut ring.keys.entry(name.to_owned()).or_default().versions;
    match versions.iter_mut().find(|own| own.id == imported.id) {
        Some(own) => {
            let state = if own.state == VersionState::Lost { imported.state } else { own.state };
            *own = WrappedVersion { state, exposed: own.exposed || imported.exposed, ..imported };
        }
        None => versions.push(imported),
    }
}
