//! The end of every run. An operator at each side repairs hardware, and otherwise runs only the
//! commands that `adminctl status` names. That must be enough for a current recovery point, for all
//! due versions to expire, and for equal sites.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::{FutureExt as _, future::try_join_all};
use tokio::time::sleep;

use super::{
    expiry::check_expired,
    history::Field,
    operator::recovery_point,
    pair::{POLL_INTERVAL, Pair, wait_for},
    snapshot::Snapshot,
};
use crate::simulate::operator::{HIDDEN_MAX, SimulatedOperator};

/// Returns once neither side has a problem, and nothing waits for replication.
pub(super) async fn follow_status(pair: &Pair) -> Result<()> {
    let begin = pair.now();
    let mut operators = pair.sides.each_ref().map(SimulatedOperator::new);
    let mut silence = Duration::ZERO;
    loop {
        try_join_all(operators.iter_mut().map(|it| it.recover().boxed_local())).await?;
        let start = Instant::now();
        let outcome = check_finished(pair, begin).boxed_local().await;
        if outcome.is_ok() || silence > HIDDEN_MAX {
            return outcome.with_context(|| format!("status has shown no problem for {silence:?}"));
        }
        sleep(POLL_INTERVAL).await;
        silence += start.elapsed();
    }
}

async fn check_finished(pair: &Pair, begin: u64) -> Result<()> {
    for source in pair.sources() {
        let point = recovery_point(pair, source).await?;
        ensure!(point > begin, "the recovery point of side {source} stays at {point}");
        check_expired(pair, source).await?;
        if pair.is_site() {
            check_expired(pair, 1 - source).await?;
        }
    }
    Ok(())
}

/// Checks that two sites have the same versions. A rejoin leaves locked ones where they are.
pub(super) async fn check_equal_sites(pair: &Pair) -> Result<()> {
    if !pair.is_site() {
        return Ok(());
    }
    let primary = pair.sources()[0];
    // Lifecycle rules may still be removing delete markers.
    wait_for("equal sites", async || {
        let original = Snapshot::read(pair, primary, &|_| true).await?;
        let mut copy = Snapshot::read(pair, 1 - primary, &|_| true).await?;
        copy.versions.retain(|version| {
            let is_held = version.values.get(&Field::Hold).is_some_and(|hold| hold == "ON");
            !is_held || original.find(&version.name).is_some()
        });
        original.compare(pair, &copy)?;
        copy.compare(pair, &original)
    })
    .await
}
