//! The replication status of a version, for each destination of its bucket's rules.
//!
//! ```text
//! write or revision --> Pending --> Completed
//!                          `--> Failed --^
//! ```

use crate::meta::{ObjectMeta, ReplicationStatus};

impl ObjectMeta {
    /// The value of `x-amz-replication-status`.
    #[must_use]
    pub fn replication_status(&self) -> Option<&'static str> {
        let destinations = self.replication.iter().flat_map(|state| state.statuses.keys());
        match destinations.filter_map(|id| self.status_at(id)).max() {
            Some(ReplicationStatus::Failed) => Some("FAILED"),
            Some(ReplicationStatus::Pending) => Some("PENDING"),
            _ if self.origin.is_some() => Some("REPLICA"),
            worst => worst.map(|_| "COMPLETED"),
        }
    }

    /// The version's status for one destination; `None` if no rule has selected the version for
    /// that destination.
    #[must_use]
    pub fn status_at(&self, destination: &str) -> Option<ReplicationStatus> {
        self.replication.as_ref()?.get_statuses(destination)
    }

    pub(super) fn mark_pending(&mut self, destination: &str) {
        let state = self.replication.get_or_insert_default();
        state.generation += 1;
        state.insert_statuses(destination.to_owned(), ReplicationStatus::Pending);
    }

    /// Returns this metadata with `status` for `destination`. `sent` is the metadata that the
    /// version had when it was sent. `None` if nothing is to be written, for example because the
    /// version has changed since, or another sender has completed it.
    pub fn with_status(
        &self,
        destination: &str,
        sent: &Self,
        status: ReplicationStatus,
    ) -> Option<Self> {
        let state = |meta: &Self| {
            (meta.modified_micros, meta.replication.as_ref().map_or(0, |it| it.generation))
        };
        let is_new = match self.status_at(destination) {
            Some(old) => old != status && old != ReplicationStatus::Completed,
            None => self.origin.is_none(),
        };
        (is_new && state(self) == state(sent)).then(|| {
            let mut meta = self.clone();
            let state = meta.replication.get_or_insert_default();
            state.insert_statuses(destination.to_owned(), status);
            meta
        })
    }

    /// Drops the statuses of destinations that were removed.
    pub(super) fn retain_statuses(&mut self, exists: impl Fn(&str) -> bool) {
        if let Some(state) = &mut self.replication {
            state.statuses.retain(|id, _| exists(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ReplicationStatus::*, *};

    #[test]
    fn a_version_is_completed_when_all_destinations_have_its_last_change() {
        let mut sent = ObjectMeta::default();
        assert_eq!(sent.replication_status(), None);
        sent.mark_pending("a");
        sent.mark_pending("b");
        let half = sent.with_status("a", &sent, Completed).unwrap();
        assert_eq!(half.replication_status(), Some("PENDING"));
        assert_eq!(half.with_status("a", &sent, Failed), None, "a late duplicate");
        let failed = half.with_status("b", &sent, Failed).unwrap();
        assert_eq!(failed.replication_status(), Some("FAILED"));
        let mut done = failed.with_status("b", &sent, Completed).unwrap();
        assert_eq!(done.replication_status(), Some("COMPLETED"));
        assert_eq!(ObjectMeta::from_bytes(&done.to_bytes()).unwrap(), done);
        done.mark_pending("a");
        assert_eq!(done.with_status("a", &sent, Completed), None, "it has changed since");
    }
}
