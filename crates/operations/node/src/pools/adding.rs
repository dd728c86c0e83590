//! Adds a pool in steps that any node can repeat.
//!
//! | Step | After a crash |
//! |---|---|
//! | 1. Every new directory stores the proposed layout | Nothing is formatted; rerun the command |
//! | 2. The stored layout gets the pool as joining | [`super::upkeep`] continues from here |
//! | 3. The pool's drives are formatted and opened | Repeated for the drives that are not open |
//! | 4. The pool becomes active | [`super::upkeep`] continues from here |
//! | 5. A new map gives the pool a weight by its size | |

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::{DriveRequest, MemberRequest};
use holdfast_engine_api::StoreError;
use holdfast_placement::{
    DriveSlot, Layout, NamedVolumes, ParitySettings, PoolChange, PoolSpace, PoolSpec, PoolState,
    Scheme, parse_volumes,
};
use holdfast_services::control::CommandOptions;
use holdfast_types::{NodeIndex, Parity, amount::show_bytes, view::PoolPlanView};

use super::{PoolManager, invalid, refused, shorten, view::plan_view};
use crate::{
    cluster::layout_discovery::{NodeInventory, StartupNode},
    drives::{directory_contents::DirectoryContents, layout_document::LayoutDocument},
};

/// The time limit for a new drive to show that it is open.
const SERVING_TIMEOUT: Duration = Duration::from_secs(2);

const REUSE_HINT: &str = "; the drives of a retired pool need `adminctl cluster wipe` before reuse";

/// Where a new pool's parity comes from.
pub(super) enum ParitySource {
    /// The command.
    Command(u8),
    /// The settings of the pool's nodes, which must agree with each other and with the settings in
    /// this list.
    Settings(Vec<ParitySettings>),
}

impl PoolManager {
    /// Checks a new pool, and takes steps 1 and 2 unless it is a dry run.
    pub(super) async fn add(
        &self,
        layout: &Layout,
        spec: &PoolSpec,
        parity: ParitySource,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        self.check_form(spec)?;
        let joining = layout.with_pool(spec, self.random.as_ref()).map_err(invalid)?;
        let pool = layout.pools.len();
        let nodes = self.waiting_nodes(&joining, pool).await?;
        let joining = match parity {
            ParitySource::Command(parity) => {
                joining.with_parity(pool, Parity(Some(parity)), &format!("parity {parity}"))
            }
            ParitySource::Settings(others) => {
                joining.with_agreed_parity(pool, nodes.values().map(|it| &it.parity).chain(&others))
            }
        };
        let joining = joining.map_err(invalid)?;
        let size_of = |it: &DriveSlot| nodes.get(&it.node)?.usable_bytes.get(&it.path).copied();
        let usable_bytes = joining.pools[pool].usable_bytes(size_of);
        let usable_bytes = usable_bytes
            .ok_or_else(|| cannot_add("not all of its drives report their size".to_owned()))?;
        let mut spaces = self.spaces(layout).await;
        spaces.push(PoolSpace { usable_bytes, ..PoolSpace::default() });
        let joined = joining.with_joined(pool);
        let plan = PoolChange::Add(pool).plan(&joined, &spaces).map_err(refused)?;
        plan.check(&joined, &spaces, options.force).map_err(refused)?;
        let summary = format!(
            "pool {pool}: {}, {} usable; it {}; about {} will move to it",
            joined.pools[pool].describe_sets(),
            show_bytes(usable_bytes),
            joined.pools[pool].tolerance(),
            show_bytes(plan.map.planned_bytes)
        );
        if !options.dry_run {
            self.format(&joining, pool, false).await.map_err(cannot_add)?;
            self.store(layout, &joining).await?;
            tracing::info!("adding {summary}");
        }
        Ok(plan_view(&joined, &spaces, &plan, summary))
    }

    /// Takes the next of steps 3 to 5.
    pub(super) async fn continue_adding(
        &self,
        layout: &Layout,
        pool: usize,
    ) -> Result<(), StoreError> {
        if layout.pools[pool].state == PoolState::Active {
            // The plan was checked before step 1. It is made again here, because the new pool's
            // space can now be measured like that of the other pools.
            let change = match layout.disk_partner(pool) {
                Some(_) => PoolChange::TakeOver(pool),
                None => PoolChange::Add(pool),
            };
            let plan = change.plan(layout, &self.spaces(layout).await);
            let next = layout.with_goal(plan.map_err(refused)?.map).map_err(invalid)?;
            self.store(layout, &next).await?;
            tracing::info!(pool, map = %next.goal(), "the new pool is filling");
            return Ok(());
        }
        // Every node's readiness depends on the active pools, so the drives must be open before the
        // pool becomes active.
        if self.closed_drives(layout, pool).await.is_some() {
            return self.format(layout, pool, true).await.map_err(cannot_add);
        }
        self.store(layout, &layout.with_joined(pool)).await
    }

    /// Adds a pool that was appended to the volumes, once more than half of the nodes list it. The
    /// first of those nodes adds the pool, and all other nodes make only a dry run.
    pub(super) async fn add_appended(&self, spec: &PoolSpec) -> Result<(), StoreError> {
        let layout = self.engine.read_layout().await?;
        let lists_it = |inventory: &NodeInventory| {
            let volumes = parse_volumes(&inventory.arguments).ok()?;
            let named = NamedVolumes::compare(&volumes, &layout);
            named.new_pools.into_iter().find(|theirs| theirs.endpoints == spec.endpoints)
        };
        let members = by_node(layout.active_sets().flat_map(|set| &set.drives));
        let inventories = self.inventories(&layout, &members).await;
        let listing = members.keys().zip(&inventories);
        let listing = listing.filter(|(_, reply)| reply.as_ref().ok().and_then(lists_it).is_some());
        let listing: Vec<NodeIndex> = listing.map(|(node, _)| *node).collect();
        if 2 * listing.len() <= members.len() {
            return Err(refused(format!(
                "{} is in the volumes of {} of {} nodes; restart more than half of them with it, \
                 or run `adminctl pool add`",
                spec.arguments().join(" "),
                listing.len(),
                members.len()
            )));
        }
        let dry_run = listing.first().copied() != self.nodes.me();
        // A parity setting on the existing nodes counts too, so that it is never silently
        // overruled.
        let old = inventories.into_iter().flatten().filter(|it| lists_it(it).is_some());
        let settings = old.map(|it| it.parity).filter(|it| !it.assignments.is_empty()).collect();
        self.add(
            &layout,
            spec,
            ParitySource::Settings(settings),
            CommandOptions { dry_run, force: false },
        )
        .await
        .map(drop)
    }

    /// The drives of a joining pool that are not open; `None` when all are.
    pub(super) async fn closed_drives(&self, layout: &Layout, pool: usize) -> Option<String> {
        let ask = |(node, slots): (NodeIndex, Vec<DriveSlot>)| async move {
            let spec = &layout.nodes[node.get()];
            let request = DriveRequest::Member(MemberRequest::Membership);
            let batch = slots.iter().map(|slot| (slot.drive, request.clone())).collect();
            let replies = self.nodes.connect(node, spec).call(SERVING_TIMEOUT, batch).await;
            let closed = slots.iter().zip(replies).filter(|(_, reply)| reply.is_err());
            closed.map(|(slot, _)| format!("{}{}", spec.url, slot.path)).collect::<Vec<_>>()
        };
        let closed = join_all(by_node(layout.pools[pool].slots()).into_iter().map(ask)).await;
        shorten(closed.concat(), ", ")
    }

    /// Refuses an argument that does not fit the way in which the cluster's nodes are named.
    pub(super) fn check_form(&self, spec: &PoolSpec) -> Result<(), StoreError> {
        let has_hosts = |spec: &PoolSpec| spec.endpoints.iter().all(|drive| drive.node.is_some());
        let is_alone = !self.volumes.iter().all(has_hosts);
        let url = spec.endpoints.first().and_then(|drive| drive.node.as_deref());
        match url {
            Some(_) if is_alone => Err(refused(
                "this node's volumes have no host, so other nodes cannot reach it; restart it with \
                 a cluster secret and its directories written as http://HOST:PORT/PATH",
            )),
            Some(url) if Scheme::of_url(url) != Some(self.scheme) => Err(refused(format!(
                "the cluster uses {}://, but {url} does not",
                self.scheme.name()
            ))),
            None if !is_alone => Err(refused("write the pool's drives as http://HOST:PORT/PATH")),
            None if spec.endpoints.iter().any(|drive| !drive.path.starts_with('/')) => {
                Err(refused("write the pool's directories as absolute paths"))
            }
            _ => Ok(()),
        }
    }

    /// The nodes of a proposed pool, if all of them are waiting with empty drives.
    async fn waiting_nodes(
        &self,
        joining: &Layout,
        pool: usize,
    ) -> Result<BTreeMap<NodeIndex, NodeInventory>, StoreError> {
        let nodes = by_node(joining.pools[pool].slots());
        let mut problems = Vec::new();
        let mut waiting = BTreeMap::new();
        for ((node, slots), reply) in nodes.iter().zip(self.inventories(joining, &nodes).await) {
            let url = &joining.nodes[node.get()].url;
            match reply {
                Ok(inventory) => {
                    problems.extend(formatting_obstacle(url, slots, &inventory));
                    waiting.insert(*node, inventory);
                }
                Err(why) => problems.push(format!(
                    "{url} is unreachable ({why}); start it with the cluster's secret, the \
                     cluster's volumes and the new argument"
                )),
            }
        }
        shorten(problems, ". ").map_or(Ok(waiting), |problems| Err(cannot_add(problems)))
    }

    pub(super) async fn inventories(
        &self,
        layout: &Layout,
        nodes: &BTreeMap<NodeIndex, Vec<DriveSlot>>,
    ) -> Vec<Result<NodeInventory, String>> {
        let nodes: Vec<_> = nodes.keys().map(|node| self.reach(layout, *node)).collect();
        join_all(nodes.iter().map(StartupNode::inventory)).await
    }

    /// Runs step 1 on all nodes of a pool. If `is_stored` says that step 2 is done, it also runs
    /// step 3.
    pub(super) async fn format(
        &self,
        layout: &Layout,
        pool: usize,
        is_stored: bool,
    ) -> Result<(), String> {
        let document = &LayoutDocument::of(layout.clone());
        let format = |index: NodeIndex| async move {
            let node = self.reach(layout, index);
            let mut done = node.propose(document).await;
            if is_stored && done.is_ok() {
                done = node.commit(document).await;
            }
            done.err().map(|why| format!("{}: {why}", layout.nodes[index.get()].url))
        };
        let failures = join_all(by_node(layout.pools[pool].slots()).into_keys().map(format)).await;
        shorten(failures.into_iter().flatten().collect(), ". ").map_or(Ok(()), Err)
    }
}

pub(super) fn by_node<'a>(
    slots: impl Iterator<Item = &'a DriveSlot>,
) -> BTreeMap<NodeIndex, Vec<DriveSlot>> {
    let mut nodes = BTreeMap::<NodeIndex, Vec<DriveSlot>>::new();
    for slot in slots {
        nodes.entry(slot.node).or_default().push(slot.clone());
    }
    nodes
}

/// The first reason why the node at `url` cannot format these slots.
fn formatting_obstacle(url: &str, slots: &[DriveSlot], node: &NodeInventory) -> Option<String> {
    if node.url != url && !node.arguments.iter().all(|argument| argument.starts_with('/')) {
        return Some(format!("{url} calls itself {}; use the same name everywhere", node.url));
    }
    slots.iter().find_map(|DriveSlot { path, .. }| {
        match node.directories.iter().find(|directory| directory.path == *path) {
            Some(directory) => {
                let is_formatted = matches!(directory.found, DirectoryContents::Formatted { .. });
                let hint = if is_formatted { REUSE_HINT } else { "" };
                Some(format!("{url}{}{hint}", directory.formatting_obstacle()?))
            }
            None => Some(format!(
                "{url}{path} is not in that node's volumes; correct the argument, or restart the \
                 node with it"
            )),
        }
    })
}

fn cannot_add(why: String) -> StoreError {
    refused(format!("cannot add the pool: {why}"))
}
