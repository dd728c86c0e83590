//! Starts the parts of the process in order, serves until it is told to stop, and shuts down.
//!
//! INV-START-ORDER: the port is bound before anything is formatted. Peers and clients reach the
//! drives only after the layout is known and this node's drives are open.

pub mod cache;
mod cache_peers;
pub mod csi;
mod disk_cache;
mod gateway;
pub(crate) mod minio_import;
mod minio_source;
mod opening;
mod provisioning;
mod readiness;
mod replication_pause;
mod requested_buckets;
mod secret_check;
mod sizes;

use std::{
    collections::HashMap,
    io::IsTerminal,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicU32},
    time::Duration,
};

use futures::future::BoxFuture;
use holdfast_admin::{CacheAgent, EngineAdmin, SeenAdminRequests, reports::links::LinkSurvey};
use holdfast_drive::host::supervisor::NodeHandle;
use holdfast_drive_api::{
    node::Node,
    traced::{Side, Traced},
};
use holdfast_engine::{Engine, EngineConfig};
use holdfast_engine_api::keys::KeySettings;
use holdfast_fabric::{
    FabricService, Host, HostConfig, LocalNodeInfo, PeerList, ProgressWitness, RemoteNode,
    wire::auth::CallKey,
};
use holdfast_jobs::WorkerRunner;
use holdfast_macros::dyn_async;
use holdfast_node::{
    cluster::{
        addresses,
        bootstrap::{check_volumes, parity::log_pools},
        copies, foreign_callers,
        layout_discovery::{LocalStartup, StartupNode, fetch_layout, find_layout, my_index},
        level::{LevelKeeper, LevelNodes},
        node_level::NodeLevel,
        nodes::{ClusterNodes, others_in},
        peers::{Links, Peers},
        unlisted_nodes::UnlistedNodes,
    },
    drives::{
        directories::{DriveDirectories, wait_free},
        fault_history::{FaultHistory, FaultWatcher},
        incarnations::{DriveLocator, Incarnations},
        layout_document::LayoutDocument,
        stale_drives::ProgressWatch,
        volume_contents::initial_directories,
    },
    failure::FatalError,
    node_admin::NodeAdmin,
    node_sizes::NodeSizes,
    pools::PoolManager,
    reconciler::{Reconciler, history::History, old_files::OldFiles},
    system::{
        ending::{ExitReason, ExitRequests, StartCheck},
        open_files,
        sizing::Sizes,
    },
};
use holdfast_placement::{Layout, NodeSpec, PlacementError, PoolSpec, Scheme};
use holdfast_tls::Certs;
use holdfast_tls_stream::TlsAcceptor;
use holdfast_types::{
    ClusterId, ClusterLevel, NodeIndex, SharedLevel,
    seam::{Clock, Random},
};
use tokio::{runtime::Handle, sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use self::sizes::{node_sizes, transfer_sizes};
use crate::{
    audit::Audit,
    cluster::{
        local_node::{Addresses, find_me, host_and_port, my_paths},
        node_link::MovableNode,
    },
    config::{Config, DEFAULT_DATA, Role, RootKeys, generated_secrets},
    observe::{container, systemd::notify},
    platform::{Listener, Platform},
    server::{console::ConsoleListener, listener, router::RequestRouter, tls},
};

/// The time limit for closing the drives at shutdown. Before the drives are closed, busy
/// connections have [`listener::DRAIN`] to finish, and idle ones are closed at once.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The earliest plausible time, 2025-01-01, in microseconds since the Unix epoch. A clock that
/// shows an earlier time is wrong, because this software was released after that date.
const EARLIEST_MICROS: u64 = 1_735_689_600_000_000;

/// Resolves when the process must stop, on SIGTERM or Ctrl-C.
pub type StopSignal = BoxFuture<'static, ()>;

/// The parts that the process starts with.
struct Process {
    platform: Arc<dyn Platform>,
    config: Config,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    root: RootKeys,
    key: CallKey,
    /// The cluster secret; `None` if it was generated for this run only and will change at a
    /// restart.
    lasting_secret: Option<Vec<u8>>,
    /// The root keys for encryption at rest.
    root_keys: KeySettings,
    certs: Option<Arc<Certs>>,
    /// The file with the generated credentials, if any, and whether the banner shows the secret
    /// key.
    generated: Option<(PathBuf, bool)>,
    notify_socket: Option<String>,
    orders: Arc<SeenAdminRequests>,
    audit: Audit,
    /// Cancelled at shutdown, to end the live reports.
    ending: CancellationToken,
    /// Receives operators' commands to stop or restart.
    end_orders: ExitRequests,
    console: ConsoleListener,
    workers: Arc<WorkerRunner>,
    /// A gateway's part in `adminctl cache`.
    cache_agent: OnceLock<Arc<CacheAgent>>,
    disk_cache: OnceLock<Arc<holdfast_disk_cache::DiskCache>>,
    /// The cluster level that this node records on its drives. Peers that do not support this level
    /// are refused.
    level_mark: SharedLevel,
    /// The process's runtimes, except the one that [`run`] was called on.
    other_runtimes: Vec<Handle>,
}

/// The parts that run from the end of startup until shutdown.
struct Running {
    router: Arc<RequestRouter>,
    listener: JoinHandle<()>,
    stop_listener: watch::Sender<bool>,
    drives: Option<NodeHandle>,
    progress: Option<Arc<ProgressWatch>>,
    faults: Option<Arc<FaultHistory>>,
    members: Arc<ClusterNodes>,
    engine: Arc<Engine>,
    level: Arc<LevelKeeper>,
    /// The drive directories whose empty subdirectories may become buckets at startup.
    asking: Vec<String>,
    /// The parts that other nodes call; `None` on a gateway.
    called: Option<(Arc<Host>, Arc<LocalStartup>)>,
}

impl Running {
    /// Describes the unreachable nodes that writes need; `None` if enough nodes are connected.
    fn missing(&self) -> Option<String> {
        self.members.missing(&self.engine)
    }

    /// Returns if this node turns out to belong to another cluster than its drives do.
    async fn watch_membership(&self, clock: &dyn Clock) -> FatalError {
        let Some((host, startup)) = &self.called else { return std::future::pending().await };
        Box::pin(foreign_callers::watch(host, startup, &self.members, clock)).await
    }

    /// Keeps this node up to date with the stored cluster level. Never returns.
    async fn follow_level<T>(&self) -> T {
        self.level.follow_until_newest().await;
        std::future::pending().await
    }
}

/// Runs until `stop` resolves or an operator commands a stop or restart. `check` runs before a
/// restart, and can refuse it.
///
/// # Errors
/// [`FatalError`] for problems that an operator has to solve.
#[dyn_async]
pub async fn run(
    platform: Arc<dyn Platform>,
    config: Config,
    env: &HashMap<String, String>,
    mut stop: StopSignal,
    check: StartCheck,
    other_runtimes: Vec<Handle>,
) -> Result<ExitReason, FatalError> {
    let process = Process::new(platform, config, env, check, other_runtimes)?;
    process.workers.runtimes.include(&process.other_runtimes);
    let _health_url = process.platform.owns_process().then(|| {
        tls::keep_renewing(process.certs.clone(), &process.workers);
        container::publish_health_url(&container::health_url(
            &process.config,
            process.client_scheme(),
        ))
        .inspect_err(|error| tracing::debug!("cannot publish the health check's URL: {error}"))
    });
    // A process that is stopped during startup has nothing to undo. The watchdog must be fed during
    // startup too, because systemd keeps watching a process that restarted itself with `exec`.
    let running = tokio::select! {
        running = process.start() => running?,
        () = &mut stop => return Ok(ExitReason::Signal),
        () = process.feed_watchdog(env) => return Ok(ExitReason::Signal),
    };
    // A node must also be able to stop while it waits for its peers.
    let serve = async {
        match process.become_ready(&running).await {
            Ok(()) => tokio::select! {
                failure = process.watch_readiness(&running) => failure,
                failure = running.follow_level() => failure,
            },
            Err(failure) => failure,
        }
    };
    let ended = tokio::select! {
        () = &mut stop => Ok(ExitReason::Signal),
        ending = process.end_orders.given() => Ok(ending),
        failure = serve => Err(failure),
        failure = running.watch_membership(&*process.clock) => Err(failure),
        never = running.watch_secret(&*process.clock) => never,
        () = process.feed_watchdog(env) => Ok(ExitReason::Signal),
    };
    // A restart is reported as a reload, because systemd kills a service that reports STOPPING and
    // does not exit in time.
    process.tell(if ended == Ok(ExitReason::Restart) { "RELOADING=1" } else { "STOPPING=1" });
    process.end(running).await;
    ended
}

impl Process {
    fn new(
        platform: Arc<dyn Platform>,
        config: Config,
        env: &HashMap<String, String>,
        check: StartCheck,
        other_runtimes: Vec<Handle>,
    ) -> Result<Self, FatalError> {
        let clock = platform.clock();
        if clock.wall_micros() < EARLIEST_MICROS {
            return Err(FatalError::new(
                "the system clock is wrong: it shows a date before this software was released",
                "synchronize the clock with NTP, then start the node again",
            ));
        }
        let defaults = matches!(config.role, Role::Server { defaults: true, .. });
        let data = Path::new(DEFAULT_DATA);
        if defaults {
            generated_secrets::hide_from_git(data);
        }
        let (root, are_new) = match &config.root {
            Some(root) => (root.clone(), false),
            None => generated_secrets::root_keys(data)?,
        };
        let generated = (config.root.is_none() && defaults).then(|| data.join("credentials"));
        let shows_secret = are_new || std::io::stdout().is_terminal();
        let secret = match &config.secret {
            Some(secret) => secret.clone(),
            None if defaults => generated_secrets::cluster_secret(data)?,
            None => generated_secrets::ephemeral_secret()?,
        };
        Ok(Self {
            certs: config.open_certs()?,
            root_keys: crate::kms::key_settings(&config)?,
            key: CallKey::of_secret(secret.0.as_bytes()),
            lasting_secret: (config.secret.is_some() || defaults)
                .then(|| secret.0.as_bytes().to_vec()),
            orders: SeenAdminRequests::new(clock.clone()),
            audit: Audit::open(&config.audit, config.connector())?,
            ending: CancellationToken::new(),
            end_orders: ExitRequests::new(check),
            console: ConsoleListener::default(),
            workers: platform.worker_runner(),
            cache_agent: OnceLock::new(),
            disk_cache: OnceLock::new(),
            level_mark: SharedLevel::default(),
            other_runtimes,
            clock,
            random: platform.random(),
            root,
            generated: generated.map(|file| (file, shows_secret)),
            notify_socket: env.get("NOTIFY_SOCKET").cloned(),
            platform,
            config,
        })
    }

    async fn start(&self) -> Result<Running, FatalError> {
        match &self.config.role {
            Role::Server { pools, allow_root_disk, .. } => {
                self.start_server(pools, *allow_root_disk).await
            }
            Role::Gateway { nodes } => self.start_gateway(nodes).await,
        }
    }

    async fn start_server(
        &self,
        pools: &[PoolSpec],
        allow_root_disk: bool,
    ) -> Result<Running, FatalError> {
        let urls = self.config.node_urls();
        let (me, url) = self.identify(&urls).await?;
        let fresh = self.plan_cluster(pools, &url)?;
        let listener = self.platform.bind(self.config.listen).await?;
        let directories = self.prepare_directories(my_paths(pools, &url), allow_root_disk).await?;
        let startup = self.startup(&url, pools, directories).await;
        let sizes = startup.sizes.clone();
        let here = watch::Sender::new(self.here(&url));
        let own = StartupNode::Me(startup.clone()).survey().await;
        if let Some(count) = addresses::separations_at_start(own, &urls) {
            here.borrow().separations.raise(count);
        }
        let host = self.host(here.subscribe(), &startup, &sizes.current());
        let router = RequestRouter::new(Some(FabricService::new(host.clone())));
        router.set_importing(self.config.import_from.is_some());
        let (listener, stop_listener) = self.listen(listener, &router);
        let peers = self.peers(&url, here.subscribe(), Some(startup.progress.clone()));
        let named = peers.others(&urls, me);
        let others = PeerList::of_host(&host);
        others.set(named.clone());
        let levels = LevelNodes { me: Some((host.clone(), url.clone())), others: others.clone() };
        let nodes = startup_nodes(&urls, me, &startup, &peers);
        let clock = self.clock.as_ref();
        let unlisted = UnlistedNodes::new(&host, &peers, &urls);
        let found = find_layout(me, &nodes, &unlisted, &levels, &fresh, clock).await?;
        let own = nodes[me].survey().await;
        let document = addresses::enter_own(&found, &urls, &own, &peers, clock).await?;
        check_volumes(pools, &document.layout);
        log_pools(&document.layout, &startup.parity());
        let my_index = my_index(&document.layout, &url)?;
        here.send_modify(|here| belong(here, &document));
        others.set(others_in(&document.layout, &[], Some(my_index), &peers));
        let marked = startup.level.read_drives(startup.directories.paths(), found.layout.cluster);
        levels.learn_mark(&self.level_mark, marked.await, found.layout.cluster, clock).await;
        let asked = asked_before_opening(named, &others);
        let has_moved_alone = copies::moves_alone(&found.layout, &url, &document.layout);
        let opener = self.opening(my_index, &asked, &sizes);
        let drives = opener.open(&startup, &document, &urls, has_moved_alone).await?;
        let local: Arc<dyn Node> = Traced::new(drives.node(), Side::Local);
        host.serve(local.clone());
        let local = Some((my_index, local));
        let members = Arc::new(ClusterNodes::new(peers, others, local, MovableNode::link));
        let engine = self.engine(&document, &members, &sizes.current());
        let level = self.level_keeper(&engine, levels);
        let manager = self.pool_manager(&engine, &members, pools, Some(startup.clone()));
        let reconciler = self.reconciler(&manager, &startup, my_index, &drives);
        let links = LinkSurvey { node: url, peers: members.others.clone() };
        let admin = engine_admin(&engine, &reconciler, links);
        let seats = Some(drives.clone());
        let reports = self.open_s3(&router, &engine, admin, &level, seats, &sizes, &manager);
        startup.report_by(Box::new(move |query| reports.answer_peer(query)));
        Ok(Running {
            router,
            listener,
            stop_listener,
            drives: Some(drives),
            members,
            engine,
            level,
            asking: startup.directories.asking(),
            progress: Some(startup.progress.clone()),
            faults: Some(self.start_drive_workers(reconciler)),
            called: Some((host, startup)),
        })
    }

    /// Returns the history of faults that the workers keep.
    fn start_drive_workers(&self, reconciler: Reconciler) -> Arc<FaultHistory> {
        let faults = reconciler.faults.clone();
        reconciler.progress.start(&self.workers, reconciler.peers.clone());
        self.workers.start(FaultWatcher(faults.clone()));
        self.workers.start(OldFiles::new(&reconciler));
        self.workers.start(reconciler);
        faults
    }

    /// Plans the layout of a new cluster with these volumes.
    ///
    /// Volumes that cannot form a new cluster are normally a fatal error. But they may list the
    /// drives of an existing cluster that has grown, which needs no plan. If such a cluster may
    /// exist, the planning error is returned inside `Ok`.
    fn plan_cluster(
        &self,
        pools: &[PoolSpec],
        url: &str,
    ) -> Result<Result<Layout, PlacementError>, FatalError> {
        let cluster = ClusterId::draw(self.random.as_ref());
        let fresh = Layout::plan(cluster, pools, url, self.random.as_ref());
        let storage = self.platform.storage();
        let has_drive = |volume: &String| {
            initial_directories(&*storage, volume).iter().any(|it| storage.has_drive(it))
        };
        let may_exist =
            self.config.node_urls().len() > 1 || my_paths(pools, url).iter().any(has_drive);
        if may_exist && pools.iter().any(|pool| pool.pattern.is_none()) {
            return Ok(fresh);
        }
        Ok(Ok(fresh?))
    }

    fn reconciler(
        &self,
        pools: &PoolManager,
        startup: &LocalStartup,
        me: NodeIndex,
        drives: &NodeHandle,
    ) -> Reconciler {
        Reconciler {
            directories: startup.directories.clone(),
            drives: drives.clone(),
            new_seat: opening::seat_factory(&self.platform, startup, me),
            engine: pools.engine.clone(),
            me,
            random: self.random.clone(),
            sizes: startup.sizes.clone(),
            desired_states: Arc::default(),
            incarnations: startup.incarnations.clone(),
            progress: startup.progress.clone(),
            faults: FaultHistory::load(
                startup.directories.clone(),
                drives.clone(),
                me,
                self.clock.clone(),
            ),
            peers: pools.nodes.others.clone(),
            volumes: pools.volumes.clone(),
            is_ready: Box::new(takes_writes(pools.nodes.clone(), pools.engine.clone())),
            end_orders: self.end_orders.clone(),
            layout_changes: pools.engine.membership.changes(),
            history: History::default(),
        }
    }

    fn pool_manager(
        &self,
        engine: &Arc<Engine>,
        nodes: &Arc<ClusterNodes>,
        volumes: &[PoolSpec],
        local: Option<Arc<LocalStartup>>,
    ) -> Arc<PoolManager> {
        Arc::new(PoolManager {
            engine: engine.clone(),
            nodes: nodes.clone(),
            volumes: volumes.to_vec(),
            local,
            scheme: self.config.scheme(),
            random: self.random.clone(),
            workers: self.workers.clone(),
            announced: AtomicU32::default(),
        })
    }

    /// Builds the state through which peers query this node's drives before the layout is known.
    async fn startup(
        &self,
        url: &str,
        pools: &[PoolSpec],
        mut directories: DriveDirectories,
    ) -> Arc<LocalStartup> {
        let paths = directories.paths();
        let incarnations = Incarnations::load(directories.storage(), &paths);
        let progress =
            ProgressWatch::new(self.platform.storage(), self.clock.clone(), incarnations.clone());
        progress.read(&paths);
        let sizes = node_sizes(&*self.platform, &self.config, url, &paths).await;
        let current = sizes.current();
        let options = current.drives.iter().map(|it| self.platform.drive_options(it.options()));
        directories.limit_segment_bytes(options.map(|it| it.segment_bytes));
        let orders = self.orders.clone();
        Arc::new(LocalStartup {
            url: url.to_owned(),
            arguments: pools.iter().flat_map(PoolSpec::arguments).collect(),
            parity_settings: self.config.parity_settings.clone(),
            directories: Arc::new(directories),
            incarnations,
            progress,
            sizes,
            level: NodeLevel {
                storage: self.platform.storage(),
                level: self.level_mark.clone(),
                drives: OnceLock::new(),
            },
            witness: Box::new(move |order| orders.record_and_check_seen(order)),
            reports: OnceLock::new(),
        })
    }

    fn level_keeper(&self, engine: &Arc<Engine>, nodes: LevelNodes) -> Arc<LevelKeeper> {
        Arc::new(LevelKeeper { engine: engine.clone(), nodes, mark: self.level_mark.clone() })
    }

    /// Locks the directories of this node's drives.
    async fn prepare_directories(
        &self,
        paths: Vec<String>,
        allows_system: bool,
    ) -> Result<DriveDirectories, FatalError> {
        let rules = self.config.directory_rules(allows_system);
        let storage = self.platform.storage();
        let paths = wait_free(&*storage, paths).await;
        DriveDirectories::prepare(storage, paths, rules, self.clock.clone())
    }

    /// The information that this process gives its peers before it knows its cluster.
    fn here(&self, name: &str) -> LocalNodeInfo {
        let settings = self.config.shared_settings(&self.root);
        let level = self.level_mark.clone();
        LocalNodeInfo { name: name.to_owned(), level, settings, ..LocalNodeInfo::default() }
    }

    /// The URL of a single node, whose volumes name no host.
    fn single_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.config.scheme().name(), self.config.listen.port)
    }

    async fn start_gateway(&self, urls: &[String]) -> Result<Running, FatalError> {
        if let Some(certs) = &self.certs {
            certs.client_config()?;
            tls::log_certificate_warnings(certs);
        }
        let name = format!("gateway at port {}", self.config.listen.port);
        let here = watch::Sender::new(self.here(&self.name_for_nodes(&name)));
        let listener = self.platform.bind(self.config.listen).await?;
        let router = RequestRouter::new(None);
        let (listener, stop_listener) = self.listen(listener, &router);
        disk_cache::start(self)?;
        let peers = self.peers(&name, here.subscribe(), None);
        let nodes: Vec<_> = urls.iter().map(|url| peers.reach(url)).collect();
        let document = fetch_layout(&nodes, self.clock.as_ref()).await?;
        here.send_modify(|here| belong(here, &document));
        let members =
            Arc::new(ClusterNodes::new(peers, PeerList::default(), None, MovableNode::link));
        members.follow(&document.layout, &[]);
        let levels = LevelNodes { me: None, others: members.others.clone() };
        let cluster = document.layout.cluster;
        levels.learn_mark(&self.level_mark, ClusterLevel::default(), cluster, &*self.clock).await;
        let sizes = node_sizes(&*self.platform, &self.config, &name, &[]).await;
        let engine = self.engine(&document, &members, &sizes.current());
        let others = members.others.clone();
        let level = self.level_keeper(&engine, levels);
        let manager = self.pool_manager(&engine, &members, &[], None);
        let links = LinkSurvey { node: name, peers: others.clone() };
        let admin = Arc::new(EngineAdmin { engine: engine.clone(), drives: None, links });
        self.open_s3(&router, &engine, admin, &level, None, &sizes, &manager);
        self.workers.start(DriveLocator::new(engine.clone(), others));
        let (drives, asking) = (None, Vec::new());
        Ok(Running {
            router,
            listener,
            stop_listener,
            drives,
            members,
            engine,
            level,
            asking,
            progress: None,
            faults: None,
            called: None,
        })
    }

    /// Returns this node's index in `urls` and its URL. If the cluster has several nodes, also
    /// checks the certificates against that URL.
    async fn identify(&self, urls: &[String]) -> Result<(usize, String), FatalError> {
        let me = self.find_me(urls).await?;
        self.check_certs(urls.get(me).filter(|_| urls.len() > 1))?;
        Ok((me, urls.get(me).cloned().unwrap_or_else(|| self.single_url())))
    }

    /// The index of this node in `urls`; 0 when there are none.
    async fn find_me(&self, urls: &[String]) -> Result<usize, FatalError> {
        if urls.is_empty() {
            return Ok(0);
        }
        let mut known = Addresses::default();
        for url in urls {
            let (host, _) = host_and_port(url)?;
            // A name that does not resolve yet is not this machine's.
            let addresses = self.platform.resolve(&host).await;
            known.own.extend(addresses.iter().filter(|ip| self.platform.has_address(**ip)));
            known.of_host.insert(host, addresses);
        }
        find_me(urls, self.config.listen, &known)
    }

    fn peers(
        &self,
        name: &str,
        here: watch::Receiver<LocalNodeInfo>,
        progress: Option<Arc<dyn ProgressWitness>>,
    ) -> Arc<Peers> {
        Arc::new(Peers::new(Links {
            key: self.key.clone(),
            here,
            clock: self.clock.clone(),
            random: self.random.clone(),
            scheme: self.config.scheme(),
            dialer: self.platform.fabric_dialer(name, self.certs.clone()),
            read_chunk_bytes: transfer_sizes(&*self.platform, &self.config).chunk_bytes,
            other_runtimes: self.other_runtimes.clone(),
            progress,
        }))
    }

    /// Checks that the certificates are valid for this node at `url`, and usable with its peers.
    fn check_certs(&self, url: Option<&String>) -> Result<(), FatalError> {
        if let (Some(certs), Some(url)) = (&self.certs, url) {
            certs.client_config()?;
            certs.check_name(&host_and_port(url)?.0)?;
        }
        self.certs.iter().for_each(|certs| tls::log_certificate_warnings(certs));
        Ok(())
    }

    /// The certificates for clients; `None` if they use plain HTTP.
    fn served_certs(&self) -> Option<&Arc<Certs>> {
        self.certs.as_ref().filter(|certs| certs.has_certificate())
    }

    fn client_scheme(&self) -> Scheme {
        if self.served_certs().is_some() { Scheme::Https } else { Scheme::Http }
    }

    fn listen(
        &self,
        listener: Listener,
        router: &Arc<RequestRouter>,
    ) -> (JoinHandle<()>, watch::Sender<bool>) {
        router.reserve_website_domain(self.config.website_domain.as_ref());
        // The start is logged only now, so that a refused start prints only its cause and fix.
        let commit = Some(self.config.commit).filter(|commit| !commit.is_empty());
        tracing::info!(commit, "starting holdfastd {}", env!("CARGO_PKG_VERSION"));
        let stop = watch::Sender::new(false);
        let acceptor = self.served_certs().map(|certs| TlsAcceptor::from(certs.server_config()));
        let serving = listener::serve(
            listener,
            router.clone(),
            acceptor,
            open_files::raise_connection_limit(),
            transfer_sizes(&*self.platform, &self.config),
            stop.subscribe(),
            self.other_runtimes.clone(),
        );
        (tokio::spawn(serving), stop)
    }

    fn host(
        &self,
        here: watch::Receiver<LocalNodeInfo>,
        startup: &Arc<LocalStartup>,
        sizes: &Sizes,
    ) -> Arc<Host> {
        let (key, limits, startup) = (self.key.clone(), sizes.peers(), startup.clone());
        let (clock, random) = (self.clock.clone(), self.random.clone());
        Host::new(HostConfig { key, here, startup, clock, random, limits })
    }

    fn opening<'a>(
        &'a self,
        me: NodeIndex,
        peers: &'a [Arc<RemoteNode>],
        sizes: &'a Arc<NodeSizes>,
    ) -> opening::DriveOpener<'a> {
        let arbiters = self.config.arbiters;
        opening::DriveOpener { me, arbiters, platform: &self.platform, peers, sizes }
    }

    fn engine(
        &self,
        document: &LayoutDocument,
        members: &Arc<ClusterNodes>,
        sizes: &Sizes,
    ) -> Arc<Engine> {
        let local = members.me();
        let members = members.clone();
        let connect = move |index: NodeIndex, spec: &NodeSpec| members.connect(index, spec);
        let nodes = (0..).zip(&document.layout.nodes);
        Engine::new(EngineConfig {
            runner: self.workers.clone(),
            layout: document.layout.clone(),
            nodes: nodes.map(|(index, spec)| connect(NodeIndex(index), spec)).collect(),
            connect: Arc::new(connect),
            local,
            clock: self.clock.clone(),
            random: self.random.clone(),
            knobs: sizes.knobs(document.layout.nodes.len()),
            level: ClusterLevel::FLOOR,
        })
    }

    /// Shuts down in an order that lets work in progress finish: readiness, connections, audit log,
    /// workers, drives.
    async fn end(&self, running: Running) {
        tracing::info!("draining");
        running.router.set_ready(false);
        self.ending.cancel();
        running.stop_listener.send_replace(true);
        if let Some(faults) = &running.faults {
            faults.note_shutdown().await;
        }
        self.console.close().await;
        if let Err(error) = running.listener.await {
            tracing::warn!("the listener failed while stopping: {error}");
        }
        self.audit.finish().await;
        self.workers.stop();
        if let Some(agent) = self.cache_agent.get() {
            agent.leave().await;
        }
        if let Some(progress) = &running.progress {
            progress.publish(&running.members.others.now()).await;
        }
        if let Some(drives) = running.drives
            && !drives.shutdown(CLOSE_TIMEOUT).await
        {
            tracing::warn!("some drives did not close in time; all acknowledged writes are safe");
        }
        tracing::info!("stopped");
    }

    fn tell(&self, state: &str) {
        if let Err(error) = notify(self.notify_socket.as_deref(), state) {
            tracing::warn!("cannot notify systemd of {state}: {error}");
        }
    }
}

/// Returns a function that checks whether the nodes that writes need are connected.
fn takes_writes(members: Arc<ClusterNodes>, engine: Arc<Engine>) -> impl Fn() -> bool {
    move || members.missing(&engine).is_none()
}

/// The nodes with which this node exchanges drive incarnations before its drives open. These are
/// the layout's other nodes, plus the reachable nodes that the volumes setting names. The latter
/// are included because the layout's nodes may have new addresses.
fn asked_before_opening(
    mut named: Vec<Arc<RemoteNode>>,
    others: &PeerList,
) -> Vec<Arc<RemoteNode>> {
    let mut asked = others.now();
    named.retain(|peer| peer.is_up() && !asked.iter().any(|known| Arc::ptr_eq(known, peer)));
    asked.append(&mut named);
    asked
}

fn belong(here: &mut LocalNodeInfo, document: &LayoutDocument) {
    here.cluster = Some(document.layout.cluster);
    here.layout_generation = document.layout.generation;
    here.separations.raise(document.layout.separations());
}

/// The nodes that a starting node queries for the layout: all nodes in the volumes setting. If that
/// setting names no hosts, the node queries only itself.
fn startup_nodes(
    urls: &[String],
    me: usize,
    startup: &Arc<LocalStartup>,
    peers: &Peers,
) -> Vec<StartupNode> {
    if urls.is_empty() {
        return vec![StartupNode::Me(startup.clone())];
    }
    if urls.len() > 1 {
        tracing::info!("waiting for the other nodes to report the cluster's layout");
    }
    let node = |(n, url): (usize, &String)| match n == me {
        true => StartupNode::Me(startup.clone()),
        false => StartupNode::Peer(peers.reach(url)),
    };
    urls.iter().enumerate().map(node).collect()
}

/// The admin API's view of the engine, on a node that has drives.
fn engine_admin(
    engine: &Arc<Engine>,
    reconciler: &Reconciler,
    links: LinkSurvey,
) -> Arc<EngineAdmin> {
    let control = Arc::new(NodeAdmin::new(reconciler));
    Arc::new(EngineAdmin { engine: engine.clone(), drives: Some(control), links })
}
