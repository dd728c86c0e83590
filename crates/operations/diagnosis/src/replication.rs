//! Reports the replication destinations that fail, lag or have no recovery point.

use holdfast_types::view::DestinationView;

use crate::{Area, Fix, Problem, Severity, problem};

/// A shorter lag is usual after a restart or a large upload.
const LAG_SECONDS_MAX: u64 = 300;

/// The worst problem of a destination.
pub(crate) fn find(view: &DestinationView) -> Option<Problem> {
    let DestinationView { bucket, url, error, waiting, unknown_reason, .. } = view;
    let source = if bucket.is_empty() { "all buckets" } else { bucket };
    let report = |what: String| {
        let what = format!("the replication of {source} to {url} {what}");
        let details = "`adminctl replicate status` shows the details";
        match view.blocking_write.as_str() {
            "" => problem(Area::Replication, what, Fix::external(details)),
            blocking => {
                problem(Area::Replication, what, Fix::external(format!("{details}; {blocking}")))
            }
        }
    };
    if !error.is_empty() {
        return Some(report(format!("fails ({error})")));
    }
    if let Some(failing) = view.failing_keys.first() {
        return Some(report(format!("fails for key {} ({})", failing.key, failing.error)));
    }
    match view.lag_seconds {
        Some(lag) if lag > LAG_SECONDS_MAX => {
            Some(report(format!("is {} minutes behind; waiting changes: {waiting}", lag / 60)))
        }
        None if view.is_used => {
            let unknown = report(format!("has no recovery point ({unknown_reason})"));
            Some(Problem { severity: Severity::Risk, ..unknown })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_or_unknown_lag_is_a_problem_while_the_destination_is_used() {
        let what = |is_used, lag_seconds| {
            let view = DestinationView { is_used, lag_seconds, ..DestinationView::default() };
            find(&view).map(|problem| problem.what).unwrap_or_default()
        };
        assert_eq!(what(true, Some(LAG_SECONDS_MAX)), "");
        assert_eq!(what(false, None), "");
        assert!(what(true, Some(600)).contains("is 10 minutes behind"));
        assert!(what(true, None).contains("has no recovery point"));
    }
}
