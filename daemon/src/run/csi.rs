//! Runs `holdfastd csi`.

use std::{collections::HashMap, sync::Arc};

use holdfast_csi::{CsiPlugin, CsiSettings};
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_remote::{Connector, ProxySettings, TrustedCas};

use super::StopSignal;
use crate::{config::cli::CsiArgs, observe::telemetry, system::clock_and_random::SystemClock};

/// Serves the kubelet until `stop` resolves. The plugin starts even while the cache is down.
///
/// # Errors
/// [`FatalError`] for problems that an operator has to solve.
#[dyn_async]
pub async fn run(
    args: CsiArgs,
    env: HashMap<String, String>,
    stop: StopSignal,
) -> Result<(), FatalError> {
    let connector = Connector::new(TrustedCas::default(), ProxySettings::default());
    let telemetry = telemetry::start(&env, 0, connector.clone())?;
    tracing::info!("starting holdfastd {} as a CSI plugin", env!("CARGO_PKG_VERSION"));
    let registry = args.kubelet_dir.join("plugins_registry");
    let settings = CsiSettings {
        driver_name: args.driver_name,
        node_name: args.node_name,
        kubelet_directory: args.kubelet_dir,
        cache_directory: args.cache_dir,
        cache_url: args.cache,
    };
    let clock = Arc::new(SystemClock::default());
    let plugin = CsiPlugin::bind(settings, connector, clock).map_err(|error| {
        FatalError::new(
            format!("cannot create a socket in {}: {error}", registry.display()),
            "run as root, and set --kubelet-dir to the kubelet's --root-dir",
        )
    })?;
    tokio::select! {
        () = plugin.serve() => {}
        () = stop => {}
    }
    telemetry.end();
    Ok(())
}
