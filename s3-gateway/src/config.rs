//! The gateway's configuration, which the daemon supplies: names, limits, clock and randomness.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::keys::KeyRing;
use holdfast_services::openid::WebIdentity;
use holdfast_types::seam::{Clock, Random};

use crate::{
    activity::Activity,
    identity::{LdapDirectory, rules::IgnoredAcls},
    proxies::TrustedProxies,
    ticket::TicketSeal,
};

/// The default region, which is also the one that clients assume unless they are configured.
pub(crate) const REGION_DEFAULT: &str = "us-east-1";

/// The default limit on requests in flight: enough to keep a node's drives busy, and few enough
/// that each request gets its share of memory.
pub(crate) const REQUESTS_MAX_DEFAULT: usize = 1024;

/// The default memory for buffered request data: several of the longest XML bodies at a time, or
/// hundreds of typical ones.
pub(crate) const HELD_BYTES_MAX_DEFAULT: usize = 256 << 20;

/// The default limit on client connections.
pub(crate) const CONNECTIONS_MAX_DEFAULT: usize = 16_384;

/// The default limit on the lifetime of temporary credentials, which is AWS's limit too.
const SESSION_SECONDS_MAX_DEFAULT: u64 = 12 * 60 * 60;

/// The default length of a day in lifecycle rules.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How listings name the owner of buckets and objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerName {
    /// The canonical ID.
    pub id: String,
    /// The human-readable name.
    pub display_name: String,
}

impl Default for OwnerName {
    fn default() -> Self {
        Self { id: "root".to_owned(), display_name: "root".to_owned() }
    }
}

/// How objects are encrypted when neither their request nor their bucket specifies it.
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
}

/// Everything that a gateway needs besides the shared services.
#[derive(Clone)]
pub struct GatewayConfig {
    /// The region that is reported for buckets created without one. Signatures for any region are
    /// accepted, because a self-hosted store has only one region.
    pub region: String,
    /// Encryption at rest.
    pub encryption: EncryptionConfig,
    /// Whether the MD5 of an upload is computed for its ETag even if the client sends none.
    pub has_md5_etags: bool,
    /// Whether buckets and objects can be public at all.
    pub allows_public: bool,
    /// The buckets in which public ACLs have no effect.
    pub ignored_acls: IgnoredAcls,
    /// The bucket of the model hub. Root owns it, even if a user has created it.
    pub hub_bucket: Option<String>,
    /// Origins whose scripts may use buckets that have no CORS rules. `*` stands for any text.
    pub cors_origins: Vec<String>,
    /// Proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are trusted.
    pub trusted_proxies: TrustedProxies,
    /// Verifies the OpenID Connect tokens that can be exchanged for temporary credentials.
    pub web_identity: Option<Arc<dyn WebIdentity>>,
    /// The LDAP server whose users may sign in.
    pub ldap: Option<Arc<dyn LdapDirectory>>,
    /// The longest lifetime of temporary credentials.
    pub session_seconds_max: u64,
    /// The ID and name under which root appears as an owner.
    pub owner: OwnerName,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of request IDs and temporary credentials.
    pub random: Arc<dyn Random>,
    /// The most requests that are processed at once. Others wait in a queue, and get `503 SlowDown`
    /// if they wait too long.
    pub requests_max: usize,
    /// The limit on client connections. Anonymous requests may occupy only a fraction of them.
    pub connections_max: usize,
    /// The memory for request data that must be buffered before it can be processed, such as XML
    /// bodies and waiting uploads. Requests beyond it get `503 SlowDown`.
    pub held_bytes_max: usize,
    /// Whether clients reach the gateway over TLS. URLs in responses depend on it.
    pub tls: bool,
    /// Domains for virtual-hosted-style requests: with `store.example`, the host
    /// `data.store.example` names the bucket `data`. `localhost` is always included.
    pub domains: Vec<String>,
    /// The domains of websites, between commas. Without one, PutBucketWebsite is refused.
    pub website_domain: Option<String>,
    /// The cluster's ID as a UUID.
    pub deployment_id: String,
    /// The host names of the cluster's nodes, which are never read as virtual-hosted-style names.
    pub hosts: Vec<String>,
    /// The host of the public URL. Requests to it are always path-style.
    pub public_host: Option<String>,
    /// Whether the node was configured with MinIO's settings. Requests to unknown hosts are then
    /// always path-style.
    pub is_for_minio: bool,
    /// Counts requests and reports them to live traces and the audit log.
    pub activity: Arc<Activity>,
    /// The length of a day in lifecycle rules. Tests shorten it.
    pub lifecycle_day: Duration,
    /// Seals the tickets of caches. Without it, no GET gets one.
    pub tickets: Option<Arc<TicketSeal>>,
}

impl GatewayConfig {
    /// A configuration with the default values.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            region: REGION_DEFAULT.to_owned(),
            deployment_id: String::new(),
            encryption: EncryptionConfig::default(),
            has_md5_etags: true,
            allows_public: true,
            ignored_acls: IgnoredAcls::default(),
            hub_bucket: None,
            cors_origins: Vec::new(),
            trusted_proxies: TrustedProxies::default(),
            web_identity: None,
            ldap: None,
            session_seconds_max: SESSION_SECONDS_MAX_DEFAULT,
            owner: OwnerName::default(),
            activity: Activity::new(clock.clone(), String::new()),
            clock,
            random,
            requests_max: REQUESTS_MAX_DEFAULT,
            connections_max: CONNECTIONS_MAX_DEFAULT,
            held_bytes_max: HELD_BYTES_MAX_DEFAULT,
            tls: false,
            domains: Vec::new(),
            website_domain: None,
            hosts: Vec::new(),
            public_host: None,
            is_for_minio: false,
            lifecycle_day: DAY,
            tickets: None,
        }
    }
}
