//! Sends a standby mutated messages that are encrypted with its link key. The standby knows no URL
//! of its primary, so it opens no connection.

use std::{sync::Arc, time::Duration};

use holdfast_engine::Knobs;
use holdfast_iam::directory::{Directory, SealingKeys};
use holdfast_memory_cluster::Cluster;
use holdfast_replication::{
    Replicator,
    site::{self, LocalSite, SealedDocument, SiteConfig, pairing, receiving},
};
use holdfast_s3_gateway::{bucket_names, is_bucket_name};
use holdfast_services::{RootCredentials, Services, ServicesConfig};
use holdfast_types::{
    ClusterLevel, NodeIndex, OperationId,
    mutant::{CountingAllocator, Mutants, peak_allocated_bytes, rounds},
    seam::SeededRandom,
};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const SECRET: &str = "the secret of the link";

fn link_keys() -> SealingKeys {
    SealingKeys::of_secret(SECRET.as_bytes())
}

fn pair_request(term: u64) -> serde_json::Result<pairing::PairRequest> {
    let request = json!({ "cluster": "a", "term": term, "secret": SECRET, "link": {}, "nonce": 1 });
    serde_json::from_value(request)
}

/// A standby in term 1.
struct StandbySite {
    site: Arc<LocalSite>,
    services: Arc<Services>,
}

impl StandbySite {
    async fn new() -> Self {
        let cluster = Cluster::new(1, 1);
        let engine = cluster.engine(Some(NodeIndex(0)), 1, Knobs::default());
        let random = Arc::new(SeededRandom::new(1));
        let root = RootCredentials::new("root-user", "root-password");
        let config = ServicesConfig::new(root, cluster.clock.clone(), random.clone());
        let services = Services::new(engine.store.clone(), &config);
        let store = services.store.clone();
        let registry = services.destinations.clone();
        let replicator =
            Replicator::start("b".into(), store, engine.feed.changes(), registry, config.clock);
        let config = SiteConfig {
            cluster: "b".into(),
            region: "us-east-1".into(),
            is_gateway: false,
            lifecycle_day: Duration::from_secs(86_400),
            provisioning: SealedDocument { name: "provisioning", empty: Vec::new() },
            ask_nodes: Box::new(|_| Box::pin(async { Vec::new() })),
        };
        let site = site::start(&services, &engine, replicator, random, config);
        pairing::accept(&site, pair_request(0).unwrap()).await.unwrap();
        Self { site, services }
    }

    /// Checks the message's effects, and returns the error if it was refused.
    async fn receive(&self, text: &[u8]) -> Option<String> {
        let buckets = async || bucket_names(&*self.services.store).await.unwrap();
        let term = async || self.site.status().await.unwrap().term;
        let buckets_before = buckets().await;
        let term_before = term().await;
        let body = link_keys().seal_value("site request", text, &mut |nonce| nonce.fill(1));
        let reply = receiving::handle_link_request(&self.site, &body).await;
        // A promotion adds up to two.
        assert!((term_before..u64::MAX - 2).contains(&term().await));
        let buckets_after = buckets().await;
        if buckets_after != buckets_before {
            let sent: Value = serde_json::from_slice(text).unwrap();
            assert!(sent["role"] == "primary" || sent["role"] == "draining");
            assert_eq!(sent["term"], term_before);
            assert!(buckets_after.iter().all(|name| is_bucket_name(name)));
        }
        reply.err().map(|error| error.to_string())
    }
}

fn valid_messages() -> Vec<Value> {
    let id = OperationId(7);
    let users = hex::encode(Directory::new(&[]).to_bytes(
        &link_keys(),
        ClusterLevel::NEWEST,
        &mut |nonce| nonce.fill(2),
    ));
    let contents = [
        json!("hello"),
        json!({ "standby": { "put-bucket": {
            "name": "photos", "expected": null, "revision": id, "location": "",
            "settings": { "versioning": "Enabled", "policy": "{}" },
        } } }),
        json!({ "standby": { "put-document": {
            "name": "directory", "expected": OperationId::NIL, "revision": id, "content_hex": users,
        } } }),
        json!({ "standby": { "document-revision": "directory" } }),
        json!({ "standby": { "recovery-point": 5 } }),
        json!({ "standby": "summary" }),
        json!({ "standby": "buckets" }),
        json!({ "settings": "photos" }),
        json!({ "versions": ["photos", ["key", "null"]] }),
        json!("describe"),
        // The last three are well formed, but this standby cannot carry them out.
        json!({ "standby": { "remove-bucket": ["photos", id] } }),
        json!({ "standby": { "create-key": "key" } }),
        json!("call-back"),
    ];
    let report = json!({ "position": 1, "seen": 0, "resynced": 0, "loss": null });
    let message = |it| json!({ "role": "primary", "term": 1, "content": it, "report": report });
    contents.map(message).into()
}

/// Replaces one value, mostly by another of its type.
fn mutate(value: &mut Value, mutants: &Mutants) {
    let pick = |all: Value| all[mutants.below(all.as_array().unwrap().len())].clone();
    match value {
        Value::Object(fields) => {
            let index = mutants.below(fields.len());
            mutate(fields.values_mut().nth(index).unwrap(), mutants);
        }
        Value::Array(items) => {
            let index = mutants.below(items.len());
            mutate(&mut items[index], mutants);
        }
        Value::Number(_) => *value = pick(json!([0, 2, -1, u32::MAX, i64::MAX, u64::MAX])),
        Value::String(text) if text == "primary" => {
            *value = pick(json!(["none", "draining", "handing-over", "standby", "demoted"]));
        }
        Value::String(text) => {
            let bytes = mutants.next(&[text.clone().into_bytes()]);
            *text = String::from_utf8_lossy(&bytes).repeat([1, 1, 1, 300][mutants.below(4)]);
        }
        _ => *value = pick(json!([{ "position": u64::MAX, "cause": "restore" }, OperationId(7)])),
    }
}

/// Dropping the runtime stops the site's workers.
fn start() -> (Runtime, StandbySite) {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let standby = runtime.block_on(StandbySite::new());
    (runtime, standby)
}

#[test]
fn mutated_site_messages_leave_a_valid_standby() {
    let messages = valid_messages();
    let (runtime, standby) = start();
    for message in &messages[..messages.len() - 3] {
        assert_eq!(runtime.block_on(standby.receive(message.to_string().as_bytes())), None);
    }
    let mutants = Mutants::new(1);
    for round in 0..rounds("site messages", 20) {
        let (runtime, standby) = start();
        for mut message in messages.clone() {
            let kind = mutants.below(8);
            match kind {
                0 | 1 => mutate(&mut message, &mutants),
                2..6 => mutate(&mut message["content"], &mutants),
                _ => {}
            }
            let text = message.to_string().into_bytes();
            let text = if kind == 6 { mutants.next(&[text]) } else { text };
            println!("round {round}: {:.300}", String::from_utf8_lossy(&text));
            let peak = peak_allocated_bytes(|| _ = runtime.block_on(standby.receive(&text)));
            assert!(peak < 4 << 20, "it took {peak} bytes");
        }
    }
}

#[test]
fn pairing_refuses_a_term_that_cannot_rise() {
    assert!(pair_request(u64::MAX).is_err());
}
