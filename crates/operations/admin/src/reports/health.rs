//! Reports on the healing of this node's drives.

use std::sync::Arc;

use holdfast_engine::Engine;

use crate::reports::{ReportStream, documents::one};

/// Reports the state of this node's repairs and rebuilds.
pub fn healing(engine: &Engine) -> ReportStream {
    let view = engine.overview.heal();
    one(async { Ok(view) })
}

/// Like [`healing`], but first runs one pass over the pending items of this node's drives.
pub fn heal(engine: Arc<Engine>) -> ReportStream {
    one(async move {
        engine.workers.heal_now().await;
        Ok(engine.overview.heal())
    })
}
