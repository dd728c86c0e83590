//! `pool abandon`: checks that a pool or an erasure set is dead, and reports what is lost with it.
//! The engine then assigns the keys of the dead sets to other sets. A set is *dead* if all nodes
//! together reach fewer of its counting drives than a read quorum.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_placement::{DriveSlot, Layout, PoolState, SetLayout};
use holdfast_services::control::CommandOptions;
use holdfast_types::{
    DriveId, SetIndex,
    limits::SET_SILENCE_MIN,
    view::{BucketLoss, NodeQuery, PoolPlanView},
};

use super::{PoolManager, find_pool, invalid, refused, retiring::announce, view::pools_to_retire};
use crate::{
    cluster::layout_discovery::StartupNode,
    drives::directory_contents::{DirectoryContents, SurveyedDirectory},
};

/// The time limit for a node to report the drives that it reaches. The node's own timeout for a
/// drive is shorter.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);

/// The drives that at least one node reaches.
struct LiveDrives(BTreeSet<DriveId>);

impl LiveDrives {
    /// The number of a set's counting drives that are reachable.
    fn count(&self, set: &SetLayout) -> usize {
        let counts = |slot: &&DriveSlot| !slot.rebuilding && self.0.contains(&slot.drive);
        set.drives.iter().filter(counts).count()
    }

    /// Whether a set has a read quorum, from which `set recover` can restore it.
    fn is_alive(&self, set: &SetLayout) -> bool {
        self.count(set) >= set.quorum().read().into()
    }
}

/// One run of `pool abandon`.
pub(super) struct AbandonCommand<'a> {
    pub manager: &'a PoolManager,
}

impl AbandonCommand<'_> {
    /// Reports what is lost with a pool or one of its sets. Unless this is a dry run, it then
    /// declares the sets lost.
    pub(super) async fn run(
        &self,
        name: &str,
        set: Option<SetIndex>,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        let (layout, live) = tokio::join!(self.manager.engine.search_layout(), self.live_drives());
        let layout = layout.map_err(|error| self.without_registry(&live, error))?;
        let pool = find_pool(&layout, name)?;
        let sets = named_sets(&layout, pool, set)?;
        let subject = set.map_or_else(|| format!("pool {pool}"), |set| format!("set {set}"));
        if sets.is_empty() {
            return self.repeat(&layout, &subject, options).await;
        }
        if layout.adding() == Some(pool) {
            return Err(refused(format!(
                "pool {pool} is still being added and stores no objects; `adminctl pool cancel \
                 {pool}` undoes the whole addition"
            )));
        }
        check_dead(&layout, pool, &sets, &live)?;
        let losses = self.manager.engine.lost_sets().buckets_in(&sets).await?;
        let mut lines = describe_losses(&subject, &losses);
        lines.extend(self.describe_effects(&layout, &sets, &live)?);
        let summary = lines.join("\n");
        if !options.dry_run {
            // Check again after a pause, so that nodes that are only restarting do not count as
            // dead.
            tokio::time::sleep(SET_SILENCE_MIN).await;
            check_dead(&layout, pool, &sets, &self.live_drives().await)?;
            self.manager.engine.lost_sets().declare_lost(&layout, &sets).await?;
            lines.iter().for_each(|line| tracing::warn!("abandoned {subject}: {line}"));
            self.finish(&subject).await?;
        }
        Ok(PoolPlanView { summary, has_effect: true, losses, ..PoolPlanView::default() })
    }

    /// Finishes an earlier command for the same sets, if it was interrupted.
    async fn repeat(
        &self,
        layout: &Layout,
        subject: &str,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError> {
        if !options.dry_run {
            self.finish(subject).await?;
        }
        let summary = format!("{subject} has left the cluster already; nothing more is lost");
        let has_effect = layout.has_pending_loss();
        Ok(PoolPlanView { summary, has_effect, ..PoolPlanView::default() })
    }

    async fn finish(&self, subject: &str) -> Result<(), StoreError> {
        let finished = self.manager.engine.lost_sets().finish_losses().await;
        announce(self.manager, &self.manager.layout()).await;
        finished.or_else(|error| match self.manager.layout().has_pending_loss() {
            // Another node has finished it first.
            false => Ok(()),
            true => Err(refused(format!(
                "{subject} is abandoned, but its keys cannot be used yet: {error}; the cluster \
                 keeps trying, so bring back or abandon the other sets that `adminctl pool \
                 status` names"
            ))),
        })
    }

    /// Finds the reachable drives. It queries every connected node, because this node may be the
    /// only one that cannot reach a drive.
    async fn live_drives(&self) -> LiveDrives {
        let peers = self.manager.nodes.peers.connected().into_iter().map(StartupNode::Peer);
        let (own, theirs) = tokio::join!(
            self.manager.engine.membership.serving_drives(),
            join_all(peers.map(drives_seen_by))
        );
        LiveDrives(own.into_iter().chain(theirs.concat()).collect())
    }

    /// What happens to the sets' drives and to the other pools, one sentence each.
    fn describe_effects(
        &self,
        layout: &Layout,
        sets: &[SetIndex],
        live: &LiveDrives,
    ) -> Result<Vec<String>, StoreError> {
        let describe = |set: &SetLayout| {
            format!(
                "Set {} has {} of its {} drives online. None of them is read again, even if it \
                 comes back.",
                set.index,
                live.count(set),
                set.drives.len()
            )
        };
        let mut lines: Vec<String> =
            layout.sets().filter(|set| sets.contains(&set.index)).map(describe).collect();
        let registry = self.manager.engine.registry_set();
        let next = Layout { registry, ..layout.clone() }.with_loss(sets).map_err(invalid)?;
        let kept = pools_to_retire(layout).into_iter().filter(|it| next.goal_map().weight(*it) > 0);
        lines.extend(kept.map(|pool| {
            format!("The decommission of pool {pool} is cancelled, because its target is lost.")
        }));
        Ok(lines)
    }

    /// Explains the failure to read the layout, if the registry's set is dead.
    fn without_registry(&self, live: &LiveDrives, error: StoreError) -> StoreError {
        let layout = self.manager.layout();
        let registry = layout.set(self.manager.engine.registry_set());
        let Some(set) = registry.filter(|set| !live.is_alive(set)) else { return error };
        refused(format!(
            "set {index} stores the only copy of the bucket registry, the users and the key ring, \
             so it cannot be abandoned, and no other set can while it is offline; bring back at \
             least {} of its {} drives, in any node, and run `adminctl set recover {index}` for \
             the others; if that is impossible, create a new cluster (\"Start over\" in deploy.md, \
             which deletes all objects) and restore it from a backup",
            set.quorum().read(),
            set.drives.len(),
            index = set.index
        ))
    }
}

/// The drives that a peer reaches. If it cannot report them, for example because it is starting,
/// all drives in its directories count, since they may be about to serve.
async fn drives_seen_by(peer: StartupNode) -> Vec<DriveId> {
    let (reached, survey) =
        tokio::join!(peer.report(&NodeQuery::ServingDrives, REPORT_TIMEOUT), peer.survey());
    let drive_of = |directory: &SurveyedDirectory| match directory.found {
        DirectoryContents::Formatted { drive, .. } => Some(drive),
        _ => None,
    };
    reached.unwrap_or_else(|_| survey.drives.iter().flatten().filter_map(drive_of).collect())
}

/// The sets that a command names, without those that have left the cluster.
fn named_sets(
    layout: &Layout,
    pool: usize,
    only: Option<SetIndex>,
) -> Result<Vec<SetIndex>, StoreError> {
    let Some(found) = layout.pools.get(pool) else {
        return Err(refused(format!(
            "there is no pool {pool}; `adminctl pool list` shows the pools"
        )));
    };
    if let Some(set) = only.filter(|set| layout.pool_of(*set) != Some(pool)) {
        return Err(refused(format!(
            "pool {pool} has no set {set}; `adminctl set list` shows the pool of each set"
        )));
    }
    let named =
        found.sets.iter().map(|set| set.index).filter(|it| only.is_none_or(|set| set == *it));
    Ok(named.filter(|set| layout.state_of(*set) != Some(PoolState::Retired)).collect())
}

/// Refuses sets whose objects can still be saved.
fn check_dead(
    layout: &Layout,
    pool: usize,
    sets: &[SetIndex],
    live: &LiveDrives,
) -> Result<(), StoreError> {
    let named = layout.sets().filter(|set| sets.contains(&set.index));
    let (alive, dead): (Vec<_>, Vec<_>) = named.partition(|set| live.is_alive(set));
    let Some(set) = alive.first() else { return Ok(()) };
    let online = live.count(set);
    let advice = match dead.first() {
        Some(dead) => format!(
            "give up only a dead set with `adminctl pool abandon {pool} --set {}`",
            dead.index
        ),
        None if online >= set.quorum().write().into() => {
            format!("`adminctl pool decommission {pool}` removes the pool and keeps its objects")
        }
        None => "`adminctl set list` shows the `set recover` command that saves what they store; \
                 to give that up instead, stop their nodes or take them offline first"
            .to_owned(),
    };
    Err(refused(format!(
        "set {} of pool {pool} is still alive, with {online} of its {} drives online; {advice}",
        set.index,
        set.drives.len()
    )))
}

fn describe_losses(subject: &str, losses: &[BucketLoss]) -> Vec<String> {
    let events = format!("Any undelivered bucket notifications in {subject} are lost.");
    if losses.is_empty() {
        return vec![format!("No bucket has keys in {subject}, so no object is lost."), events];
    }
    let percent = |share: f64| if share > 0.0 { (share * 100.0).round().max(1.0) } else { 0.0 };
    let describe = |BucketLoss { bucket, share_min, share_max }: &BucketLoss| {
        let least = percent(*share_min);
        let most = percent(*share_max);
        match least < most {
            true => format!("  bucket {bucket}: {least} to {most}% of its keys (partly moved)"),
            false => format!("  bucket {bucket}: about {most}% of its keys"),
        }
    };
    let head = format!(
        "The objects in {subject} are lost for good, with all their versions, locks and uploads:"
    );
    [head].into_iter().chain(losses.iter().map(describe)).chain([events]).collect()
}
