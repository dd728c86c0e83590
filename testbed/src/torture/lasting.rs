//! Faults that last for a whole run, as they do in real clusters: a drive or a node is offline for
//! days, the drives are full, or the nodes are restarted one after the other under load.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use http::Method;

use super::{
    availability::Outage,
    client::{NO_NODE, Shared, Worker},
    injector::{Injector, NOTICED_WITHIN},
    outcome::Outcome,
    plan::Lasting,
    small_drives::SmallDrives,
};
use crate::{
    bench::client::Payload,
    machines::{Action, NodeAction},
};

/// All drives are healthy this long after a node or drive came back.
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

/// Lets requests that were about to be sent to a node arrive before it is stopped.
const DRAIN: Duration = Duration::from_millis(500);

/// The objects that fill the drives: their size, and far more of them than fit.
const FILLER_BYTES: u64 = 4 << 20;
const FILLERS_MAX: usize = 500;

const POLL: Duration = Duration::from_millis(500);

/// A cluster under a lasting fault.
pub struct Degraded {
    pub injector: Injector,
    pub shared: Arc<Shared>,
    pub seed: u64,
    /// The file systems of [`Lasting::Full`].
    pub drives: Option<Arc<SmallDrives>>,
}

impl Degraded {
    /// Keeps up `fault` until `end`, and then repairs it.
    pub async fn run(self, fault: Lasting, end: Instant) {
        // Not the first node, which the final checks ask.
        let node = 2 + self.seed as usize % (self.shared.targets.len() - 1);
        let outcome = match fault {
            Lasting::Drive => self.drive_offline(node, end).await,
            Lasting::Node => self.restart(NodeAction::Kill, node, end).await,
            Lasting::Full => self.full(end).await,
            Lasting::Rolling => self.rolling(end).await,
        };
        if let Err(error) = outcome {
            self.shared.book.violation(format!("{fault:?}: {error:#}"));
        }
    }

    async fn drive_offline(&self, node: usize, end: Instant) -> Result<()> {
        let mut admin = self.shared.admin();
        let url = format!("http://{}", self.shared.targets[node - 1].authority);
        let drives = admin.drives(0).await;
        let drive = drives.iter().find(|drive| drive["node"] == url.as_str());
        let id = drive.and_then(|drive| drive["drive"].as_str()).context("find a drive")?;
        let query = [("drive", id)];
        admin.post(node - 1, "v1/drive/offline", &query).await.map_err(|why| anyhow!(why))?;
        tokio::time::sleep_until(end.into()).await;
        admin.post(node - 1, "v1/drive/online", &query).await.map_err(|why| anyhow!(why))?;
        self.wait_healthy().await
    }

    async fn full(&self, end: Instant) -> Result<()> {
        let drives = self.drives.as_ref().context("the drives are not small")?;
        self.shared.begin_outage(Outage::Full);
        drives.fill()?;
        let filled = self.fill_with_objects().await;
        tokio::time::sleep_until(end.into()).await;
        drives.release()?;
        self.shared.end_outage(Outage::Full, NOTICED_WITHIN);
        filled?;
        // Drives learn of free space once a second.
        tokio::time::sleep(4 * POLL).await;
        Ok(())
    }

    /// Writes objects until the cluster refuses one for lack of space. The clients then have only
    /// the space that their own deletes and overwrites free.
    async fn fill_with_objects(&self) -> Result<()> {
        let mut client = Worker::new(self.shared.clone(), self.seed, 7_000);
        let bytes = self.shared.bytes("filler", 0, FILLER_BYTES);
        for number in 0..FILLERS_MAX {
            let key = format!("filler/{number}");
            let body = Payload::Whole(Some(bytes.clone()));
            let outcome = client.ask(None, Method::PUT, &key, &[], &[], body).await;
            if matches!(outcome, Outcome::Unknown { why, .. } if why.starts_with("no space")) {
                eprintln!("testbed: the drives are full");
                return Ok(());
            }
        }
        bail!("the drives are not full after {FILLERS_MAX} objects")
    }

    async fn rolling(&self, end: Instant) -> Result<()> {
        let nodes = self.shared.targets.len();
        for node in (1..=nodes).cycle().skip(self.seed as usize % nodes) {
            tokio::time::sleep(4 * POLL).await;
            if Instant::now() >= end {
                break;
            }
            self.restart(NodeAction::Stop, node, Instant::now()).await?;
        }
        Ok(())
    }

    /// Takes a node away from the clients as a load balancer does, ends it by `stop`, and starts it
    /// again at `until`.
    async fn restart(&self, stop: NodeAction, node: usize, until: Instant) -> Result<()> {
        self.shared.drained.store(node - 1, Ordering::Relaxed);
        tokio::time::sleep(DRAIN).await;
        eprintln!("testbed: {stop:?} node {node}");
        self.injector.apply(Action::Node(node, stop)).await?;
        tokio::time::sleep_until(until.into()).await;
        self.injector.apply(Action::Node(node, NodeAction::Start)).await?;
        self.wait_healthy().await?;
        self.shared.drained.store(NO_NODE, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until every node reports all drives as healthy.
    async fn wait_healthy(&self) -> Result<()> {
        let mut admin = self.shared.admin();
        let begin = Instant::now();
        for node in 0..self.shared.targets.len() {
            loop {
                let drives = admin.drives(node).await;
                let unhealthy = drives.iter().find(|drive| drive["state"] != "healthy");
                if !drives.is_empty() && unhealthy.is_none() {
                    break;
                }
                if begin.elapsed() > HEALTHY_WITHIN {
                    bail!("node {} still reports {unhealthy:?}", node + 1);
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }
}
