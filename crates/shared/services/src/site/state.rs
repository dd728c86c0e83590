//! The state of a site, and how it changes in response to the other site's state. Does no I/O.
//!
//! A *term* numbers the period in which one site is the primary. A *switch* is a planned exchange
//! of the roles. The sites sign their requests to each other with a shared *link key*.
//!
//! ```text
//!          switch              drained, term + 1            the other took over
//! Primary <------> Draining ---------------------> HandingOver ---------------> Standby
//!  ^  |               |                                                          ^  |
//!  |  `---------------+-- higher term --> Demoted --rejoin--> Rejoining --saved--'  |
//!  `----------------------- the other hands over, or promote with term + 1 ---------'
//! ```
//!
//! The term rises by one when the primary role passes to the other cluster. It rises by two when a
//! primary keeps its role after a loss of data. The two clusters therefore own alternate terms, and
//! no term has two primaries (INV-SITE-1).
//!
//! A promotion also makes a demoted site the primary again, which demotes the other one. If both
//! sites were promoted without each other's knowledge, the later promotion takes the higher term.
//!
//! A site that *rejoins* first saves the versions that only it has, and then becomes the standby. A
//! standby that has missed a term rejoins too, because it may have versions that the primary lacks.

use std::collections::BTreeMap;

use holdfast_engine_api::replication::{SiteRole, SiteSetting};
use holdfast_iam::directory::{SealingKeys, sealing::FillRandom};
use holdfast_types::view::ClusterRole;
use serde::{Deserialize, Serialize};

/// A link key cannot collide with a user's access key, because those never contain `=`.
const LINK_KEY_PREFIX: &str = "site=";

const SECRET_CONTEXT: &str = "site link";

/// The document that a cluster stores about its pair of sites.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteState {
    /// This cluster's role.
    pub role: ClusterRole,
    /// The current term. It never falls, even if the cluster is paired again.
    pub term: u64,
    /// Increases with every change of the role. A bucket with a lower revision has an outdated
    /// role.
    pub revision: u64,
    /// The ID of the other cluster.
    pub peer_cluster: String,
    /// The secret of the link key, encrypted.
    sealed_secret: String,
    /// The operator's settings for sending to the other site.
    pub link: SiteLink,
    /// Whether the standby may lack objects that are not in the feed, so that the sites must be
    /// compared.
    pub needs_resync: bool,
    /// The recovery point at the promotion that began this term.
    pub promoted_from_micros: Option<u64>,
    /// The time of the latest promotion that this site knows of; 0 if it is unknown. A new
    /// promotion always gets a later time than this, even if the clock is behind.
    pub promoted_micros: u64,
    /// At the primary, the ID of the job that compares the sites for a switch.
    pub switch_job: Option<String>,
    /// Whether this standby accepts no changes, because the primary may have lost data or because
    /// of [`Self::needs_rejoin`].
    pub refuses_primary: bool,
    /// Whether this standby was paired again, and has yet to save the versions that only it has.
    pub needs_rejoin: bool,
    /// Whether this standby still has its users from before a rejoin.
    pub awaits_users: bool,
    /// Whether the primary has every version of this standby. A rejoin can leave versions in place
    /// that the primary lacks, and a restore brings deleted versions back. `None` if an older
    /// release has kept no record.
    pub is_exact_copy: Option<bool>,
    /// Whether this cluster left its pair as a read-only site, so the other may still be primary.
    pub left_unpromoted: bool,
    /// Whether this cluster was promoted, and has not seen the other site step down since.
    pub is_unconfirmed: bool,
    /// The other site of the pair that this cluster has left, until it is paired again.
    pub former: FormerSite,
    /// The final messages for former peers, in hexadecimal and keyed by the peer's cluster ID. Each
    /// message announces this cluster as the primary, with its term. A former primary that returns
    /// learns from the message that it was replaced.
    pub last_messages: BTreeMap<String, String>,
}

/// The details of the other site that a cluster keeps after `adminctl site remove`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerSite {
    /// Its URLs.
    pub endpoints: Vec<String>,
    /// Its cluster ID and the message for it, which move to [`SiteState::last_messages`] when this
    /// cluster is promoted.
    promotion: Option<(String, String)>,
}

/// The settings for sending to the other site.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteLink {
    /// The URLs of the other site.
    pub endpoints: Vec<String>,
    /// The limit in bytes per second; 0 for none.
    pub bandwidth: u64,
    /// Whether the primary accepts SSE-C writes without replicating them, instead of refusing them.
    pub excludes_sse_c: bool,
}

/// The access key with which a cluster signs its requests to the other site.
#[must_use]
pub fn link_access_key(cluster: &str, term: u64) -> String {
    format!("{LINK_KEY_PREFIX}{cluster}.{term}")
}

/// The cluster ID and term in an access key, if it has the form of a link key.
pub(crate) fn parse_link_key(access_key: &str) -> Option<(&str, u64)> {
    let (cluster, term) = access_key.strip_prefix(LINK_KEY_PREFIX)?.rsplit_once('.')?;
    Some((cluster, term.parse().ok().filter(|term| *term > 0)?))
}

impl SiteState {
    /// Whether there is another site.
    #[must_use]
    pub const fn is_paired(&self) -> bool {
        !matches!(self.role, ClusterRole::None | ClusterRole::Leaving)
    }

    /// Whether the other site may have revoked access that this one still grants.
    #[must_use]
    pub(crate) const fn has_outdated_users(&self) -> bool {
        self.awaits_users || matches!(self.role, ClusterRole::Demoted | ClusterRole::Rejoining)
    }

    /// Changes the role and term, raises the revision, and clears the flags that do not apply to
    /// the new role.
    pub fn enter(&mut self, role: ClusterRole, term: u64) {
        self.awaits_users = role == ClusterRole::Standby && self.has_outdated_users();
        self.refuses_primary &= role == ClusterRole::Standby;
        self.needs_rejoin &= role == ClusterRole::Standby;
        // A rejoin starts with `is_exact_copy` set, and clears it later if it has to leave a
        // version in place.
        self.is_exact_copy = match role {
            ClusterRole::Rejoining => Some(true),
            ClusterRole::Standby => self.is_exact_copy,
            _ => None,
        };
        self.switch_job = None;
        if term != self.term {
            self.needs_resync = false;
            self.promoted_from_micros = None;
        }
        self.role = role;
        self.term = term;
        self.revision += 1;
        self.is_unconfirmed &= role.sends();
        if self.is_paired() {
            self.left_unpromoted = false;
            self.former = FormerSite::default();
        }
    }

    /// Leaves the pair and forgets the link key. The other site gets `last_message` if this cluster
    /// is the primary, or once it is promoted.
    pub fn leave(&mut self, last_message: Option<String>) {
        let Self { role, term, revision, peer_cluster, link, last_messages, .. } =
            std::mem::take(self);
        let promotion = last_message.map(|message| (peer_cluster, message));
        let former = FormerSite { endpoints: link.endpoints, promotion };
        let left_unpromoted = true;
        *self = Self { term, revision, left_unpromoted, former, last_messages, ..Self::default() };
        self.enter(ClusterRole::Leaving, term);
        if role.sends() {
            self.promote_after_leaving();
        }
    }

    /// Makes a cluster that left its pair count as a primary: it passes the health check, and a
    /// former primary that returns learns that it was replaced.
    pub fn promote_after_leaving(&mut self) {
        self.left_unpromoted = false;
        self.last_messages.extend(self.former.promotion.take());
    }

    /// Updates this site's role from the role, term and [`Self::promoted_micros`] that the other
    /// site reported. The report may be outdated.
    pub fn observe(&mut self, peer: ClusterRole, term: u64, promoted_micros: u64) {
        use ClusterRole::{Demoted, Draining, HandingOver, Primary, Rejoining, Standby};
        self.is_unconfirmed &= peer.sends() || term < self.term;
        let is_replaced = self.role.sends() && peer.sends() && term > self.term;
        if is_replaced && (1..self.promoted_micros).contains(&promoted_micros) {
            self.enter(Primary, term + 1);
            self.needs_resync = true;
            self.is_unconfirmed = true;
            return;
        }
        if is_replaced || !self.role.sends() {
            self.promoted_micros = self.promoted_micros.max(promoted_micros);
        }
        let role = match (self.role, peer) {
            _ if is_replaced => Demoted,
            (Standby, Primary | Draining) if term > self.term => Rejoining,
            (Demoted | Rejoining, Primary | Draining) if term > self.term => self.role,
            (HandingOver, Primary | Draining) if term >= self.term => Standby,
            (Standby, HandingOver) if term > self.term => Primary,
            _ => return,
        };
        let has_handed_over = role == Standby && term == self.term;
        // A switch sends this site what it lacked, but removes no extra versions (INV-SITE-3).
        let may_have_more = role == Primary && self.is_exact_copy != Some(true);
        self.enter(role, term);
        if has_handed_over {
            self.is_exact_copy = Some(true);
        }
        self.needs_resync |= may_have_more;
    }

    /// Whether this cluster has left a pair with `cluster`.
    #[must_use]
    pub fn was_paired_with(&self, cluster: &str) -> bool {
        self.last_messages.contains_key(cluster)
            || self.former.promotion.as_ref().is_some_and(|(former, _)| former == cluster)
    }

    /// The ID of the destination that gets this term's changes.
    #[must_use]
    pub fn destination_id(&self) -> String {
        format!("{:016x}", self.term)
    }

    /// The role of the buckets; `None` if the cluster is not paired.
    #[must_use]
    pub fn bucket_role(&self) -> Option<SiteSetting> {
        let (role, term) = match self.role {
            ClusterRole::None | ClusterRole::Leaving => return None,
            ClusterRole::Primary => (SiteRole::Primary, self.term),
            ClusterRole::Draining => (SiteRole::Draining, self.term),
            ClusterRole::HandingOver | ClusterRole::Standby => (SiteRole::Standby, self.term),
            // No primary has term 0, so nothing overwrites the unsent writes (INV-SITE-4).
            ClusterRole::Demoted | ClusterRole::Rejoining => (SiteRole::Standby, 0),
        };
        let destination = if self.role.sends() { self.destination_id() } else { String::new() };
        let skips_sse_c = self.link.excludes_sse_c;
        Some(SiteSetting { role, term, destination, skips_sse_c, revision: self.revision })
    }

    /// The secret of the link key, and whether the current cluster secret encrypted it.
    #[must_use]
    pub fn secret(&self, keys: &SealingKeys) -> Option<(String, bool)> {
        let sealed = hex::decode(&self.sealed_secret).ok()?;
        let (plain, is_current) = keys.open_value(SECRET_CONTEXT, &sealed)?;
        Some((String::from_utf8(plain).ok()?, is_current))
    }

    /// Replaces the secret of the link key.
    pub fn set_secret(&mut self, secret: &str, keys: &SealingKeys, random: FillRandom<'_>) {
        let sealed = keys.seal_value(SECRET_CONTEXT, secret.as_bytes(), random);
        self.sealed_secret = hex::encode(sealed);
    }
}
