//! Determines whether the node is ready, which means that the cluster accepts writes. Reports the
//! readiness to the log, systemd and the health checks.

use std::{collections::HashMap, path::Path, sync::atomic::Ordering, time::Duration};

use holdfast_engine::Knobs;
use holdfast_node::{
    cluster::{layout_discovery::check_clocks, wait_logger::WaitLogger},
    failure::FatalError,
};

use super::{Process, Running, minio_import::import_once, provisioning::provision};
use crate::{
    config::{DEFAULT_DATA, generated_secrets},
    observe::{output::OutputStream, systemd::watchdog_every},
};

/// The interval between readiness checks after startup.
const READY_AGAIN: Duration = Duration::from_secs(1);

/// A ready node becomes unready after this many failed checks in a row.
const UNREADY_AFTER: u32 = 3;

/// The interval between readiness checks during startup.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

impl Process {
    /// Waits until the cluster accepts writes, runs the import and provisioning, and reports ready.
    /// If the node lacks a secret or key that the cluster uses, it stays unready.
    ///
    /// # Errors
    /// [`FatalError`] when waiting does not help: this node's clock is wrong, the import from MinIO
    /// fails, or a new cluster's provisioning is invalid.
    pub(super) async fn become_ready(&self, running: &Running) -> Result<(), FatalError> {
        let mut reports = WaitLogger::new(self.clock.as_ref());
        // Connected nodes are not enough: every set also needs enough serving drives, or the first
        // request would be refused.
        let missing = async || match running.missing() {
            Some(why) => Some(why),
            None => running.engine.membership.set_below_quorum().await,
        };
        while let Some(why) = missing().await {
            check_clocks(&running.members.others.now())?;
            reports.waiting(&why);
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        if running.drives.is_some() && !running.members.others.now().is_empty() {
            // Let the other nodes notice that these drives are back, because an operator may stop
            // the next node as soon as this one is ready.
            tokio::time::sleep(2 * Knobs::default().probe_every).await;
        }
        running.level.catch_up_at_startup().await;
        import_once(self, running).await?;
        // Provision after the import, because the provisioning file may refer to imported users,
        // and takes precedence over imported settings.
        provision(self, running).await?;
        running.create_requested_buckets(self.config.ignored_acls).await;
        running.router.set_importing(false);
        running.check_secret().await;
        if let Some(problem) = running.router.secret_problem() {
            // Without READY=1, systemd could stop the node while an operator recovers the secret.
            self.tell(&format!("READY=1\nSTATUS=not ready: {problem}"));
            return Ok(());
        }
        if let Some(agent) = self.cache_agent.get() {
            agent.wait_until_listed().await;
        }
        running.router.set_ready(true);
        self.tell("READY=1");
        let port = self.config.listen.port;
        let ip = self.config.listen.ip.map_or("127.0.0.1".to_owned(), |ip| match ip {
            std::net::IpAddr::V4(v4) => v4.to_string(),
            std::net::IpAddr::V6(v6) => format!("[{v6}]"),
        });
        let endpoint = format!("{}://{ip}:{port}", self.client_scheme().name());
        let listen = self.config.listen;
        tracing::info!(endpoint, %listen, "ready");
        generated_secrets::warn_of_readable_secrets(
            self.config.certs_dir.as_deref(),
            Path::new(DEFAULT_DATA),
            &self.config.secret_files,
        );
        if let Some((file, shows_secret)) = &self.generated {
            let greeting = generated_secrets::greeting(&endpoint, &self.root, file, *shows_secret);
            OutputStream::Stdout.print(&greeting);
            if let Some(url) = self.console.url() {
                OutputStream::Stdout.print(&format!("The web console is at {url}\n"));
            }
            if listen.ip.is_none_or(|ip| ip.is_unspecified()) {
                OutputStream::Stdout.print(&format!(
                    "The node listens on all network interfaces, so other machines can connect. \
                     To prevent that, pass --address 127.0.0.1:{port}\n"
                ));
            }
        }
        warn_of_small_drives(running).await;
        Ok(())
    }

    /// Keeps the readiness current, so that load balancers stop sending clients to a node that
    /// reaches too few drives for writes. Never returns.
    pub(super) async fn watch_readiness(&self, running: &Running) -> FatalError {
        let mut ready = running.router.readiness().load(Ordering::SeqCst);
        let mut strikes = 0;
        loop {
            tokio::time::sleep(self.clock.align_pause(READY_AGAIN)).await;
            let missing = running.missing().or_else(|| running.engine.membership.known_short_set());
            let missing = missing.or_else(|| running.router.secret_problem().map(str::to_owned));
            // A brief reconnection should not take the node out of the load balancer.
            strikes = if missing.is_some() { strikes + 1 } else { 0 };
            let now = if ready { strikes < UNREADY_AFTER } else { missing.is_none() };
            if now != ready {
                ready = now;
                running.router.set_ready(ready);
                if let Some(why) = missing {
                    tracing::warn!("not ready: {why}");
                } else {
                    tracing::info!("ready again");
                    self.tell("STATUS=");
                }
            }
        }
    }

    /// Notifies systemd's watchdog for as long as the runtime makes progress. Never returns.
    pub(super) async fn feed_watchdog(&self, env: &HashMap<String, String>) {
        let set = |name: &str| env.get(name).map(String::as_str);
        let (usec, pid) = (set("WATCHDOG_USEC"), set("WATCHDOG_PID"));
        let Some(every) = watchdog_every(usec, pid, std::process::id()) else {
            return std::future::pending().await;
        };
        loop {
            self.tell("WATCHDOG=1");
            tokio::time::sleep(every).await;
        }
    }
}

/// Names a drive that limits its set, while the owner of a single machine still reads the log.
async fn warn_of_small_drives(running: &Running) {
    if running.drives.is_some() && running.members.others.now().is_empty() {
        let cluster = running.engine.overview.cluster().await;
        for problem in holdfast_admin::find_small_drives(&cluster) {
            tracing::warn!("{}", problem.sentence());
        }
    }
}
