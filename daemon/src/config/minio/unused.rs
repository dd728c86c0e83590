//! The MinIO settings that have no effect here, and the explanation for each.

/// Name prefixes, each with the reason why such settings have no effect. The first match is used.
const OTHERS: [(&str, &str); 38] = [
    ("CONSOLE", NOT_IN_CONSOLE),
    ("BROWSER", NOT_IN_CONSOLE),
    ("STORAGE_CLASS", "all objects of a pool have the same parity, which HOLDFAST_PARITY sets"),
    (
        "ERASURE_SET_DRIVE_COUNT",
        "the erasure set size is derived from the numbers of hosts and drives",
    ),
    ("IDENTITY_OPENID_REDIRECT", "the redirect URI is the console's URL and oauth_callback"),
    ("IDENTITY_OPENID", "no configured OpenID provider has such a setting"),
    ("IDENTITY_LDAP", "the LDAP client has no such setting"),
    ("IDENTITY", "identity plugins are not supported"),
    ("POLICY", "external authorization plugins are not supported"),
    (
        "NOTIFY",
        "only enabled webhook, Kafka and NATS targets are read, without their queue and tuning \
         settings",
    ),
    (
        "AUDIT",
        "the audit log is configured with HOLDFAST_AUDIT_FILE and HOLDFAST_AUDIT_WEBHOOK, and \
         has a different format",
    ),
    ("LOGGER", NO_LOG),
    ("LOG_", NO_LOG),
    ("PROMETHEUS", "the web console draws its charts without Prometheus"),
    ("KMS", OWN_ENCRYPTION),
    ("AUTO_ENCRYPTION", OWN_ENCRYPTION),
    ("SSE", OWN_ENCRYPTION),
    ("COMPRESS", AS_THEY_CAME),
    ("CACHE", "HOLDFAST_READ_CACHE caches in memory, and HOLDFAST_CACHE_DIR on a gateway's disk"),
    ("HEAL", NO_UPKEEP),
    ("SCANNER", NO_UPKEEP),
    ("API_REQUESTS_MAX", "HOLDFAST_REQUESTS limits concurrent requests"),
    ("API_REQUESTS_DEADLINE", "a request over the limit waits in a queue, then gets a 503"),
    ("API_ROOT_ACCESS", "the root credentials are always enabled"),
    ("API_STALE_UPLOADS", "the interval follows from HOLDFAST_STALE_UPLOADS_EXPIRY"),
    ("API_REPLICATION", "limit replication with `adminctl replicate add --bandwidth`"),
    ("API_TRANSITION", "tiering is not supported"),
    ("API_CLUSTER_DEADLINE", "health checks respond immediately"),
    ("API_LIST_QUORUM", "a listing always queries enough drives to be complete"),
    ("API_SYNC_EVENTS", "an event is always stored before its write is acknowledged"),
    ("API_OBJECT_MAX_VERSIONS", NOTHING_ALIKE),
    ("API_GZIP_OBJECTS", AS_THEY_CAME),
    ("API_SECURE_CIPHERS", "only secure TLS ciphers are offered"),
    ("API_ODIRECT", DRIVES_DECIDE),
    ("API_DISABLE_ODIRECT", DRIVES_DECIDE),
    ("LICENSE", NO_LICENSE),
    ("OBJECT_NAMING", ANY_KEY),
    ("UPDATE", "Holdfast does not update itself"),
];

const NOT_IN_CONSOLE: &str = "the web console has no such setting";
pub(super) const NO_LOG: &str = "logs are written to standard output, not sent to other servers";
const OWN_ENCRYPTION: &str =
    "encryption is configured with HOLDFAST_ENCRYPTION, and HOLDFAST_KMS_KEY or Vault";
pub(super) const NOTHING_ALIKE: &str = "Holdfast has no equivalent";
pub(super) const NO_LICENSE: &str = "Holdfast needs no license key";
pub(super) const ANY_KEY: &str = "Holdfast always accepts every key that S3 allows";
const AS_THEY_CAME: &str = "objects are stored without compression";
const DRIVES_DECIDE: &str = "drives bypass the page cache wherever possible";
const NO_UPKEEP: &str =
    "scrubbing and healing are controlled with `adminctl scrub` and `adminctl heal`";

/// The reason why a setting has no effect. `name` is without `MINIO_`.
pub(super) fn meaning_of(name: &str) -> &'static str {
    let found = OTHERS.iter().find(|(start, _)| name.starts_with(start));
    found.map_or(NOTHING_ALIKE, |(_, meaning)| meaning)
}
