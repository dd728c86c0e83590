//! Reports the model hub's stale tags, and the files that it has no space for.
//!
//! A tag is *stale* while it fails to follow the upstream hub.

use holdfast_hub_format::HubStatus;

use crate::{
    codes::{HUB_FULL, HUB_TAG_STALE},
    fix::Fix,
    problem::{Problem, problem},
};

/// A stale tag is reported after this long, or at once if its update was refused. Shorter outages
/// and rate limits of the upstream hub are usual, and clients get the stored commit meanwhile.
const STALE_SECONDS_MIN: u64 = 600;

pub(crate) fn find(status: &HubStatus) -> Vec<Problem> {
    let mut found = Vec::new();
    let tags = status.stale_tags.iter();
    let stale: Vec<_> =
        tags.filter(|it| it.is_refused || it.seconds >= STALE_SECONDS_MIN).collect();
    if let Some(tag) = stale.iter().max_by_key(|tag| tag.seconds) {
        let name = format!("{}@{}", tag.repository, tag.tag);
        let what = format!(
            "the hub's tag {name} has not followed upstream for {} minutes ({})",
            tag.seconds / 60,
            tag.error
        );
        let explanation = match stale.len() {
            1 => "fix that cause".to_owned(),
            count => {
                format!("`adminctl hub status` shows all {count} stale tags; fix their causes")
            }
        };
        let fix = Fix::external(explanation).or_run("hub tag").with_operands(&[&name, &tag.tag]);
        found.push(problem(HUB_TAG_STALE, what, fix));
    }
    if let Some(fetch) = status.fetches.iter().find(|fetch| fetch.lacks_space) {
        let what = format!("the hub {}", fetch.error);
        found.push(problem(HUB_FULL, what, Fix::external("")));
    }
    found
}
