//! Reports two primaries, and revocations that have not reached the other site.
//!
//! A *revocation* is a change of the users that takes access away. A *switch* is a planned exchange
//! of the two sites' roles.

use holdfast_types::view::{ClusterRole, SiteView};
use serde::{Deserialize, Serialize};

use crate::{
    codes::{REVOCATION_UNCONFIRMED, TWO_PRIMARIES},
    fix::Fix,
    problem::{Problem, problem},
};

/// The response of the admin routes below `/_admin/v1/site`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteStatusView {
    /// The role and the recovery point.
    #[serde(flatten)]
    pub site: SiteView,
    /// Whether this site was promoted, and has not seen the other one step down.
    pub is_unconfirmed: bool,
    /// If this cluster has left a pair of sites, the URLs of the other site in that pair.
    pub former_peer: Vec<String>,
    /// The revocations of this site that the other one has not confirmed, oldest first.
    pub unconfirmed_revocations: Vec<UnconfirmedRevocationView>,
    /// Whether those revocations wait for a primary whose release is too old to apply them.
    pub is_primary_outdated: bool,
    /// The items that only one of the two sites has. They are listed in the response that starts a
    /// switch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
}

/// A revocation that may not be in effect at the other site.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnconfirmedRevocationView {
    /// The change in words.
    pub what: String,
    /// When it was made.
    pub time_micros: u64,
}

pub(crate) fn find(view: &SiteStatusView) -> Vec<Problem> {
    find_two_primaries(view).into_iter().chain(find_unconfirmed_revocations(view)).collect()
}

/// Reports a promotion that the other site has not confirmed. Once the sites reach each other, the
/// former primary reports the conflict itself.
fn find_two_primaries(view: &SiteStatusView) -> Option<Problem> {
    let what = "there may be two primaries, because the other site has not confirmed the promotion";
    let fix = "restore the link, and run `adminctl site rejoin` there. To keep that site's state \
               instead, run `adminctl site promote --force` there, and `adminctl site rejoin` \
               here. If it is lost, run `adminctl site remove` here";
    view.is_unconfirmed.then(|| problem(TWO_PRIMARIES, what, Fix::external(fix)))
}

/// The problem of the revocations that may not be in effect at the other site.
#[must_use]
pub fn find_unconfirmed_revocations(view: &SiteStatusView) -> Option<Problem> {
    let what = format!(
        "revocations have not arrived at the other site ({}), which may still grant that access \
         ({} in all; the oldest: {})",
        [view.site.peer.as_slice(), &view.former_peer].concat().join(", "),
        view.unconfirmed_revocations.len(),
        view.unconfirmed_revocations.first()?.what.escape_debug()
    );
    let fix = match view.site.role {
        ClusterRole::None | ClusterRole::Leaving => Fix::external(
            "`adminctl site status` lists them; pair the sites again, or stop that site or repeat \
             them there, and then end this warning with `adminctl site remove`",
        )
        .or_run("site remove"),
        ClusterRole::Demoted => Fix::external(
            "`adminctl site status` lists them; unless you keep this site's state, repeat them at \
             the primary",
        ),
        _ if view.is_primary_outdated => Fix::external(
            "`adminctl site status` lists them; repeat them at the primary, which runs an older \
             release and does not adopt them until it is upgraded",
        ),
        _ => Fix::external(
            "`adminctl site status` lists them; they arrive when replication works again, and \
             until then you can run `adminctl user disable` or `accesskey disable` there",
        ),
    };
    Some(problem(REVOCATION_UNCONFIRMED, what, fix))
}
