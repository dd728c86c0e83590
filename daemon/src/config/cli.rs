//! The command line. The generator of man pages and shell completions compiles this file on its
//! own, so it must use nothing else of the daemon.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

/// Holdfast: an S3 object store for clusters of nodes with local drives.
#[derive(Parser, Debug, Clone, Default)]
#[command(name = "holdfastd", version = env!("BUILD_VERSION"))]
#[command(args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// The role to run. Defaults to `server`.
    #[command(subcommand)]
    pub command: Option<DaemonCommand>,
    /// Options of the default `server` role.
    #[command(flatten)]
    pub server: ServerArgs,
    /// The arguments that `MINIO_OPTS` and `MINIO_VOLUMES` may repeat. MinIO-only flags and their
    /// values come first, followed by the volumes, the addresses and the certificates directory.
    #[arg(skip)]
    pub minio_flags: Vec<String>,
}

impl Cli {
    /// The flags that nodes and gateways share.
    #[must_use]
    pub fn common(&self) -> &CommonArgs {
        match &self.command {
            None
            | Some(DaemonCommand::Salvage(_) | DaemonCommand::Cache(_) | DaemonCommand::Csi(_)) => {
                &self.server.common
            }
            Some(DaemonCommand::Server(args)) => &args.common,
            Some(DaemonCommand::Gateway(args)) => &args.common,
        }
    }

    /// The value of `--parity`.
    #[must_use]
    pub fn parity(&self) -> Option<&str> {
        match &self.command {
            Some(DaemonCommand::Server(args)) => args.parity.as_deref(),
            _ => self.server.parity.as_deref(),
        }
    }

    /// Whether this is a gateway whose nodes use TLS. `variable` is the value of `HOLDFAST_NODES`.
    #[must_use]
    pub fn is_gateway_of_tls_nodes(&self, variable: Option<&str>) -> bool {
        let Some(DaemonCommand::Gateway(args)) = &self.command else { return false };
        let nodes = args.nodes.first().map(String::as_str).or(variable);
        nodes.is_some_and(|nodes| nodes.contains("https://"))
    }

    /// Removes and returns the value of `--certs-dir`.
    pub fn take_certs_dir(&mut self) -> Option<PathBuf> {
        let common = match &mut self.command {
            None
            | Some(DaemonCommand::Salvage(_) | DaemonCommand::Cache(_) | DaemonCommand::Csi(_)) => {
                &mut self.server.common
            }
            Some(DaemonCommand::Server(args)) => &mut args.common,
            Some(DaemonCommand::Gateway(args)) => &mut args.common,
        };
        common.certs_dir.take()
    }

    /// Whether a setting comes from the environment: this process uses the setting, and no flag or
    /// argument overrides it. `setting` is the name without `HOLDFAST_`.
    #[must_use]
    pub fn leaves_open(&self, setting: &str) -> bool {
        let common = self.common();
        let (volumes, nodes) = match &self.command {
            None => (self.server.volumes.is_empty(), false),
            Some(DaemonCommand::Server(args)) => (args.volumes.is_empty(), false),
            Some(DaemonCommand::Gateway(args)) => (false, args.nodes.is_empty()),
            Some(DaemonCommand::Salvage(_) | DaemonCommand::Csi(_)) => (false, false),
            Some(DaemonCommand::Cache(args)) => return args.leaves_open(setting),
        };
        match setting {
            "VOLUMES" => volumes,
            "NODES" => nodes,
            "PARITY" => self.parity().is_none(),
            "ADDRESS" => common.address.is_none(),
            "CONSOLE_ADDRESS" => common.console_address.is_none(),
            "CERTS_DIR" => common.certs_dir.is_none(),
            "DOMAIN" => common.domain.is_empty(),
            "UPSTREAM" => false,
            // These are for `adminctl` and for tests.
            "CA" | "ENDPOINT" | "SESSION_TOKEN" | "FAULTS" | "SABOTAGE" => false,
            _ => true,
        }
    }
}

/// What a process can be.
#[derive(Subcommand, Debug, Clone)]
pub enum DaemonCommand {
    /// Run a storage node, which serves S3 and stores data on local drives.
    Server(ServerArgs),
    /// Run a gateway, which has no drives and serves S3 from the drives of the cluster's nodes.
    Gateway(GatewayArgs),
    /// Run a cache for this machine's clients, in front of Holdfast or MinIO.
    ///
    /// It serves S3 and the model hub from memory, and from a disk if HOLDFAST_CACHE_DIR and
    /// HOLDFAST_CACHE_SIZE are set. It needs no cluster secret: the store authorizes each request.
    Cache(CacheArgs),
    /// Run the CSI plugin, which mounts cached models into Kubernetes pods.
    ///
    /// The Helm chart starts it if cache.csi.enabled is set. It needs root and Linux 5.12.
    Csi(CsiArgs),
    /// Copy objects from the drives of a stopped or damaged cluster into a directory.
    ///
    /// It needs no running node and no quorum, never writes to the drives, and can be repeated.
    /// For encrypted objects, set HOLDFAST_CLUSTER_SECRET, HOLDFAST_KMS_KEY or the Vault variables
    /// as they were on the nodes. The exit code is 3 if anything is lost or uncertain.
    Salvage(SalvageArgs),
}

/// The options that nodes and gateways share.
#[derive(Args, Debug, Clone, Default)]
pub struct CommonArgs {
    /// Address or host name of this machine, and port, to listen on. Use :PORT for all addresses
    /// [default: :9000]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// Address of the web console, or off [default: :9001 with the default volumes and S3 port,
    /// otherwise a free port, which is logged]
    #[arg(long, value_name = "HOST:PORT", overrides_with = "console_address")]
    pub console_address: Option<String>,
    /// Enable TLS for clients and between nodes. The directory contains public.crt, private.key,
    /// and CAs/ with the CA certificates that signed the other nodes' certificates
    #[arg(long, short = 'S', value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// Domains for virtual-hosted-style requests such as BUCKET.store.example (comma-separated).
    /// BUCKET.localhost always works
    #[arg(long, value_name = "NAME")]
    pub domain: Vec<String>,
}

/// A node with drives.
#[derive(Args, Debug, Clone, Default)]
pub struct ServerArgs {
    /// The options that gateways have too.
    #[command(flatten)]
    pub common: CommonArgs,
    /// Allow drive directories on the root file system, and several drives on one file system (for
    /// development and tests).
    #[arg(long)]
    pub allow_root_disk: bool,
    /// Parity drives per erasure set in new pools, from 1 to half of a set. Existing pools keep
    /// theirs [default: half of a set, at most 4]
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub parity: Option<String>,
    /// The cluster's drives, identical on all nodes. Each argument is one pool, such as
    /// http://node{1...8}:9000/mnt/holdfast{1...8}. For a single node, pass local directories
    /// [default: ./holdfast-data/drive{1...4}]
    #[arg(value_name = "VOLUMES")]
    pub volumes: Vec<String>,
}

/// A gateway without drives.
#[derive(Args, Debug, Clone, Default)]
pub struct GatewayArgs {
    /// The options that nodes have too.
    #[command(flatten)]
    pub common: CommonArgs,
    /// Nodes of the cluster, such as http://node{1...8}:9000. One reachable node is enough
    #[arg(long, value_name = "URL", num_args = 1..)]
    pub nodes: Vec<String>,
}

/// A cache in front of a store.
#[derive(Args, Debug, Clone, Default)]
pub struct CacheArgs {
    /// Nodes of one store, or its load balancer, such as https://node{1...8}:9000
    #[arg(long, value_name = "URL", num_args = 1..)]
    pub upstream: Vec<String>,
    /// Address and port to listen on [default: 127.0.0.1:9000]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// A directory with CAs/ for the store's certificates. With public.crt and private.key too,
    /// clients get TLS
    #[arg(long, short = 'S', value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
}

impl CacheArgs {
    fn leaves_open(&self, setting: &str) -> bool {
        match setting {
            "UPSTREAM" => self.upstream.is_empty(),
            "ADDRESS" => self.address.is_none(),
            "CERTS_DIR" => self.certs_dir.is_none(),
            "ALLOW_PLAIN_HTTP" | "LOG" | "MEMORY" | "READ_CACHE" | "RUNTIMES" => true,
            _ => setting.starts_with("CACHE_"),
        }
    }
}

/// The CSI node plugin.
#[derive(Args, Debug, Clone)]
pub struct CsiArgs {
    /// URL of this machine's cache
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9000")]
    pub cache: String,
    /// The cache's HOLDFAST_CACHE_DIR
    #[arg(long, value_name = "DIR")]
    pub cache_dir: PathBuf,
    /// The kubelet's --root-dir
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    pub kubelet_dir: PathBuf,
    /// Name of this machine in Kubernetes
    #[arg(long, value_name = "NAME")]
    pub node_name: String,
    /// Name of the driver in the volumes of pods
    #[arg(long, value_name = "NAME", default_value = "holdfast")]
    pub driver_name: String,
}

/// The arguments of `salvage`.
#[derive(Args, Debug, Clone)]
pub struct SalvageArgs {
    /// Drive directories of one cluster, in any order, such as /mnt/holdfast{1...8}
    #[arg(value_name = "DRIVE", required_unless_present = "tier_copy")]
    pub drives: Vec<String>,
    /// Write objects to DIRECTORY/BUCKET/KEY, and reports and old versions to DIRECTORY/_salvage
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
    /// Salvage only this bucket
    #[arg(long, value_name = "NAME")]
    pub bucket: Option<String>,
    /// Salvage only the bucket's keys that start with this prefix
    #[arg(long, requires = "bucket")]
    pub prefix: Option<String>,
    /// The output of `adminctl kms export`, if the key ring on the drives is lost
    #[arg(long, value_name = "FILE")]
    pub key_ring: Option<PathBuf>,
    /// The keys of SSE-C objects in Base64, one on each line
    #[arg(long, value_name = "FILE")]
    pub sse_c_keys: Option<PathBuf>,
    /// Download the bodies that are in tiers, with the addresses and credentials on the drives
    #[arg(long)]
    pub fetch_tiers: bool,
    /// Read such bodies from a copy or mount of a tier's prefix (repeat it for each tier)
    #[arg(long, value_name = "DIRECTORY")]
    pub tier_copy: Vec<PathBuf>,
}
