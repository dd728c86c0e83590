//! `adminctl pool`: plans, lists, adds, widens, rebalances and decommissions pools.

mod lost_versions;
pub(crate) mod shapes;
mod tables;

use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_types::{
    amount::parse_bytes,
    view::{PoolPhase, PoolPlanView},
};

use crate::{
    client::{ApiRoute, AsJson, Client, ClientError, routes},
    confirm::confirm,
    losses::{LossList, LossOptions, LossPrompt},
    tables::print,
};

type PlanRoute = ApiRoute<AsJson<PoolPlanView>>;

/// `pool add` and `pool widen` wait at most this long for the new drives to be formatted. The
/// cluster continues afterwards even if adminctl has exited.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How often adminctl checks whether a new pool has joined.
const JOIN_POLL: Duration = Duration::from_millis(500);

#[derive(Subcommand)]
pub(crate) enum PoolSubcommand {
    /// Show the usable space and failure tolerance of each parity, for a number of nodes and
    /// drives.
    ///
    /// Works without a cluster. Also shows the next good steps: the smallest widenings that add
    /// space and need no --force.
    Plan(shapes::ShapeArgs),
    /// List the pools with their state, size, usage and share of the objects.
    List,
    /// Show the progress of the move between pools, and anything that delays it.
    Status,
    /// Add a pool, and move its share of the objects to it.
    ///
    /// First start the new nodes with the cluster's volumes followed by the new argument. They
    /// wait, and format nothing until this command runs. The other nodes need no restart. The
    /// command returns when the pool has joined, and the objects move in the background.
    Add {
        /// The pool's drives: a range in quotes, such as 'http://new{1...4}:9000/mnt/d{1...4}', or
        /// one argument for each drive.
        #[arg(required = true)]
        volumes: Vec<String>,
        /// Parity drives per erasure set, from 1 to half of a set [default: the new nodes'
        /// HOLDFAST_PARITY, or else half of a set, at most 4]
        #[arg(long, value_name = "N")]
        parity: Option<u8>,
        #[command(flatten)]
        options: PlanOptions,
    },
    /// Add disks or nodes to a pool, or change its parity, while clients work.
    ///
    /// The objects move to a new pool on the same disks, which replaces the old one. First mount
    /// the new disks, or start the new nodes with the new volumes. The other nodes need no
    /// restart. `pool status` shows the progress, and `pool cancel` undoes the command.
    Widen {
        /// The pool's old and new drives: a range in quotes, such as '/mnt/disk{1...5}', or one
        /// argument for each drive. To change only the parity, give the pool's number.
        #[arg(required = true)]
        volumes: Vec<String>,
        /// Parity drives per erasure set, from 1 to half of a set [default: as many as now if
        /// that number was chosen, or else half of a set, at most 4]
        #[arg(long, value_name = "N")]
        parity: Option<u8>,
        #[command(flatten)]
        options: PlanOptions,
    },
    /// Move all objects off a pool, verify that it is empty, and retire it.
    Decommission {
        /// The pool's number from `pool list`, or its volume argument.
        pool: String,
        #[command(flatten)]
        options: PlanOptions,
    },
    /// Weight the pools by their usable size, and move objects to match.
    Rebalance {
        /// Set a pool's weight instead. Repeat it for every pool. Automatic rebalancing stops.
        #[arg(long = "weight", value_name = "POOL=WEIGHT")]
        weights: Vec<String>,
        #[command(flatten)]
        options: PlanOptions,
    },
    /// Undo the command in progress. Objects that have moved are moved back.
    Cancel {
        /// Undo only the decommission, widening or addition of this pool: its number or argument.
        pool: Option<String>,
        #[command(flatten)]
        options: PlanOptions,
    },
    /// Declare a dead pool, or one dead erasure set, lost for good with all objects in it.
    ///
    /// The command first lists what is lost, and refuses a set that can still be read.
    /// Afterwards the cluster works without those drives, and never reads them again.
    Abandon {
        /// The pool's number from `pool list`, or its volume argument.
        pool: String,
        /// Give up only this erasure set of the pool, by its number from `set list`.
        #[arg(long)]
        set: Option<u16>,
        #[command(flatten)]
        options: LossOptions,
    },
    /// Pause moves between pools, also across restarts.
    Pause,
    /// Resume paused moves.
    Resume,
    /// Limit the throughput of moves in the whole cluster, also across restarts.
    Rate {
        /// Object bytes per second, such as 50000000, 50M or 48MiB. Use 0 for no limit.
        #[arg(value_parser = parse_bytes)]
        bytes: u64,
    },
    /// Give up the unreadable object versions that block the move in progress.
    ///
    /// Shards on drives that are offline now count as lost, so first bring back every drive that
    /// you can. The command fails if it would give up nothing.
    AcceptLoss {
        #[command(flatten)]
        options: LossOptions,
    },
    /// List the object versions that `accept-loss` has given up.
    LostVersions,
    /// Retire an emptied pool although its final scan found keys, which are lost.
    Discard {
        /// The pool's number.
        pool: String,
        #[command(flatten)]
        options: LossOptions,
    },
}

/// The options of the commands that show a plan first.
#[derive(Args)]
pub(crate) struct PlanOptions {
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Allow a pool to end up more than 90% full, a new pool to survive fewer failures, or a
    /// widening to add neither space nor parity.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(
    client: &Client,
    command: &PoolSubcommand,
    json: bool,
) -> Result<String, ClientError> {
    let plan = async |route: &PlanRoute, query: &[(&str, &str)], options: &PlanOptions| {
        plan_and_start(client, route, query, options, json).await
    };
    match command {
        PoolSubcommand::Plan(_) => unreachable!("it was carried out without a node"),
        PoolSubcommand::List => list(client, json).await,
        PoolSubcommand::Status => {
            let view = client.call(routes::POOLS, &[]).await?;
            print(json, &view, || tables::status(&view))
        }
        PoolSubcommand::Add { volumes, parity, options }
        | PoolSubcommand::Widen { volumes, parity, options } => {
            let is_widening = matches!(command, PoolSubcommand::Widen { .. });
            let route = if is_widening { routes::POOL_WIDEN } else { routes::POOL_ADD };
            let volumes = volumes.join("\n");
            let parity = parity.map(|parity| parity.to_string());
            let mut query = vec![("volumes", volumes.as_str())];
            query.extend(parity.as_deref().map(|parity| ("parity", parity)));
            plan(route, &query, options).await
        }
        PoolSubcommand::Decommission { pool, options } => {
            plan(routes::POOL_DECOMMISSION, &[("pool", pool)], options).await
        }
        PoolSubcommand::Rebalance { weights, options } => {
            plan(routes::POOL_REBALANCE, &[("weights", &weights.join(","))], options).await
        }
        PoolSubcommand::Cancel { pool, options } => {
            let query = pool.as_deref().map(|pool| ("pool", pool));
            plan(routes::POOL_CANCEL, query.as_slice(), options).await
        }
        PoolSubcommand::Abandon { pool, set, options } => {
            abandon(client, pool, *set, *options, json).await
        }
        PoolSubcommand::Pause => client.call(routes::POOL_PAUSE, &[]).await,
        PoolSubcommand::Resume => client.call(routes::POOL_RESUME, &[]).await,
        PoolSubcommand::Rate { bytes } => {
            client.call(routes::POOL_RATE, &[("bytes", &bytes.to_string())]).await
        }
        PoolSubcommand::AcceptLoss { options } => accept_loss(client, *options, json).await,
        PoolSubcommand::LostVersions => lost_versions::list(client, json).await,
        PoolSubcommand::Discard { pool, options } => {
            let mut losses = LossList::new(*options, json);
            add_sets(&mut losses, client, Some(pool), "stored").await?;
            let effect = "The keys that are left in the pool will be lost for good.";
            let query = [("pool", pool.as_str())];
            let send = client.call(routes::POOL_DISCARD, &query);
            losses.carry_out(effect, LossPrompt::Always, send).await
        }
    }
}

async fn accept_loss(
    client: &Client,
    options: LossOptions,
    json: bool,
) -> Result<String, ClientError> {
    let mut losses = LossList::new(options, json);
    // A failure of this request is ignored. The list then has only the keys that `add_sets` finds.
    if let Ok(view) = client.call(routes::POOLS, &[]).await {
        let blockers = view.progress.blockers.into_iter();
        let unreadable = blockers.filter(|it| !it.key.is_empty() && !it.lacks_space);
        losses.suspect(unreadable.map(|it| (it.bucket, it.key)));
    }
    add_sets(&mut losses, client, None, "moving").await?;
    losses.add_suspects()?;
    let effect = "Object versions that cannot be read now will be lost for good, even if an \
                  offline drive has their missing shards.";
    let send = client.call(routes::POOL_ACCEPT_LOSS, &[]);
    losses.carry_out(effect, LossPrompt::Always, send).await
}

async fn abandon(
    client: &Client,
    pool: &str,
    set: Option<u16>,
    options: LossOptions,
    json: bool,
) -> Result<String, ClientError> {
    let send = async |dry_run: &'static str| -> Result<PoolPlanView, ClientError> {
        let set = set.map(|set| set.to_string());
        let mut query = vec![("pool", pool), ("dry-run", dry_run)];
        query.extend(set.as_deref().map(|set| ("set", set)));
        client.call(routes::POOL_ABANDON, &query).await
    };
    let plan = send("true").await?;
    let mut losses = LossList::new(options, json);
    match set {
        _ if plan.losses.is_empty() => {}
        Some(set) => losses.add_set(client, set.into(), "owned", "").await?,
        None => add_sets(&mut losses, client, Some(pool), "owned").await?,
    }
    if options.dry_run || !plan.has_effect {
        return losses.end_dry_run(print(json, &plan, || tables::plan(&plan))?);
    }
    let done = || "abandoned; wipe those drives before reuse".to_owned();
    let start = async { print(json, &send("false").await?, done) };
    losses.carry_out(&tables::plan(&plan), LossPrompt::Always, start).await
}

/// Adds to `losses` what would be lost in the erasure sets of `pool`, or of all pools if `pool` is
/// `None`.
async fn add_sets(
    losses: &mut LossList,
    client: &Client,
    pool: Option<&str>,
    scope: &str,
) -> Result<(), ClientError> {
    match find_sets(client, pool).await {
        Ok(sets) => {
            for set in sets {
                losses.add_set(client, set, scope, "").await?;
            }
            Ok(())
        }
        Err(error) => losses.add_failure(&format!("cannot find the erasure sets: {error}")),
    }
}

async fn find_sets(client: &Client, pool: Option<&str>) -> Result<Vec<u32>, ClientError> {
    let mut sets = client.call(routes::CLUSTER, &[]).await?.sets;
    if let Some(name) = pool {
        let pools = client.call(routes::POOLS, &[]).await?.pools;
        let found =
            pools.iter().rfind(|it| it.argument == name || name.parse() == Ok(it.pool.index));
        let unknown = || ClientError::Unknown(format!("`pool list` does not show {name}"));
        let index = found.ok_or_else(unknown)?.pool.index;
        sets.retain(|set| set.pool == index);
    }
    Ok(sets.iter().map(|set| set.set).collect())
}

async fn list(client: &Client, json: bool) -> Result<String, ClientError> {
    let pools = client.call(routes::POOLS, &[]).await?.pools;
    print(json, &pools, || tables::pools(&pools))
}

/// Shows the plan of a command, and starts the command once it is confirmed.
async fn plan_and_start(
    client: &Client,
    route: &PlanRoute,
    query: &[(&str, &str)],
    options: &PlanOptions,
    json: bool,
) -> Result<String, ClientError> {
    let send = async |dry_run: &'static str| -> Result<PoolPlanView, ClientError> {
        let mut query = query.to_vec();
        query.extend([
            ("dry-run", dry_run),
            ("force", if options.force { "true" } else { "false" }),
        ]);
        client.call(route, &query).await
    };
    let plan = send("true").await?;
    if options.dry_run || !plan.has_effect {
        return print(json, &plan, || tables::plan(&plan));
    }
    confirm(&tables::plan(&plan), options.yes)?;
    let plan = send("false").await?;
    let has_joined =
        tokio::time::timeout(JOIN_TIMEOUT, wait_for_joining_pool(client)).await.is_ok();
    let outcome = match has_joined {
        true => "started; `adminctl pool status` shows the progress",
        false => "the pool has not joined yet; `adminctl pool status` shows why",
    };
    let text =
        print(json, &plan, || format!("{outcome}\n{}", plan.next_step).trim_end().to_owned())?;
    if has_joined { Ok(text) } else { Err(ClientError::PartlyDone(text)) }
}

/// Waits until no pool is joining, so that the cluster accepts the next pool command. Returns at
/// once if this user may not read the pools.
async fn wait_for_joining_pool(client: &Client) {
    loop {
        match client.call(routes::POOLS, &[]).await {
            Ok(view) if view.pools.iter().all(|it| it.state != PoolPhase::Joining) => return,
            Err(ClientError::Refused { code, .. }) if code == "AccessDenied" => return,
            _ => tokio::time::sleep(JOIN_POLL).await,
        }
    }
}
