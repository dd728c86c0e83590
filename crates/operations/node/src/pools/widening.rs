//! `pool widen`: plans a pool on the disks of an existing one, and possibly on additional disks.
//!
//! The new pool is then added in the steps of [`super::adding`], and its first map also starts the
//! decommission of the old pool. Each node deletes the old drives once the old pool is retired.
//!
//! Here, a *volume* is a directory that the volumes setting lists.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use holdfast_engine::LargeKeys;
use holdfast_engine_api::StoreError;
use holdfast_placement::{
    DriveSlot, Endpoint, Layout, ParitySettings, PlanError, PoolChange, PoolShape, PoolSpace,
    PoolSpec, PoolState, WideningOutcome, kept_parity, parse_volumes,
};
use holdfast_services::control::CommandOptions;
use holdfast_types::{
    DriveId, NodeIndex,
    amount::show_bytes,
    drive_path::volume_of,
    node_url::host_of,
    view::{ClusterView, DriveSpace, PoolPlanView},
};

use super::{
    PoolManager, adding::by_node, check_changeable, invalid, refused, shorten, view::plan_view,
};
use crate::cluster::{
    widening_check::{VolumeSpace, WideningQuery, WideningReply},
    widening_space::check_disk,
};

/// The time limit for a node to check its volumes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A volume, by its node and path. The node is `None` if the layout does not have it yet.
type VolumeKey = (Option<NodeIndex>, String);

/// The volumes in which a pool's drives are now, with the space of each drive.
type PoolVolumes = BTreeMap<VolumeKey, DriveSpace>;

/// One run of `pool widen`, or of the `pool cancel` that undoes it.
pub(super) struct WidenCommand<'a> {
    pub manager: &'a PoolManager,
}

impl WidenCommand<'_> {
    /// Checks a widening, and starts it unless this is a dry run. `arguments` are the pool's new
    /// volumes, or its number if only the parity changes.
    pub(super) async fn run(
        &self,
        arguments: &[String],
        parity: Option<u8>,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let layout = self.manager.engine.read_layout().await?;
        let cluster = self.manager.engine.overview.cluster().await;
        let (old, spec) = self.find_widened(&layout, &cluster, arguments)?;
        let named = keys_of(&layout, &spec);
        let has_parity =
            |pool: usize| parity.is_none_or(|it| it == layout.pools[pool].quorum().parity());
        if let Some((old, new)) = layout.widening() {
            let homes = layout.pools[new].slots().map(key_of);
            if homes.collect::<BTreeSet<_>>() != named || !has_parity(new) {
                return Err(refused(PlanError::Widening(old)));
            }
            if !layout.goal_map().retiring.contains(&new) {
                return Ok(without_effect(format!("pool {old} is already being widened")));
            }
            check_changeable(&layout)?;
            return self.manager.reweigh(&layout, &PoolChange::TakeOver(new), options).await;
        }
        check_changeable(&layout)?;
        if layout.goal_map().retiring.contains(&old) {
            return Err(refused(PlanError::Retiring(old)));
        }
        let volumes = volumes_of(&layout, &cluster, old);
        if let Some((node, path)) = volumes.keys().find(|key| !named.contains(*key)) {
            let url = node.map_or("", |node| &layout.nodes[node.get()].url);
            return Err(cannot_widen(format!(
                "the volumes leave out {url}{path}; name all drives of pool {old}, and the new ones"
            )));
        }
        if volumes.len() == spec.endpoints.len() && has_parity(old) {
            return Ok(without_effect(format!(
                "pool {old} already has these drives and this parity"
            )));
        }
        let settings = self.parity_settings(&layout, old).await;
        let is_parity_named = parity.is_some();
        let parity = parity.or_else(|| kept_parity(&layout, old, &spec, &settings));
        let joining = layout.with_widening(old, &spec, parity, self.manager.random.as_ref());
        let joining = joining.map_err(invalid)?;
        self.start_widening(&layout, &joining, &volumes, is_parity_named, options).await
    }

    /// Moves the objects back to the old pool.
    pub(super) async fn cancel(
        &self,
        layout: &Layout,
        (old, new): (usize, usize),
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        if layout.goal_map().retiring.contains(&new) {
            return Ok(without_effect(format!("the widening of pool {old} is already cancelled")));
        }
        let view = self.manager.reweigh(layout, &PoolChange::TakeOver(old), options).await?;
        let next_step = format!(
            "Keep all disks and nodes running until `adminctl pool status` shows pool {new} as \
             retired. Then remove any added ones from the volumes."
        );
        Ok(PoolPlanView { next_step, ..view })
    }

    /// The pool that the arguments refer to, and its volumes after the widening.
    fn find_widened(
        &self,
        layout: &Layout,
        cluster: &ClusterView,
        arguments: &[String],
    ) -> Result<(usize, PoolSpec), StoreError> {
        let active =
            |pool: &usize| layout.pools.get(*pool).is_some_and(|it| it.state == PoolState::Active);
        if let Ok(pool) = arguments.join(" ").parse::<usize>() {
            let pool =
                Some(pool).filter(active).ok_or_else(|| refused(PlanError::NoSuchPool(pool)))?;
            let keys: BTreeSet<_> = volumes_of(layout, cluster, pool).into_keys().collect();
            let listed =
                self.manager.volumes.iter().find(|spec| keys_of(layout, spec) == keys).cloned();
            let endpoint = |(node, path): VolumeKey| Endpoint {
                node: node.map(|node| layout.nodes[node.get()].url.clone()),
                path,
            };
            let list =
                || PoolSpec { endpoints: keys.into_iter().map(endpoint).collect(), pattern: None };
            return Ok((pool, listed.unwrap_or_else(list)));
        }
        let specs = parse_volumes(arguments).map_err(invalid)?;
        let [spec] = &specs[..] else { return Err(refused("widen one pool at a time")) };
        self.manager.check_form(spec)?;
        if let Some(inner) = spec.endpoints.iter().find(|it| volume_of(&it.path) != it.path) {
            return Err(cannot_widen(format!("name the directory that contains {inner} instead")));
        }
        let named = keys_of(layout, spec);
        let is_named =
            |pool: &usize| volumes_of(layout, cluster, *pool).keys().any(|it| named.contains(it));
        let pool = (0..layout.pools.len()).filter(active).find(is_named).ok_or_else(|| {
            let why = "the volumes have no drive of an existing pool; name all drives of the pool \
                       and the new ones, or use `adminctl pool add`";
            cannot_widen(why.to_owned())
        })?;
        Ok((pool, spec.clone()))
    }

    /// The parity settings of a pool's nodes. A node that does not respond is left out here,
    /// because [`Self::check_new_volumes`] refuses the widening then.
    async fn parity_settings(&self, layout: &Layout, pool: usize) -> Vec<ParitySettings> {
        let nodes = by_node(layout.remaining_sets(pool).flat_map(|set| &set.drives));
        let inventories = self.manager.inventories(layout, &nodes).await;
        inventories.into_iter().flatten().map(|inventory| inventory.parity).collect()
    }

    /// Checks the plan, and takes the first two steps of [`super::adding`].
    async fn start_widening(
        &self,
        layout: &Layout,
        joining: &Layout,
        volumes: &PoolVolumes,
        is_parity_named: bool,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let (old, new) = joining.widening().expect("a widening was just added to the layout");
        let found = self.check_new_volumes(joining, new, volumes).await?;
        let usable_bytes = usable_bytes(joining, new, volumes, &found).map_err(cannot_widen)?;
        let mut spaces = self.manager.spaces(layout).await;
        spaces.push(PoolSpace { usable_bytes, ..PoolSpace::default() });
        let joined = joining.with_joined(new);
        let plan = PoolChange::TakeOver(new).plan(&joined, &spaces).map_err(refused)?;
        let outcome = WideningOutcome {
            old: PoolShape::of_pool(&joined, old),
            old_bytes: spaces[old].usable_bytes,
            new: PoolShape::of_pool(&joined, new),
            new_bytes: usable_bytes,
            is_parity_named,
        };
        check_outcome(&outcome, plan.check(&joined, &spaces, options.force), options.force)?;
        let keys = LargeKeys(self.manager.engine.moves.clone());
        let key_check = keys.check_widening(&joined, &spaces, &plan, options.force).await?;
        let pool = &joined.pools[new];
        let mut summary = format!(
            "pool {old} ({}) becomes pool {new} ({}), with {} usable instead of {}; it {}; about \
             {} will move{}",
            layout.pools[old].describe_sets(),
            pool.describe_sets(),
            show_bytes(usable_bytes),
            show_bytes(outcome.old_bytes),
            pool.tolerance(),
            show_bytes(plan.map.planned_bytes),
            remark(&outcome)
        );
        for warning in &key_check.warnings {
            summary = format!("{summary}. Warning: {warning}");
        }
        if !options.dry_run {
            keys.reserve(&key_check).await?;
            self.manager.format(joining, new, false).await.map_err(cannot_widen)?;
            self.manager.store(layout, joining).await?;
            tracing::info!("widening: {summary}");
        }
        let next_step = match pool.slots().count() > volumes.len() {
            true => format!(
                "When it has finished, make sure that the volumes of every node name the pool as \
                 {}, and restart the nodes that you change one at a time.",
                pool.argument
            ),
            false => "It finishes by itself, and the volumes stay the same.".to_owned(),
        };
        Ok(PoolPlanView { next_step, ..plan_view(&joined, &spaces, &plan, summary) })
    }

    /// Asks each node to check its directories of the new pool. Returns the space for each drive.
    async fn check_new_volumes(
        &self,
        joining: &Layout,
        new: usize,
        volumes: &PoolVolumes,
    ) -> Result<BTreeMap<DriveId, VolumeSpace>, StoreError> {
        let check = |(node, slots): (NodeIndex, Vec<DriveSlot>)| async move {
            let url = &joining.nodes[node.get()].url;
            let added = slots.iter().map(key_of).filter(|key| !volumes.contains_key(key));
            let query = WideningQuery {
                new_directories: slots.iter().map(|slot| slot.path.clone()).collect(),
                added_volumes: added.map(|(_, path)| path).collect(),
            };
            let target = self.manager.reach(joining, node);
            let unreachable = |why| {
                format!(
                    "{url} is unreachable ({why}); start it with this release, the cluster's \
                     secret and the new volumes"
                )
            };
            let name = target.inventory().await.map_err(unreachable)?.url;
            if joining.nodes.len() > 1 && joining.node(&name) != Some(node) {
                return Err(format!("{url} calls itself {name}; use the same name everywhere"));
            }
            let reply = target.query::<WideningReply>(&query, CHECK_TIMEOUT).await;
            let spaces = reply.map_err(unreachable)?.map_err(|why| format!("{url}{why}"))?;
            Ok(slots.iter().map(|slot| slot.drive).zip(spaces).collect::<Vec<_>>())
        };
        let replies = join_all(by_node(joining.pools[new].slots()).into_iter().map(check)).await;
        let problems = replies.iter().filter_map(|reply| reply.as_ref().err().cloned());
        match shorten(problems.collect(), ". ") {
            Some(problems) => Err(cannot_widen(problems)),
            None => Ok(replies.into_iter().flatten().flatten().collect()),
        }
    }
}

/// Refuses a widening that failed the check of its plan, or that is a bad step and is not forced.
/// The message has every reason, because `--force` overrides them all at once.
fn check_outcome(
    outcome: &WideningOutcome,
    checked: Result<(), PlanError>,
    force: bool,
) -> Result<(), StoreError> {
    let objection = outcome.objection().filter(|_| !force).map(|objection| {
        format!(
            "{objection}. `adminctl pool plan --nodes {} --drives {}` compares the parities, and \
             --force widens the pool anyway",
            outcome.new.nodes, outcome.new.drives_per_node
        )
    });
    match (checked, objection) {
        (Ok(()), None) => Ok(()),
        (Ok(()) | Err(PlanError::Weaker { .. }), Some(objection)) => Err(cannot_widen(objection)),
        (Err(error @ PlanError::TooFull { .. }), objection) => {
            let also = objection.map(|it| format!(". Also, {it}")).unwrap_or_default();
            Err(cannot_widen(format!("the data does not fit: {error}{also}")))
        }
        (Err(other), _) => Err(refused(other)),
    }
}

/// The end of a plan's summary: what `--force` has accepted, or that the parity is not the default.
fn remark(outcome: &WideningOutcome) -> String {
    let default = outcome.new.default_parity();
    match outcome.objection() {
        Some(objection) => format!(". Warning: {objection}"),
        None if outcome.new.tolerance.parity == default => String::new(),
        None => format!(". A new cluster of this shape would have parity {default}"),
    }
}

/// The object bytes that the new pool can hold once it has the disks to itself. Fails if a disk is
/// too full for the move to begin.
fn usable_bytes(
    joining: &Layout,
    new: usize,
    volumes: &PoolVolumes,
    found: &BTreeMap<DriveId, VolumeSpace>,
) -> Result<u64, String> {
    let pool = &joining.pools[new];
    let mut file_systems = BTreeMap::<_, Vec<(&DriveSlot, VolumeSpace)>>::new();
    for slot in pool.slots() {
        let space = *found.get(&slot.drive).ok_or("not all drives report their size")?;
        let host = host_of(&joining.nodes[slot.node.get()].url);
        file_systems.entry((host, space.device)).or_default().push((slot, space));
    }
    let mut smallest = u64::MAX;
    for drives in file_systems.values() {
        let (first, space) = drives[0];
        let count = drives.len() as u64;
        let old: Vec<_> =
            drives.iter().filter_map(|(slot, _)| volumes.get(&key_of(slot))).collect();
        let (all, free) = match old.is_empty() {
            true => (space.free_bytes, space.free_bytes),
            false => (
                old.iter().map(|it| it.shard_space_bytes()).sum(),
                old.iter().map(|it| it.free_bytes).sum(),
            ),
        };
        let disk = (joining.nodes[first.node.get()].url.as_str(), first.path.as_str());
        check_disk(disk, (all, free), count * space.empty_drive_bytes).map_err(|why| {
            format!("the data does not fit: {why}; or add capacity with `adminctl pool add`")
        })?;
        smallest = smallest.min(all / count);
    }
    Ok(pool.usable_bytes(|_| Some(smallest)).unwrap_or_default())
}

fn volumes_of(layout: &Layout, cluster: &ClusterView, pool: usize) -> PoolVolumes {
    let sets: Vec<u32> = layout.remaining_sets(pool).map(|set| set.index.0.into()).collect();
    let drives = cluster.drives.iter().filter(|drive| sets.contains(&drive.set));
    drives.map(|it| ((layout.node(&it.node), volume_of(&it.path).to_owned()), it.space())).collect()
}

fn key_of(slot: &DriveSlot) -> VolumeKey {
    (Some(slot.node), volume_of(&slot.path).to_owned())
}

fn keys_of(layout: &Layout, spec: &PoolSpec) -> BTreeSet<VolumeKey> {
    spec.endpoints.iter().map(|drive| (layout.node_of(drive), drive.path.clone())).collect()
}

fn without_effect(summary: String) -> PoolPlanView {
    PoolPlanView { summary, ..PoolPlanView::default() }
}

fn cannot_widen(why: String) -> StoreError {
    refused(format!("cannot widen the pool: {why}"))
}
