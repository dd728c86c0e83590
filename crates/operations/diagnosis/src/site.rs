//! Reports two primaries and revocations that have not reached the other site, and advises on a
//! site that fails.
//!
//! A *revocation* is a change of the users that takes access away. A *switch* is a planned exchange
//! of the two sites' roles.

use holdfast_types::view::{ClusterRole, SiteView};
use serde::{Deserialize, Serialize};

use crate::{
    codes::{PRIMARY_LOST_DATA, REVOCATION_UNCONFIRMED, SITE_FAILING, TWO_PRIMARIES},
    fix::Fix,
    problem::{Code, Problem, problem},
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
    /// Set while the standby refuses the primary's changes, because the primary has lost data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_loss: Option<PrimaryLoss>,
    /// The items that only one of the two sites has. They are listed in the response that starts a
    /// switch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
}

/// How a primary has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PrimaryLoss {
    /// It was restored from a snapshot, and is read-only.
    Restore,
    /// It lacks objects or buckets, which it can fetch from the standby.
    #[serde(other)]
    Objects,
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

/// The code and the fix for a failure of the work for the other site. The cluster cannot know which
/// site should be kept, or whether the primary will come back, so a person has to decide.
pub(crate) fn advise(view: Option<&SiteStatusView>) -> (Code, Fix) {
    let promote = |explanation| Fix::external(explanation).or_run("site promote --force");
    let is_standby = view.is_some_and(|it| it.site.role == ClusterRole::Standby);
    match view.and_then(|it| it.primary_loss) {
        Some(loss) => {
            let fix = promote("to keep this site's data, run `adminctl site promote --force` here");
            let can_fetch = loss == PrimaryLoss::Objects && !is_standby;
            let fix = if can_fetch { fix.or_choose("replicate verify --repair") } else { fix };
            (PRIMARY_LOST_DATA, fix.losing_data())
        }
        None if is_standby => {
            let fix = promote(
                "only if the primary is lost for good, run `adminctl site promote --force` here, \
                 which gives up the changes that have not arrived",
            );
            (SITE_FAILING, fix.losing_data())
        }
        None => (SITE_FAILING, Fix::external("")),
    }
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
        _ => Fix::external(
            "`adminctl site status` lists them; they arrive when replication works again, and \
             until then you can run `adminctl user disable` or `accesskey disable` there",
        ),
    };
    Some(problem(REVOCATION_UNCONFIRMED, what, fix))
}
