//! The setting [`SITE`], which every bucket has while its cluster is one of a pair of sites. The
//! exception is a local bucket, which is not copied to the other site.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The name of the setting that holds a bucket's [`SiteSetting`].
pub const SITE: &str = "site";

/// The role of a bucket's site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SiteRole {
    /// It accepts writes, and sends every change to the standby.
    #[default]
    Primary,
    /// A read-only primary, which sends its last changes.
    Draining,
    /// It accepts only the primary's changes, and sends none.
    Standby,
}

/// A bucket's part in a pair of sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteSetting {
    /// The role of this site.
    pub role: SiteRole,
    /// A counter that rises whenever the two sites change which of them is the primary. It is 0 at
    /// a former primary until the bucket's unsent versions have been saved.
    pub term: u64,
    /// The destination ID of the standby; empty if there is none.
    pub destination: String,
    /// Whether SSE-C objects are accepted and stay local, instead of being refused.
    pub skips_sse_c: bool,
    /// The revision of the cluster's `SiteState` from which this setting was derived. If the
    /// cluster's revision is higher, the bucket's role is outdated.
    pub revision: u64,
}

impl SiteSetting {
    /// Reads the setting. If its text cannot be parsed, the bucket counts as a standby's, and so is
    /// read-only.
    #[must_use]
    pub fn of(texts: &BTreeMap<String, String>) -> Option<Self> {
        let standby = |_| Self { role: SiteRole::Standby, ..Self::default() };
        Some(serde_json::from_str(texts.get(SITE)?).unwrap_or_else(standby))
    }

    /// Writes the setting.
    pub fn store(&self, texts: &mut BTreeMap<String, String>) {
        texts.insert(
            SITE.to_owned(),
            serde_json::to_string(self).expect("the value serializes to JSON"),
        );
    }

    /// Whether clients may change the bucket's objects.
    #[must_use]
    pub fn accepts_writes(&self) -> bool {
        self.role == SiteRole::Primary
    }
}
