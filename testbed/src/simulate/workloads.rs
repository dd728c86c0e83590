//! The clients of a run, and the checks of what they saw.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use tokio::task::{JoinHandle, JoinSet};

use super::{
    cluster::{SimulatedCluster, WEBHOOK_PORT},
    operator::SimulatedOperator,
    selection::Workload,
};
use crate::{
    bench::client::Client,
    torture::{
        Worker,
        events::Webhook,
        ingest, life,
        lifecycle::Lifecycle,
        resources::{Resources, check_space},
        settle,
        suspended::{self, OlderVersions},
        versions::VersionBook,
    },
};

/// Clients stop when they are told to, which is long before this.
pub(super) const RUN_MAX: Duration = Duration::from_secs(7_200);

/// What a drive may hold after all objects are deleted: bucket records and cluster documents.
const EMPTY_DRIVE_BYTES_MAX: u64 = 8 << 10;

/// The running clients.
pub(super) struct Workloads {
    clients: JoinSet<()>,
    versions: Arc<VersionBook>,
    older: Vec<OlderVersions>,
    webhook: Option<Arc<Webhook>>,
    lifecycle: Option<JoinHandle<Lifecycle>>,
}

impl Workloads {
    /// Creates the buckets and starts the clients, which wait for the first burst.
    pub(super) async fn start(cluster: &SimulatedCluster) -> Result<Self> {
        let SimulatedCluster { plan, shared, .. } = cluster;
        let seed = plan.seed;
        let end = Instant::now() + RUN_MAX;
        let clients_of = |workload| if plan.has(workload) { plan.clients } else { 0 };
        Client::new(shared.targets[0].clone()).create_bucket().await?;
        let versions = VersionBook::create(shared, clients_of(Workload::Versions)).await?;
        let mut clients = JoinSet::new();
        clients.spawn(versions.clone().run(seed, end));
        for number in 0..clients_of(Workload::Objects) {
            clients.spawn(Worker::new(shared.clone(), seed, number).work(end));
        }
        if plan.has(Workload::Ingest) {
            clients.spawn(ingest::run(shared.clone(), seed, end));
        }
        if plan.has(Workload::Buckets) {
            let lives = life::live(shared.clone(), seed, end);
            clients.spawn(async {
                lives.await;
            });
        }
        let mut all = Self { clients, versions, older: Vec::new(), webhook: None, lifecycle: None };
        if plan.has(Workload::Suspended) {
            all.older = suspended::prepare(shared, 1).await?;
        }
        if plan.has(Workload::Events) {
            let listener = cluster.simulator.listen(WEBHOOK_PORT).await?;
            let webhook = Webhook::subscribe(listener, shared).await?;
            let faults = plan.waves.iter().flatten().map(|fault| fault.delay + fault.length);
            webhook.plan_outage(Instant::now() + faults.sum::<Duration>());
            all.webhook = Some(webhook);
        }
        if plan.has(Workload::Lifecycle) {
            all.lifecycle = Some(tokio::spawn(Lifecycle::create(shared, seed).await?.work(end)));
        }
        Ok(all)
    }

    /// Stops the clients, checks their histories, and checks that the cluster converges and frees
    /// its space.
    pub(super) async fn finish(
        self,
        cluster: &SimulatedCluster,
        operator: &mut SimulatedOperator<'_>,
    ) -> Result<()> {
        let SimulatedCluster { plan, shared, .. } = cluster;
        shared.pace.stop();
        self.clients.join_all().await;
        settle::check_all(shared);
        settle::finish_uploads(shared, plan.seed).await;
        operator.recover().await?;
        let corrupt = operator.scrub().await?;
        ensure!(corrupt == 0, "the last scrub found {corrupt} shards that no fault has corrupted");
        settle::read_all(shared, plan.seed).await;
        settle::check_all(shared);
        self.versions.check_all(plan.seed).await;
        if let Some(webhook) = self.webhook {
            webhook.check(shared).await;
        }
        suspended::check(shared, &self.older).await?;
        if let Some(lifecycle) = self.lifecycle {
            lifecycle.await?.check().await?;
        }
        if shared.book.violations().is_empty() {
            cluster.note("deleting everything");
            let limit = EMPTY_DRIVE_BYTES_MAX * (plan.shape.nodes * plan.shape.drives) as u64;
            let mut seen = Resources::default();
            check_space(shared, &self.versions, limit, &mut seen).await?;
            cluster.note(&format!("{} bytes remain", seen.used_bytes_when_empty));
        }
        Ok(())
    }
}
