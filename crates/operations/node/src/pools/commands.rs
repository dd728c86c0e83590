//! Operators' pool commands. Each is planned on the current layout, and most store a new map.

use holdfast_engine::BackupRequest;
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::{
    Layout, MapReason, PlanError, PoolChange, PoolMap, PoolPlan, PoolSpace, PoolState,
    parse_volumes,
};
use holdfast_services::control::{CommandOptions, MoveControl, PoolCommand, PoolControl};
use holdfast_types::{
    amount::show_bytes,
    moves::{LostVersionPage, PoolProof},
    view::{PoolPlanView, PoolsView},
};

use super::{
    PoolManager,
    abandoning::AbandonCommand,
    adding::ParitySource,
    backup, check_changeable, find_pool, invalid, refused, retiring,
    view::{describe, is_in_progress, plan_view, pools_to_retire},
    widening::WidenCommand,
};

/// A rebalance has to scan all buckets, so a change of a pool's share by less than this does not
/// justify a rebalance.
const SHARE_CHANGE_MIN: f64 = 0.001;

#[dyn_async]
impl PoolControl for PoolManager {
    async fn view(&self) -> PoolsView {
        describe(self).await
    }

    async fn lost_versions(&self, marker: &str) -> Result<LostVersionPage, StoreError> {
        self.engine.moves.lost_versions(marker).await
    }

    async fn command(
        &self,
        command: PoolCommand,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        match command {
            PoolCommand::Add(arguments, parity) => {
                let layout = self.changeable_layout().await?;
                let specs = parse_volumes(&arguments).map_err(invalid)?;
                let [spec] = &specs[..] else { return Err(refused("add one pool at a time")) };
                let parity =
                    parity.map_or(ParitySource::Settings(Vec::new()), ParitySource::Command);
                self.add(&layout, spec, parity, options).await
            }
            PoolCommand::Widen(arguments, parity) => {
                WidenCommand { manager: self }.run(&arguments, parity, options).await
            }
            PoolCommand::Decommission(name) => {
                let layout = self.changeable_layout().await?;
                let change = PoolChange::Decommission(find_pool(&layout, &name)?);
                self.reweigh(&layout, &change, options).await
            }
            PoolCommand::Rebalance(weights) => {
                let layout = self.changeable_layout().await?;
                check_all_named(&layout, &weights)?;
                let change = match weights.is_empty() {
                    true => PoolChange::Rebalance,
                    false => PoolChange::Weights(weights),
                };
                self.reweigh(&layout, &change, options).await
            }
            PoolCommand::Cancel(name) => self.cancel(name.as_deref(), options).await,
            PoolCommand::Abandon(name, set) => {
                AbandonCommand { manager: self }.run(&name, set, options).await
            }
        }
    }

    async fn control(&self, control: MoveControl) -> Result<String, StoreError> {
        let layout = self.engine.read_layout().await?;
        let moves = &self.engine.moves;
        Ok(match control {
            MoveControl::Pause(paused) => {
                moves.set_paused(paused).await?;
                if paused { "moves are paused" } else { "moves are resumed" }.to_owned()
            }
            MoveControl::Rate(bytes) => {
                moves.set_rate(bytes).await?;
                match bytes {
                    0 => "moves have no rate limit".to_owned(),
                    _ => format!("moves are limited to {} per second", show_bytes(bytes)),
                }
            }
            MoveControl::AcceptLoss => {
                if !is_in_progress(&layout, &moves.status().await?) {
                    return Err(refused("no move is in progress"));
                }
                moves.accept_loss().await?
            }
            MoveControl::StartBackup { limit, hold } => {
                moves.start_backup(BackupRequest { limit, hold }).await?
            }
            MoveControl::FinishBackup => moves.finish_backup().await?,
            MoveControl::NoteRestore => backup::note_restore(self).await?,
            MoveControl::ResumeReplication => {
                self.engine.restore().resume_replication().await?;
                "replication is resumed".to_owned()
            }
            MoveControl::Discard(name) => self.discard(&layout, find_pool(&layout, &name)?).await?,
        })
    }
}

impl PoolManager {
    /// The stored layout, if it can take a new map.
    async fn changeable_layout(&self) -> Result<Layout, StoreError> {
        let layout = self.engine.read_layout().await?;
        check_changeable(&layout)?;
        Ok(layout)
    }

    /// Undoes `pool add`, `pool widen` or `pool decommission` for the named pool. Without a name,
    /// undoes the last command.
    async fn cancel(
        &self,
        name: Option<&str>,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let layout = self.engine.read_layout().await?;
        let named = name.map(|name| find_pool(&layout, name)).transpose()?;
        let names = |pool: usize| {
            named == Some(pool) || named.is_some_and(|it| layout.disk_partner(it) == Some(pool))
        };
        if let Some(pool) = layout.adding().filter(|pool| named.is_none() || names(*pool)) {
            return self.cancel_adding(&layout, pool, options).await;
        }
        check_changeable(&layout)?;
        let is_last = named.is_none() && layout.goal_map().reason == MapReason::Widen;
        if let Some((old, new)) = layout.widening().filter(|(old, _)| is_last || names(*old)) {
            return WidenCommand { manager: self }.cancel(&layout, (old, new), options).await;
        }
        let in_progress = is_in_progress(&layout, &self.engine.moves.status().await?);
        let addition = layout.maps.last().filter(|map| map.reason == MapReason::Add);
        let added = addition.map(|map| map.weights.len() - 1);
        let change = match named {
            Some(pool) if pools_to_retire(&layout).contains(&pool) => PoolChange::Keep(pool),
            Some(pool) if added != Some(pool) || !in_progress => {
                return Err(refused(format!(
                    "pool {pool} is not being decommissioned or added; `adminctl pool cancel` \
                     without a pool undoes the last command"
                )));
            }
            _ if in_progress => PoolChange::Cancel,
            _ => return Err(refused(PlanError::NothingToCancel)),
        };
        self.reweigh(&layout, &change, options).await
    }

    /// Plans and checks a change of weights, and stores it as the newest map.
    pub(super) async fn reweigh(
        &self,
        layout: &Layout,
        change: &PoolChange,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let spaces = self.spaces(layout).await;
        let plan = change.plan(layout, &spaces).map_err(refused)?;
        plan.check(layout, &spaces, options.force).map_err(refused)?;
        let is_rebalance = matches!(change, PoolChange::Rebalance | PoolChange::Weights(_));
        if is_rebalance && is_alike(&plan.map, &layout.goal_map()) {
            let summary = "the pools already have these weights".to_owned();
            return Ok(PoolPlanView { summary, ..PoolPlanView::default() });
        }
        let mut summary = summary(change, &plan, &spaces);
        if let Some(warning) = plan.warning(layout) {
            summary = format!("{summary}. Warning: {warning}");
        }
        if plan.map.reason == MapReason::Cancel {
            for pool in plan.map.retiring.iter().filter(|it| layout.disk_partner(**it).is_none()) {
                summary = format!("{summary}. Pool {pool} is still being decommissioned");
            }
        }
        let view = plan_view(layout, &spaces, &plan, summary);
        let next = layout.with_goal(plan.map).map_err(invalid)?;
        if !options.dry_run {
            self.store(layout, &next).await?;
            tracing::info!(map = %next.goal(), "{}", view.summary);
        }
        Ok(view)
    }

    /// Retires a pool that has no weight yet, and so no objects.
    pub(super) async fn cancel_adding(
        &self,
        layout: &Layout,
        pool: usize,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let next = layout.with_emptied(pool).map_err(invalid)?;
        if !options.dry_run {
            self.store(layout, &next).await?;
        }
        let summary = match layout.disk_partner(pool) {
            Some(old) => format!("pool {old} is not widened, and stays as it is"),
            None => format!("pool {pool} is not added; wipe its drives before adding it again"),
        };
        Ok(PoolPlanView { summary, has_effect: true, ..PoolPlanView::default() })
    }

    /// Retires a pool, unless a command has changed the layout since `layout` was read. The caller
    /// must have run `retiring::check_remaining_nodes` first.
    pub(super) async fn retire(
        &self,
        layout: &Layout,
        pool: usize,
        proof: &PoolProof,
    ) -> Result<(), StoreError> {
        let next =
            if proof.left == 0 { layout.with_emptied(pool) } else { layout.with_retired(pool) };
        let mut next = next.map_err(invalid)?;
        next.pools[pool].compared_versions = proof.versions_compared;
        self.store(layout, &next).await?;
        retiring::announce(self, &next).await;
        match layout.disk_partner(pool) {
            Some(other) => tracing::info!(pool, "the pool is retired; pool {other} has its disks"),
            None => tracing::info!(pool, "the pool is retired; its nodes may be switched off"),
        }
        Ok(())
    }

    /// Retires an emptied pool even if the final scan still finds keys in it.
    async fn discard(&self, layout: &Layout, pool: usize) -> Result<String, StoreError> {
        let is_active = layout.pools.get(pool).is_some_and(|it| it.state == PoolState::Active);
        if !is_active || !layout.goal_map().retiring.contains(&pool) {
            return Err(refused(format!("pool {pool} is not being decommissioned")));
        }
        // This fails while a bucket or the registry still uses the pool.
        let proof = self.engine.moves.prove_empty(pool).await?;
        retiring::check_remaining_nodes(self, layout).await.map_err(refused)?;
        self.retire(layout, pool, &proof).await?;
        tracing::warn!(pool, keys = proof.left, "discarded the keys that were left in the pool");
        let kept = match layout.disk_partner(pool) {
            Some(_) if proof.left > 0 => {
                ". Its files stay on the disks until you delete them, beside those of the pool \
                 that remains: keep the drive directories that `adminctl drive list` shows"
            }
            _ => "",
        };
        Ok(format!("pool {pool} is retired; {} keys were discarded{kept}", proof.left))
    }
}

fn is_alike(one: &PoolMap, other: &PoolMap) -> bool {
    let is_alike = |pool| {
        (one.weight(pool) == 0) == (other.weight(pool) == 0)
            && (one.share(pool) - other.share(pool)).abs() < SHARE_CHANGE_MIN
    };
    one.is_manual == other.is_manual && (0..one.weights.len()).all(is_alike)
}

fn summary(change: &PoolChange, plan: &PoolPlan, spaces: &[PoolSpace]) -> String {
    let bytes = show_bytes(plan.map.planned_bytes);
    match change {
        PoolChange::Decommission(pool) => format!(
            "pool {pool} is emptied and then retired; about {} will move off it",
            show_bytes(spaces[*pool].used_bytes)
        ),
        PoolChange::TakeOver(pool) => format!("about {bytes} will move to pool {pool}"),
        PoolChange::Keep(pool) => format!("pool {pool} stays; about {bytes} will move"),
        PoolChange::Cancel => format!("the previous weights apply; about {bytes} will move back"),
        _ => format!("the pools get new weights; about {bytes} will move"),
    }
}

/// Fails if `weights` leave out a pool that is in use. That pool would keep its weight, which may
/// be thousands of times larger, and so get nearly all objects.
fn check_all_named(layout: &Layout, weights: &[(usize, u64)]) -> Result<(), StoreError> {
    let goal = layout.goal_map();
    let is_left_out =
        |pool: &usize| goal.weight(*pool) > 0 && weights.iter().all(|(named, _)| named != pool);
    match (0..layout.pools.len()).find(is_left_out) {
        Some(pool) if weights.iter().any(|(_, weight)| *weight > 0) => Err(refused(format!(
            "weights are relative, and pool {pool} has none in this command; add --weight \
             {pool}=WEIGHT"
        ))),
        _ => Ok(()),
    }
}
