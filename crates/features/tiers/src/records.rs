//! The cluster documents of tiers: what operators have set, and what nodes have found.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_iam::directory::SealingKeys;
use holdfast_types::{
    BucketId,
    view::{TierCheckView, TierLossView, TierPhase, TierSettings},
};
use serde::{Deserialize, Serialize};

/// The name of the cluster document with the tiers' settings.
pub const TIERS_DOCUMENT: &str = RECORDS.name;

pub(crate) const RECORDS: DocumentFormat<TierRecords> = DocumentFormat::json("tiers");

/// Without its states, a cluster takes its own claims for another's, and so deletes nothing.
pub(crate) const STATES: DocumentFormat<TierStates> =
    DocumentFormat::json("tier-states").replacing_corrupt(TierStates::new);

/// The most lost versions that a tier's state names.
pub(crate) const LOSSES_MAX: usize = 20;

pub(crate) type TierRecords = BTreeMap<u64, TierRecord>;
pub(crate) type TierStates = BTreeMap<u64, TierState>;

/// A tier as it is stored.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierRecord {
    /// Random, and never reused.
    pub id: u64,
    /// What the operator has set.
    pub settings: TierSettings,
    /// The encrypted secret key, in hex.
    pub(crate) sealed_key: String,
    pub(crate) phase: TierPhase,
    pub(crate) created_micros: u64,
    /// How many accepted losses the cluster had when the tier was added or last resumed.
    pub(crate) losses: usize,
}

impl TierRecord {
    /// The secret key, and whether the current cluster secret has encrypted it. `None` if `keys`
    /// cannot decrypt it.
    #[must_use]
    pub fn open_secret(&self, keys: &SealingKeys) -> Option<(String, bool)> {
        let sealed = hex::decode(&self.sealed_key).ok()?;
        let (plain, is_current) = keys.open_value(&self.sealing_context(), &sealed)?;
        Some((String::from_utf8_lossy(&plain).into_owned(), is_current))
    }

    pub(crate) fn sealing_context(&self) -> String {
        format!("{TIERS_DOCUMENT} {}", self.text_id())
    }

    pub(crate) fn text_id(&self) -> String {
        format!("{:016x}", self.id)
    }

    pub(crate) const fn is_removed(&self) -> bool {
        matches!(self.phase, TierPhase::Removed | TierPhase::Abandoned)
    }
}

/// The tiers in the stored bytes of [`TIERS_DOCUMENT`].
///
/// # Errors
/// When the document is corrupt, or from a newer release.
pub fn read_tiers(document: &[u8]) -> Result<Vec<TierRecord>, StoreError> {
    Ok(RECORDS.decode(Some(document))?.into_values().collect())
}

/// The tier with this name or ID. A removed tier has a name only while no other one has it.
pub(crate) fn find_record<'a>(records: &'a TierRecords, name: &str) -> Option<&'a TierRecord> {
    let named = records.values().filter(|it| it.settings.name == name || it.text_id() == name);
    named.min_by_key(|it| it.phase as u8)
}

/// The nodes' bookkeeping for one tier.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TierState {
    /// The buckets that may have versions in the tier. A bucket is added before its first upload.
    pub(crate) buckets: BTreeSet<BucketId>,
    /// This cluster's recent claims, oldest first. A claim is added before it is written.
    pub(crate) claims: Vec<String>,
    /// Whether the last probe found a claim of another cluster.
    pub(crate) has_rival: bool,
    /// Why the last probe failed.
    pub(crate) error: String,
    /// Why the last transition failed, and when that was stored.
    pub(crate) write_error: String,
    pub(crate) write_error_micros: u64,
    /// Why the remote bucket must not get more objects.
    pub(crate) unsuitable: String,
    pub(crate) check: Option<TierCheckView>,
    pub(crate) check_error: String,
    pub(crate) lost: Vec<TierLossView>,
    /// A read that has failed without showing a loss. The probes repeat it until it succeeds.
    pub(crate) failed_read: Option<FailedRead>,
    /// When the next check is due.
    pub(crate) due_micros: u64,
    /// Counts the requests for a check, so that a running check does not satisfy a later one.
    pub(crate) requests: u64,
    /// Since when the checks of a removed tier have found nothing.
    pub(crate) empty_since_micros: Option<u64>,
}

/// A place in a remote object that the tier's server has not returned.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailedRead {
    pub(crate) version: TierLossView,
    pub(crate) offset: u64,
    /// Empty until a probe has failed too.
    pub(crate) error: String,
}

impl TierState {
    pub(crate) const fn request_check(&mut self) {
        self.due_micros = 0;
        self.requests += 1;
    }

    /// Whether the list of lost versions lacks this one, and has room for it.
    pub(crate) fn wants_loss(&self, loss: &TierLossView) -> bool {
        self.lost.len() < LOSSES_MAX && self.lost.iter().all(|it| it.remote_key != loss.remote_key)
    }
}
