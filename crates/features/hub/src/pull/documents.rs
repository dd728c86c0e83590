//! The hub's cluster documents. They are not replicated, so each site has its own.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::documents::DocumentFormat;
use holdfast_hub_format::StandingPrune;
use serde::{Deserialize, Serialize};

pub(crate) const RULES: DocumentFormat<HubRules> = DocumentFormat::json("hub");
pub(crate) const USES: DocumentFormat<UseRecord> = DocumentFormat::json("hub-uses");

/// The document `hub`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HubRules {
    pub(super) limit_bytes: Option<u64>,
    /// Needs `ClusterLevel::RECORDS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) prune_rule: Option<StandingPrune>,
    /// The repositories that `adminctl hub pull` has allowed, in lower case.
    pub(super) allowed: BTreeSet<String>,
    /// By object key, when the file's download from upstream last failed its hash check, in
    /// microseconds since 1970.
    pub(super) wrong_hashes: BTreeMap<String, u64>,
}

/// The document `hub-uses`. Times are in microseconds since 1970.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UseRecord {
    /// The time of each commit's last use, by the prefix of the commit's files.
    pub(super) used_at: BTreeMap<String, u64>,
    /// Uses before this time may be missing.
    pub(super) known_since: u64,
    /// The site's term when recording last started or restarted. A *term* numbers a period in which
    /// one site is the primary. The field is 0 until the first use is recorded.
    pub(super) term: u64,
}
