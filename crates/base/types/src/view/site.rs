//! A cluster's part in a pair of sites (`docs/standby.md`).
//!
//! A *switch* is a planned exchange of the roles. In a *rejoin*, a site saves the versions that
//! only it has, and then becomes the standby.

use serde::{Deserialize, Serialize};

/// A cluster's role in its pair of sites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterRole {
    /// It is not paired.
    #[default]
    None,
    /// It accepts changes, and sends them to the standby.
    Primary,
    /// A read-only primary that sends its last changes before a switch.
    Draining,
    /// It has sent its last changes, and waits until the other site has become the primary.
    HandingOver,
    /// It is read-only, and receives the primary's changes.
    Standby,
    /// It was the primary until the other site was promoted, and may have unsent changes.
    Demoted,
    /// It is a former primary that saves its unsent changes before it becomes the standby.
    Rejoining,
    /// It is no longer paired, but its buckets' settings may still record its former role.
    Leaving,
}

impl ClusterRole {
    /// Whether clients can change objects, buckets and users.
    #[must_use]
    pub const fn accepts_changes(self) -> bool {
        matches!(self, Self::None | Self::Primary | Self::Leaving)
    }

    /// Whether the cluster sends changes to the other site.
    #[must_use]
    pub const fn sends(self) -> bool {
        matches!(self, Self::Primary | Self::Draining)
    }

    /// The words that follow "this cluster is".
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::None => "not paired with another site",
            Self::Primary => "the primary",
            Self::Draining => "sending its last changes for a switch",
            Self::HandingOver => "handing the primary role over",
            Self::Standby => "the standby",
            Self::Demoted => "a former primary",
            Self::Rejoining => "saving its unsent writes to become the standby",
            Self::Leaving => "leaving its pair of sites",
        }
    }
}

/// The state of a site.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteView {
    /// This cluster's role.
    pub role: ClusterRole,
    /// The *term*, a number that rises whenever the primary changes.
    pub term: u64,
    /// The endpoints of the other site.
    pub peer: Vec<String>,
    /// The standby has every change that was acknowledged before this time.
    pub recovery_point_micros: Option<u64>,
    /// The age of the recovery point.
    pub lag_seconds: Option<u64>,
    /// The recovery point at the promotion that began this term.
    pub promoted_from_micros: Option<u64>,
    /// Why the site makes no progress; empty if it does.
    pub problem: String,
    /// Notes on the data that a rejoin has saved, discarded or left in place.
    pub notes: Vec<String>,
    /// The bucket with the writes that a rejoin has saved; empty if there were none.
    pub rescue_bucket: String,
    /// Whether a switch is still comparing the sites. The role is then shown as draining, although
    /// clients can write.
    pub is_comparing: bool,
    /// The mirrors and bucket destinations that get no changes, because they are configured only at
    /// the read-only site. During a switch, this lists the destinations that are about to stop.
    pub stopped_destinations: Vec<String>,
}

/// The body of the request that `adminctl site add` sends.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewStandby {
    /// The URLs of the standby.
    pub endpoints: Vec<String>,
    /// The URLs at which the standby reaches this cluster.
    pub own_endpoints: Vec<String>,
    /// The access key of an administrator of the standby. The key is not stored.
    pub access_key: String,
    /// Its secret key.
    pub secret_key: String,
    /// The limit in bytes per second; 0 for none.
    pub bandwidth: u64,
    /// Whether SSE-C writes are accepted but not sent to the standby. Otherwise they are refused.
    pub exclude_sse_c: bool,
}
