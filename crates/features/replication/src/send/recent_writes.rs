//! A few of the writes that this node has delivered, for a later check that the destination still
//! has them.
//!
//! A restore from a snapshot interrupts the deliveries, and the last write before it is the most
//! certain to be lost. So the writes that were followed by the longest pauses are kept.

use bytes::Bytes;
use holdfast_engine_api::replication::{ChangeKind, VersionChange};
use holdfast_types::VersionId;

/// Each one costs a request to the destination.
const WRITES_MAX: usize = 4;

/// A version that has arrived at a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliveredWrite {
    pub(crate) key: Bytes,
    pub(crate) version: VersionId,
    /// The time of its change in the feed.
    pub(crate) changed_micros: u64,
    pub(crate) delivered_micros: u64,
}

/// The writes that have not been checked, oldest first.
#[derive(Default)]
pub(crate) struct RecentWrites(pub(crate) Vec<DeliveredWrite>);

impl RecentWrites {
    pub(super) fn note(&mut self, change: &VersionChange, now_micros: u64) {
        let is_write = matches!(change.kind, ChangeKind::Written | ChangeKind::Repair);
        if !is_write || change.is_delete_marker || change.gone_micros > 0 {
            return;
        }
        let writes = &mut self.0;
        writes.push(DeliveredWrite {
            key: change.key.clone(),
            version: change.version,
            changed_micros: change.time_micros,
            delivered_micros: now_micros,
        });
        if writes.len() > WRITES_MAX {
            let pause_after = |&at: &usize| {
                writes[at + 1].delivered_micros.saturating_sub(writes[at].delivered_micros)
            };
            let shortest = (0..WRITES_MAX).min_by_key(pause_after).unwrap_or_default();
            writes.remove(shortest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_write_before_an_interruption_outlasts_a_burst_after_it() {
        let mut recent = RecentWrites::default();
        for now in (0..1_000).chain(5_000..6_000) {
            recent.note(&VersionChange::default(), now);
        }
        recent.note(&VersionChange { kind: ChangeKind::Removed, ..Default::default() }, 7_000);
        let kept = Vec::from_iter(recent.0.iter().map(|it| it.delivered_micros));
        assert_eq!(kept.len(), WRITES_MAX);
        assert!(kept.contains(&999) && kept.ends_with(&[5_999]), "{kept:?}");
    }
}
