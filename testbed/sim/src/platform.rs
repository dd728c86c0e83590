//! A simulated machine, as its daemon sees it.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use holdfast_daemon::{
    config::Listen,
    platform::{Listener, Platform},
};
use holdfast_drive::{DriveOptions, host::supervisor::DiskFactory};
use holdfast_fabric::Dialer;
use holdfast_macros::dyn_async;
use holdfast_node::{
    drives::storage::Storage, failure::FatalError, system::resources::MemoryLimit,
};
use holdfast_remote::network::TargetNetwork;
use holdfast_tls::Certs;
use holdfast_types::seam::{Clock, Random};

use crate::{hardware::Hardware, network::SimNetwork};

/// Lasts from a daemon's start to its end.
pub(crate) struct SimPlatform {
    pub address: IpAddr,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub network: SimNetwork,
    pub storage: Arc<dyn Storage>,
    pub hardware: Hardware,
    /// Receives the sizes that the daemon picks for its drives.
    pub drive_sizes: Arc<OnceLock<DriveOptions>>,
}

#[dyn_async]
impl Platform for SimPlatform {
    fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    fn random(&self) -> Arc<dyn Random> {
        self.random.clone()
    }

    fn memory(&self) -> MemoryLimit {
        MemoryLimit { bytes: 16 << 30, of: "machine" }
    }

    fn processors(&self) -> usize {
        2
    }

    fn owns_process(&self) -> bool {
        false
    }

    async fn bind(&self, listen: Listen) -> Result<Listener, FatalError> {
        let arrivals = self.network.listen(listen.port).await;
        Ok(Listener::Streams(arrivals.expect("a reboot frees the port")))
    }

    async fn resolve(&self, host: &str) -> Vec<IpAddr> {
        vec![turmoil::lookup(host)]
    }

    fn has_address(&self, address: IpAddr) -> bool {
        address == self.address
    }

    fn fabric_dialer(&self, _: &str, certs: Option<Arc<Certs>>) -> Arc<dyn Dialer> {
        assert!(certs.is_none(), "the simulated network has no TLS");
        Arc::new(self.network.clone())
    }

    fn target_network(&self) -> Arc<dyn TargetNetwork> {
        Arc::new(self.network.clone())
    }

    fn storage(&self) -> Arc<dyn Storage> {
        self.storage.clone()
    }

    fn disk_factory(&self, path: &str) -> DiskFactory {
        let storage = self.storage.clone();
        let path = path.to_owned();
        Arc::new(move || storage.open(&path))
    }

    fn drive_options(&self, sized: DriveOptions) -> DriveOptions {
        self.drive_sizes.get_or_init(|| sized.clone());
        self.hardware.drive_options(sized)
    }
}
