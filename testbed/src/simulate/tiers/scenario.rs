//! One run with a tier: waves of faults, and then the deletion of versions or the tier's removal.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::{FutureExt as _, future::OptionFuture};
use http::Method;
use memchr::memmem;
use tokio::time::sleep;

use super::{
    audit,
    client::{self, TierClient, is_restored},
    operator,
    plan::{DAY, TierFault, TierPlan},
    state::{MOVED_BYTES_MIN, PLAIN, TIER, TierRun, wait_for},
};
use crate::{
    bench::client::Payload,
    simulate::{
        cluster::Simulator,
        faults::run_wave,
        history::{NULL, VersionName},
        operator::SimulatedOperator,
        pools,
        report::Report,
        scenario::{first_violation, report_of},
        selection::{TierFaultKind, Workload, name_of},
    },
    torture::{availability::Outage, outcome::require_success, resources::abort_uploads},
};

/// The bodies that are written before the faults.
const STOCK_BODIES: usize = 6;

/// The bursts during a fault of the tier.
const BURSTS: u32 = 5;

/// A read that has met a fault of the tier fails within this time after its end.
const READS_RECOVER_WITHIN: Duration = Duration::from_secs(1);

/// The key of the object that the tier loses.
const LOST_KEY: &str = "only-a-restored-copy";

/// Runs the plan on the clients' host.
pub(in crate::simulate) async fn run(plan: TierPlan, simulator: Arc<dyn Simulator>) -> Report {
    let begin = Instant::now();
    let run = TierRun::new(plan, simulator);
    let outcome = tokio::select! {
        outcome = run_phases(&run).boxed_local() => outcome,
        () = first_violation(&run.cluster) => Ok(()),
    };
    if let Err(error) = outcome {
        run.cluster.shared.book.violation(format!("{error:#}"));
    }
    let mut report = report_of(&run.cluster, begin).await;
    report.workloads[0] = "tiers".to_owned();
    let server = run.server.state();
    run.count("remote object deleted", server.deletions);
    run.count("multipart transition", server.bucket.uploads_created);
    report.rare_paths.extend(run.counts.take());
    report
}

async fn run_phases(run: &TierRun) -> Result<()> {
    let cluster = &run.cluster;
    cluster.start().await?;
    let mut client = TierClient::new(run);
    operator::set_up(run).boxed_local().await?;
    for _ in 0..STOCK_BODIES {
        client.write_any().boxed_local().await?;
    }
    wait_for("the first transitions", async || audit::check_moved(run).await).await?;
    tokio::try_join!(run_faults(run).boxed_local(), client::run(run).boxed_local())?;
    cluster.note("recovery");
    cluster.wait_healthy().await?;
    if run.plan.recalls_under_faults {
        // A transition that was in progress may have ended behind the first job.
        operator::insist(run, "recall").await?;
        audit::check_recalled(run).await?;
        run.count("recall under faults", 1);
        operator::insist(run, "resume").await?;
    }
    run.server.wait_for_late_writes().await;
    let moved = wait_for("all transitions", async || audit::check_moved(run).await).await?;
    run.count("version in the tier", moved);
    if run.plan.loses_restored_object {
        lose_restored_object(run).boxed_local().await?;
    }
    audit::check_versions(run).boxed_local().await?;
    if run.plan.removes_tier {
        remove_tier(run).boxed_local().await?;
    } else {
        delete_versions(run).boxed_local().await?;
    }
    audit::check_versions(run).boxed_local().await?;
    SimulatedOperator::new(cluster).recover().boxed_local().await
}

async fn run_faults(run: &TierRun) -> Result<()> {
    let TierRun { plan, cluster, .. } = run;
    let waves = async {
        for (index, (wave, fault)) in plan.cluster.waves.iter().zip(plan.faults).enumerate() {
            let recalls = plan.recalls_under_faults && index + 1 == plan.faults.len();
            let recall = OptionFuture::from(recalls.then(|| operator::insist(run, "recall")));
            tokio::try_join!(
                run_wave(cluster, wave).boxed_local(),
                run_tier_fault(run, fault).map(Ok),
                recall.map(Option::transpose).boxed_local(),
            )?;
        }
        anyhow::Ok(())
    };
    let has_pools = plan.cluster.has(Workload::Pools);
    let replacement = OptionFuture::from(has_pools.then(|| pools::replace_first_pool(cluster)));
    tokio::try_join!(waves, replacement.map(Option::transpose).boxed_local())?;
    cluster.shared.pace.stop();
    Ok(())
}

async fn run_tier_fault(run: &TierRun, fault: TierFault) {
    use TierFaultKind::{Down, Errors, Lossy, Stall, WrongReads};
    let cluster = &run.cluster;
    let name = format!("tier-{}", name_of(&fault.kind));
    cluster.note(&format!("fault {}: {name}", fault.number));
    if fault.kind != TierFaultKind::None {
        *cluster.faults.borrow_mut().entry(name).or_default() += 1;
    }
    if [Down, Stall, Lossy, Errors, WrongReads].contains(&fault.kind) {
        cluster.shared.begin_outage(Outage::Tier);
    }
    run.server.set_fault(Some(fault));
    for _ in 0..BURSTS {
        cluster.shared.pace.release(cluster.plan.burst);
        sleep(fault.length / BURSTS).await;
    }
    run.server.set_fault(None);
    cluster.shared.end_outage(Outage::Tier, READS_RECOVER_WITHIN);
    cluster.note("  the tier works again");
}

/// The restored copy is then the last one, and must not expire.
async fn lose_restored_object(run: &TierRun) -> Result<()> {
    const DAYS: u32 = 1;
    let name = VersionName { bucket: PLAIN, key: LOST_KEY.to_owned(), id: NULL.to_owned() };
    TierClient::new(run).write(&name, 3 * MOVED_BYTES_MIN).await?;
    wait_for("its transition", async || audit::check_moved(run).await).await?;
    wait_for("its restore", async || {
        let mut client = TierClient::new(run);
        client.restore(&name, DAYS).await?;
        sleep(DAY / 10).await;
        let answer = client.read(&name, None).await?.context("it cannot be read")?;
        ensure!(is_restored(&answer), "it has no restored copy");
        Ok(())
    })
    .await?;
    run.cluster.note("the tier loses an object");
    let is_other = |bytes: &[u8]| memmem::rfind(bytes, LOST_KEY.as_bytes()).is_none();
    run.server.state().bucket.objects.retain(|_, object| is_other(&object.bytes));
    // The expiry is rounded up to midnight, and the tier is checked once a day.
    sleep((DAYS + 3) * DAY).await;
    let mut client = TierClient::new(run);
    client.read(&name, None).await?.context("the last copy has expired")?;
    run.count("last copy kept", 1);
    client.delete(&name).await
}

/// Brings all data home, and checks that the cluster then deletes all its remote objects.
async fn remove_tier(run: &TierRun) -> Result<()> {
    operator::delete_rules(run).await?;
    let moved = audit::check_moved(run).await?;
    let is_removed = operator::adminctl(run, &["tier", "remove", TIER]).await.is_ok();
    ensure!(moved == 0 || !is_removed, "a tier with {moved} versions was removed");
    if !is_removed {
        operator::insist(run, "recall").await?;
        audit::check_recalled(run).await?;
        operator::insist(run, "remove").await?;
    }
    run.count("version recalled", moved);
    wait_for("the tier to be emptied", async || audit::check_forgotten(run).await).await
}

/// Deletes a bucket and half of the other versions, and checks that only their objects go.
async fn delete_versions(run: &TierRun) -> Result<()> {
    run.cluster.note("deleting versions");
    let mut client = TierClient::new(run);
    for (index, version) in audit::list(run).await?.iter().enumerate() {
        if version.name.bucket == PLAIN || index.is_multiple_of(2) {
            client.delete(&version.name).await?;
        }
    }
    let buckets = run.buckets.borrow().clone();
    for bucket in buckets {
        abort_uploads(&mut operator::worker(run, bucket)).await?;
    }
    let mut worker = operator::worker(run, PLAIN);
    let deleted = worker.ask(None, Method::DELETE, "", &[], &[], Payload::EMPTY).await;
    require_success(deleted).context("delete a bucket")?;
    run.buckets.borrow_mut().retain(|bucket| *bucket != PLAIN);
    let moved = audit::check_moved(run).await?;
    wait_for("the orphans to go", async || audit::check_no_orphans(run, moved).await).await?;
    wait_for("the shards to be freed", async || audit::check_space_is_free(run).await).await
}
