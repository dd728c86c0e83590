//! The [`Platform`] of `holdfastd`: the real clock, sockets and file systems.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use holdfast_drive::{device::real::RealDisk, host::supervisor::DiskFactory};
use holdfast_fabric::{Dialer, TcpDialer};
use holdfast_jobs::WorkerRunner;
use holdfast_macros::dyn_async;
use holdfast_node::{
    drives::{local_storage::LocalStorage, storage::Storage},
    failure::FatalError,
    system::resources::{self, MemoryLimit},
};
use holdfast_remote::network::{TargetNetwork, TcpNetwork};
use holdfast_tls::Certs;
use holdfast_types::seam::{Clock, Random};

#[cfg(any(debug_assertions, feature = "testing"))]
use crate::faults::Faults;
#[cfg(not(any(debug_assertions, feature = "testing")))]
use crate::no_faults::NoFaults as Faults;
use crate::{
    config::{Listen, own_addresses::is_own},
    platform::{Listener, Platform},
    server::{listener, tls::TlsDialer},
    system::clock_and_random::{SystemClock, SystemRandom},
};

/// The machine that this process runs on.
pub struct LinuxPlatform {
    clock: SystemClock,
    faults: Arc<Faults>,
}

impl LinuxPlatform {
    /// This machine, with fault injection if `env` enables it.
    #[must_use]
    pub fn new(env: &HashMap<String, String>) -> Self {
        Self { clock: SystemClock::default(), faults: Faults::from_env(env) }
    }
}

#[dyn_async]
impl Platform for LinuxPlatform {
    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(self.clock)
    }

    fn random(&self) -> Arc<dyn Random> {
        Arc::new(SystemRandom)
    }

    fn memory(&self) -> MemoryLimit {
        resources::memory()
    }

    fn processors(&self) -> usize {
        resources::processors()
    }

    fn owns_process(&self) -> bool {
        true
    }

    async fn bind(&self, listen: Listen) -> Result<Listener, FatalError> {
        listener::bind(listen).await.map(Listener::Tcp)
    }

    async fn resolve(&self, host: &str) -> Vec<IpAddr> {
        let found = tokio::net::lookup_host((host, 0)).await;
        found.into_iter().flatten().map(|address| address.ip()).collect()
    }

    fn has_address(&self, address: IpAddr) -> bool {
        is_own(address)
    }

    fn fabric_dialer(&self, name: &str, certs: Option<Arc<Certs>>) -> Arc<dyn Dialer> {
        let dialer: Arc<dyn Dialer> = match certs {
            Some(certs) => Arc::new(TlsDialer(certs)),
            None => Arc::new(TcpDialer),
        };
        self.faults.dialer(name, dialer)
    }

    fn target_network(&self) -> Arc<dyn TargetNetwork> {
        Arc::new(TcpNetwork)
    }

    fn storage(&self) -> Arc<dyn Storage> {
        Arc::new(LocalStorage)
    }

    fn worker_runner(&self) -> Arc<WorkerRunner> {
        let workers = WorkerRunner::new(self.clock(), self.faults.worker_panics());
        self.faults.start_meter(&workers);
        workers
    }

    fn disk_factory(&self, path: &str) -> DiskFactory {
        let faults = self.faults.clone();
        let path = path.to_owned();
        // The disk is created here and not by `LocalStorage`, whose crate is optimized for size.
        // There, `Disk`'s default methods would be optimized for size too.
        Arc::new(move || Ok(faults.disk(&path, Arc::new(RealDisk::new(&path)?))))
    }
}
