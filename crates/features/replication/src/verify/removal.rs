//! The removal of a version that only the destination has (INV-REPAIR-2).
//!
//! Other clusters may replicate into the same bucket. So a version is removed only if it names this
//! bucket as its source, or if an earlier repair has listed it and the operator confirms that list.
//! A standby site needs neither proof, because only its primary writes to it.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_engine_api::replication::{ChangeKind, VersionChange};
use holdfast_jobs::JobError;
use holdfast_services::destinations::DestinationKind;
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::{HybridTime, view::JobView};
use http::Method;

use super::{pair::ComparisonContext, remote_version::RemoteCopy};
use crate::mirror_state::CopyOrigin;

/// The name of a repair job's argument. Its value has a digest of each finding (a line of the
/// earlier repair's report) that the operator has confirmed.
pub(super) const CONFIRMED: &str = "confirmed";

const DIGEST_DIGITS: usize = 16;

pub(super) enum RemovalPlan {
    Queue(Box<VersionChange>),
    /// The version may be another source's. This finding names it.
    Unproven(String),
    /// One side has changed since the comparison.
    Nothing,
}

/// The value of [`CONFIRMED`] for the versions that a repair has listed.
pub(super) fn confirmation_of(repair: &JobView) -> String {
    repair.progress.findings.iter().map(|finding| digest(finding)).collect::<Vec<_>>().join(" ")
}

/// Decides whether the version `extra` may be removed, and builds the change that removes it.
/// `change` must have the bucket and key of `extra`.
pub(super) async fn plan_removal(
    extra: &RemoteCopy<'_>,
    change: VersionChange,
    confirmed: &str,
) -> Result<RemovalPlan, JobError> {
    let RemoteCopy { pair, key, listed } = *extra;
    let ComparisonContext { store, clock, .. } = &*pair.context;
    let mut removal = VersionChange { kind: ChangeKind::Removed, ..change.clone() };
    let is_own = if pair.is(DestinationKind::Mirror) {
        // When the sender handles the removal, it does not delete a copy with a later order, and it
        // sends the source's object instead if there is one.
        let found = pair.head(&extra.call(Method::HEAD)).await?.unwrap_or_default();
        let origin = pair.mirror_source.origin(&found, &change.key);
        let Some(order) = origin.order() else { return Ok(RemovalPlan::Nothing) };
        removal.order = order;
        removal.time_micros = clock.wall_micros();
        matches!(origin, CopyOrigin::Own(_))
    } else {
        if store.version_state(&pair.bucket, &change.key, Some(listed.id)).await?.1.is_some() {
            return Ok(RemovalPlan::Nothing);
        }
        let modified = HybridTime::from_micros(listed.modified_millis * 1000 + 999);
        removal.order = listed.id.order().map_or(modified, |order| order.time);
        removal.version = listed.id;
        removal.is_delete_marker = listed.is_marker;
        // Only the primary writes to a standby.
        pair.is(DestinationKind::Site) || Box::pin(extra.was_sent_by(change.bucket_id)).await?
    };
    if !is_own {
        // The finding includes the time, because successive objects of a key can all have the
        // version ID `null`. A confirmation must apply to only one of them.
        let time = UNIX_EPOCH + Duration::from_micros(removal.order.micros());
        let finding = format!(
            "{}/{key} (version {}): not removed, because it may be from another source; written {}",
            pair.bucket,
            listed.id,
            humantime::format_rfc3339_millis(time)
        );
        if !confirmed.contains(&digest(&finding)) {
            return Ok(RemovalPlan::Unproven(finding));
        }
    }
    if listed.id.is_null() && pair.is(DestinationKind::Site) {
        // A listing does not show the order of a standby's `null` version, so the delete covers
        // every order up to the present time.
        removal.kind = change.kind;
        removal.order = removal.order.max(HybridTime::from_micros(change.time_micros));
        removal.gone_micros = change.time_micros;
    }
    Ok(RemovalPlan::Queue(Box::new(removal)))
}

fn digest(finding: &str) -> String {
    sha256_hex(finding.as_bytes())[..DIGEST_DIGITS].to_owned()
}
