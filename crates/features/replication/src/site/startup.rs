//! Builds the site with its verifier, and starts their workers.

use std::sync::Arc;

use holdfast_engine::Engine;
use holdfast_engine_api::documents::JsonDocument;
use holdfast_services::Services;
use holdfast_types::seam::Random;

use super::{
    compare::SettingsCheck,
    history,
    local::{LocalSite, SiteConfig},
    term_status::ProgressDocument,
    wakeup, watch, worker,
};
use crate::{send::Replicator, verify::Verifier};

/// Lets this node work for the site, and verify and repair destinations. Needs a tokio runtime.
#[must_use]
pub fn start(
    services: &Arc<Services>,
    engine: &Arc<Engine>,
    replicator: Arc<Replicator>,
    random: Arc<dyn Random>,
    config: SiteConfig,
) -> Arc<LocalSite> {
    let store = &services.store;
    let clock = &services.jobs.clock;
    // The site starts comparisons, and a comparison includes the site's users and settings.
    let site = Arc::<LocalSite>::new_cyclic(|site| LocalSite {
        verifier: Verifier::new(
            services.jobs.clone(),
            engine.feed.changes().clone(),
            services.destinations.clone(),
            replicator,
            config.lifecycle_day,
            Arc::new(SettingsCheck(site.clone())),
        ),
        services: services.clone(),
        engine: engine.clone(),
        store: store.clone(),
        clock: clock.clone(),
        random,
        config,
        progress: ProgressDocument::new(store.clone(), clock.clone()),
        history: JsonDocument::new(history::DOCUMENT, store.clone(), clock.clone()),
        standby_buckets: parking_lot::Mutex::default(),
    });
    site.verifier.keep_repairing();
    wakeup::start(&site);
    watch::start(&site);
    worker::start(&site);
    site
}
