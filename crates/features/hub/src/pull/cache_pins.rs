//! The pins of `adminctl cache warm --pin`, which also keep their data in the hub.
//!
//! The admin crate writes them to the cluster document `cache`. Only the fields that matter here
//! are read.

use holdfast_engine_api::{
    StoreError,
    documents::{DocumentFormat, DocumentMigration},
};
use holdfast_hub_format::{CachePins, Repository};
use holdfast_types::ClusterLevel;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::bucket::ServedBucket;

const PLAN: DocumentFormat<StoredPlan> = cache_plan_format();

const MIGRATIONS: &[DocumentMigration] =
    &[DocumentMigration { level: ClusterLevel::RECORDS, raise: join_plans, lower: split_plan }];

/// The format of the plan with the requests to warm caches.
#[must_use]
pub const fn cache_plan_format<T: Serialize + DeserializeOwned>() -> DocumentFormat<T> {
    DocumentFormat::json("cache").with_migrations(MIGRATIONS).with_twin("cache-machines")
}

/// In version 1, the twin has the requests for chosen machines.
fn join_plans(mut twins: Value) -> Value {
    let mut plan = if twins[0].is_null() { json!({}) } else { twins[0].take() };
    let lists = [&plan["requests"], &twins[1]["requests"]];
    let requests = lists.into_iter().filter_map(Value::as_array).flatten().cloned().collect();
    if let Some(plan) = plan.as_object_mut() {
        plan.insert("requests".to_owned(), Value::Array(requests));
    }
    plan
}

fn split_plan(mut plan: Value) -> Value {
    let requests = plan["requests"].as_array().into_iter().flatten().cloned();
    let (chosen, all): (Vec<_>, Vec<_>) = requests.partition(|it| it["machines"][0].is_string());
    plan["requests"] = all.into();
    json!([plan, { "requests": chosen, "slots": {} }])
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredPlan {
    requests: Vec<StoredRequest>,
}

#[derive(Serialize, Deserialize)]
struct StoredRequest {
    target: StoredTarget,
    pinned: bool,
}

#[derive(Serialize, Deserialize)]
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
    let plan = PLAN.read(&**bucket.store()).await?.content;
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
    Ok(pins)
}
