//! The configuration and interfaces that the daemon passes to the console.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_admin::reports::NodeReports;
use holdfast_engine_api::ObjectStore;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{GatewayService, TrustedProxies};
use holdfast_services::openid::LoginProvider;
use holdfast_types::seam::{Clock, Random};
use http::{Request, StatusCode};

/// The parts and settings of a console.
pub struct ConsoleConfig {
    /// Serves every request that the console makes for a user.
    pub gateway: GatewayService,
    /// Stores the sign-outs and the long session tokens. Objects are never read from here.
    pub store: Arc<dyn ObjectStore>,
    /// The source of the charts' samples.
    pub reports: Arc<dyn NodeReports>,
    /// Forwards admin requests that concern another node.
    pub peers: Arc<dyn PeerGateways>,
    /// The OpenID Connect providers.
    pub providers: Vec<Arc<dyn LoginProvider>>,
    /// The longest that a session lasts, if the operator limits it.
    pub session_seconds: Option<u64>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness. It must be unpredictable, because nonces and CSRF tokens come from
    /// it.
    pub random: Arc<dyn Random>,
    /// The cookie key is derived from this. Nodes with the same secret accept the same sessions.
    pub secret: Vec<u8>,
    /// The cluster's id. It is part of the cookies' names, because browsers ignore the port in
    /// cookies, and two clusters on one host would otherwise overwrite each other's.
    pub cluster: String,
    /// Proxies whose `X-Forwarded-For` is trusted.
    pub trusted_proxies: TrustedProxies,
    /// Whether the node serves TLS.
    pub is_tls: bool,
    /// The node's S3 port, for share links when there is no `public_url`.
    pub s3_port: u16,
    /// The URL at which clients reach S3.
    pub public_url: Option<String>,
    /// The cluster's region.
    pub region: String,
    /// The model hub's bucket, if the hub is on.
    pub hub_bucket: Option<String>,
}

impl ConsoleConfig {
    /// The current time, in seconds since 1970.
    pub(crate) fn now_seconds(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
    }

    /// 256 random bits in hexadecimal.
    pub(crate) fn draw_token(&self) -> String {
        format!("{:032x}{:032x}", self.random.next_u128(), self.random.next_u128())
    }
}

/// The S3 ports of the cluster's other nodes.
#[dyn_async]
pub trait PeerGateways: Send + Sync + 'static {
    /// Whether `node` is the URL of another node of this cluster.
    fn is_peer(&self, node: &str) -> bool;

    /// Sends a signed request to the node that its URL names.
    ///
    /// # Errors
    /// Why the node did not respond.
    async fn send(&self, request: Request<Bytes>) -> Result<(StatusCode, Bytes), String>;
}
