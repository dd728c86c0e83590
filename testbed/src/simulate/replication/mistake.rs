//! The standby is promoted by mistake while the primary keeps its clients. The operator takes the
//! promotion back with the commands that `adminctl status` names (INV-SITE-1, INV-SITE-4).

use anyhow::{Context as _, Error, Result, ensure};
use futures::FutureExt as _;
use rand::Rng as _;
use serde_json::Value as Json;

use super::{
    copies::{ObjectSizes, TrackedObjects},
    operator::{self, site_status, wait_caught_up},
    pair::{Pair, wait_for},
    waves::run_waves,
};

/// The new keys of each phase.
const OBJECTS: usize = 6;

pub(super) async fn run(pair: &Pair) -> Result<()> {
    let mut objects = TrackedObjects::new(pair);
    objects.add("old/", OBJECTS).await?;
    operator::connect(pair).await?;
    wait_caught_up(pair).await?;
    pair.cut_wan();
    let old = objects.paths.clone();
    operator::promote(pair, 1).await?;
    let mut stray = objects.add("stray/", OBJECTS).await?;
    for path in old.values().take(2) {
        stray.insert(objects.put(path.clone(), false).await?);
    }
    // The primary still has what was overwritten at the other site.
    objects.paths.extend(old.clone());
    pair.source.set(Some(0));
    objects.add("kept/", OBJECTS).await?;
    for path in old.values().skip(2).take(2) {
        objects.put(path.clone(), false).await?;
    }
    for path in old.values().skip(4) {
        objects.delete(path).await?;
    }
    if objects.random.random_ratio(1, 3) {
        // The operator notices the mistake before the sites do.
        operator::promote(pair, 0).await?;
    }
    pair.wan.set_fault(None);
    let recovery = async {
        follow_status(pair, 0, "alternative", "primary").await?;
        objects.add("recovered/", OBJECTS).await?;
        follow_status(pair, 1, "command", "standby").await
    };
    tokio::try_join!(run_waves(pair, 0), recovery.boxed_local())?;
    wait_caught_up(pair).await?;
    let kept: ObjectSizes =
        objects.paths.keys().filter(|it| !stray.contains(it)).copied().collect();
    objects.check_in_place([&kept, &kept]).await?;
    pair.count("promotion taken back", 1);

    // Locked versions have stayed in place at the standby, so a switch must copy them.
    let [_, standby] = objects.check_last_copies().await?;
    pair.count("locked version left", standby.in_place.intersection(&stray).count());
    wait_for("the switch", async || {
        if site_status(pair, 0, "standby").await.is_err() {
            operator::post(pair, 0, "v1/site/switch", &[]).await?;
        }
        site_status(pair, 1, "primary").await
    })
    .await?;
    pair.source.set(Some(1));
    wait_caught_up(pair).await?;
    objects.check_in_place([&standby.in_place, &standby.in_place]).await
}

/// Runs the command in this `field` of the remedy for two primaries, until a side has `role` in a
/// later term than the mistake's.
async fn follow_status(pair: &Pair, side: usize, field: &str, role: &str) -> Result<()> {
    const MISTAKEN_TERM: u64 = 2;
    let has_role = async || {
        let status = site_status(pair, side, role).await?;
        ensure!(status["term"].as_u64() > Some(MISTAKEN_TERM), "{status}");
        Ok(())
    };
    wait_for(&format!("side {side} to become the {role}"), async || {
        if has_role().await.is_ok() {
            return Ok(());
        }
        let cluster = &pair.sides[side];
        let node = *cluster.running().first().context("no node runs")?;
        let shown = cluster.adminctl(node, &["status", "problems"]).await.map_err(Error::msg)?;
        let problems: Vec<Json> = serde_json::from_str(&shown)?;
        let choice = problems.iter().find(|it| it["remedy"]["alternative"].is_array());
        let choice = choice.with_context(|| format!("status offers no choice: {shown}"))?;
        let command: Vec<String> = serde_json::from_value(choice["remedy"][field].clone())?;
        pair.note(&format!("side {side}: {}", command.join(" ")));
        let mut words: Vec<&str> = command[1..].iter().map(String::as_str).collect();
        words.extend((field == "command").then_some("--yes"));
        cluster.adminctl(node, &words).await.map_err(Error::msg)?;
        has_role().await
    })
    .await
}
