//! What this node does to heal its drives.

use std::sync::Arc;

use holdfast_engine::Engine;

use crate::reports::{ReportStream, documents::one};

/// What is being healed.
pub fn healing(engine: &Engine) -> ReportStream {
    let view = engine.overview.heal();
    one(async { Ok(view) })
}

/// The same after one pass over all that this node's drives know to lack something.
pub fn heal(engine: Arc<Engine>) -> ReportStream {
    one(async move {
        engine.workers.heal_now().await;
        Ok(engine.overview.heal())
    })
}
