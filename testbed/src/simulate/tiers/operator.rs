//! The admin requests for the tier, and the buckets with their rules.

use anyhow::{Context as _, Error, Result, ensure};
use http::Method;
use serde_json::{Value as Json, json};

use super::{
    bucket::REMOTE_BUCKET,
    state::{PLAIN, TIER, TierRun, VERSIONED, wait_for},
};
use crate::{
    bench::client::{Client, Payload, Target},
    torture::{Worker, outcome::require_success},
};

/// Adds the tier, and creates the buckets with rules that move every version at once.
pub(super) async fn set_up(run: &TierRun) -> Result<()> {
    let endpoint = run.server.start(&run.cluster).await?;
    let request = json!({
        "name": TIER,
        "url": format!("{endpoint}/{REMOTE_BUCKET}/simulated"),
        "keep_days": 1,
        "access_key": "tier-user",
        "secret_key": "tier-password",
    });
    let body = Payload::Whole(Some(request.to_string().into()));
    let mut client = worker(run, "minio");
    let added = client.ask(None, Method::POST, "admin/holdfast/v1/tier/add", &[], &[], body);
    require_success(Box::pin(added).await).context("add the tier")?;
    let class = format!("<StorageClass>{TIER}</StorageClass>");
    let rules = format!(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter></Filter>\
         <Transition><Days>0</Days>{class}</Transition><NoncurrentVersionTransition>\
         <NoncurrentDays>0</NoncurrentDays>{class}</NoncurrentVersionTransition></Rule>\
         </LifecycleConfiguration>"
    );
    for bucket in [VERSIONED, PLAIN] {
        let node = run.cluster.shared.targets[0].clone();
        let mut client = Client::new(Target { bucket: bucket.to_owned(), ..node });
        client.create_bucket().await?;
        if bucket == VERSIONED {
            client.set_versioning("Enabled").await?;
        }
        client.configure("lifecycle", rules.clone()).await?;
    }
    Ok(())
}

/// Repeats `adminctl tier VERB` until it succeeds.
pub(super) async fn insist(run: &TierRun, verb: &str) -> Result<()> {
    run.cluster.note(&format!("tier {verb}"));
    let command = async || adminctl(run, &["tier", verb, TIER]).await;
    wait_for(&format!("`adminctl tier {verb}`"), command).await.map(drop)
}

/// Deletes the buckets' rules, which a tier's removal needs.
pub(super) async fn delete_rules(run: &TierRun) -> Result<()> {
    let buckets = run.buckets.borrow().clone();
    for bucket in buckets {
        let mut client = worker(run, bucket);
        let sent = client.ask(None, Method::DELETE, "", &[("lifecycle", "")], &[], Payload::EMPTY);
        require_success(Box::pin(sent).await).context("delete the rules")?;
    }
    Ok(())
}

/// The tier as the cluster lists it, or null. No fault of a run is a reason to pause it.
pub(super) async fn view(run: &TierRun) -> Result<Json> {
    let listed = run.cluster.shared.admin().get(0, "v1/tiers", &[]).await.map_err(Error::msg)?;
    let view = listed.context("the route for tiers is missing")?[0].clone();
    ensure!(view["pause"].is_null(), "the tier is paused: {view}");
    Ok(view)
}

pub(super) async fn adminctl(run: &TierRun, words: &[&str]) -> Result<String> {
    let node = *run.cluster.running().last().context("no node is running")?;
    run.cluster.adminctl(node, words).await.map_err(Error::msg)
}

/// A new client of a bucket.
pub(super) fn worker(run: &TierRun, bucket: &str) -> Worker {
    let client = Worker::new(run.cluster.shared.clone(), run.plan.cluster.seed, run.now());
    if bucket == PLAIN { client } else { client.of_bucket(bucket) }
}
