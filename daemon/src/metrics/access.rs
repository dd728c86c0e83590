//! Authorizes scrapes. A scrape needs a token or signature of a user with the `admin:Prometheus`
//! permission, unless the settings make metrics public. Metrics that contain bucket names are
//! public only with `MINIO_PROMETHEUS_AUTH_TYPE=public`.

use holdfast_s3_gateway::GatewayService;
use http::request::Parts;

use super::MetricsPage;

/// The advice in the response to a refused scrape.
const CURE: &str = "Send the token from `adminctl metrics token` or `mc admin prometheus \
                    generate ALIAS` as `Authorization: Bearer TOKEN`, or sign the request with \
                    the root credentials";

/// Further advice: `NAMES_BUCKETS` is for a page with bucket names, and `CAN_BE_PUBLIC` is for any
/// other page.
const NAMES_BUCKETS: &str =
    "These metrics contain bucket names, so HOLDFAST_METRICS does not make them public.";
const CAN_BE_PUBLIC: &str = "Or set HOLDFAST_METRICS=public on every node.";

/// Decides who may read metrics.
pub struct MetricsAccess {
    /// `None` if metrics are public. Otherwise it is root's access key, but only its presence
    /// matters.
    reader: Option<String>,
    /// Whether public metrics include those with bucket names.
    names_buckets: bool,
    gateway: GatewayService,
}

impl MetricsAccess {
    /// Metrics are public if `reader` is `None`. Metrics with bucket names are public only if
    /// `names_buckets` is also true.
    #[must_use]
    pub const fn new(reader: Option<String>, names_buckets: bool, gateway: GatewayService) -> Self {
        Self { reader, names_buckets, gateway }
    }

    /// Authorizes a request for a page.
    ///
    /// # Errors
    /// The reason for the refusal and how to fix it, as the text of the response.
    pub async fn admit(&self, parts: &Parts, page: MetricsPage) -> Result<(), String> {
        let names_buckets = page == MetricsPage::MinioBuckets;
        if self.reader.is_none() && (self.names_buckets || !names_buckets) {
            return Ok(());
        }
        let Err(why) = self.gateway.caller(parts).await else { return Ok(()) };
        let more = if names_buckets { NAMES_BUCKETS } else { CAN_BE_PUBLIC };
        Err(format!("refused: {why}\nMetrics require authentication. {CURE}. {more}\n"))
    }
}
