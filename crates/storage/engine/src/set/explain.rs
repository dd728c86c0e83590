//! Turns a machine's failure into a [`StoreError`], and supplies the facts for a write's retry.
//!
//! The *machine* is the state machine from `holdfast_register` that a coordinator runs. A write may
//! be *withdrawn* when its bucket changes: it then succeeds only if it was already chosen, and is
//! sealed otherwise.

use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Failure, HolderMask, Machine, Refusal};
use holdfast_types::{BucketPhase, BucketStamp, Keyspace, SetEpoch, VersionId, note::without_note};

use super::coordinator::QuorumCoordinator;

const UNDETERMINED: &str = "it can no longer be determined whether the write took effect";

impl<M: Machine> QuorumCoordinator<M> {
    /// Whether the bucket or the set has changed under this coordinator.
    const fn is_outdated(&self) -> bool {
        let is_stopped = self.bucket.changed().is_some() || self.bucket.refused().is_some();
        is_stopped || self.failures.outdated.is_some()
    }

    /// Whether drives refused a round because of such a change, or of a higher ballot.
    pub(super) const fn was_refused(&self) -> bool {
        self.is_outdated() || self.failures.reasons.outbid
    }

    /// The set epoch that drives have named, if it is newer than that of the last ballot.
    pub(super) fn newer_membership(&self) -> Option<SetEpoch> {
        self.failures.outdated.filter(|current| *current > self.ballots.epoch)
    }

    /// Whether so many drives are full that the others cannot acknowledge another attempt.
    pub(super) fn lacks_space(&self) -> bool {
        if self.failures.full.is_empty() {
            return false;
        }
        let seen = self.drives().seen(&self.route);
        let kept = self.staged.as_ref().filter(|_| !self.needs_reshaping());
        let data_shards = kept.map_or(0, |staged| staged.geometry.data_shards);
        let with_space = self.failures.full.iter().fold(seen.up, HolderMask::without);
        with_space.count() < seen.quorum.acknowledged(data_shards)
    }

    /// Returns the bucket stamp for a retry of a failed write, or `None` if the bucket forbids it.
    /// The retry uses the newest set epoch, and a newer bucket epoch if the write's client allows
    /// that (INV-BUCKET-5). The same rules apply between the rounds of one attempt.
    pub(super) async fn retry_scope(&mut self, failure: Failure) -> Option<BucketStamp> {
        if let Some(current) = self.failures.outdated {
            self.drives().refresh(current).await;
        }
        let newer = self.bucket.clone().advance();
        let client = self.staged.as_ref().and_then(|staged| staged.draft.client.clone());
        let scope = match (newer, client) {
            (Some(newer), Some(client)) => {
                match client.reconsider(newer, self.set.index(), &self.route.key).await {
                    Ok(scope) => scope,
                    // Withdraw the machine only after an unknown outcome, because only then does
                    // the next attempt continue with this machine.
                    Err(StoreError::BucketChanged { current })
                        if matches!(failure, Failure::Unknown { .. }) =>
                    {
                        self.machine.withdraw();
                        current
                    }
                    Err(refusal) => {
                        // Kept for `ended`, which seals the write and reports this cause.
                        self.bucket.advance();
                        self.bucket.decided(Err(refusal));
                        return None;
                    }
                }
            }
            _ => newer.unwrap_or(self.bucket.stamp()),
        };
        (scope.phase == BucketPhase::Live).then_some(scope)
    }

    /// As [`Self::explain`], but first seals the register if a bucket change stopped the write
    /// halfway. The entries that some drives accepted then cannot appear later. The error that
    /// stopped the write is reported only if the seal shows that no reader has finished the write
    /// meanwhile.
    pub(super) async fn ended(&mut self, failure: Failure, version: VersionId) -> StoreError {
        let explained = self.explain(failure);
        let (Failure::Unknown { .. }, Some(refused)) = (failure, self.bucket.take_refused()) else {
            return explained;
        };
        let written = self.staged.as_ref().map(|staged| staged.draft.operation);
        let sealed = self.set.seal(self.bucket.stamp(), &self.route.key, version).await;
        // A reader may have encoded the write again, as another operation with the same metadata.
        let is_revised = |found: &Candidate| {
            self.route.key.space == Keyspace::Object
                && found.entry.data_shards() > 0
                && self.staged.as_ref().is_some_and(|staged| {
                    !staged.draft.is_revision
                        && without_note(&staged.draft.metadata) == found.entry.metadata
                })
        };
        match sealed {
            Ok(Some(found)) if is_revised(&found) => explained,
            Ok(found) if found.as_ref().map(|found| found.entry.operation) != written => refused,
            _ => explained,
        }
    }

    /// The error that the client gets for a machine's failure.
    pub(crate) fn explain(&self, failure: Failure) -> StoreError {
        let drives = self.drives();
        let crowd =
            self.failures.reasons.contention_message().filter(|_| drives.health.down_count() == 0);
        match (failure, crowd.map(str::to_owned)) {
            (Failure::Unavailable { .. }, Some(message)) if !self.is_outdated() => {
                return StoreError::Overloaded { message };
            }
            (Failure::Unknown { .. }, Some(message)) => return StoreError::Unknown { message },
            _ => {}
        }
        if let (Failure::Unknown { .. }, Some(error)) = (&failure, self.bucket.refused()) {
            let message = format!("the bucket changed while it was written to: {error}");
            return StoreError::Unknown { message };
        }
        if let Some(current) = self.bucket.explains(failure) {
            return StoreError::BucketChanged { current };
        }
        match failure {
            Failure::Unavailable { .. }
            | Failure::Refused(_)
            | Failure::Contended { .. }
            | Failure::Short { .. }
                if let Some(current) = self.newer_membership() =>
            {
                StoreError::SetChanged { current }
            }
            Failure::Unavailable { need, have } | Failure::Unknown { need, have }
                if self.failures.reasons.full =>
            {
                drives.full(need, have, &self.failures.messages)
            }
            Failure::Unavailable { need, have } | Failure::Short { need, have, .. } => {
                drives.below_quorum(need, have, &self.failures.messages)
            }
            // Enough drives replied, but they cannot tell whether they accepted the write, because
            // drives forget accepted operations over time and on a restart.
            Failure::Unknown { need, have }
                if have >= need && self.failures.messages.is_empty() =>
            {
                StoreError::Unknown { message: UNDETERMINED.to_owned() }
            }
            Failure::Unknown { need, have } => {
                let why = drives.below_quorum(need, have, &self.failures.messages);
                StoreError::Unknown { message: why.to_string() }
            }
            Failure::Refused(Refusal::UploadNotOpen) => StoreError::UploadNotOpen,
            Failure::Refused(Refusal::Locked) => {
                StoreError::ObjectLocked { reason: "the drives refused to replace it".to_owned() }
            }
            Failure::Refused(Refusal::Crowded) => {
                StoreError::Overloaded { message: "the key has too many open writes".to_owned() }
            }
            Failure::Refused(refusal) => {
                let why = drives.below_quorum(drives.quorum.write(), 0, &self.failures.messages);
                tracing::warn!(%refusal, "write refused by every drive");
                why
            }
            Failure::Overtaken | Failure::Withdrawn => {
                StoreError::Overloaded { message: failure.to_string() }
            }
            Failure::Contended { attempts } => StoreError::Overloaded {
                message: format!("concurrent writes to the key took precedence {attempts} times"),
            },
        }
    }
}

impl<M: Machine<Outcome: Send> + Send + 'static> QuorumCoordinator<M> {
    /// Ends a write that was overtaken or withdrawn, and returns the error for its caller.
    pub(super) fn end_sealed(self, failure: Failure) -> StoreError {
        tracing::debug!(%failure, "ended a write that was never chosen");
        if let Some(staged) = &self.staged {
            staged.draft.data.mark_spent();
        }
        let error = self.explain(failure);
        self.settle();
        error
    }
}

/// Keeps the cause of a write's unknown outcome over its attempts. A refusal by the drives says
/// nothing about the write, so it must not replace that cause.
#[derive(Default)]
pub(super) struct UnknownCause {
    pub(super) was_undetermined: bool,
}

impl UnknownCause {
    /// Returns the error to report for an attempt that failed with `error`.
    pub(super) fn note(&mut self, mut error: StoreError, was_refused: bool) -> StoreError {
        if let StoreError::Unknown { message } = &mut error {
            self.was_undetermined |= message == UNDETERMINED;
            if self.was_undetermined && was_refused {
                UNDETERMINED.clone_into(message);
            }
        }
        error
    }
}

/// Converts the error of a write that was overtaken earlier. Errors after which the engine would
/// retry the same draft become a 503, because such a retry would reuse the sealed operation
/// (INV-VERSION-2).
pub(super) fn after_overtaken(error: StoreError) -> StoreError {
    match error {
        StoreError::SetChanged { .. } | StoreError::BelowQuorum { .. } => {
            StoreError::Overloaded { message: error.to_string() }
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_epoch_does_not_hide_why_an_outcome_is_unknown() {
        let unknown = |message: &str| StoreError::Unknown { message: message.to_owned() };
        let mut cause = UnknownCause::default();
        assert_eq!(cause.note(unknown("epoch"), true), unknown("epoch"));
        cause.note(unknown(UNDETERMINED), false);
        assert_eq!(cause.note(unknown("no quorum"), false), unknown("no quorum"));
        assert_eq!(cause.note(unknown("epoch"), true), unknown(UNDETERMINED));
        assert_eq!(cause.note(StoreError::NoSuchUpload, true), StoreError::NoSuchUpload);
    }
}
