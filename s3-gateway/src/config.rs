//! What the daemon gives the gateway: names, clock, randomness and bounds.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::keys::KeyRing;
use holdfast_types::seam::{Clock, Random};

use crate::{
    activity::Activity, identity::LdapDirectory, proxies::TrustedProxies, sts::WebIdentity,
};

/// The region when the daemon does not say otherwise: the one that clients take when nobody tells them.
pub(crate) const REGION_DEFAULT: &str = "us-east-1";

/// Requests in flight at once when the daemon does not say otherwise: enough to keep a node's drives
/// busy, few enough that every one of them gets its share of memory.
pub(crate) const REQUESTS_MAX_DEFAULT: usize = 1024;

/// Bytes held of requests when the daemon does not say otherwise: ten of the longest XML bodies at a time, or hundreds
/// of usual ones.
pub(crate) const HELD_BYTES_MAX_DEFAULT: usize = 256 << 20;

/// Connections of clients when the daemon does not say otherwise.
pub(crate) const CONNECTIONS_MAX_DEFAULT: usize = 16_384;

/// The day of lifecycle rules when the daemon does not say otherwise.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How listings name the owner of buckets and objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerName {
    /// Canonical id.
    pub id: String,
    /// Name for people.
    pub display_name: String,
}

impl Default for OwnerName {
    fn default() -> Self {
        Self { id: "root".to_owned(), display_name: "root".to_owned() }
    }
}

/// How objects are encrypted when neither their request nor their bucket says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DefaultEncryption {
    /// Not at all.
    #[default]
    Off,
    /// With SSE-S3.
    S3,
    /// With SSE-KMS and the default key.
    Kms,
}

/// The cluster's settings for encryption at rest.
#[derive(Clone, Default)]
pub struct EncryptionConfig {
    /// The store's key ring, against which a bucket's default key is checked.
    pub keys: Option<Arc<KeyRing>>,
    /// The cluster's default.
    pub default: DefaultEncryption,
    /// Whether the default is ignored while the cluster level is too low, instead of failing every
    /// write. That suits a setting which the previous release ignored.
    pub waits_for_level: bool,
}

/// Everything a gateway needs beside the services.
#[derive(Clone)]
pub struct GatewayConfig {
    /// The region of buckets that were made for none, as clients are told it. Signatures of any region are accepted: the region is part of
    /// what is signed, and a store on one's own machines has only one.
    pub region: String,
    /// Encryption at rest.
    pub encryption: EncryptionConfig,
    /// Whether buckets and objects can be public at all.
    pub allows_public: bool,
    /// Whether ACLs grant nothing in any bucket, as in MinIO.
    pub ignores_acls: bool,
    /// Origins whose scripts may use buckets that have no CORS rules. `*` stands for any text.
    pub cors_origins: Vec<String>,
    /// Proxies that say who their clients are.
    pub trusted_proxies: TrustedProxies,
    /// The identity provider whose users may have temporary keys.
    pub web_identity: Option<Arc<dyn WebIdentity>>,
    /// The LDAP server whose users may sign in.
    pub ldap: Option<Arc<dyn LdapDirectory>>,
    /// Who owns everything.
    pub owner: OwnerName,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Draws request ids.
    pub random: Arc<dyn Random>,
    /// The most requests worked on at once. Others wait in line, then get `503 SlowDown`.
    pub requests_max: usize,
    /// The most connections that clients may be busy on. Strangers get a share of them.
    pub connections_max: usize,
    /// The most bytes held of requests before anything can be done with them: XML, waiting uploads. Requests beyond
    /// it get `503 SlowDown`.
    pub held_bytes_max: usize,
    /// Whether clients reach the gateway over TLS. URLs in responses depend on it.
    pub tls: bool,
    /// Domains below which a bucket stands in the host (`data.store.example` below `store.example`). `localhost` is
    /// always one.
    pub domains: Vec<String>,
    /// The cluster's ID as a UUID.
    pub deployment_id: String,
    /// Names of the cluster's nodes: hosts that hold no bucket.
    pub hosts: Vec<String>,
    /// What clients do is counted and told here.
    pub activity: Arc<Activity>,
    /// The day of lifecycle rules. Tests have shorter ones.
    pub lifecycle_day: Duration,
}

impl GatewayConfig {
    /// A gateway with defaults.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            region: REGION_DEFAULT.to_owned(),
            deployment_id: String::new(),
            encryption: EncryptionConfig::default(),
            allows_public: true,
            ignores_acls: false,
            cors_origins: Vec::new(),
            trusted_proxies: TrustedProxies::default(),
            web_identity: None,
            ldap: None,
            owner: OwnerName::default(),
            activity: Activity::new(clock.clone(), String::new()),
            clock,
            random,
            requests_max: REQUESTS_MAX_DEFAULT,
            connections_max: CONNECTIONS_MAX_DEFAULT,
            held_bytes_max: HELD_BYTES_MAX_DEFAULT,
            tls: false,
            domains: Vec::new(),
            hosts: Vec::new(),
            lifecycle_day: DAY,
        }
    }
}
