//! Reports this node's metrics to the node that serves a scrape for the whole cluster.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use holdfast_admin::reports::ReportStream;

use crate::metrics::MetricSources;

/// One document for each metric family, or several if the family has many samples.
pub fn report(sources: Arc<MetricSources>, by_bucket: bool) -> ReportStream {
    let parts = async move { stream::iter(sources.report(by_bucket).await.into_iter().map(Ok)) };
    stream::once(parts).flatten().boxed()
}
