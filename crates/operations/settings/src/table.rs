//! All settings. The texts are Markdown, with links relative to `docs/`. After a change, run
//! `UPDATE_DOCS=1 cargo test -p holdfast-settings`.

use crate::{NONE, Setting, SettingGroup};

/// The groups that `holdfastd --help` and its man page show.
pub(crate) const DAEMON: &[SettingGroup] = &[
    DRIVES,
    CREDENTIALS,
    ENCRYPTION,
    VAULT,
    BUCKETS,
    ACCESS,
    OPENID,
    LDAP,
    OUTBOUND,
    CONSOLE,
    MEMORY,
    LOGS,
    TRACES,
];

/// The groups that `holdfastd --help` leaves out. The manual shows only the last.
pub(crate) const OTHERS: &[SettingGroup] = &[TESTS, ADMINCTL];

/// The root access key.
pub const ROOT_USER: Setting = Setting::new(
    "HOLDFAST_ROOT_USER",
    "Generated if no volumes are given, otherwise required",
    "The root access key, at least 3 characters",
)
.minio(&["MINIO_ROOT_USER", "MINIO_ACCESS_KEY"])
.secret();

/// The root secret key.
pub const ROOT_PASSWORD: Setting = Setting::new(
    "HOLDFAST_ROOT_PASSWORD",
    "Generated if no volumes are given, otherwise required",
    "The root secret key, at least 8 characters",
)
.minio(&["MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"])
.secret();

const DRIVES: SettingGroup = SettingGroup {
    title: "Drives and network",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_VOLUMES",
            "`./holdfast-data/drive{1...4}`",
            "The [drives of the cluster](operations.md#start-a-cluster), the same on every node. \
             The arguments of `holdfastd server` take precedence",
        )
        .minio(&["MINIO_VOLUMES"]),
        Setting::new(
            "HOLDFAST_PARITY",
            "Half of a set, at most 4",
            "The [parity](sizing.md#choose-the-parity) of new pools, from 1 to half of an erasure \
             set: one number, or a list such as `default,2` with a value for each pool. Existing \
             pools and gateways ignore it",
        )
        .flag("--parity")
        .minio(&["MINIO_STORAGE_CLASS_STANDARD"]),
        Setting::new(
            "HOLDFAST_IMPORT_FROM",
            NONE,
            "The drives of a stopped MinIO, which a single node [imports once](import-drives.md) \
             before it is ready",
        ),
        Setting::new(
            "HOLDFAST_NODES",
            NONE,
            "For `holdfastd gateway`, the URLs of the nodes; one reachable node is enough to \
             start",
        )
        .flag("--nodes"),
        Setting::new(
            "HOLDFAST_UPSTREAM",
            NONE,
            "For `holdfastd cache`, the URLs of the [store's \
             nodes](serving-models.md#a-cache-on-each-gpu-node), or of its load balancer",
        )
        .flag("--upstream"),
        Setting::new(
            "HOLDFAST_ADDRESS",
            "`:9000`; for a cache, `127.0.0.1:9000`",
            "The listen address for clients and other nodes",
        )
        .flag("--address")
        .minio(&["MINIO_ADDRESS"]),
        Setting::new(
            "HOLDFAST_CERTS_DIR",
            "No TLS",
            "The directory with the [TLS certificates](tls.md#tls)",
        )
        .flag("--certs-dir")
        .minio(&["MINIO_CERTS_DIR"]),
        Setting::new(
            "HOLDFAST_ALLOW_PLAIN_HTTP",
            "`off`",
            "`on` lets a cache or a [gateway without a \
             certificate](tls.md#plain-http-at-a-gateway) listen on other addresses than \
             loopback, although the nodes use TLS",
        ),
        Setting::new(
            "HOLDFAST_DOMAIN",
            NONE,
            "Comma-separated domains for [virtual-hosted-style \
             requests](s3.md#path-style-and-virtual-hosted-style-requests). `localhost` always \
             works",
        )
        .flag("--domain")
        .minio(&["MINIO_DOMAIN"]),
        Setting::new(
            "HOLDFAST_WEBSITE_DOMAIN",
            "No websites",
            "The domain of [websites](websites.md), then hosts named like buckets, with commas",
        ),
        Setting::new(
            "HOLDFAST_REGION",
            "`us-east-1`",
            "The region reported to clients; they can sign for any region",
        )
        .minio(&["MINIO_SITE_REGION", "MINIO_REGION_NAME", "MINIO_REGION"]),
    ],
};

const CREDENTIALS: SettingGroup = SettingGroup {
    title: "Credentials and secrets",
    note: "Generated root credentials are stored in `./holdfast-data/credentials`, with the \
           access key on the first line and the secret key on the second.",
    settings: &[
        ROOT_USER,
        ROOT_PASSWORD,
        Setting::new(
            "HOLDFAST_CLUSTER_SECRET",
            "Generated on a single node, otherwise required",
            "Authenticates nodes to each other and encrypts users' secret keys, and is the \
             default source of the [root key](encryption.md#root-keys); create it with `openssl \
             rand -hex 32`",
        )
        .secret(),
        Setting::new(
            "HOLDFAST_CLUSTER_SECRET_OLD",
            NONE,
            "The previous cluster secret, during a \
             [rotation](tls.md#rotate-certificates-and-secrets)",
        )
        .secret(),
    ],
};

const ENCRYPTION: SettingGroup = SettingGroup {
    title: "Encryption",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_ENCRYPTION",
            "`off`",
            "`s3` or `kms` [encrypts new objects](encryption.md#default-encryption) in buckets \
             without a default. `MINIO_KMS_AUTO_ENCRYPTION=on` means `kms`",
        ),
        Setting::new(
            "HOLDFAST_KMS_KEY",
            "Derived from the cluster secret",
            "The [root key](encryption.md#root-keys): a name, a colon and 32 bytes in Base64",
        )
        .minio(&["MINIO_KMS_SECRET_KEY"])
        .secret(),
        Setting::new(
            "HOLDFAST_KMS_KEY_OLD",
            NONE,
            "The previous root key, during a [change](encryption.md#change-the-root-key)",
        )
        .secret(),
        Setting::new(
            "HOLDFAST_KMS_DEFAULT_KEY",
            "The name in `HOLDFAST_KMS_KEY`, otherwise `default`",
            "The key for SSE-S3, and for SSE-KMS without a key ID",
        ),
        Setting::new(
            "HOLDFAST_KMS_CACHE_TTL",
            "`1h`",
            "How long unwrapped keys stay in use while the KMS is unreachable; they are refreshed \
             after a twelfth of it, at most five minutes",
        ),
    ],
};

const VAULT: SettingGroup = SettingGroup {
    title: "Vault and OpenBao",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_KMS_VAULT_URL",
            NONE,
            "The URL of [Vault or OpenBao](encryption.md#vault-and-openbao)",
        ),
        Setting::new(
            "HOLDFAST_KMS_VAULT_URL_OLD",
            NONE,
            "Vault's URL while the cluster moves from Vault to another root key",
        ),
        Setting::new(
            "HOLDFAST_KMS_VAULT_ROLE_ID",
            NONE,
            "The role ID of an AppRole at `auth/approle`",
        ),
        Setting::new("HOLDFAST_KMS_VAULT_SECRET_ID", NONE, "The AppRole's secret ID").secret(),
        Setting::new(
            "HOLDFAST_KMS_VAULT_TOKEN_FILE",
            NONE,
            "A file with a Vault token, in place of an AppRole",
        ),
        Setting::new("HOLDFAST_KMS_VAULT_MOUNT", "`transit`", "The path of the Transit engine"),
        Setting::new("HOLDFAST_KMS_VAULT_NAMESPACE", NONE, "The Vault namespace"),
        Setting::new(
            "HOLDFAST_KMS_VAULT_CA",
            "The [node's CAs](tls.md#private-cas)",
            "A PEM file with the CA of Vault's certificate",
        ),
    ],
};

const BUCKETS: SettingGroup = SettingGroup {
    title: "Buckets and uploads",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_DEFAULT_BUCKETS",
            NONE,
            "[Buckets to create](provisioning.md#default-buckets) at startup, as \
             `NAME[:POLICY],...`",
        )
        .minio(&["MINIO_DEFAULT_BUCKETS"]),
        Setting::new(
            "HOLDFAST_PROVISION_FILE",
            NONE,
            "A file with buckets, policies and users to [apply at \
             startup](provisioning.md#at-startup)",
        ),
        Setting::new(
            "HOLDFAST_HUB_BUCKET",
            NONE,
            "The bucket that the [model hub](hub.md) serves at `/_hub`; set it on every node and \
             gateway",
        ),
        Setting::new(
            "HOLDFAST_HUB_UPSTREAM",
            NONE,
            "The hub from which [missing models are fetched](hub-pull-through.md), such as \
             `https://huggingface.co`",
        ),
        Setting::new(
            "HOLDFAST_HUB_ALLOW",
            NONE,
            "The repositories that may be fetched, such as `Qwen/*,datasets/openai/gsm8k`",
        ),
        Setting::new("HOLDFAST_HUB_UPSTREAM_TOKEN", NONE, "The token sent to the upstream hub")
            .secret(),
        Setting::new(
            "HOLDFAST_STALE_UPLOADS_EXPIRY",
            "`off`",
            "Aborts [uploads that receive no part](operations.md#abandoned-multipart-uploads) for \
             this long, such as `24h`, `1h30m` or `7d`; `0` means off",
        )
        .minio(&["MINIO_API_STALE_UPLOADS_EXPIRY"]),
        Setting::new(
            "HOLDFAST_MD5_ETAGS",
            "`on`",
            "`off`, or MinIO's `--no-compat`, [saves the MD5](minio.md#etags-without-md5) of \
             uploads",
        ),
    ],
};

const ACCESS: SettingGroup = SettingGroup {
    title: "Access control",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_PUBLIC_ACCESS",
            "`on`",
            "`off` disables all [anonymous access](users.md#anonymous-public-access) to buckets \
             and objects; `ignore-acls` allows it only through bucket policies; with `allow-acls`, \
             new buckets honour [public ACLs](minio.md#public-acls)",
        ),
        Setting::new(
            "HOLDFAST_CORS_ALLOW_ORIGIN",
            "`off`, or `*` with MinIO's settings",
            "Comma-separated origins that may use buckets without [CORS rules](s3.md#cors)",
        )
        .minio(&["MINIO_API_CORS_ALLOW_ORIGIN"]),
        Setting::new(
            "HOLDFAST_STS_MAX_DURATION",
            "`12h`",
            "The longest lifetime of temporary credentials, and of SSO and LDAP console sessions: \
             `15m` to `365d`",
        ),
        Setting::new(
            "HOLDFAST_TRUSTED_PROXIES",
            NONE,
            "Comma-separated addresses and networks of \
             [proxies](users.md#client-addresses-behind-a-load-balancer) whose `X-Forwarded-For` \
             and `X-Forwarded-Proto` are trusted",
        ),
    ],
};

const OPENID: SettingGroup = SettingGroup {
    title: "OpenID Connect",
    note: "The variables of [further providers](openid.md#several-providers) end in a name of your \
           choice, such as `_PODS`.",
    settings: &[
        Setting::new(
            "HOLDFAST_OPENID_CONFIG_URL",
            NONE,
            "The discovery URL of an [OpenID Connect provider](openid.md)",
        )
        .minio(&["MINIO_IDENTITY_OPENID_CONFIG_URL"]),
        Setting::new(
            "HOLDFAST_OPENID_CLIENT_ID",
            NONE,
            "The audience that the provider's tokens must have",
        )
        .minio(&["MINIO_IDENTITY_OPENID_CLIENT_ID"]),
        Setting::new(
            "HOLDFAST_OPENID_CLAIM_NAME",
            "`policy`",
            "The token claim that names policies",
        )
        .minio(&["MINIO_IDENTITY_OPENID_CLAIM_NAME"]),
        Setting::new(
            "HOLDFAST_OPENID_ROLE_POLICY",
            NONE,
            "Comma-separated [policies for every \
             token](openid.md#role-policy-tokens-without-a-policy-claim), in place of the claim",
        )
        .minio(&["MINIO_IDENTITY_OPENID_ROLE_POLICY"]),
        Setting::new(
            "HOLDFAST_OPENID_SUBJECT_POLICIES",
            NONE,
            "Space-separated `SUBJECT=POLICY,POLICY` entries with [policies for each \
             subject](openid.md#policies-by-subject), in place of the claim",
        ),
        Setting::new(
            "HOLDFAST_OPENID_SERVICE_ACCOUNT_DIR",
            NONE,
            "The directory with `token` and `ca.crt`, if the provider is a [Kubernetes API \
             server](openid.md#kubernetes-service-accounts)",
        ),
        Setting::new(
            "HOLDFAST_OPENID_CLAIM_USERINFO",
            "`off`",
            "`on` adds the claims of the provider's [UserInfo endpoint](openid.md#userinfo-claims)",
        )
        .minio(&["MINIO_IDENTITY_OPENID_CLAIM_USERINFO"]),
        Setting::new(
            "HOLDFAST_OPENID_CLIENT_SECRET",
            NONE,
            "The client secret for [single sign-on](console.md#single-sign-on-openid-connect)",
        )
        .minio(&["MINIO_IDENTITY_OPENID_CLIENT_SECRET"])
        .secret(),
        Setting::new(
            "HOLDFAST_OPENID_SCOPES",
            "`openid profile email`",
            "The scopes that single sign-on requests",
        )
        .minio(&["MINIO_IDENTITY_OPENID_SCOPES"]),
        Setting::new(
            "HOLDFAST_OPENID_DISPLAY_NAME",
            "The name at the end of its variables, otherwise `SSO`",
            "The provider's name on the sign-in page",
        )
        .minio(&["MINIO_IDENTITY_OPENID_DISPLAY_NAME"]),
        Setting::new(
            "HOLDFAST_OPENID_SIGN_OUT",
            "`on`",
            "Whether signing out of the console also signs out at the provider",
        ),
    ],
};

const LDAP: SettingGroup = SettingGroup {
    title: "LDAP",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_LDAP_SERVER_ADDR",
            NONE,
            "`HOST:PORT` of the [LDAP server](ldap.md), or several replicas separated by commas. \
             The default port is 636, or 389 with StartTLS or without TLS",
        )
        .minio(&["MINIO_IDENTITY_LDAP_SERVER_ADDR"]),
        Setting::new(
            "HOLDFAST_LDAP_SERVER_STARTTLS",
            "`off`",
            "`on` uses StartTLS in place of LDAPS",
        )
        .minio(&["MINIO_IDENTITY_LDAP_SERVER_STARTTLS"]),
        Setting::new("HOLDFAST_LDAP_SERVER_INSECURE", "`off`", "`on` sends passwords without TLS")
            .minio(&["MINIO_IDENTITY_LDAP_SERVER_INSECURE"]),
        Setting::new(
            "HOLDFAST_LDAP_TLS_SKIP_VERIFY",
            "`off`",
            "`on` accepts any certificate. It is safer to trust your CA with `SSL_CERT_FILE`",
        )
        .minio(&["MINIO_IDENTITY_LDAP_TLS_SKIP_VERIFY"]),
        Setting::new(
            "HOLDFAST_LDAP_LOOKUP_BIND_DN",
            "Anonymous",
            "The account that searches for users and groups",
        )
        .minio(&["MINIO_IDENTITY_LDAP_LOOKUP_BIND_DN"]),
        Setting::new("HOLDFAST_LDAP_LOOKUP_BIND_PASSWORD", NONE, "The lookup account's password")
            .minio(&["MINIO_IDENTITY_LDAP_LOOKUP_BIND_PASSWORD"])
            .secret(),
        Setting::new(
            "HOLDFAST_LDAP_USER_DN_SEARCH_BASE_DN",
            NONE,
            "The subtrees with users, separated by `;`. Required for LDAP",
        )
        .minio(&["MINIO_IDENTITY_LDAP_USER_DN_SEARCH_BASE_DN"]),
        Setting::new(
            "HOLDFAST_LDAP_USER_DN_SEARCH_FILTER",
            NONE,
            "The filter that finds a user, where `%s` is the login name. Required for LDAP",
        )
        .minio(&["MINIO_IDENTITY_LDAP_USER_DN_SEARCH_FILTER"]),
        Setting::new(
            "HOLDFAST_LDAP_GROUP_SEARCH_BASE_DN",
            "No groups",
            "The subtrees with groups, separated by `;`",
        )
        .minio(&["MINIO_IDENTITY_LDAP_GROUP_SEARCH_BASE_DN"]),
        Setting::new(
            "HOLDFAST_LDAP_GROUP_SEARCH_FILTER",
            "No groups",
            "The filter that finds a user's groups, where `%d` is the user's DN and `%s` the \
             login name",
        )
        .minio(&["MINIO_IDENTITY_LDAP_GROUP_SEARCH_FILTER"]),
        Setting::new(
            "HOLDFAST_LDAP_REFRESH_INTERVAL",
            "`5m`",
            "How often each node checks for removed users and changed groups",
        ),
    ],
};

const OUTBOUND: SettingGroup = SettingGroup {
    title: "Outbound connections",
    note: "The proxy variables may also be in lower case. [Notification \
           targets](notifications.md#targets) can be defined with `MINIO_NOTIFY_*`.",
    settings: &[
        Setting::new(
            "HOLDFAST_OUTBOUND_ALLOW",
            "Any address",
            "Comma-separated addresses and networks that [notification \
             targets](notifications.md#allowed-addresses) and [replication \
             destinations](replication.md) may have. Link-local, multicast and cloud metadata \
             addresses are always refused",
        ),
        Setting::new(
            "HTTPS_PROXY",
            NONE,
            "The [proxy](tls.md#http-proxies) for `https://` URLs outside the cluster",
        ),
        Setting::new("HTTP_PROXY", NONE, "The proxy for `http://` URLs outside the cluster"),
        Setting::new(
            "NO_PROXY",
            NONE,
            "Comma-separated names, addresses and networks that are reached directly",
        ),
        Setting::new(
            "SSL_CERT_FILE",
            NONE,
            "A PEM file with [more CAs](tls.md#private-cas) to trust",
        ),
        Setting::new(
            "SSL_CERT_DIR",
            NONE,
            "Colon-separated directories with PEM files of more CAs",
        ),
    ],
};

const CONSOLE: SettingGroup = SettingGroup {
    title: "Web console",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_CONSOLE_ADDRESS",
            "Port 9001 with the default volumes and S3 port, otherwise any free port",
            "The listen address of the [web console](console.md), or `off`",
        )
        .flag("--console-address")
        .minio(&["MINIO_CONSOLE_ADDRESS"]),
        Setting::new(
            "HOLDFAST_CONSOLE_URL",
            "The request's host with the console's port",
            "Where browsers that open the S3 port are redirected",
        )
        .minio(&["MINIO_BROWSER_REDIRECT_URL"]),
        Setting::new(
            "HOLDFAST_PUBLIC_URL",
            "The browser's host with the S3 port",
            "The S3 URL in share links. Its host is never taken for a bucket",
        )
        .minio(&["MINIO_SERVER_URL"]),
        Setting::new(
            "HOLDFAST_CONSOLE_SESSION_DURATION",
            "`7d` with keys, otherwise `12h`",
            "The longest that a session lasts: at least `15m`; more than `7d` counts as `7d`",
        )
        .minio(&["MINIO_BROWSER_SESSION_DURATION", "MINIO_STS_DURATION"]),
    ],
};

const MEMORY: SettingGroup = SettingGroup {
    title: "Memory and concurrency",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_MEMORY",
            "The memory of the container or machine",
            "The node's [memory budget](sizing.md), such as `2GiB`; at least `256MiB`",
        ),
        Setting::new(
            "HOLDFAST_READ_CACHE",
            "A sixteenth of the memory; `off` below 2 GiB of memory. A cache takes nearly a \
             fifth, from 16 MiB to 4 GiB",
            "The size of the [read cache](serving-models.md#read-cache), such as `4GiB`, or \
             `off`. A value above a quarter of the memory is reduced to that, with a warning",
        ),
        Setting::new(
            "HOLDFAST_CACHE_DIR",
            NONE,
            "The directory for the [disk cache](serving-models.md#disk-cache) of a cache or a \
             gateway",
        ),
        Setting::new(
            "HOLDFAST_CACHE_SIZE",
            "Required with a cache directory",
            "The most space that the disk cache takes, such as `2TiB`",
        ),
        Setting::new(
            "HOLDFAST_CACHE_EXPIRY",
            "`8d`",
            "Data that was not read for this long, such as that of deleted objects, leaves the \
             disk cache",
        ),
        Setting::new(
            "HOLDFAST_CACHE_MIN_FREE",
            "`20%`",
            "The share of its file system that the disk cache leaves free",
        ),
        Setting::new(
            "HOLDFAST_CACHE_NAME",
            "The host name",
            "The machine's name in `adminctl cache status` and for `cache warm --on`",
        ),
        Setting::new(
            "HOLDFAST_CACHE_ACCESS_KEY",
            NONE,
            "The read-only key with which `holdfastd cache` [warms its \
             disk](serving-models.md#warm-and-pin-models)",
        )
        .secret(),
        Setting::new("HOLDFAST_CACHE_SECRET_KEY", NONE, "The secret of that key").secret(),
        Setting::new(
            "HOLDFAST_CACHE_PINS",
            NONE,
            "Space-separated `s3://BUCKET/PREFIX` URLs that `holdfastd cache` pins by itself, also \
             in front of MinIO",
        ),
        Setting::new(
            "HOLDFAST_CACHE_PEER_ADDRESS",
            NONE,
            "`IP:PORT` or `:PORT`, at which a cache [shares with other \
             caches](serving-models.md#share-between-caches)",
        ),
        Setting::new(
            "HOLDFAST_CACHE_PEER_UPLOAD",
            "`3GiB`",
            "The most that it sends them in a second, at least `1MiB`",
        ),
        Setting::new(
            "HOLDFAST_CACHE_PLAINTEXT",
            "`off`",
            "`on` lets a cache write encrypted objects into model directories",
        ),
        Setting::new(
            "HOLDFAST_REQUESTS",
            "One per MiB of memory, from 1,024 to 16,384",
            "The maximum number of concurrent S3 requests",
        ),
        Setting::new(
            "HOLDFAST_ARBITERS",
            "Half of the processors, but at most one per drive and at least one per four drives",
            "The number of threads that run the drives' actors, at most 256",
        ),
        Setting::new(
            "HOLDFAST_RUNTIMES",
            "One per 16 processors",
            "The number of [runtimes](sizing.md#large-machines) that share the processors, from 1 \
             to 16",
        ),
        Setting::new(
            "MIMALLOC_ALLOW_THP",
            "`1` from 4 GiB of memory on, if huge pages have at most 2 MiB",
            "`1` or `0`: whether the node uses transparent huge pages",
        ),
        Setting::new(
            "MIMALLOC_PURGE_DELAY",
            "`10000`",
            "Milliseconds before freed memory is returned to the operating system",
        ),
    ],
};

const LOGS: SettingGroup = SettingGroup {
    title: "Logs and metrics",
    note: "",
    settings: &[
        Setting::new(
            "HOLDFAST_LOG",
            "`info`",
            "The log filter, such as `info,holdfast_engine=debug`",
        ),
        Setting::new("HOLDFAST_LOG_FORMAT", "`text`", "`json` writes one JSON object per line"),
        Setting::new(
            "HOLDFAST_METRICS",
            "`private`",
            "`public` allows [scraping](metrics.md#authentication) without a token",
        )
        .minio(&["MINIO_PROMETHEUS_AUTH_TYPE"]),
        Setting::new(
            "HOLDFAST_AUDIT_FILE",
            NONE,
            "The file for the [audit log](requests.md#audit-log)",
        ),
        Setting::new("HOLDFAST_AUDIT_WEBHOOK", NONE, "The URL that receives the audit log"),
        Setting::new("HOLDFAST_AUDIT_WEBHOOK_TOKEN", NONE, "The token sent to the audit webhook")
            .secret(),
    ],
};

const TRACES: SettingGroup = SettingGroup {
    title: "OpenTelemetry",
    note: "`OTEL_EXPORTER_OTLP_TRACES_*` takes precedence over `OTEL_EXPORTER_OTLP_*`.",
    settings: &[
        Setting::new(
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            NONE,
            "The endpoint of an [OpenTelemetry \
             collector](requests.md#tracing-with-opentelemetry)",
        ),
        Setting::new(
            "OTEL_EXPORTER_OTLP_PROTOCOL",
            "`http/protobuf` for port 4318 or the path `/v1/traces`, otherwise `grpc`",
            "`grpc` or `http/protobuf`",
        ),
        Setting::new(
            "OTEL_EXPORTER_OTLP_INSECURE",
            "`false`",
            "`true` turns TLS off for a gRPC endpoint without a scheme",
        ),
        Setting::new(
            "OTEL_EXPORTER_OTLP_CERTIFICATE",
            "The [node's CAs](tls.md#private-cas)",
            "A PEM file with the collector's CA",
        ),
        Setting::new(
            "OTEL_EXPORTER_OTLP_HEADERS",
            NONE,
            "Headers for each export, as `name=value,name=value`",
        ),
        Setting::new(
            "OTEL_EXPORTER_OTLP_TIMEOUT",
            "`10000`",
            "The time limit for one export, in milliseconds",
        ),
        Setting::new(
            "OTEL_TRACES_SAMPLER",
            "`parentbased_always_on`",
            "The sampler, such as `parentbased_traceidratio`",
        ),
        Setting::new(
            "OTEL_TRACES_SAMPLER_ARG",
            "`1`",
            "The share of requests that a ratio sampler traces, such as `0.01`",
        ),
        Setting::new("OTEL_SDK_DISABLED", "`false`", "`true` turns tracing off"),
        Setting::new(
            "OTEL_TRACES_EXPORTER",
            "`otlp` if an endpoint is set",
            "`none` turns tracing off. `otlp` without an endpoint sends spans to `localhost`",
        ),
        Setting::new("OTEL_SERVICE_NAME", "`holdfastd`", "The service name in spans"),
        Setting::new(
            "OTEL_RESOURCE_ATTRIBUTES",
            NONE,
            "More attributes of the process, as `name=value,name=value`",
        ),
    ],
};

const TESTS: SettingGroup = SettingGroup {
    title: "Settings for tests",
    note: "Do not set these in production.",
    settings: &[
        Setting::new(
            "HOLDFAST_SCALE",
            "`1`",
            "`1/N` divides all sizes of a drive by N, to simulate a large one",
        ),
        Setting::new(
            "HOLDFAST_FAULTS",
            NONE,
            "Lets the testbed inject faults into development builds",
        ),
        Setting::new(
            "HOLDFAST_SABOTAGE",
            NONE,
            "Enables a deliberate bug, in development builds and with the `sabotage` feature",
        ),
    ],
};

pub(crate) const ADMINCTL: SettingGroup = SettingGroup {
    title: "adminctl",
    note: "`adminctl` signs with `HOLDFAST_ROOT_USER` (`--user`) and `HOLDFAST_ROOT_PASSWORD` \
           (`--password`), which can be the keys of any user.",
    settings: &[
        Setting::new("HOLDFAST_ENDPOINT", "`http://127.0.0.1:9000`", "The URL of any node")
            .flag("--endpoint"),
        Setting::new(
            "HOLDFAST_SESSION_TOKEN",
            NONE,
            "The session token, if the keys are temporary credentials",
        )
        .flag("--session-token"),
        Setting::new(
            "HOLDFAST_CA",
            "The system's CAs",
            "A PEM file with the CA that issued the nodes' certificates",
        )
        .flag("--ca"),
    ],
};
