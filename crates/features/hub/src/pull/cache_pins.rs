//! The pins of `adminctl cache warm --pin`, which also keep their data in the hub.
//!
//! The admin crate writes them to cluster documents. Only the fields that matter here are read.

use holdfast_engine_api::{StoreError, api::Document};
use holdfast_hub_format::{CachePins, Repository};
use holdfast_types::OperationId;
use serde::Deserialize;

use crate::bucket::ServedBucket;

/// The documents with the requests for all gateways, and with those for chosen machines.
pub const CACHE_PLANS: [&str; 2] = ["cache", "cache-machines"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredPlan {
    requests: Vec<StoredRequest>,
}

#[derive(Deserialize)]
struct StoredRequest {
    target: StoredTarget,
    pinned: bool,
}

#[derive(Deserialize)]
struct StoredTarget {
    bucket: String,
    prefix: String,
    revision: Option<(String, String)>,
}

/// The current pins that concern a repository.
pub(super) async fn read_pins(
    bucket: &ServedBucket,
    repository: &Repository,
) -> Result<CachePins, StoreError> {
    let own = repository.prefix();
    let mut pins = CachePins::default();
    for name in CACHE_PLANS {
        let document = bucket.store().document(name, OperationId::NIL).await?;
        let Document::Changed(_, json) = document else { continue };
        let plan: StoredPlan = serde_json::from_slice(&json).map_err(|error| {
            StoreError::Internal { message: format!("read the cluster document {name}: {error}") }
        })?;
        let targets = plan.requests.into_iter().filter(|it| it.pinned).map(|it| it.target);
        for target in targets.filter(|it| it.bucket == bucket.name) {
            match target.revision {
                Some((_, revision)) if target.prefix == own => pins.revisions.push(revision),
                None if target.prefix.starts_with(&own) || own.starts_with(&target.prefix) => {
                    pins.prefixes.push(target.prefix);
                }
                _ => {}
            }
        }
    }
    Ok(pins)
}
