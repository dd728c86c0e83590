//! Removing and restoring a key, and starting a new key ring after a lost root key.

use holdfast_engine_api::keys::removal;
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::view::{KmsView, NodeKmsView};

use crate::{
    kms::{conflict, logged, ring_error},
    operations::Admin,
};

/// Takes a key out of use on all nodes. Without confirmation, it only says what it would do.
pub(crate) async fn remove_kms_key(
    admin: &Admin,
    name: &str,
    is_confirmed: bool,
) -> AdminResult<String> {
    let keys = admin.key_ring()?;
    if !is_confirmed {
        removal::check_remove(keys, name).await.map_err(ring_error)?;
        let writes = match name == keys.default_key() {
            true => "the next write creates a new default key",
            false => "writes that name it fail",
        };
        return Ok(format!(
            "Everything that is encrypted with key {name} becomes unreadable, and {writes}."
        ));
    }
    removal::remove(keys, name).await.map_err(ring_error)?;
    let done = logged(format!("removed key {name}; `adminctl kms restore {name}` undoes that"));
    // The query makes each node read the ring and drop the key from its cache.
    match admin.kms_status().await {
        Ok(view) if view.nodes.iter().all(|node| node.error.is_empty()) => Ok(done),
        _ => Ok(format!("{done}. Nodes that did not respond drop it at their next refresh")),
    }
}

/// Undoes the removal of a key.
pub(crate) async fn restore_kms_key(admin: &Admin, name: &str) -> AdminResult<String> {
    let (restored, left) = removal::restore(admin.key_ring()?, name).await.map_err(ring_error)?;
    let done = format!("restored {restored} versions of key {name}");
    Ok(logged(match left {
        0 => done,
        _ => format!("{done}; {left} versions cannot be unwrapped and stay removed"),
    }))
}

/// Starts a new ring with keys of the same names, so that bucket defaults keep working.
/// Without confirmation, it only says what it would do.
pub(crate) async fn reset_key_ring(
    admin: &Admin,
    ignores_offline: bool,
    is_confirmed: bool,
) -> AdminResult<String> {
    let keys = admin.key_ring()?;
    removal::check_reset(keys).await.map_err(ring_error)?;
    let status = keys.status().await?;
    let view = admin.kms_status().await?;
    for node in &view.nodes {
        check_lost_on(node, &view, &status.node_roots, ignores_offline)?;
    }
    let old = &view.root_key;
    let new = admin.shared_root_key(&status, ignores_offline).await?;
    let names: Vec<&str> = status.keys.iter().map(|key| &*key.name).collect();
    if !is_confirmed {
        return Ok(format!(
            "All existing objects and uploads with SSE-S3 or SSE-KMS stay unreadable unless \
             root key {old} is found. Their keys ({}) are kept for that case. New objects get \
             new keys of the same names under root key {new}.",
            names.join(", ")
        ));
    }
    removal::reset(keys).await.map_err(ring_error)?;
    let way_back = match *old == new {
        true => "the old keys are kept in case the KMS is restored from a backup".to_owned(),
        false => format!(
            "if you find root key {old}, set it as an old root key and run `adminctl kms rewrap`"
        ),
    };
    let done = logged(format!("started a new key ring under root key {new}; {way_back}"));
    let mut failures = Vec::new();
    for name in names {
        failures.extend(keys.create(name).await.err().map(|why| format!("{name} ({why})")));
    }
    // The query makes each node read the new ring at once, instead of within seconds.
    let _ = admin.kms_status().await;
    if failures.is_empty() {
        return Ok(done);
    }
    Err(conflict(format!(
        "{done}. These keys still need `adminctl kms create`: {}",
        failures.join(", ")
    )))
}

/// Fails if `node` may still be able to open the key ring, in which case the root key is not lost.
/// `own_roots` has the IDs of the local node's root keys, none of which opens the ring.
fn check_lost_on(
    node: &NodeKmsView,
    view: &KmsView,
    own_roots: &[String],
    ignores_offline: bool,
) -> AdminResult<()> {
    let root = &view.root_key;
    if !node.error.is_empty() && !ignores_offline {
        return Err(conflict(format!(
            "no status from {} ({}), which may still have root key {root}; start it, or pass \
             --ignore-offline",
            node.node, node.error
        )));
    }
    if node.root_keys.contains(root) && (!own_roots.contains(root) || node.can_use_keys()) {
        return Err(conflict(format!(
            "root key {root} is not lost, because {} has it; give all nodes its settings",
            node.node
        )));
    }
    Ok(())
}
