//! Pools, plans and moves as text.

use std::time::Duration;

use comfy_table::Cell;
use holdfast_preflight::text::printable;
use holdfast_types::view::{PoolPhase, PoolPlanView, PoolStatus, PoolsView};

use crate::tables::{bytes, number, table};

/// The output of `pool list`.
pub(super) fn pools(pools: &[PoolStatus]) -> String {
    let weights = pools.iter().map(|status| status.pool.weight).fold(0, u64::saturating_add);
    let mut rows = table(&[
        "POOL",
        "STATE",
        "SETS",
        "DRIVES",
        "USED",
        "CAPACITY",
        "USABLE",
        "USABLE FREE",
        "FULL",
        "SHARE OF KEYS",
    ]);
    for PoolStatus { pool, state, .. } in pools {
        rows.add_row([
            Cell::new(pool.index),
            Cell::new(state.name()),
            number(pool.sets),
            number(pool.drives),
            number(bytes(pool.used_bytes)),
            number(bytes(pool.capacity_bytes)),
            number(bytes(pool.usable_bytes)),
            number(bytes(pool.usable_free_bytes)),
            number(percent(pool.stored_bytes(), pool.usable_bytes)),
            number(percent(pool.weight, weights)),
        ]);
    }
    rows.to_string()
}

/// The plan of a pool command.
pub(super) fn plan(plan: &PoolPlanView) -> String {
    if plan.pools.is_empty() {
        return plan.summary.clone();
    }
    let mut rows = table(&["POOL", "USABLE", "FULL NOW", "FULL AFTER", "SHARE AFTER"]);
    for pool in &plan.pools {
        rows.add_row([
            Cell::new(pool.index),
            number(bytes(pool.usable_bytes)),
            number(percent(pool.stored_bytes, pool.usable_bytes)),
            number(percent(pool.final_bytes, pool.usable_bytes)),
            number(share(pool.share_goal)),
        ]);
    }
    format!("{rows}\n{}", plan.summary)
}

/// The output of `pool status`.
pub(super) fn status(view: &PoolsView) -> String {
    let mut rows = table(&["POOL", "STATE", "WEIGHT", "STORED", "FULL", "SHARE NOW", "GOAL"]);
    for PoolStatus { pool, state, share_now, share_goal, .. } in &view.pools {
        rows.add_row([
            Cell::new(pool.index),
            Cell::new(state.name()),
            number(pool.weight),
            number(bytes(pool.stored_bytes())),
            number(percent(pool.stored_bytes(), pool.usable_bytes)),
            number(share(*share_now)),
            number(share(*share_goal)),
        ]);
    }
    let mut lines = vec![progress(view)];
    if view.progress.paused {
        lines.push("moves are paused; `adminctl pool resume` resumes them".to_owned());
    }
    if view.progress.rate_limit > 0 {
        lines.push(format!("moves are limited to {}/s", bytes(view.progress.rate_limit)));
    }
    let active = view.progress.active.iter();
    lines.extend(active.map(|it| format!("{} is moving {}/{}", it.node, it.bucket, it.position)));
    lines.extend(view.obstacles.iter().map(|obstacle| format!("waiting: {obstacle}")));
    if view.progress.blockers.iter().any(|it| it.lacks_space) {
        lines.push("the move waits for free space; `adminctl status` shows how to make it".into());
    }
    if view.progress.blockers.iter().any(|it| !it.key.is_empty() && !it.lacks_space) {
        let advice = "these keys are retried, so bring offline drives back; as a last resort, \
                      `adminctl pool accept-loss` gives up unreadable versions for good";
        lines.push(advice.to_owned());
    }
    if view.progress.versions_lost > 0 {
        lines.push(format!(
            "{} unreadable versions were given up; `adminctl pool lost-versions` lists them",
            view.progress.versions_lost
        ));
    }
    // The drives of a retired pool may have been wiped and added again since.
    let is_reused = |old: &PoolStatus| {
        view.pools.iter().any(|new| new.pool.index > old.pool.index && new.argument == old.argument)
    };
    let retired = view.pools.iter().filter(|status| {
        status.state == PoolPhase::Retired
            && status.lost_sets.is_empty()
            && view.command == "decommission"
            && !is_reused(status)
    });
    lines.extend(retired.map(|status| {
        format!(
            "pool {} is retired: {} versions were compared, and none is left. Its drives may be \
             removed.",
            status.pool.index, status.compared_versions
        )
    }));
    lines.extend(Some(view.next_step.clone()).filter(|step| !step.is_empty()));
    for PoolStatus { pool, lost_sets, .. } in &view.pools {
        let describe = |set| format!("set {set} of pool {} was abandoned", pool.index);
        lines.extend(lost_sets.iter().map(describe));
    }
    // Object keys come from clients, and may contain control characters.
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    format!("{rows}\n{}", lines.join("\n"))
}

fn progress(view: &PoolsView) -> String {
    let PoolsView { command, progress, .. } = view;
    let moved = bytes(progress.bytes_moved);
    if command.is_empty() {
        return "no move is in progress".to_owned();
    }
    if !view.in_progress {
        return format!(
            "{command} finished: {moved} in {} versions moved",
            progress.versions_moved
        );
    }
    if view.pools.iter().any(|status| status.state == PoolPhase::Joining) {
        return format!("{command} in progress: formatting the new pool's drives");
    }
    let left = view.seconds_left.map(|seconds| {
        // Seconds are noise in an estimate of minutes or more.
        let rounded = if seconds < 60 { seconds } else { seconds - seconds % 60 };
        format!(", about {} left", humantime::format_duration(Duration::from_secs(rounded)))
    });
    format!(
        "{command} in progress: {moved} of about {} moved at {}/s, {} of {} buckets to go{}",
        bytes(view.planned_bytes),
        bytes(progress.bytes_per_second),
        progress.buckets_left,
        progress.buckets,
        left.unwrap_or_default()
    )
}

fn share(ratio: f64) -> String {
    format!("{:.1}%", 100.0 * ratio)
}

/// `part` as a percentage of `whole`, or a dash when the whole is unknown.
fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 1000 + u128::from(whole / 2)).checked_div(u128::from(whole)) {
        Some(tenths) => format!("{}.{}%", tenths / 10, tenths % 10),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::PoolView;

    use super::*;

    /// Goal: shares follow the weights, and unknown values are not shown as 0 %. Method: a pool in
    /// use and one whose drives are offline; then a pool from a node that reports no weight.
    #[test]
    fn table_shows_shares_and_marks_unknown_values() {
        let ends = |views: &[PoolView]| -> Vec<String> {
            let of = |pool: &PoolView| PoolStatus { pool: pool.clone(), ..PoolStatus::default() };
            let text = pools(&views.iter().map(of).collect::<Vec<_>>());
            let rows = text.lines().filter(|line| line.contains(|c: char| c.is_ascii_digit()));
            let last_two = |row: &str| {
                let cells: Vec<_> = row.split_whitespace().collect();
                cells[cells.len() - 2..].join(" ")
            };
            rows.map(last_two).collect()
        };
        let used =
            PoolView { weight: 1, usable_bytes: 4, usable_free_bytes: 3, ..PoolView::default() };
        let offline = PoolView { index: 1, weight: 2, ..PoolView::default() };
        assert_eq!(ends(&[used.clone(), offline]), ["25.0% 33.3%", "- 66.7%"]);
        assert_eq!(ends(&[PoolView { weight: 0, ..used }]), ["25.0% -"]);
    }

    #[test]
    fn status_does_not_advise_to_remove_drives_that_are_in_use_again() {
        let advises = |command: &str, argument: &str| {
            let pool = |index, state, argument: &str| PoolStatus {
                pool: PoolView { index, ..PoolView::default() },
                state,
                argument: argument.to_owned(),
                ..PoolStatus::default()
            };
            let pools =
                vec![pool(0, PoolPhase::Retired, "/a"), pool(1, PoolPhase::Active, argument)];
            let view = PoolsView { pools, command: command.to_owned(), ..PoolsView::default() };
            status(&view).contains("may be removed")
        };
        assert!(advises("decommission", "/b"));
        assert!(!advises("decommission", "/a") && !advises("add", "/b"));
    }

    #[test]
    fn status_shows_time_left_and_escapes_keys() {
        let text = status(&PoolsView {
            command: "decommission".to_owned(),
            in_progress: true,
            seconds_left: Some(3_725),
            obstacles: vec!["data/\u{1b}[2J: set 1 is below quorum".to_owned()],
            ..PoolsView::default()
        });
        assert!(text.contains("about 1h 2m left") && text.contains("below quorum"), "{text}");
        assert!(!text.contains('\u{1b}'), "{text}");
    }
}
