//! [`ThinVersion`]: adds spare shards to a version whose online shards are just enough to read it.
//!
//! The offline drives may hold the version too. In that case the version may have been
//! acknowledged, so reads must return it. But if those drives do not hold it, the failure of one
//! holder would destroy a version that a client has seen. An adoption cannot add a shard, because
//! every online drive already has its own. The reader therefore encodes the body again with fewer
//! data shards, as the writer would have done (INV-QUORUM-3).

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use holdfast_drive_api::{DriveReply, DriveRequest};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Subject};
use holdfast_types::{
    BucketStamp, Keyspace, OperationId, RegisterKey, VersionId, note::without_note,
};

use crate::{body::hashed::hashed, drives::read_query::ReadQuery, task};

use super::{
    Set,
    backup_gate::BackupGate,
    draft::{Draft, DraftDecision, FixedStamp},
    owed::ensure_event,
    read::FoundValue,
    update::Updating,
};

/// The largest body that is encoded again. A larger one would delay a HEAD or a listing too long.
const BODY_BYTES_MAX: u64 = 256 << 20;

/// How long a reader leaves an entry to its writer, which is likely to settle or re-encode it.
const WRITER_TIME: Duration = Duration::from_millis(500);

/// A [thin](Candidate::is_thin) version of an object.
#[derive(Clone, Copy)]
pub(super) struct ThinVersion<'a> {
    set: &'a Set,
    scope: BucketStamp,
    key: &'a RegisterKey,
    version: VersionId,
    pub(super) operation: OperationId,
}

impl<'a> ThinVersion<'a> {
    /// `None` unless `found` is thin, and a new encoding would have fewer data shards.
    pub(super) fn of(
        set: &'a Set,
        scope: BucketStamp,
        key: &'a RegisterKey,
        found: &Candidate,
    ) -> Option<Self> {
        let Candidate { version, entry, .. } = found;
        let is_due = found.is_thin(set.quorum())
            && key.space == Keyspace::Object
            && entry.body_len() <= BODY_BYTES_MAX
            && set.drives.is_writable()
            && set.quorum().data_shards(set.drives.health.down_count()) < entry.data_shards();
        is_due.then_some(Self { set, scope, key, version: *version, operation: entry.operation })
    }

    /// Encodes the version again, unless its writer settles or re-encodes it first. A failure is
    /// only logged, because the version has to stay readable. The future is boxed so that it does
    /// not enlarge the future of every read.
    pub(super) fn add_spares(self) -> BoxFuture<'a, ()> {
        let run = async move {
            if let Err(error) = self.run().await {
                tracing::warn!(key = ?self.key, %error, "a version is read without a spare shard");
            }
        };
        run.boxed()
    }

    async fn run(self) -> Result<(), StoreError> {
        let Self { set, scope, key, version, .. } = self;
        // A backup may be holding back the set's writes, and a reader must not wait for that.
        if BackupGate(set).holds_writes().await? {
            return Ok(());
        }
        let drives = &set.drives;
        let end = task::after(WRITER_TIME);
        let lock = set.coordination.thin_locks.take(key, drives.knobs.call).await;
        let _lock = lock.ok_or(StoreError::ConditionalConflict)?;
        let route = drives.route(key)?;
        let query = ReadQuery { scope, route, version: Some(version), inline: true };
        while let Some(found) =
            set.read_with_inline(&query).await?.filter(|it| self.is(&it.candidate))
        {
            let written = found.candidate.entry.order.time.micros();
            let age = Duration::from_micros(drives.clock.wall_micros().saturating_sub(written));
            if age >= WRITER_TIME || task::until(end).is_zero() {
                return self.encode_again(&query, found).await;
            }
            tokio::time::sleep(drives.knobs.settle_every).await;
        }
        Ok(())
    }

    fn is(self, found: &Candidate) -> bool {
        found.entry.operation == self.operation && found.is_thin(self.set.quorum())
    }

    /// Fails if an online drive reports less than `size` bytes of free space. A revision that only
    /// some of the online drives hold could be neither adopted nor ignored, and would hide the
    /// version until the offline drives are back.
    async fn check_space(self, size: u64) -> Result<(), StoreError> {
        let drives = &self.set.drives;
        let online = (0..usize::from(drives.n())).filter(|slot| !drives.health.is_down(*slot));
        let requests = online.map(|slot| (slot, DriveRequest::Facts)).collect();
        for (slot, reply) in drives.ask_slots(requests).await {
            if matches!(reply, Ok(DriveReply::Facts(facts)) if facts.free_bytes < size) {
                let message = format!("drive {} is full", drives.address(slot));
                return Err(StoreError::Full { message });
            }
        }
        Ok(())
    }

    /// Writes a revision with the same stored bytes, order and metadata, but without the note.
    async fn encode_again(self, query: &ReadQuery, found: FoundValue) -> Result<(), StoreError> {
        let Self { set, scope, key, .. } = self;
        ensure_event(set, scope, key, &found.candidate).await?;
        let metadata = without_note(&found.candidate.entry.metadata);
        let size = found.candidate.entry.body_len();
        self.check_space(size).await?;
        let operation = OperationId::draw(set.drives.random.as_ref());
        let body = hashed(set.open_found(query, found, 0..size).await?);
        let received = set.bodies.receive(scope, key, operation, body, Some(size)).await?;
        let draft = Draft::record(operation, metadata).with_data(received.data);
        let draft = Draft { is_revision: true, ..draft }.of_client(Arc::new(FixedStamp));
        let decide = |current: Option<&Candidate>, _: &[Candidate]| {
            Ok(if current.is_some_and(|it| self.is(it)) {
                DraftDecision::Write(draft.clone(), ())
            } else {
                DraftDecision::Keep(())
            })
        };
        let destination = self.version.into();
        let subject = Subject::Register;
        Updating { set, scope, key, destination, subject, original: None, decide }.run().await?;
        Ok(())
    }
}
