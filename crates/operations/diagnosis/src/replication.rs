//! Reports the replication destinations that fail, lag or have no recovery point. Also reports
//! expired versions that are kept because a destination may lack them.

use holdfast_types::view::DestinationView;
use serde::{Deserialize, Serialize};

use crate::{
    Reports,
    codes::{
        DESTINATION_DIFFERS, DESTINATION_FULL, EXPIRY_HELD, REPLICATION_BEHIND, STANDBY_BEHIND,
    },
    fix::Fix,
    problem::{Problem, Severity, problem},
};

/// The longest lag that is not reported. Lags up to this are usual after a restart or a large
/// upload.
const LAG_SECONDS_MAX: u64 = 300;

/// Why a replication destination does not catch up, and which versions are affected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationWaitView {
    /// The destination's ID.
    pub id: String,
    /// Its URL.
    pub url: String,
    /// Its source bucket; empty for a standby site.
    pub bucket: String,
    /// What holds back the recovery point, if that is known.
    pub cause: Option<DestinationWaitCause>,
    /// The oldest failing write as `BUCKET/KEY`, if that is the cause.
    pub path: String,
    /// A version that the destination lacks although the version is older than the recovery point,
    /// as `BUCKET/KEY`; empty if there is none.
    pub left_out: String,
    /// An example of the expired versions that lifecycle rules keep.
    pub held: Option<HeldVersionView>,
}

/// Why a destination does not catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DestinationWaitCause {
    /// The destination has no space.
    Full,
    /// Some writes keep failing.
    FailingWrite,
    /// Deletes no longer wait for a failing write, but the recovery point still does.
    UnblockedWrite,
    /// An operator has run `adminctl replicate unblock` for writes that cannot be sent, so the
    /// recovery point has advanced without them.
    LeftOut,
    /// One side has deleted or lost versions that the other still has.
    Undecided,
    /// The destination has lost versions.
    Lost,
    /// The destination has corrupt copies.
    Corrupt,
    /// A repair is comparing the destination with the source.
    Comparing,
}

/// An expired version that stays because a destination may lack it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldVersionView {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// Whether only a disabled replication rule selects it.
    pub has_disabled_rule: bool,
    /// Whether a change of this version waits in the feed.
    pub is_queued: bool,
}

pub(crate) fn find_all(Reports { nodes, background, .. }: &Reports<'_>) -> Vec<Problem> {
    let waits = background.replication.as_deref().unwrap_or_default();
    let destinations = nodes.iter().flat_map(|node| &node.destinations);
    destinations.filter_map(|view| find(view, waits)).collect()
}

/// The worst problem of a destination.
fn find(view: &DestinationView, waits: &[DestinationWaitView]) -> Option<Problem> {
    use DestinationWaitCause::{Corrupt, Full, Lost, Undecided};
    let DestinationView { bucket, url, error, waiting, unknown_reason, .. } = view;
    let source = if bucket.is_empty() { "all buckets" } else { bucket };
    let wait = waits.iter().find(|wait| wait.id == view.id);
    let fix = wait.and_then(fix_for_cause);
    let left_out = wait.map_or("", |it| it.left_out.as_str());
    let code = match wait.and_then(|it| it.cause) {
        Some(Full) => DESTINATION_FULL,
        Some(Lost | Corrupt | Undecided) => DESTINATION_DIFFERS,
        _ if bucket.is_empty() && fix.is_none() => STANDBY_BEHIND,
        _ => REPLICATION_BEHIND,
    };
    let mut severity = Severity::Warning;
    let what = match (view.failing_keys.first(), view.lag_seconds) {
        _ if code == DESTINATION_FULL => "fails, because the destination is full".to_owned(),
        _ if !error.is_empty() => format!("fails ({error})"),
        (Some(failing), _) => format!("fails for key {} ({})", failing.key, failing.error),
        (_, Some(lag)) if lag > LAG_SECONDS_MAX => {
            format!("is {} minutes behind; waiting changes: {waiting}", lag / 60)
        }
        (_, None) if view.is_used => {
            severity = if fix.is_some() { severity } else { Severity::Risk };
            format!("has no recovery point ({unknown_reason})")
        }
        _ if !left_out.is_empty() => "is incomplete".to_owned(),
        _ => return None,
    };
    let what = match left_out {
        "" => what,
        path => format!("{what}; it lacks unblocked versions such as {path}"),
    };
    let details = "`adminctl replicate status` shows the details";
    let fix = fix.unwrap_or_else(|| match view.blocking_write.as_str() {
        "" => Fix::external(details),
        blocking => Fix::external(format!("{details}; {blocking}")),
    });
    let what = format!("the replication of {source} to {url} {what}");
    Some(Problem { severity, ..problem(code, what, fix) })
}

/// The problem of the expired versions that lifecycle rules keep for a destination.
pub(crate) fn find_held(wait: &DestinationWaitView) -> Option<Problem> {
    use DestinationWaitCause::{Comparing, FailingWrite, LeftOut, UnblockedWrite};
    let HeldVersionView { bucket, key, has_disabled_rule, is_queued } = wait.held.as_ref()?;
    let release = |explanation: &str, path: &str| {
        let fix = Fix::external(explanation).or_run("replicate unblock --expire");
        fix.with_operands(&[&wait.id, path]).losing_data()
    };
    let path = format!("{bucket}/{key}");
    let fix = match wait.cause {
        _ if *has_disabled_rule => {
            release("enable or delete the disabled replication rule", &format!("{bucket}/"))
        }
        Some(FailingWrite | UnblockedWrite | LeftOut) if *is_queued => {
            release("fix the error that `adminctl replicate status` shows", &path)
        }
        Some(Comparing) => {
            let explanation = "let the repair job finish; if `adminctl jobs list` shows that it \
                               fails, bring the destination back";
            or_remove(Fix::hardware(explanation), wait)
        }
        _ => fix_for_cause(wait).unwrap_or_else(|| {
            or_remove(Fix::hardware("bring the destination back, and let it catch up"), wait)
        }),
    };
    let why = if *has_disabled_rule { ", and their replication rule is disabled" } else { "" };
    let what = format!(
        "lifecycle rules keep expired versions such as {path}, because {} may lack them{why}",
        wait.url
    );
    Some(problem(EXPIRY_HELD, what, fix))
}

fn fix_for_cause(wait: &DestinationWaitView) -> Option<Fix> {
    let DestinationWaitView { id, bucket, path, left_out, .. } = wait;
    let verify = format!("replicate verify {bucket} --destination {id} --repair");
    let repair = |options: &str| Fix::command(&format!("{verify} {options}"));
    Some(match wait.cause? {
        DestinationWaitCause::Full => {
            let explanation = "add capacity there, or delete objects here, which frees space there";
            or_remove(Fix::hardware(explanation), wait)
        }
        DestinationWaitCause::FailingWrite => {
            let explanation = format!(
                "the recovery point waits for {path}; fix the cause or delete the failing versions"
            );
            let fix = Fix::external(explanation).or_run("replicate unblock");
            fix.with_operands(&[id, path]).losing_data()
        }
        DestinationWaitCause::UnblockedWrite => {
            let explanation = format!(
                "deletes pass {path}, but the recovery point waits for it; fix the cause or delete \
                 that version"
            );
            or_remove(Fix::external(explanation), wait)
        }
        DestinationWaitCause::LeftOut => Fix::external(format!(
            "the recovery point leaves out {left_out}; fix the cause or delete that version"
        )),
        DestinationWaitCause::Undecided => repair("--unmatched keep")
            .or_choose(&format!("{verify} --unmatched restore"))
            .explained("restore or remove those versions, or accept the difference"),
        DestinationWaitCause::Lost => repair(""),
        DestinationWaitCause::Corrupt => repair("--content"),
        DestinationWaitCause::Comparing => return None,
    })
}

/// Adds the command that removes the destination, as the last resort.
fn or_remove(fix: Fix, wait: &DestinationWaitView) -> Fix {
    let fix = match wait.bucket.as_str() {
        "" => fix.or_run("site remove"),
        bucket => fix.or_run("replicate remove").with_operands(&[bucket, &wait.id]),
    };
    fix.losing_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_or_unknown_lag_is_a_problem_while_the_destination_is_used() {
        let what = |is_used, lag_seconds| {
            let view = DestinationView { is_used, lag_seconds, ..DestinationView::default() };
            find(&view, &[]).map(|problem| problem.what).unwrap_or_default()
        };
        assert_eq!(what(true, Some(LAG_SECONDS_MAX)), "");
        assert_eq!(what(false, None), "");
        assert!(what(true, Some(600)).contains("is 10 minutes behind"));
        assert!(what(true, None).contains("has no recovery point"));
    }

    #[test]
    fn each_cause_of_a_kept_version_names_the_command_that_ends_the_wait() {
        use DestinationWaitCause::{Comparing, Full, LeftOut, Lost};
        let command = |bucket: &str, cause, has_disabled_rule| {
            let held = HeldVersionView {
                bucket: "b".to_owned(),
                key: "dir/k".to_owned(),
                has_disabled_rule,
                is_queued: true,
            };
            let wait = DestinationWaitView {
                id: "7".to_owned(),
                bucket: bucket.to_owned(),
                cause,
                path: "b/dir/".to_owned(),
                held: Some(held),
                ..DestinationWaitView::default()
            };
            find_held(&wait).expect("a version is kept").remedy.command.join(" ")
        };
        assert_eq!(command("", None, false), "adminctl site remove");
        assert_eq!(command("b", Some(Full), false), "adminctl replicate remove b 7");
        assert_eq!(command("b", None, true), "adminctl replicate unblock --expire 7 b/");
        assert_eq!(
            command("", Some(LeftOut), false),
            "adminctl replicate unblock --expire 7 b/dir/k"
        );
        assert_eq!(
            command("", Some(Lost), false),
            "adminctl replicate verify --destination 7 --repair"
        );
        assert_eq!(command("", Some(Comparing), false), "adminctl site remove");
    }
}
