//! Reads the reports on the cluster's background work, and finds their problems. Examples are a
//! blocked move between pools, a paused scrub or job, and grants that provisioning has left behind.

use std::collections::BTreeSet;

use holdfast_hub_format::HubStatus;
use holdfast_types::view::{
    BucketUsageView, ClusterView, JobsView, PoolPhase, PoolsView, ScrubView, TierView,
};

use crate::{
    CacheView, DestinationWaitView, SiteStatusView,
    cluster::lacks_quorum,
    codes::{GRANTS_REMAIN, JOBS_PAUSED, MOVE_BLOCKED, MOVE_PAUSED, SCRUB_PAUSED, STATE_UNKNOWN},
    fix::Fix,
    problem::{Problem, problem, risk},
};

/// The reports on the background work that belongs to the whole cluster. Each is an error if it
/// could not be read.
#[derive(Debug)]
pub struct BackgroundReports {
    /// The pools, and the move between them.
    pub pools: Result<PoolsView, String>,
    /// The scrub of all drives.
    pub scrub: Result<ScrubView, String>,
    /// The bucket jobs.
    pub jobs: Result<JobsView, String>,
    /// The disk caches of the gateways.
    pub caches: Result<CacheView, String>,
    /// The access that an earlier provisioning file granted, and that the current one no longer
    /// lists.
    pub omitted_grants: Result<Vec<String>, String>,
    /// The cluster's state as a primary or standby site.
    pub site: Result<SiteStatusView, String>,
    /// The reasons why replication destinations do not catch up.
    pub replication: Result<Vec<DestinationWaitView>, String>,
    /// The model hub's fetches and tags.
    pub hub: Result<HubStatus, String>,
    /// The tiers.
    pub tiers: Result<Vec<TierView>, String>,
    /// The usage of the buckets, if space is low and it could be read.
    pub usage: Vec<BucketUsageView>,
}

impl Default for BackgroundReports {
    fn default() -> Self {
        Self {
            pools: Ok(PoolsView::default()),
            scrub: Ok(ScrubView::default()),
            jobs: Ok(JobsView::default()),
            caches: Ok(CacheView::default()),
            omitted_grants: Ok(Vec::new()),
            site: Ok(SiteStatusView::default()),
            replication: Ok(Vec::new()),
            hub: Ok(HubStatus::default()),
            tiers: Ok(Vec::new()),
            usage: Vec::new(),
        }
    }
}

impl BackgroundReports {
    /// Whether the reports are worth reading. Without a quorum, background work is blocked anyway.
    #[must_use]
    pub fn are_readable(cluster: &ClusterView) -> bool {
        !lacks_quorum(cluster)
    }
}

pub(crate) fn find(cluster: &ClusterView, reports: &BackgroundReports) -> Vec<Problem> {
    let held =
        |waits: &Vec<_>| Vec::from_iter(waits.iter().filter_map(crate::replication::find_held));
    let found = [
        ("pools", reports.pools.as_ref().map(|pools| held_move(cluster, pools))),
        ("scrub", reports.scrub.as_ref().map(paused_scrub)),
        ("jobs", reports.jobs.as_ref().map(paused_jobs)),
        ("gateways", reports.caches.as_ref().map(crate::cache::find)),
        ("provisioning", reports.omitted_grants.as_deref().map(omitted_grants)),
        ("site", reports.site.as_ref().map(crate::site::find)),
        ("replication", reports.replication.as_ref().map(held)),
        ("model hub", reports.hub.as_ref().map(crate::hub::find)),
        ("tiers", reports.tiers.as_deref().map(crate::tiers::find)),
    ];
    let or_unknown = |(name, found): (&str, Result<Vec<Problem>, &String>)| {
        found.unwrap_or_else(|error| {
            let what = format!("the state of the {name} is unknown ({error})");
            let fix = Fix::hardware("check the nodes and their drives");
            vec![problem(STATE_UNKNOWN, what, fix).grouped()]
        })
    };
    found.into_iter().flat_map(or_unknown).collect()
}

fn omitted_grants(grants: &[String]) -> Vec<Problem> {
    const SHOWN_MAX: usize = 10;
    let (shown, others) = grants.split_at(grants.len().min(SHOWN_MAX));
    let mut what = format!("grants remain that provisioning no longer has: {}", shown.join("; "));
    if !others.is_empty() {
        what = format!("{what}; and {} more", others.len());
    }
    let fix = Fix::command("apply --prune").explained(
        "withdraw them with `adminctl apply --prune`, or keep them with `adminctl apply \
         --keep-omitted`",
    );
    Vec::from_iter((!grants.is_empty()).then(|| risk(GRANTS_REMAIN, what, fix)))
}

fn held_move(cluster: &ClusterView, view: &PoolsView) -> Vec<Problem> {
    let mut found = Vec::new();
    if !view.in_progress {
        return found;
    }
    let name = format!("`pool {}`", view.command);
    if view.progress.paused {
        found.push(problem(MOVE_PAUSED, format!("{name} is paused"), Fix::command("pool resume")));
    }
    // Each blocker is one obstacle, and `space` reports those that lack space.
    let waiting = view.progress.blockers.iter().filter(|blocker| blocker.lacks_space).count();
    if let Some(first) = view.obstacles.first().filter(|_| view.obstacles.len() > waiting) {
        let what = format!("{name} is held up ({first})");
        found.push(problem(MOVE_BLOCKED, what, fix_for_move(cluster, view)));
    }
    found
}

fn fix_for_move(cluster: &ClusterView, view: &PoolsView) -> Fix {
    let status = &view.progress;
    let details = "`adminctl pool status` lists the keys";
    let has_keys = status.blockers.iter().any(|it| !it.key.is_empty() && !it.lacks_space);
    let lacks_drives = cluster.drives.iter().any(|drive| !drive.state.serves());
    let is_emptied = |pool: u16| {
        let mut pools = view.pools.iter();
        pools.any(|it| it.pool.index == u32::from(pool) && it.state == PoolPhase::Draining)
    };
    if has_keys && lacks_drives {
        let explanation = format!("{details}; bring the missing drives back");
        Fix::hardware(explanation).or_run("pool accept-loss").losing_data()
    } else if has_keys {
        let explanation = format!("{details}; upload them again or delete them");
        Fix::external(explanation).or_run("pool accept-loss").losing_data()
    } else if let Some(proof) = status.proofs.iter().find(|it| it.left > 0 && is_emptied(it.pool)) {
        let fix = Fix::external("check that you can read or restore them");
        fix.or_run(&format!("pool discard {}", proof.pool)).losing_data()
    } else if view.command == "widen" && view.pools.iter().any(|it| it.state == PoolPhase::Joining)
    {
        Fix::hardware("start the pool's nodes, and mount their disks").or_run("pool cancel")
    } else if lacks_drives {
        Fix::hardware("bring the missing drives back")
    } else {
        Fix::automatic("see `adminctl pool status`")
    }
}

fn paused_scrub(view: &ScrubView) -> Vec<Problem> {
    let count = view.drives.iter().filter(|drive| drive.state == "paused").count();
    let what = format!("the scrub is paused on {count} drives, so corruption is not found");
    Vec::from_iter((count > 0).then(|| risk(SCRUB_PAUSED, what, Fix::command("scrub resume"))))
}

fn paused_jobs(view: &JobsView) -> Vec<Problem> {
    let unfinished = view.jobs.iter().filter(|job| !job.has_ended());
    let kinds: BTreeSet<&String> = unfinished.map(|job| &job.kind).collect();
    let paused = kinds.into_iter().filter(|kind| view.paces.get(*kind) == Some(&0));
    let report = |kind| {
        let fix = Fix::command(&format!("jobs pace {kind} 50"));
        problem(JOBS_PAUSED, format!("{kind} jobs are paused"), fix)
    };
    paused.map(report).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        moves::MoveBlocker,
        view::{JobView, ScrubRow},
    };

    use super::*;
    use crate::{tests::drive, text};

    #[test]
    fn paused_work_names_the_command_that_resumes_it() {
        let mut pools =
            PoolsView { in_progress: true, command: "add".to_owned(), ..PoolsView::default() };
        pools.progress.paused = true;
        let drives = vec![ScrubRow { state: "paused".to_owned(), ..ScrubRow::default() }];
        let jobs = JobsView {
            jobs: vec![JobView { kind: "heal".to_owned(), ..JobView::default() }],
            paces: [("heal".to_owned(), 0), ("verify".to_owned(), 0)].into(),
        };
        let reports = BackgroundReports {
            pools: Ok(pools),
            scrub: Ok(ScrubView { drives }),
            jobs: Ok(jobs),
            ..Default::default()
        };
        let found = find(&ClusterView::default(), &reports);
        assert_eq!(
            found.iter().map(|problem| problem.cure.as_str()).collect::<Vec<_>>(),
            [
                "run `adminctl pool resume`",
                "run `adminctl scrub resume`",
                "run `adminctl jobs pace heal 50`"
            ]
        );
        let unread = BackgroundReports { jobs: Err("timeout".to_owned()), ..Default::default() };
        assert!(
            text(&find(&ClusterView::default(), &unread)).contains("jobs is unknown (timeout)")
        );
    }

    #[test]
    fn a_blocked_move_gives_up_keys_only_as_the_last_resort() {
        let mut pools = PoolsView::default();
        pools.progress.blockers.push(MoveBlocker { key: "k".to_owned(), ..MoveBlocker::default() });
        let drives = vec![drive("http://a", DriveState::Offline, "")];
        let cluster = ClusterView { drives, ..ClusterView::default() };
        let advice = |pools: &PoolsView| fix_for_move(&cluster, pools).into_advice("").0;
        assert!(
            advice(&pools).contains("back; if that is not possible, run `adminctl pool accept")
        );
        pools.progress.blockers[0].lacks_space = true;
        assert!(!advice(&pools).contains("accept"));
    }
}
