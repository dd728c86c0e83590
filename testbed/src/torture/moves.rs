//! `--moves`: the cluster gets a second pool and retires its first, with changes of mind between.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use serde_json::Value as Json;

use super::{
    client::Shared,
    plan::{Episode, Shape},
};
use crate::{admin::Admin, pool};

/// A pool joins or retires within this time once there are no faults.
const FINISHED_WITHIN: Duration = Duration::from_secs(600);

/// The pause between two attempts or checks.
const RETRY: Duration = Duration::from_millis(500);

/// The commands after `add`, each with its parameters and its time as a percentage of the run.
const SCRIPT: [(u32, &str, &[(&str, &str)]); 5] = [
    (10, "cancel", &[]),
    (25, "rebalance", &[("weights", "0=1,1=3")]),
    (45, "decommission", &[("pool", "0")]),
    (50, "cancel", &[]),
    (65, "decommission", &[("pool", "0")]),
];

/// Starts and adds a pool like the first one, and waits until it is active, because a node that
/// is killed before that would not become ready.
pub(super) async fn add_pool(dir: &Path, shared: &Shared, shape: Shape) -> Result<()> {
    let volumes = pool::start(dir, shape.nodes as u16, shape.drives as u16, false)?.join("\n");
    let mut admin = Admin::new(&shared.targets);
    let added = admin.post(0, "v1/pool/add", &[("volumes", &volumes)]).await;
    added.map_err(|why| anyhow!("add the second pool: {why}"))?;
    let has_joined = |view: &Json| view["pools"][1]["share_goal"].as_f64() > Some(0.0);
    wait_for(&mut admin, "the second pool joins", has_joined).await.map_err(|why| anyhow!(why))
}

/// Aims every other episode at the second pool, whose nodes follow the first pool's.
pub(super) fn spread(episodes: &mut [Episode], shape: Shape) {
    for episode in episodes.iter_mut().step_by(2) {
        episode.node += shape.nodes;
        episode.drives.iter_mut().for_each(|(node, _)| *node += shape.nodes);
    }
}

/// Gives the commands during the run, and returns the names of those that took effect. A fault may
/// refuse a command until the next one is due, and a move may be over before it is cancelled.
pub(super) async fn run(shared: Arc<Shared>, end: Instant) -> Vec<&'static str> {
    let begin = Instant::now();
    let at = |percent: u32| begin + (end - begin) * percent / 100;
    let mut admin = Admin::new(&shared.targets);
    let mut done = vec!["add"];
    let mut nodes = (0..shared.targets.len()).cycle();
    for (step, (percent, name, query)) in SCRIPT.into_iter().enumerate() {
        tokio::time::sleep_until(at(percent).into()).await;
        let next = SCRIPT.get(step + 1).map_or(end, |next| at(next.0));
        while Instant::now() < next {
            let node = nodes.next().unwrap_or_default();
            if admin.post(node, &format!("v1/pool/{name}"), query).await.is_ok() {
                eprintln!("testbed: {:6.1} s pool {name}", begin.elapsed().as_secs_f64());
                done.push(name);
                break;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
    done
}

/// After the last fault, the first pool must retire.
pub(super) async fn finish(shared: &Shared) {
    let mut admin = Admin::new(&shared.targets);
    // This is refused if the script's last command took effect.
    let _ = admin.post(0, "v1/pool/decommission", &[("pool", "0")]).await;
    let is_retired = |view: &Json| view["pools"][0]["state"] == "retired";
    if let Err(why) = wait_for(&mut admin, "the first pool retires", is_retired).await {
        shared.book.violation(why);
    }
}

async fn wait_for(admin: &mut Admin, what: &str, is_so: fn(&Json) -> bool) -> Result<(), String> {
    let begin = Instant::now();
    loop {
        let view = admin.get(0, "v1/pools", &[]).await.map(Option::unwrap_or_default);
        if view.as_ref().is_ok_and(is_so) {
            return Ok(());
        }
        if begin.elapsed() > FINISHED_WITHIN {
            let view = view.map_or_else(|why| why, |view| view.to_string());
            return Err(format!("{what} not within {FINISHED_WITHIN:?}: {view}"));
        }
        tokio::time::sleep(RETRY).await;
    }
}
