//! One run of two clusters: existing objects, waves of faults, and convergence; or an incident.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{FutureExt as _, future::try_join_all};
use holdfast_types::limits::TOMBSTONE_MICROS;
use tokio::time::sleep;

use super::{
    expiry, failover,
    history::ALL_DUE,
    incident::Incident,
    isolation, loss, mistake, obstacle, operator,
    pair::{POLL_INTERVAL, Pair, wait_for},
    plan::PairPlan,
    recovery, rename,
    snapshot::Snapshot,
    waves::{BURST, run_waves},
    writer,
};
use crate::simulate::{
    cluster::{SimulatedCluster, Simulator},
    faults::run_operations,
    report::{RECOVERY_CHECKS, Report},
    scenario::{first_violation, report_of},
    selection::{Replication, name_of},
};

/// Traffic has ended when the backlogs are empty, and no request was sent for this long.
const QUIET: Duration = Duration::from_secs(6);

/// Tombstones are purged within this time.
const PURGED_WITHIN: Duration = Duration::from_micros(TOMBSTONE_MICROS + 20_000_000);

/// Runs the plan on the clients' host.
pub(in crate::simulate) async fn run(plan: PairPlan, simulator: Arc<dyn Simulator>) -> Report {
    let begin = Instant::now();
    let pair = Pair::new(plan, &simulator);
    let [first, second] = &pair.sides;
    let outcome = tokio::select! {
        outcome = run_and_recover(&pair).boxed_local() => outcome,
        outcome = watch_recovery_point(&pair, 0).boxed_local() => outcome,
        outcome = watch_recovery_point(&pair, 1).boxed_local() => outcome,
        () = first_violation(first) => Ok(()),
        () = first_violation(second) => Ok(()),
    };
    if let Err(error) = outcome {
        first.shared.book.violation(format!("{error:#}"));
    }
    let mut report = report_of(first, begin).await;
    report.add_second_cluster(report_of(second, begin).await);
    report.workloads = vec![name_of(&pair.plan.kind)];
    pair.count(RECOVERY_CHECKS, 0);
    report.rare_paths.extend(pair.counts.take());
    report
}

async fn run_and_recover(pair: &Pair) -> Result<()> {
    run_phases(pair).boxed_local().await?;
    if pair.plan.incident.is_some() {
        recovery::follow_status(pair).boxed_local().await?;
        recovery::check_equal_sites(pair).boxed_local().await?;
    }
    Ok(())
}

async fn run_phases(pair: &Pair) -> Result<()> {
    try_join_all(pair.sides.iter().map(SimulatedCluster::start)).await?;
    if let Some(Incident::Abandon(remedy)) = pair.plan.incident {
        operator::use_second_pool(pair, remedy.losing_side()).await?;
    }
    operator::create_buckets(pair).await?;
    if let Some(incident) = pair.plan.incident {
        pair.note(&format!("{}: {incident:?}", name_of(&pair.plan.mode)));
        return match incident {
            Incident::Full => obstacle::run_full(pair).boxed_local().await,
            Incident::Unreadable => obstacle::run_unreadable(pair).boxed_local().await,
            Incident::Restore(remedy) | Incident::Abandon(remedy) => {
                loss::run(pair, remedy).boxed_local().await
            }
            Incident::Mistake => mistake::run(pair).boxed_local().await,
            Incident::Rename => rename::run(pair).boxed_local().await,
            Incident::Expire => expiry::run(pair).boxed_local().await,
        };
    }
    tokio::try_join!(run_faults(pair).boxed_local(), writer::run(pair).map(Ok).boxed_local())?;
    pair.note("convergence");
    recovery::follow_status(pair).boxed_local().await?;
    wait_until_quiet(pair).await?;
    if pair.wan.has_kept() {
        sleep(PURGED_WITHIN).await;
        pair.note("very late requests");
        pair.wan.deliver_kept().await?;
        wait_until_quiet(pair).await?;
    }
    check_convergence(pair).boxed_local().await
}

async fn run_faults(pair: &Pair) -> Result<()> {
    // Some objects exist before replication starts, and some are written while it does.
    run_operations(&pair.sides[0], BURST).await;
    pair.sides[0].shared.pace.release(BURST);
    pair.note("setup");
    operator::connect(pair).await?;
    let mode = pair.plan.mode;
    if pair.plan.waits_for_first_copy {
        for source in pair.sources() {
            wait_for("the first copy", async || operator::recovery_point(pair, source).await)
                .await?;
        }
    }
    if let Some(fault) = pair.plan.isolated {
        isolation::begin(pair, fault).boxed_local().await?;
    }
    run_waves(pair, 0).await?;
    if mode == Replication::Switch {
        tokio::try_join!(run_waves(pair, 1), failover::switch(pair).boxed_local())?;
    } else if mode == Replication::Promote {
        let unsent = failover::promote(pair).boxed_local().await?;
        tokio::try_join!(run_waves(pair, 1), failover::rejoin(pair, &unsent).boxed_local())?;
    } else {
        run_waves(pair, 1).await?;
    }
    pair.wan.isolate(None);
    pair.sides.iter().for_each(|side| side.shared.pace.stop());
    Ok(())
}

/// Checks the destination whenever the recovery point of `source` has passed more changes.
/// Returns only with a violation.
async fn watch_recovery_point(pair: &Pair, source: usize) -> Result<()> {
    let mut checked = [0; 2];
    loop {
        sleep(POLL_INTERVAL).await;
        let newly_due = |horizons| -> BTreeSet<_> {
            let history = pair.history.borrow();
            let own = history.changes.values().filter(|change| change.side == source);
            let due = own.filter(|change| change.is_due(horizons) && !change.is_due(checked));
            due.map(|change| change.name.clone()).collect()
        };
        if !pair.sources().contains(&source) || newly_due(ALL_DUE).is_empty() {
            continue;
        }
        // Faults make these requests fail. At the end, there must be a recovery point.
        let Ok(point) = operator::recovery_point(pair, source).await else { continue };
        let mut horizons = [0; 2];
        horizons[source] = point;
        let names = newly_due(horizons);
        if !names.is_empty()
            && let Ok(found) = Snapshot::read(pair, 1 - source, &|it| names.contains(it)).await
        {
            let context = || format!("at {}, the recovery point {point} is false", pair.now());
            found.check(pair, horizons).with_context(context)?;
            pair.count(RECOVERY_CHECKS, 1);
            checked = horizons;
        }
    }
}

async fn wait_until_quiet(pair: &Pair) -> Result<()> {
    let begin = pair.now();
    wait_for("replication to end", async || {
        if let Some(request) = pair.wan.request_within(QUIET) {
            bail!("requests are still sent, such as {request}");
        }
        for source in pair.sources() {
            let status = operator::destination_status(pair, source).await?;
            ensure!(status["waiting"] == 0, "side {source} has a backlog: {status}");
            let point = operator::recovery_point(pair, source).await?;
            ensure!(point > begin, "the recovery point of side {source} stays at {point}");
        }
        ensure!(pair.wan.request_within(QUIET).is_none(), "requests are sent again");
        Ok(())
    })
    .await
}

async fn check_convergence(pair: &Pair) -> Result<()> {
    pair.note("comparison");
    let (first, second) =
        tokio::try_join!(Snapshot::read(pair, 0, &|_| true), Snapshot::read(pair, 1, &|_| true))?;
    first.check(pair, ALL_DUE)?;
    second.check(pair, ALL_DUE)?;
    first.compare(pair, &second)?;
    second.compare(pair, &first)?;
    for source in pair.sources() {
        let result = operator::verify(pair, source).await?;
        let differences = result["counts"]["differences"].as_u64().unwrap_or(0);
        ensure!(differences == 0, "verify finds differences between equal sides: {result}");
    }
    Ok(())
}
