//! Determines which versions have arrived at a destination, so that lifecycle rules may delete them
//! at the source (INV-FEED-6).
//!
//! A *repair* compares a bucket with its destination, and queues a change for each difference. The
//! *ledger* stores each destination's last repair. A *scan* of the feed finds a time before which
//! every change has been sent or is known to be waiting. A destination's *scope* is the versions
//! that it should have.
//!
//! A version has arrived if no change of it waits in the feed, and one of these proofs applies:
//!
//! - A repair under the present rules has ended, and the version is older than the scan of the
//!   feed.
//! - The version is older than the ledger's `ArrivedMark`, which outlasts later repairs.
//! - The destination was the primary site, and the version is older than the recovery point at this
//!   site's promotion.
//!
//! A loss at the destination invalidates all three proofs. So does a repair that an operator
//! starts, because that suggests a loss.

use std::time::Duration;

use holdfast_engine_api::{
    StoreError,
    replication::{ChangeKind, DestinationProgress, DueVersion, ReplicaProgress, VersionChange},
};
use holdfast_macros::dyn_async;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};

use super::{
    IDENTITY_CHECK_EVERY, Verifier,
    ledger::{ArrivedMark, RepairLedger},
};

/// The *feed delay* is the longest time between the write of an entry and that of its record in the
/// feed. It is one day divided by this number, about 86 s, which is more than a request's duration
/// plus the clock skew. `DELAY_MIN` applies in tests that shorten the day.
const FEED_DELAY_DIVISOR: u32 = 1000;
const DELAY_MIN: Duration = Duration::from_secs(2);

/// An [`ArrivedMark`] is advanced at most this many times a day. That is enough, because hardly any
/// version expires on its first day.
const MARKS_A_DAY: u32 = 24;

#[dyn_async]
impl ReplicaProgress for Verifier {
    async fn progress(&self, destination: &str, bucket: &str) -> DestinationProgress {
        let reading = async {
            self.check_identity(destination, self.feed_delay().min(IDENTITY_CHECK_EVERY)).await?;
            self.read_progress(&*self.context.destination(destination).await?, bucket).await
        };
        Box::pin(reading).await.unwrap_or_default()
    }

    fn note_held(&self, destination: &str, bucket: &str, due: &DueVersion<'_>) {
        // A recent version is not reported to the operator. It is still being sent, and the next
        // round of the lifecycle rules will delete it.
        let age = self.context.clock.wall_micros().saturating_sub(due.stored_micros);
        if Duration::from_micros(age) > 2 * self.feed_delay() {
            self.held.note(destination, bucket, due);
        }
    }

    async fn repair_horizon(&self, destination: &str) -> Result<u64, StoreError> {
        self.context.repair_horizon(destination).await
    }
}

impl Verifier {
    fn feed_delay(&self) -> Duration {
        (self.context.day / FEED_DELAY_DIVISOR).max(DELAY_MIN)
    }

    /// Determines which versions of `bucket` the destination is known to have, without sending it a
    /// request.
    pub(super) async fn read_progress(
        &self,
        destination: &RemoteDestination,
        bucket: &str,
    ) -> Result<DestinationProgress, StoreError> {
        let context = &self.context;
        let id = &destination.id;
        let delay = self.feed_delay().as_micros() as u64;
        let mut progress = DestinationProgress::default();
        for (path, micros) in &destination.released {
            let prefix = path.strip_prefix(bucket).and_then(|rest| rest.strip_prefix('/'));
            progress.released.extend(prefix.map(|prefix| (prefix.to_owned(), *micros)));
        }
        let promoted = match destination.kind {
            DestinationKind::Site => self.site_check.promoted_micros().await?,
            _ => Some(0),
        };
        // Read the ledger before the scan of the feed and the scope after it: the repair must have
        // ended before the scan, and its scope must still apply afterwards.
        let ledger = context.ledger.read().await?;
        let is_corrupt = ledger.corrupt.contains(id);
        let Some(promoted) = promoted.filter(|_| !is_corrupt) else { return Ok(progress) };
        let mut add_unsent = |stored_micros: u64, change: VersionChange| {
            if change.bucket != bucket || change.kind == ChangeKind::Removed {
                return;
            }
            progress.add_unsent(&change.key, Some(change.version), 0);
            // A mirror gets the key's newest object, whichever version the change names.
            if destination.kind == DestinationKind::Mirror {
                let since = stored_micros.min(change.time_micros).saturating_sub(delay);
                progress.add_unsent(&change.key, None, since);
            }
        };
        let scanned = context.feed.visit_oldest(id, &mut add_unsent).await.unwrap_or(0);
        let scope = self.active_scope(destination).await?;
        let record = ledger.repairs.get(id);
        let compared = record
            .zip(scope.as_ref())
            .and_then(|(record, scope)| record.compared_micros(scope, context.feed.losses()));
        if compared.is_none() && record.is_some_and(|it| it.arrived.is_none()) {
            return Ok(progress);
        }
        progress.is_compared = compared.is_some_and(|end| end < scanned);
        // If the scan did not reach the end of the repair, it missed some of the changes that the
        // repair queued. Nothing is then proven without an `ArrivedMark`, because the repair may
        // have followed a loss.
        let has_mark =
            record.and_then(|it| it.arrived.as_ref()).is_some_and(|it| it.before_micros > 0);
        if compared.is_some() && !progress.is_compared && !has_mark {
            return Ok(progress);
        }
        let now = context.clock.wall_micros();
        let marked = record
            .and_then(|it| it.arrived.as_ref())
            .filter(|mark| Some(&mark.scope) == scope.as_ref() && mark.before_micros <= now)
            .map_or(0, |mark| mark.before_micros);
        let proven = if progress.is_compared { scanned } else { promoted };
        progress.complete_micros = Some(marked.max(proven.saturating_sub(delay)));
        progress.promoted_micros = promoted;
        Ok(progress)
    }

    /// Whether all that the destination lacks is in the feed.
    pub(super) async fn is_compared(
        &self,
        destination: &RemoteDestination,
    ) -> Result<bool, StoreError> {
        let ledger = self.context.ledger.read().await?;
        let current =
            ledger.repairs.get(&destination.id).zip(self.active_scope(destination).await?);
        let losses = self.context.feed.losses();
        Ok(current.is_some_and(|(record, scope)| record.compared_micros(&scope, losses).is_some()))
    }

    /// Stores how far a destination is complete, unless the stored mark is recent.
    pub(super) async fn advance_mark(
        &self,
        destination: &RemoteDestination,
        ledger: &RepairLedger,
    ) -> Result<(), StoreError> {
        let context = &self.context;
        let id = &destination.id;
        let Some(record) = ledger.repairs.get(id) else { return Ok(()) };
        let delay = self.feed_delay().as_micros() as u64;
        let step = delay.max((context.day / MARKS_A_DAY).as_micros() as u64);
        let old = record.arrived.as_ref().filter(|mark| mark.scope == record.scope);
        // A mark that is far ahead is from a wrong clock.
        let is_due = |micros: u64| {
            old.is_none_or(|old| old.before_micros.abs_diff(micros.saturating_sub(delay)) >= step)
        };
        let compared = record.compared_micros(&record.scope, context.feed.losses());
        let Some(end) = compared.filter(|_| is_due(context.clock.wall_micros())) else {
            return Ok(());
        };
        let delivered = context.feed.delivered_before(id).await?;
        let scope = self.active_scope(destination).await?.filter(|it| *it == record.scope);
        let Some(scope) = scope.filter(|_| delivered > end && is_due(delivered)) else {
            return Ok(());
        };
        let mark = ArrivedMark { scope, before_micros: delivered.saturating_sub(delay) };
        let store = |ledger: &mut RepairLedger| {
            if let Some(unchanged) = ledger.repairs.get_mut(id).filter(|it| **it == *record) {
                unchanged.arrived = Some(mark.clone());
            }
        };
        context.ledger.change(&store).await.map(drop)
    }

    /// The value that identifies a destination's present scope (`DestinationScope::revision`);
    /// `None` while nothing is sent to the destination.
    async fn active_scope(
        &self,
        destination: &RemoteDestination,
    ) -> Result<Option<String>, StoreError> {
        let scope = self.context.scope_of(destination).await?.unwrap_or_default();
        Ok(scope.idle_reason.is_none().then_some(scope.revision))
    }
}
