//! Combines the command line and the environment into one checked [`Config`]. The caller supplies
//! all inputs, except that a host name to listen on is resolved here.

mod address;
mod arguments;
pub mod audit;
pub mod bitnami;
pub mod cache;
pub(crate) mod cache_peers;
mod certificates;
pub mod cli;
pub mod console;
mod cors;
mod disk_cache;
pub mod domains;
pub mod environment;
pub mod generated_secrets;
pub mod hub;
pub mod kms;
pub mod ldap;
pub mod minio;
mod names;
pub(crate) mod numbers;
pub mod openid;
pub mod own_addresses;
mod parity;
mod protection;
pub mod provision;
mod proxies;
mod public;
pub mod redacted;
mod region;
mod secrets;
pub mod settings_files;
mod shared_settings;
pub mod vault;
mod web_url;
mod website;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    time::Duration,
};

use holdfast_disk_cache::DiskCacheConfig;
use holdfast_node::drives::{handover::HandoverVolumes, path_checks::DirectoryRules};
use holdfast_notify::syntax::EnvironmentTargets;
use holdfast_placement::{
    Endpoint, PoolSpec, Scheme, notation, parse_volumes,
    typed::{split_argument, split_setting},
};
use holdfast_preflight::env_file;
use holdfast_remote::{Connector, OutboundGuard, ProxySettings, TrustedCas};
use holdfast_s3_gateway::TrustedProxies;
use holdfast_services::NodeSecret;
use holdfast_website::WebsiteDomain;

pub use self::{address::Listen, secrets::RootKeys};

use holdfast_node::failure::FatalError;
use holdfast_providers::{ldap::LdapSettings, openid::OpenIdSettings};

use self::{
    audit::AuditSettings,
    cli::{Cli, CommonArgs, DaemonCommand, GatewayArgs, ServerArgs},
    console::ConsoleSettings,
    kms::KmsSettings,
    numbers::{
        parse_arbiters, parse_memory, parse_read_cache, parse_requests, parse_runtimes,
        parse_scale, parse_sts_duration, parse_switch, parse_uploads_expiry,
    },
    secrets::{cluster_secret, root_keys},
};

/// The directory in which a node without arguments stores everything.
pub const DEFAULT_DATA: &str = "./holdfast-data";

/// The role of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// A node with drives.
    Server {
        /// All drives of the cluster.
        pools: Vec<PoolSpec>,
        /// Whether they are the default volumes, below [`DEFAULT_DATA`].
        defaults: bool,
        /// Whether drives may be on the root file system.
        allow_root_disk: bool,
    },
    /// A gateway without drives.
    Gateway {
        /// URLs of nodes.
        nodes: Vec<String>,
    },
}

/// All settings of the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Whether this process is a node or a gateway.
    pub role: Role,
    /// The address for S3 and the fabric.
    pub listen: Listen,
    /// The web console.
    pub console: ConsoleSettings,
    /// The root credentials; `None` if a node with the default volumes has to generate them.
    pub root: Option<RootKeys>,
    /// The cluster secret; `None` if a single node has to generate one.
    pub secret: Option<NodeSecret>,
    /// The previous cluster secret, which can still decrypt the users that were stored with it.
    pub old_secret: Option<NodeSecret>,
    /// The root keys for encryption at rest.
    pub kms: KmsSettings,
    /// The certificates directory; `None` without TLS.
    pub certs_dir: Option<PathBuf>,
    /// Whether a gateway of a cluster with TLS may serve plain HTTP beyond loopback.
    pub allows_plain_http: bool,
    /// The domains for virtual-hosted-style requests.
    pub domains: Vec<String>,
    /// The domain below which websites are served; `None` when they are off.
    pub website_domain: Option<WebsiteDomain>,
    /// The region of buckets that were created without one; `None` for the default.
    pub region: Option<String>,
    /// The drive directories of a stopped MinIO, separated by spaces. Their data is imported once.
    pub import_from: Option<String>,
    /// The unchecked settings for the parity of new pools, each as `NAME=VALUE`.
    pub parity_settings: Vec<String>,
    /// The number of actor threads; `None` to derive it from the drives and processors.
    pub arbiters: Option<usize>,
    /// The number of tokio runtimes; `None` to derive it from the processors.
    pub runtimes: Option<usize>,
    /// Memory that the process may use; `None` for all that the machine or container has.
    pub memory_bytes: Option<u64>,
    /// The size of the read cache; `None` to derive it from the memory.
    pub read_cache_bytes: Option<u64>,
    /// A gateway's disk cache; `None` without one.
    pub disk_cache: Option<DiskCacheConfig>,
    /// The share of its file system that the disk cache leaves free; `None` for the default.
    pub cache_free_percent: Option<u8>,
    /// The machine's name for `adminctl cache`; `None` for the host name.
    pub cache_name: Option<String>,
    /// The limit on concurrent requests; `None` to derive it from the memory.
    pub requests: Option<usize>,
    /// Uploads that receive no part for this long are aborted; `None` to keep them.
    pub uploads_expiry: Option<Duration>,
    /// Whether the MD5 of an upload is computed for its ETag even if the client sends none.
    pub has_md5_etags: bool,
    /// The files that secrets were read from.
    pub secret_files: Vec<PathBuf>,
    /// Whether metrics can be read without authentication.
    pub metrics_are_public: bool,
    /// Whether public metrics include those with bucket names, as they do with
    /// `MINIO_PROMETHEUS_AUTH_TYPE=public`.
    pub bucket_metrics_are_public: bool,
    /// Whether buckets and objects can be public.
    pub allows_public: bool,
    /// The buckets in which public ACLs have no effect.
    pub ignored_acls: holdfast_s3_gateway::IgnoredAcls,
    /// Origins whose scripts may use buckets without CORS rules; `None` when it is not set.
    pub cors_origins: Option<Vec<String>>,
    /// The buckets and users to create at startup. The caller sets this field, because files must
    /// be read for it.
    pub provision: provision::ProvisionSettings,
    /// The model hub's bucket; `None` when the hub is off.
    pub hub_bucket: Option<String>,
    /// The hub from which missing models are fetched; `None` when pull-through is off.
    pub hub_upstream: Option<hub::HubUpstream>,
    /// The proxies that are trusted to report their clients' addresses.
    pub trusted_proxies: TrustedProxies,
    /// The OpenID providers whose users can get temporary credentials.
    pub openid: Vec<OpenIdSettings>,
    /// The LDAP server whose users may sign in.
    pub ldap: Option<LdapSettings>,
    /// The longest lifetime of temporary credentials; `None` for the default.
    pub sts_duration_max: Option<Duration>,
    /// The receivers of the audit log.
    pub audit: AuditSettings,
    /// The notification targets that variables define.
    pub event_targets: EnvironmentTargets,
    /// Limits the addresses of servers such as notification targets and replication destinations.
    pub outbound: OutboundGuard,
    /// The proxies for requests to servers outside the cluster.
    pub outbound_proxies: ProxySettings,
    /// The trusted CAs for servers outside the cluster.
    pub outbound_cas: TrustedCas,
    /// The factor by which tests scale drive sizes down ([`holdfast_node::system::sizing`]).
    pub scale: u32,
    /// Whether MinIO's settings are in use. Among other things, a single node then creates a bucket
    /// for each empty directory on a drive ([`holdfast_node::drives::bucket_directories`]).
    pub is_for_minio: bool,
    /// The program's commit, or empty. Only `main` sets this field, so that simulated runs do not
    /// depend on the commit.
    pub commit: &'static str,
}

impl Config {
    /// Checks the command line and the environment together. Flags take precedence. `base` is the
    /// absolute working directory, and `is_directory` returns whether a path is a directory.
    ///
    /// # Errors
    /// [`FatalError`] for the first invalid setting.
    pub fn read(
        cli: &Cli,
        env: &HashMap<String, String>,
        base: &str,
        is_directory: &dyn Fn(&str) -> bool,
    ) -> Result<Self, FatalError> {
        let openid = openid::read_all(env)?;
        let event_targets = EnvironmentTargets::read(env);
        let env = |name: &str| env.get(name).map(String::as_str).filter(|text| !text.is_empty());
        let role = role(cli, env, base, is_directory)?;
        let CommonArgs { address, console_address, certs_dir, domain, .. } = cli.common().clone();
        let address = address.as_deref().or(env("HOLDFAST_ADDRESS")).unwrap_or(address::DEFAULT);
        let listen = address::parse(address)?;
        let defaults = matches!(role, Role::Server { defaults: true, .. });
        let certs_dir = certs_dir.or(env("HOLDFAST_CERTS_DIR").map(PathBuf::from));
        let certs_dir = certs_dir.map(|dir| Path::new(base).join(dir));
        let owned = |name: &str| env(name).map(str::to_owned);
        let switch = |name, default| env(name).map_or(Ok(default), |it| parse_switch(name, it));
        let config = Self {
            role,
            listen,
            console: ConsoleSettings::read(console_address.as_deref(), env, listen, defaults)?,
            root: root_keys(env("HOLDFAST_ROOT_USER"), env("HOLDFAST_ROOT_PASSWORD"))?,
            secret: cluster_secret(env, "HOLDFAST_CLUSTER_SECRET")?,
            old_secret: cluster_secret(env, "HOLDFAST_CLUSTER_SECRET_OLD")?,
            kms: KmsSettings::read(env)?,
            outbound_cas: TrustedCas::read(certs_dir.as_deref(), owned),
            outbound_proxies: ProxySettings::read(owned),
            certs_dir,
            allows_plain_http: switch("HOLDFAST_ALLOW_PLAIN_HTTP", false)?,
            has_md5_etags: switch("HOLDFAST_MD5_ETAGS", true)?,
            domains: match domain.as_slice() {
                [] => domains::parse(env("HOLDFAST_DOMAIN"))?,
                given => domains::parse(given.iter().map(String::as_str))?,
            },
            website_domain: env("HOLDFAST_WEBSITE_DOMAIN").map(website::parse).transpose()?,
            region: env("HOLDFAST_REGION").map(region::parse).transpose()?,
            hub_bucket: env("HOLDFAST_HUB_BUCKET").map(hub::parse_bucket).transpose()?,
            hub_upstream: hub::read_upstream(env)?,
            import_from: env("HOLDFAST_IMPORT_FROM").map(str::to_owned),
            parity_settings: parity::read(cli.parity(), env),
            arbiters: env("HOLDFAST_ARBITERS").map(parse_arbiters).transpose()?,
            runtimes: env("HOLDFAST_RUNTIMES").map(parse_runtimes).transpose()?,
            memory_bytes: env("HOLDFAST_MEMORY").map(parse_memory).transpose()?,
            read_cache_bytes: env("HOLDFAST_READ_CACHE").map(parse_read_cache).transpose()?,
            disk_cache: disk_cache::read(env, base)?,
            cache_free_percent: disk_cache::read_free_percent(env)?,
            cache_name: env("HOLDFAST_CACHE_NAME").map(str::to_owned),
            requests: env("HOLDFAST_REQUESTS").map(parse_requests).transpose()?,
            uploads_expiry: parse_uploads_expiry(env("HOLDFAST_STALE_UPLOADS_EXPIRY"))?,
            secret_files: secrets::files(env, &openid),
            metrics_are_public: env("HOLDFAST_METRICS").map_or(Ok(false), public::parse_metrics)?,
            bucket_metrics_are_public: env("MINIO_PROMETHEUS_AUTH_TYPE") == Some("public"),
            allows_public: env("HOLDFAST_PUBLIC_ACCESS").map_or(Ok(true), public::parse_access)?,
            ignored_acls: public::ignored_acls(env("HOLDFAST_PUBLIC_ACCESS")),
            cors_origins: env("HOLDFAST_CORS_ALLOW_ORIGIN").map(cors::parse).transpose()?,
            provision: provision::ProvisionSettings::default(),
            trusted_proxies: proxies::parse(env("HOLDFAST_TRUSTED_PROXIES").unwrap_or_default())?,
            openid,
            ldap: ldap::read(env)?,
            sts_duration_max: parse_sts_duration(env("HOLDFAST_STS_MAX_DURATION"))?,
            audit: AuditSettings::read(env, base)?,
            event_targets,
            outbound: parse_outbound(env("HOLDFAST_OUTBOUND_ALLOW").unwrap_or_default())?,
            scale: env("HOLDFAST_SCALE").map_or(Ok(1), parse_scale)?,
            is_for_minio: false,
            commit: "",
        };
        config.check_together().map(|()| config)
    }

    /// Checks that a node or gateway gives every protection that the settings ask for.
    ///
    /// # Errors
    /// [`FatalError`] that names the setting.
    pub fn check_protection(&self, env: &HashMap<String, String>) -> Result<(), FatalError> {
        protection::check_root_key(&self.kms, self.secret.is_some())?;
        protection::check_minio(env, &self.audit)
    }

    /// The connector for servers outside the cluster. It may connect to any address, because the
    /// addresses in a node's own settings are trusted.
    #[must_use]
    pub fn connector(&self) -> Connector {
        Connector::new(self.outbound_cas.clone(), self.outbound_proxies.clone())
    }

    /// The URL scheme of the nodes.
    #[must_use]
    pub const fn scheme(&self) -> Scheme {
        if self.certs_dir.is_some() { Scheme::Https } else { Scheme::Http }
    }

    /// The distinct node URLs in the volumes or, for a gateway, in its list of nodes.
    #[must_use]
    pub(crate) fn node_urls(&self) -> Vec<String> {
        let mut urls: Vec<String> = Vec::new();
        match &self.role {
            Role::Gateway { nodes } => urls.clone_from(nodes),
            Role::Server { pools, .. } => {
                let named = pools.iter().flat_map(|pool| &pool.endpoints);
                for url in named.filter_map(|endpoint| endpoint.node.as_ref()) {
                    if !urls.contains(url) {
                        urls.push(url.clone());
                    }
                }
            }
        }
        urls
    }

    /// The rules for where this node may create drives. `allows_system` permits the root file
    /// system.
    pub(crate) fn directory_rules(&self, allows_system: bool) -> DirectoryRules {
        let is_single = self.node_urls().len() < 2;
        DirectoryRules { allows_system, is_single, takes_buckets: is_single && self.is_for_minio }
    }

    /// The directories whose owner is changed before a node in a container drops root's privileges;
    /// `None` on a gateway.
    #[must_use]
    pub fn handover_volumes(&self) -> Option<HandoverVolumes<'_>> {
        let Role::Server { pools, defaults, allow_root_disk } = &self.role else { return None };
        let store = defaults.then_some(Path::new(DEFAULT_DATA));
        Some(HandoverVolumes { pools, store, rules: self.directory_rules(*allow_root_disk) })
    }

    fn check_together(&self) -> Result<(), FatalError> {
        let defaults = matches!(self.role, Role::Server { defaults: true, .. });
        if self.root.is_none() && !defaults {
            return Err(FatalError::new(
                "invalid settings: no root credentials are set",
                "set HOLDFAST_ROOT_USER and HOLDFAST_ROOT_PASSWORD to the same values on all nodes",
            )
            .in_setting("HOLDFAST_ROOT_USER")
            .in_setting("MINIO_ROOT_USER"));
        }
        let alone = matches!(self.role, Role::Server { .. }) && self.node_urls().len() < 2;
        if self.import_from.is_some() && !alone {
            return Err(FatalError::new(
                "invalid settings: HOLDFAST_IMPORT_FROM is only for a single node",
                "remove it, and run `adminctl import run --drives` once the cluster is ready",
            )
            .in_setting("HOLDFAST_IMPORT_FROM"));
        }
        if self.disk_cache.is_some() && matches!(self.role, Role::Server { .. }) {
            return Err(FatalError::new(
                "invalid settings: HOLDFAST_CACHE_DIR is only for a gateway",
                "remove it and HOLDFAST_CACHE_SIZE from the nodes that have drives",
            ));
        }
        if self.secret.is_none() && !alone {
            return Err(FatalError::new(
                "invalid settings: the cluster has several nodes and no cluster secret is set",
                "set HOLDFAST_CLUSTER_SECRET to the same random string on all nodes, for example \
                 from `openssl rand -hex 32`",
            ));
        }
        if let Some(domain) = &self.website_domain {
            let nodes = self.node_urls();
            let urls = nodes.iter().chain(&self.console.url).chain(&self.console.public_url);
            website::check_apart(domain, &self.domains, urls)?;
        }
        self.check_scheme()
    }

    /// Checks that all nodes use TLS, or none.
    fn check_scheme(&self) -> Result<(), FatalError> {
        let scheme = self.scheme();
        let urls = self.node_urls();
        let Some(other) = urls.iter().find(|url| Scheme::of_url(url) != Some(scheme)) else {
            return Ok(());
        };
        let failure = match scheme {
            Scheme::Http => FatalError::new(
                format!("invalid settings: {other} uses TLS, but no certificates are configured"),
                "set --certs-dir or HOLDFAST_CERTS_DIR to the directory with public.crt, \
                 private.key and CAs/, of which a gateway needs only CAs/; or use http://",
            ),
            Scheme::Https => FatalError::new(
                format!(
                    "invalid settings: certificates are configured ({}), but {other} does not \
                     use TLS",
                    self.certs_dir.as_deref().unwrap_or(Path::new("")).display()
                ),
                "use https:// for every node, or remove --certs-dir and HOLDFAST_CERTS_DIR",
            ),
        };
        Err(failure.in_setting("HOLDFAST_VOLUMES").in_setting("HOLDFAST_NODES"))
    }
}

fn parse_outbound(text: &str) -> Result<OutboundGuard, FatalError> {
    OutboundGuard::read(text).map_err(|item| {
        FatalError::new(
            format!("invalid HOLDFAST_OUTBOUND_ALLOW: {item} is not an IP address or network"),
            "list addresses and networks with commas, such as 10.0.0.0/8,127.0.0.1",
        )
    })
}

fn role<'a>(
    cli: &Cli,
    env: impl Fn(&str) -> Option<&'a str>,
    base: &str,
    is_directory: &dyn Fn(&str) -> bool,
) -> Result<Role, FatalError> {
    match &cli.command {
        None
        | Some(DaemonCommand::Salvage(_) | DaemonCommand::Cache(_) | DaemonCommand::Csi(_)) => {
            server(&cli.server, env, base, is_directory)
        }
        Some(DaemonCommand::Server(args)) => server(args, env, base, is_directory),
        Some(DaemonCommand::Gateway(args)) => gateway(args, env),
    }
}

fn server<'a>(
    args: &ServerArgs,
    env: impl Fn(&str) -> Option<&'a str>,
    base: &str,
    is_directory: &dyn Fn(&str) -> bool,
) -> Result<Role, FatalError> {
    let mut volumes = Vec::new();
    for argument in &args.volumes {
        volumes.extend(split_argument(argument, is_directory)?);
    }
    if let (true, Some(text)) = (volumes.is_empty(), env("HOLDFAST_VOLUMES")) {
        volumes = split_setting(text, is_directory)?;
    }
    let defaults = volumes.is_empty();
    if defaults {
        // If the default volumes exist already, the operator may want to keep using them.
        check_defaults(env, base, is_directory(DEFAULT_DATA))?;
        volumes = vec![format!("{DEFAULT_DATA}/drive{{1...4}}")];
    }
    let mut pools = parse_volumes(&volumes)?;
    pools.iter_mut().for_each(|pool| pool.make_absolute(base));
    let allow_root_disk = args.allow_root_disk || defaults;
    Ok(Role::Server { pools, defaults, allow_root_disk })
}

/// Refuses the default volumes if the settings suggest that others were meant, because the node
/// would then serve an empty store.
fn check_defaults<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    base: &str,
    are_there: bool,
) -> Result<(), FatalError> {
    let theirs = ["MINIO_VOLUMES", "MINIO_ENDPOINTS"].into_iter();
    if let Some((name, theirs)) = theirs.filter_map(|name| Some((name, env(name)?))).next() {
        let go_on = "unset it to keep using the drives in ./holdfast-data, or ";
        let go_on = if are_there { go_on } else { "" };
        return Err(FatalError::new(
            format!(
                "invalid settings: no volumes are set; {name} is set ({theirs}) but is not used"
            ),
            format!(
                "{go_on}set HOLDFAST_VOLUMES to the drives to use; they must be empty, because \
                 Holdfast does not read MinIO's data"
            ),
        ));
    }
    // `/` is the working directory of a service whose unit names none.
    if env("NOTIFY_SOCKET").is_some() && base == "/" && !are_there {
        return Err(FatalError::new(
            "invalid settings: no volumes are set for this service",
            "set HOLDFAST_VOLUMES in /etc/default/holdfast, as NAME=value: systemd ignores lines \
             that begin with `export`",
        ));
    }
    Ok(())
}

fn gateway<'a>(
    args: &GatewayArgs,
    env: impl Fn(&str) -> Option<&'a str>,
) -> Result<Role, FatalError> {
    let mut given = args.nodes.clone();
    if given.is_empty() {
        given = split_setting(env("HOLDFAST_NODES").unwrap_or_default(), &|_| false)?;
    }
    let mut nodes: Vec<String> = Vec::new();
    for pattern in &given {
        for url in notation::expand(pattern.trim_end_matches('/'))? {
            // The URL is checked by parsing the URL of a drive on that node.
            let node = Endpoint::parse(&format!("{url}/drive"))?.node.ok_or_else(|| {
                FatalError::new(
                    format!("invalid nodes: {url} is not a node URL"),
                    "use the form http://host:port or https://host:port",
                )
                .in_setting("HOLDFAST_NODES")
            })?;
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
    }
    if nodes.is_empty() {
        return Err(FatalError::new(
            "invalid settings: a gateway has no drives, and no nodes are specified",
            "pass --nodes http://node{1...4}:9000, or set HOLDFAST_NODES",
        ));
    }
    Ok(Role::Gateway { nodes })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn read(args: &[&str], env: &[(&str, &str)]) -> Result<Config, FatalError> {
        let args = std::iter::once("holdfastd").chain(args.iter().copied());
        let cli = Cli::try_parse_from(args).expect("the command line is well formed");
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Config::read(&cli, &env.collect(), "/home/op", &|_| false)
    }

    const ROOT: [(&str, &str); 2] =
        [("HOLDFAST_ROOT_USER", "admin"), ("HOLDFAST_ROOT_PASSWORD", "12345678")];
    const SECRET: (&str, &str) = ("HOLDFAST_CLUSTER_SECRET", "0123456789abcdef");

    fn paths(config: &Config) -> Vec<String> {
        let Role::Server { pools, .. } = &config.role else { panic!("a server") };
        pools.iter().flat_map(|pool| &pool.endpoints).map(ToString::to_string).collect()
    }

    /// A node works without any arguments, with or without `server`.
    #[test]
    fn without_arguments_a_node_serves_four_directories_of_its_own() {
        for args in [&[][..], &["server"]] {
            let config = read(args, &[]).expect("defaults are valid");
            assert_eq!(paths(&config)[0], "/home/op/holdfast-data/drive1");
            assert_eq!(paths(&config).len(), 4);
            assert_eq!(config.listen, Listen { ip: None, port: 9000 });
            assert_eq!((config.certs_dir.as_ref(), config.scheme()), (None, Scheme::Http));
            let expected = (None, None, None);
            assert_eq!((config.root, config.secret, config.arbiters), expected);
            let Role::Server { defaults, allow_root_disk, .. } = config.role else { panic!() };
            assert!(defaults && allow_root_disk);
        }
    }

    #[test]
    fn flags_beat_the_environment() {
        let mut env = ROOT.to_vec();
        env.extend([
            ("HOLDFAST_VOLUMES", "/env/d{1...2} /more/d{1...2}"),
            ("HOLDFAST_ADDRESS", "10.0.0.1:1"),
        ]);
        let from_env = read(&[], &env).expect("valid");
        assert_eq!(paths(&from_env), ["/env/d1", "/env/d2", "/more/d1", "/more/d2"]);
        let ip = Some("10.0.0.1".parse().expect("an address"));
        assert_eq!(from_env.listen, Listen { ip, port: 1 });
        let flags = read(&["--address", ":7", "/flag/d"], &env).expect("valid");
        assert_eq!((paths(&flags), flags.listen.port), (vec!["/flag/d".to_owned()], 7));
        let Role::Server { defaults, allow_root_disk, .. } = flags.role else { panic!() };
        assert!(!defaults && !allow_root_disk);
    }

    #[test]
    fn a_gateway_names_nodes() {
        let env = [ROOT[0], ROOT[1], SECRET, ("HOLDFAST_NODES", "http://env:1")];
        let from_env = read(&["gateway"], &env).expect("valid");
        assert_eq!(from_env.node_urls(), ["http://env:1"]);
        let flags = read(&["gateway", "--nodes", "http://n{1...2}"], &env).expect("valid");
        assert_eq!(flags.node_urls(), ["http://n1:9000", "http://n2:9000"]);
    }

    /// Nodes and gateways read their domains from the flag or the environment.
    #[test]
    fn domains_of_buckets() {
        let env = [ROOT[0], ROOT[1], SECRET, ("HOLDFAST_DOMAIN", "a.example,b.example")];
        assert_eq!(read(&["/d"], &env).expect("valid").domains, ["a.example", "b.example"]);
        let flags = ["gateway", "--domain", "c.example", "--nodes", "http://n1"];
        assert_eq!(read(&flags, &env).expect("valid").domains, ["c.example"]);
    }

    /// Node URLs must use `https://` if a certificates directory is set, and `http://` otherwise.
    #[test]
    fn a_certificates_directory_goes_with_https() {
        let env = [ROOT[0], ROOT[1], SECRET];
        let certs = [ROOT[0], ROOT[1], SECRET, ("HOLDFAST_CERTS_DIR", "/env/certs")];
        let cluster = "https://n{1...4}/d{1...4}";
        let flag = read(&["--certs-dir", "c", cluster], &certs).expect("valid");
        assert_eq!(flag.certs_dir, Some(PathBuf::from("/home/op/c")));
        let from_env = read(&["gateway", "--nodes", "https://n1"], &certs).expect("valid");
        assert_eq!(from_env.certs_dir, Some(PathBuf::from("/env/certs")));
        assert_eq!((from_env.scheme(), from_env.node_urls().len()), (Scheme::Https, 1));
        assert!(read(&["/d"], &certs).is_ok(), "a single node names nobody");
        let bare = read(&[cluster], &env).expect_err("no certificates");
        assert!(
            bare.cause.contains("no certificates") && bare.cure.contains("--certs-dir"),
            "{bare}"
        );
        let plain = read(&["http://n{1...4}/d{1...4}"], &certs).expect_err("in the clear");
        assert!(plain.cause.contains("not use TLS") && plain.cure.contains("https://"), "{plain}");
    }

    /// Every error has one line for the cause and one for the fix, and shows no secret.
    #[test]
    fn refusals_have_a_cause_and_a_cure() {
        let with = |more: &[(&'static str, &'static str)]| [&ROOT[..], more].concat();
        let password = |text| vec![ROOT[0], ("HOLDFAST_ROOT_PASSWORD", text)];
        let cluster = "http://n{1...4}/d{1...4}";
        let vectors: [(&[&str], Vec<(&str, &str)>, &str); 21] = [
            (&[], vec![("MINIO_VOLUMES", "/data/d{1...4}")], "MINIO_VOLUMES"),
            (&["n1:9000/d1"], with(&[]), "no http://"),
            (&["/d{1..4}"], with(&[]), "braces"),
            (&["/d"], vec![], "no root credentials"),
            (&[], vec![ROOT[0]], "only one of"),
            (&[], password("1234567"), "shorter than 8"),
            (&[], vec![("HOLDFAST_ROOT_USER", "a/b"), ROOT[1]], "access key"),
            (&[cluster], with(&[]), "no cluster secret"),
            (&[cluster], with(&[("HOLDFAST_CLUSTER_SECRET", "sesame")]), "shorter than 16"),
            (&["--address", "9000"], vec![], "not HOST:PORT"),
            (&["--address", ":0"], vec![], "not HOST:PORT"),
            (&[], vec![("HOLDFAST_ARBITERS", "0")], "HOLDFAST_ARBITERS"),
            (&[], vec![("HOLDFAST_RUNTIMES", "17")], "HOLDFAST_RUNTIMES"),
            (
                &[],
                vec![("HOLDFAST_MEMORY", "2 GiBs")],
                "HOLDFAST_MEMORY is 2 GiBs: GiBs is not a known unit",
            ),
            (&[], vec![("HOLDFAST_MEMORY", "1M")], "too little"),
            (&[], vec![("HOLDFAST_REQUESTS", "many")], "HOLDFAST_REQUESTS"),
            (&[], vec![("HOLDFAST_SCALE", "1/0")], "HOLDFAST_SCALE"),
            (&[], vec![("HOLDFAST_METRICS", "yes")], "HOLDFAST_METRICS"),
            (&["gateway"], with(&[SECRET]), "no nodes"),
            (&["gateway", "--nodes", "/folder"], with(&[SECRET]), "not a node URL"),
            (&["gateway", "--nodes", "http://n1"], with(&[]), "no cluster secret"),
        ];
        for (args, env, why) in vectors {
            let failure = read(args, &env).expect_err(why);
            assert!(failure.cause.contains(why), "{args:?}: {failure}");
            assert!(!failure.cure.is_empty() && failure.to_string().lines().count() == 2);
            assert!(!failure.to_string().contains("sesame"), "{failure}");
        }
    }

    #[test]
    fn secrets_are_not_printed() {
        let env = [ROOT[0], ROOT[1], SECRET];
        let shown = format!("{:?}", read(&["/d"], &env).expect("valid"));
        assert!(!shown.contains("12345678") && !shown.contains("0123456789"), "{shown}");
    }
}
