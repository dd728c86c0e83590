//! Removes and restores keys, and starts over after a lost root key. The versions stay in the ring
//! as they were wrapped, so none of this loses a key (INV-CRYPT-3).
//!
//! A node can *open* the key ring if it can unwrap the ring's key versions with its root key.

use holdfast_crypt::key_ring::{RingDocument, VersionState};
use holdfast_macros::dyn_async;

use crate::error::StoreError;

use super::{
    ring::{DOCUMENT, KeyRing, KnownRing, unavailable},
    root::RootKeyError,
};

/// Fails unless [`remove`] can be called.
///
/// # Errors
/// When the ring cannot be read or has no such key, or this node lacks the ring's root key.
#[dyn_async]
pub async fn check_remove(keys: &KeyRing, name: &str) -> Result<(), StoreError> {
    let ring = keys.read().await?.content.filter(|ring| ring.keys.contains_key(name));
    let ring = ring.ok_or_else(|| StoreError::NoSuchKmsKey { name: name.to_owned() })?;
    keys.root(&ring.root).map(drop).map_err(unavailable)
}

/// Takes all versions of a key out of use. Its name is free afterwards.
///
/// # Errors
/// As [`check_remove`], and when the ring cannot be written.
#[dyn_async]
pub async fn remove(keys: &KeyRing, name: &str) -> Result<(), StoreError> {
    let _changing = keys.changing.lock().await;
    check_remove(keys, name).await?;
    let remove = |ring: &mut RingDocument| {
        let Some(key) = ring.keys.get_mut(name) else { return };
        key.current = None;
        key.versions.iter_mut().for_each(|version| version.state = VersionState::Removed);
    };
    keys.edit(remove).await
}

/// Reactivates the removed versions of a key that can be unwrapped. Returns how many were restored,
/// and how many were not.
///
/// # Errors
/// When there is no such version, the KMS is unavailable, or the ring cannot be read or written.
#[dyn_async]
pub async fn restore(keys: &KeyRing, name: &str) -> Result<(usize, usize), StoreError> {
    let _changing = keys.changing.lock().await;
    let not_removed = || refused(format!("key {name} has no removed versions"));
    let ring = keys.read().await?.content.ok_or_else(not_removed)?;
    let key = ring.keys.get(name).ok_or_else(not_removed)?;
    let mut usable = Vec::new();
    let mut failures = Vec::new();
    for version in key.versions.iter().filter(|it| it.state == VersionState::Removed) {
        match keys.unwrap(&ring, name, version).await {
            Ok(_) => usable.push(version.id),
            Err(error) if error.is_outage() => return Err(error.for_key(name)),
            Err(error) => failures.push(error.for_key(name)),
        }
    }
    if usable.is_empty() {
        return Err(failures.pop().unwrap_or_else(not_removed));
    }
    let restore = |ring: &mut RingDocument| {
        let Some(key) = ring.keys.get_mut(name) else { return };
        for version in key.versions.iter_mut().filter(|it| usable.contains(&it.id)) {
            version.state = VersionState::Active;
        }
        key.current = key.current.or(usable.last().copied());
    };
    keys.edit(restore).await?;
    Ok((usable.len(), failures.len()))
}

/// Fails unless [`reset`] can be called.
///
/// # Errors
/// When this node can open the ring, or cannot test that because the KMS is unavailable or refuses
/// a key. Also when the ring does not exist or cannot be read.
#[dyn_async]
pub async fn check_reset(keys: &KeyRing) -> Result<(), StoreError> {
    read_lost(keys).await.map(drop)
}

/// Declares the ring's root key lost, and starts over with no active keys. The first configured
/// root key becomes the ring's root key. The caller makes sure that no other node can open the
/// ring.
///
/// # Errors
/// As [`check_reset`]. Also when this node has no root key, or the ring cannot be written.
#[dyn_async]
pub async fn reset(keys: &KeyRing) -> Result<(), StoreError> {
    let _changing = keys.changing.lock().await;
    let (known, mut ring) = read_lost(keys).await?;
    ring.reset(keys.first_root()?.id());
    // A write that conflicts with another is not retried. Another node has then changed the ring,
    // which shows that it can open the ring.
    keys.write(&known, &ring).await?.then_some(()).ok_or_else(|| DOCUMENT.contended())?;
    keys.read().await.map(drop)
}

/// The ring, if it is certain that this node cannot open it.
async fn read_lost(keys: &KeyRing) -> Result<(KnownRing, RingDocument), StoreError> {
    let known = keys.read().await?;
    let ring = known.content.as_deref().cloned();
    let ring = ring.ok_or_else(|| refused("the cluster has no keys yet".to_owned()))?;
    match keys.opens_any(&ring).await {
        Ok(()) if keys.root(&ring.root).is_ok() => Err(refused(format!(
            "root key {} is not lost, because it opens the key ring; use `adminctl kms \
             rewrap` to change it, or `adminctl kms remove` for a single key",
            ring.root
        ))),
        Err((_, error)) if error.is_outage() => Err(refused(format!(
            "cannot tell whether root key {} is lost: {error}; if the KMS is gone for good, \
             remove its settings from all nodes",
            ring.root
        ))),
        Err((name, RootKeyError::Refused(cause))) => Err(refused(format!(
            "cannot tell whether root key {} is lost, because the KMS refuses key {name}: \
             {cause}; restore access, or if it is gone for good, run `adminctl kms remove \
             {name}` or remove the KMS settings from all nodes",
            ring.root
        ))),
        _ => Ok((known, ring)),
    }
}

fn refused(message: String) -> StoreError {
    StoreError::InvalidRequest { message }
}
