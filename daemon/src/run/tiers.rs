//! Connects the tiers to the engine, the services and the network.

use std::sync::Arc;

use holdfast_engine::Engine;
use holdfast_s3_gateway::GatewayConfig;
use holdfast_services::Services;
use holdfast_tiers::{TierConfig, Tiers};
use holdfast_types::limits::PART_BYTES_MIN;

use super::Process;

/// A failed upload or restore repeats at most this much, unless its object has terabytes.
const PIECE_BYTES: u64 = 256 << 20;

/// One tier gets at most this fraction of a node's requests.
const READS_DIVISOR: usize = 8;

impl Process {
    /// Creates the tiers. Only a node with drives does their background work.
    pub(super) fn start_tiers(
        &self,
        gateway: &GatewayConfig,
        engine: &Arc<Engine>,
        services: &Services,
        has_drives: bool,
    ) -> Arc<Tiers> {
        // Unlike replication, this network stays open after a restore, so that a drill can read.
        let connector = self.config.connector().with_network(self.platform.target_network());
        let config = TierConfig {
            exchange: engine.clone(),
            connector: connector.with_guard(self.config.outbound.clone()),
            clock: self.clock.clone(),
            random: self.random.clone(),
            day: gateway.lifecycle_day,
            piece_bytes: PART_BYTES_MIN.max(PIECE_BYTES / u64::from(self.config.scale.max(1))),
            reads_max: gateway.requests_max.div_ceil(READS_DIVISOR),
        };
        let tiers = Tiers::new(services, config);
        engine.attach_remote_bodies(Arc::<Tiers>::downgrade(&tiers));
        services.install_tiers(tiers.clone());
        if has_drives {
            tiers.start_work();
        }
        tiers
    }
}
