//! Reports tiers that are down, take no versions, have lost objects or are paused.

use holdfast_types::view::{TierLossView, TierPause, TierPhase, TierView};

use crate::{
    codes::{REQUESTS_FAILED, TIER_FAILING, TIER_OBJECTS_LOST, TIER_PAUSED, TIER_UNREACHABLE},
    fix::Fix,
    problem::{Problem, critical, problem, risk},
};

pub(crate) fn find(tiers: &[TierView]) -> Vec<Problem> {
    tiers.iter().flat_map(|tier| [lost(tier), failing(tier), paused(tier)]).flatten().collect()
}

/// How commands name a tier. A new tier may have the name of a removed one.
fn handle(tier: &TierView) -> &str {
    if tier.phase == TierPhase::Removed { &tier.id } else { &tier.settings.name }
}

fn lost(tier: &TierView) -> Option<Problem> {
    let TierLossView { bucket, key, remote_key, .. } = tier.lost.first()?;
    let missing = tier.check.as_ref().map_or(0, |check| check.missing);
    let corrupt = tier.lost.iter().filter(|it| it.is_corrupt).count() as u64;
    let what = format!(
        "tier {} has lost {} objects, such as that of {bucket}/{} ({remote_key})",
        tier.settings.name,
        (missing + corrupt).max(tier.lost.len() as u64),
        key.escape_debug()
    );
    let fix = Fix::external(format!(
        "restore them on the tier's server, or upload those versions again or delete them; then \
         run `adminctl tier check {}`",
        handle(tier)
    ));
    Some(critical(TIER_OBJECTS_LOST, what, fix).explaining(&[REQUESTS_FAILED]))
}

fn failing(tier: &TierView) -> Option<Problem> {
    let name = &tier.settings.name;
    let handle = handle(tier);
    let errors = [&tier.error, &tier.write_error, &tier.check_error];
    let error = errors.into_iter().find(|it| !it.is_empty())?.escape_debug();
    if tier.phase == TierPhase::Removed {
        let what = format!("the objects of the removed tier {name} cannot be deleted ({error})");
        let fix =
            Fix::external("repair its server").or_run(&format!("tier remove {handle} --abandon"));
        return Some(risk(TIER_FAILING, what, fix));
    }
    if !tier.error.is_empty() {
        let what = format!("tier {name} is unreachable, so its objects cannot be read ({error})");
        let fix =
            format!("repair its server, or run `adminctl tier edit {name}` for a new key or URL");
        return Some(
            problem(TIER_UNREACHABLE, what, Fix::external(fix)).explaining(&[REQUESTS_FAILED]),
        );
    }
    let what = match tier.write_error.is_empty() {
        true => format!("the check of tier {name} has failed ({error})"),
        false => format!("versions cannot be moved to tier {name} ({error})"),
    };
    let fix = format!("remove the cause, and run `adminctl tier check {name}`");
    Some(problem(TIER_FAILING, what, Fix::external(fix)))
}

/// The fix is left to a person, because a resumed cluster deletes what it does not use.
fn paused(tier: &TierView) -> Option<Problem> {
    let pause = tier.pause?;
    let what = format!("tier {} is only read, because {}", tier.settings.name, pause.cause());
    let resume = format!("tier resume {}", handle(tier));
    let (condition, command) = match pause {
        TierPause::Restored => {
            ("if the original is gone for good", "backup finish --resume-replication")
        }
        TierPause::OtherCluster => ("if that copy is gone for good", &*resume),
        TierPause::Loss => ("once you have saved what you need from the tier", &*resume),
    };
    let fix = Fix::external(format!("{condition}, run `adminctl {command}`")).or_run(command);
    Some(problem(
        TIER_PAUSED,
        what,
        if pause == TierPause::Restored { fix } else { fix.losing_data() },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_hides_its_symptoms_but_not_a_loss() {
        let codes = |tier: &TierView| {
            Vec::from_iter(find(std::slice::from_ref(tier)).into_iter().map(|it| it.code))
        };
        let mut tier = TierView::default();
        assert_eq!(codes(&tier), [""; 0]);
        tier.write_error = "quota exceeded".to_owned();
        assert_eq!(codes(&tier), ["tier-failing"]);
        tier.error = "connection refused".to_owned();
        tier.lost.push(TierLossView::default());
        tier.pause = Some(TierPause::Loss);
        assert_eq!(codes(&tier), ["tier-objects-lost", "tier-unreachable", "tier-paused"]);
    }
}
