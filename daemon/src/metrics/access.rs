//! Who may read metrics: root, by a token or a signed request, or everybody when the settings say so. Those that name
//! buckets are for root alone.

use holdfast_s3_gateway::GatewayService;
use http::request::Parts;

use super::MetricsPage;

/// What is told of a request that is not root's.
const CURE: &str = "Send the token from `adminctl metrics token` or `mc admin prometheus \
                    generate ALIAS` as `Authorization: Bearer TOKEN`, or sign the request with \
                    the root credentials";

/// What is told besides, of a page that names buckets, and of others.
const NAMES_BUCKETS: &str =
    "These metrics contain bucket names, so HOLDFAST_METRICS does not make them public.";
const CAN_BE_PUBLIC: &str = "Or set HOLDFAST_METRICS=public on every node.";

/// Decides who may read metrics.
pub struct MetricsAccess {
    /// Root's access key; `None` when everybody may.
    reader: Option<String>,
    /// Whether everybody may read the names of buckets, then.
    names_buckets: bool,
    gateway: GatewayService,
}

impl MetricsAccess {
    /// For who has this access key, or for everybody.
    #[must_use]
    pub const fn new(reader: Option<String>, names_buckets: bool, gateway: GatewayService) -> Self {
        Self { reader, names_buckets, gateway }
    }

    /// Admits a request for a page.
    ///
    /// # Errors
    /// Why it is not admitted, and what to do, in words.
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
