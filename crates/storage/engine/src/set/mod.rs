//! [`Set`]: reads, writes and scans of the registers of one erasure set.
//!
//! Each operation runs a state machine of `holdfast-register`, a *machine* for short, in a
//! coordinator that exchanges its messages with the drives. A `scope` parameter is the bucket stamp
//! that those messages carry.
//!
//! | module | holds |
//! |---|---|
//! | `actor` | the owner of the set's membership, drive health, batches and repair schedule |
//! | `read`, `resolve` | linearizable reads of a key; resolving an open register |
//! | `write`, `update`, `seal` | unconditional writes; conditional writes; sealing a register |
//! | `attempts` | the retries of both kinds of write |
//! | `scan`, `version_scan` | ordered pages of a keyspace; pages of all versions of objects |
//! | `digests` | comparing the pages of several drives without fetching them all |
//! | `coordinator`, `explain` | the coordinator; the errors that follow its failures |
//! | `coordinator_state` | a coordinator's ballots, rounds, read options and drive failures |
//! | `turns` | fairness between the conditional writers of one key |
//! | `draft`, `staged` | the content of a write; the same content encoded for its drives |
//! | `settler` | sending Settle for chosen operations |
//! | `spare_shards` | the shards of a chosen write for restarted drives that refused its ballot |
//! | `thin` | encoding a thin version again before a client sees it |
//! | `notes` | the notes that drafts get for notifications and replication |
//! | `owed` | storing the event of an entry before it is settled |
//! | `backup_gate` | holding writes for a backup, and recording changes during one |
//! | `census` | counting the shards of a version on all drives |
//! | `sets` | all sets of a layout |
//! | `registry` | the set of the buckets' records and the cluster's documents |
//! | `documents` | the stored layout; the stored cluster level |
//! | `record_documents` | decoding and editing the engine's other documents |
//! | `task_documents` | the documents through which nodes share a move or a rebuild |
//! | `position`, `unread` | where a scan ends; the rest of each common prefix, which it skips |
//! | `transfer` | the scans and writes of a move between pools |
//! | `copy_batch` | a mover's writes to many versions of a key under one promise |
//! | `space`, `headroom` | the free space of the drives; sharing it between copies |
//! | `membership`, `lacking` | replacing drives; checking repair records before a replacement |
//! | `key_locks` | serializing this process's writers of one key |

pub(crate) mod actor;
mod attempts;
pub(crate) mod backup_gate;
pub(crate) mod census;
pub(crate) mod coordinator;
mod coordinator_state;
mod copy_batch;
pub(crate) mod digests;
pub(crate) mod documents;
pub(crate) mod draft;
mod explain;
pub(crate) mod headroom;
pub(crate) mod key_locks;
mod lacking;
pub mod membership;
mod notes;
pub(crate) mod owed;
mod position;
pub(crate) mod read;
pub(crate) mod record_documents;
pub(crate) mod registry;
mod resolve;
pub(crate) mod scan;
mod seal;
pub(crate) mod sets;
pub(crate) mod settler;
pub(crate) mod space;
mod spare_shards;
pub(crate) mod staged;
pub(crate) mod task_documents;
mod thin;
pub(crate) mod transfer;
mod turns;
pub(crate) mod unread;
mod update;
pub(crate) mod version_scan;
mod write;

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use actix::Addr;
use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::{StoreError, api::ByteStream};
use holdfast_placement::SetLayout;
use holdfast_register::{Candidate, Destination, Judgement, ResolveMode, Subject, Target};
use holdfast_types::{
    BallotClock, BucketPhase, BucketStamp, Drawn, Entry, EntryKind, HybridTime, Keyspace,
    OperationId, Quorum, RegisterKey, SetIndex, VersionId,
};

use crate::{
    body::{
        Bodies,
        admission::{Admission, RestorePurpose},
        cache::ReadCache,
        inline::InlineBody,
        is_inline_geometry,
    },
    drives::{SetDrives, cork, placement::Route, read_query::ReadQuery},
};

use self::{
    actor::{
        DeleteBatcher, SetActor,
        repairs::{RepairJob, ScheduleRepair},
    },
    attempts::Attempts,
    backup_gate::BackupGateState,
    copy_batch::CopyBatches,
    draft::{Draft, DraftDecision, ScanResult},
    key_locks::KeyLocks,
    owed::RecorderSlot,
    read::{FoundValue, KeyLookup},
    resolve::Resolving,
    scan::{OpenEntryPolicy, ScanRange, Scanning},
    seal::Sealing,
    settler::Chosen,
    thin::ThinVersion,
    update::Updating,
    write::write,
};

/// The generation in every ballot. It is a constant, and not the layout's generation. Otherwise a
/// drive's floor, which covers all its keys, could reach a newer generation. A process that still
/// had an older layout could then not write any key to that drive.
const BALLOT_GENERATION: u32 = 1;

/// The most thin versions that one read waits for. Without a limit the read might never end: a node
/// that is cut off from one peer sees every new version of a busy key as thin.
const THIN_VERSIONS_MAX: u32 = 3;

/// A handle to one set's actor and drives. Any number of requests share it.
#[derive(Clone)]
pub(crate) struct Set {
    pub(crate) drives: Arc<SetDrives>,
    pub(crate) bodies: Bodies,
    coordination: Arc<Coordination>,
}

/// The state that all coordinators of a set share within this process.
struct Coordination {
    ballots: Arc<BallotClock>,
    actor: Addr<SetActor>,
    deletes: DeleteBatcher,
    locks: KeyLocks,
    /// Lets one of the readers of a thin version encode it again, while the others wait.
    thin_locks: KeyLocks,
    copies: CopyBatches,
    recorder: RecorderSlot,
    backup: BackupGateState,
}

impl Set {
    /// Creates the handle. All sets of a process share `ballots`.
    fn new(
        actor: Addr<SetActor>,
        drives: Arc<SetDrives>,
        admission: Arc<Admission>,
        cache: Arc<ReadCache>,
        ballots: Arc<BallotClock>,
        recorder: RecorderSlot,
    ) -> Self {
        let deletes = DeleteBatcher::default();
        let locks = KeyLocks::default();
        let thin_locks = KeyLocks::default();
        let copies = CopyBatches::default();
        let coordination = Arc::new(Coordination {
            ballots,
            actor,
            deletes,
            locks,
            thin_locks,
            copies,
            recorder,
            backup: BackupGateState::default(),
        });
        let bodies = Bodies {
            drives: drives.clone(),
            admission,
            cache,
            hedges: Arc::default(),
            purpose: RestorePurpose::Adoption,
        };
        Self { drives, bodies, coordination }
    }

    /// A handle for background work, whose shard reconstruction has a lower priority than that of
    /// client requests.
    pub(crate) fn for_repair(&self) -> Self {
        let bodies = Bodies { purpose: RestorePurpose::Repair, ..self.bodies.clone() };
        Self { bodies, ..self.clone() }
    }

    pub(crate) fn index(&self) -> SetIndex {
        self.drives.index
    }

    pub(crate) fn quorum(&self) -> Quorum {
        self.drives.quorum
    }

    /// The newest membership this process knows.
    pub(crate) fn membership(&self) -> SetLayout {
        self.drives.members.now().set.clone()
    }

    /// Returns the value of a register, or the key's latest version if `version` is `None`. The
    /// value may be a tombstone. The read is linearizable, so it resolves an open register first.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] if too few drives reply.
    pub(crate) async fn read(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        version: Option<VersionId>,
    ) -> Result<Option<Candidate>, StoreError> {
        let route = self.drives.route(key)?;
        let query = ReadQuery { scope, route, version, inline: false };
        Ok(self.read_with_inline(&query).await?.map(|found| found.candidate))
    }

    /// As [`Self::read`], with the inline shards the drives sent.
    pub(crate) async fn read_with_inline(
        &self,
        query: &ReadQuery,
    ) -> Result<Option<FoundValue>, StoreError> {
        self.look_among(query, false, None).await
    }

    /// As [`Self::read_with_inline`], for a version that a client will see (INV-QUORUM-3).
    /// `has_versions` says if the bucket has versions. Drives do not send the `known` entry again.
    pub(crate) async fn read_for_client(
        &self,
        query: &ReadQuery,
        has_versions: bool,
        known: Option<&Entry>,
    ) -> Result<Option<FoundValue>, StoreError> {
        let ReadQuery { scope, route, .. } = query;
        let mut tried = None;
        for _ in 0..THIN_VERSIONS_MAX {
            let found = self.look_among(query, has_versions, known).await?;
            let new = found
                .as_ref()
                .map(|it| &it.candidate)
                .filter(|it| Some(it.entry.operation) != tried);
            let Some(thin) = new.and_then(|it| ThinVersion::of(self, *scope, &route.key, it))
            else {
                return Ok(found);
            };
            tried = Some(thin.operation);
            thin.add_spares().await;
        }
        self.look_among(query, has_versions, known).await
    }

    #[tracing::instrument(
        name = "set.read",
        target = "holdfast_trace",
        skip_all,
        fields(set = %self.index(), key = ?query.route.key)
    )]
    async fn look_among(
        &self,
        query: &ReadQuery,
        has_versions: bool,
        known: Option<&Entry>,
    ) -> Result<Option<FoundValue>, StoreError> {
        KeyLookup { set: self, query, has_versions, known }.run().await
    }

    /// Opens the bytes `range` of the value that `query` returned.
    pub(crate) async fn open_found(
        &self,
        query: &ReadQuery,
        found: FoundValue,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        let entry = &found.candidate.entry;
        let size = entry.body_len();
        if range.end > size {
            let message = format!("record says {} bytes, entry has {size}", range.end);
            return Err(StoreError::Internal { message });
        }
        if range.is_empty() {
            return Ok(stream::empty().boxed());
        }
        if entry.parts.is_empty() && is_inline_geometry(&entry.geometry) {
            let body = InlineBody::new(&self.drives, query, &found.candidate);
            let pieces = body.read(found.inline, range).await?;
            return Ok(stream::iter(pieces.into_iter().map(Ok)).boxed());
        }
        self.bodies.open(query.scope, &query.route.key, &found.candidate, range).await
    }

    /// Resolves a register and returns its value.
    ///
    /// The open register of a part stays as it is if the part's upload allows no changes (see
    /// [`Route`]). The healer and rebuilds may still rewrite a part that was chosen.
    pub(crate) async fn resolve(
        &self,
        scope: BucketStamp,
        route: &Route,
        target: Target,
        reach: ResolveMode,
    ) -> Result<Option<Candidate>, StoreError> {
        let resolved_tombstones = &BTreeSet::new();
        Resolving { set: self, scope, route, target, reach, resolved_tombstones }.run().await
    }

    /// Settles a register that has so many unsettled entries that the drives refuse to add another.
    /// The entries' writers may have died before sending Settle, and a write cannot wait for the
    /// resolver.
    async fn settle_crowded(&self, scope: BucketStamp, route: &Route, version: VersionId) {
        let reach = ResolveMode::Sweep(OperationId::draw(self.drives.random.as_ref()));
        if let Err(error) = self.resolve(scope, route, Target::Version(version), reach).await {
            tracing::debug!(%error, "cannot settle a register with too many open writes");
        }
        tokio::time::sleep(2 * self.drives.knobs.settle_every).await;
    }

    /// Writes an entry unconditionally, and returns its version ID.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] if too few drives are online and nothing was written, and
    /// [`StoreError::Unknown`] if the outcome cannot be determined.
    #[tracing::instrument(name = "set.write", target = "holdfast_trace", skip_all, fields(set = %self.index(), ?key))]
    pub(crate) async fn write(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        to: impl Into<Destination> + Send,
        draft: Draft,
    ) -> Result<VersionId, StoreError> {
        let route = self.drives.route(&key)?;
        let to = to.into();
        // The deletes of one DeleteObjects request are a batch already.
        let is_single_delete = draft.kind != EntryKind::Put && !cork::is_gathering();
        let direct = is_single_delete.then(|| self.coordination.deletes.try_direct());
        if matches!(direct, Some(None)) {
            let set = self.clone();
            let delete = async move { set.write_on(scope, &route, to, draft).await };
            return Box::pin(DeleteBatcher::run(&self.coordination.actor, delete)).await;
        }
        // This avoids `write_on`, because each nested async function stores a copy of the draft.
        write(Attempts::new(self, scope, &route), to, draft).await
    }

    /// As [`Self::write`], on a route that the caller knows.
    pub(crate) async fn write_on(
        &self,
        scope: BucketStamp,
        route: &Route,
        to: Destination,
        draft: Draft,
    ) -> Result<VersionId, StoreError> {
        write(Attempts::new(self, scope, route), to, draft).await
    }

    /// A conditional write: passes the register's current value, which may be a tombstone, to
    /// `decide`, and applies the decision only if no other write came in between.
    ///
    /// `decide` is called again if another writer wins meanwhile. A draft whose content depends on
    /// the current value needs a new operation ID each time, because the ID identifies the content.
    ///
    /// # Errors
    /// - The error of `decide`.
    /// - [`StoreError::BelowQuorum`] if too few drives are online and nothing was written.
    /// - [`StoreError::Unknown`] if the outcome cannot be determined.
    /// - [`StoreError::ConditionalConflict`] if other writers won too often, or held the key's lock
    ///   for too long.
    pub(crate) async fn update<T: Send>(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        version: VersionId,
        decide: impl FnMut(Option<&Candidate>) -> Result<DraftDecision<T>, StoreError> + Send,
    ) -> Result<T, StoreError> {
        Ok(self.update_latest(scope, key, version.into(), decide).await?.0)
    }

    /// As [`Self::update`], but if `destination` is a new version or a new `null` version, `decide`
    /// gets the key's latest version. Also returns a version ID, which is that of the written
    /// version if the decision was to write.
    #[tracing::instrument(name = "set.update", target = "holdfast_trace", skip_all, fields(set = %self.index(), ?key))]
    pub(crate) async fn update_latest<T: Send>(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        destination: Destination,
        mut decide: impl FnMut(Option<&Candidate>) -> Result<DraftDecision<T>, StoreError> + Send,
    ) -> Result<(T, VersionId), StoreError> {
        let subject = if destination.is_ranked() { Subject::Latest } else { Subject::Register };
        let key = &key;
        let mut thin = None;
        let decide = |current: Option<&Candidate>, _: &[Candidate]| {
            thin = current.and_then(|it| ThinVersion::of(self, scope, key, it));
            decide(current)
        };
        let outcome =
            Updating { set: self, scope, key, destination, subject, original: None, decide }
                .run()
                .await;
        // The outcome of a condition reveals the version to the client, so a thin version first
        // needs spare shards (INV-QUORUM-3).
        if let Some(thin) = thin {
            thin.add_spares().await;
        }
        outcome
    }

    /// As [`Self::update`], but `decide` gets the key's live versions, from the newest down to the
    /// first that is older than `version`. [`Subject::Behind`] describes which versions `decide`
    /// gets if there is an `anchor`.
    pub(crate) async fn update_among_versions<T: Send>(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        version: VersionId,
        anchor: Option<VersionId>,
        mut decide: impl FnMut(&[Candidate]) -> Result<DraftDecision<T>, StoreError> + Send,
    ) -> Result<T, StoreError> {
        let decide = |_: Option<&Candidate>, versions: &[Candidate]| decide(versions);
        let destination = version.into();
        let subject = anchor.map_or(Subject::Versions, Subject::Behind);
        Ok(Updating { set: self, scope, key: &key, destination, subject, original: None, decide }
            .run()
            .await?
            .0)
    }

    /// Returns one page of a keyspace in key order, from `start` up to, not including, `end`.
    /// Deleted keys are left out, and entries may lack their part lists.
    ///
    /// Open entries are resolved, unless the bucket is in phase `Deleting`. Then they are returned
    /// as they are.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] if fewer than R counting drives reply.
    #[tracing::instrument(name = "set.scan", target = "holdfast_trace", skip_all, fields(set = %self.index(), ?space))]
    pub(crate) async fn scan(
        &self,
        scope: BucketStamp,
        space: Keyspace,
        start: Bytes,
        end: Option<Bytes>,
        limit: usize,
    ) -> Result<ScanResult, StoreError> {
        let deleting = scope.phase == BucketPhase::Deleting;
        let open = if deleting { OpenEntryPolicy::Leave } else { OpenEntryPolicy::Resolve };
        self.scan_with(scope, space, (start, end), limit, open).await
    }

    /// As [`Self::scan`], but `open` says how to treat open entries. `names` is the start and end.
    pub(crate) async fn scan_with(
        &self,
        scope: BucketStamp,
        space: Keyspace,
        names: (Bytes, Option<Bytes>),
        limit: usize,
        open: OpenEntryPolicy,
    ) -> Result<ScanResult, StoreError> {
        let (start, end) = names;
        self.scan_range(ScanRange::new(scope, space, start, end, limit, open)).await
    }

    /// As [`Self::scan_with`], with all options of a scan.
    pub(crate) async fn scan_range(&self, range: ScanRange) -> Result<ScanResult, StoreError> {
        Scanning { set: self, range }.run().await
    }

    /// Seals a register: writes its value again under a new ballot, or a tombstone if it has none,
    /// so that no write with a lower ballot can appear later. Returns the value that it found.
    pub(crate) async fn seal(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        version: VersionId,
    ) -> Result<Option<Candidate>, StoreError> {
        Sealing { set: self, scope, key, version }.run().await
    }

    /// Evaluates a key from the replies of all reachable drives, not only a quorum, in order to
    /// find its holders. It resolves nothing.
    pub(crate) async fn evaluate_on_all_drives(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
    ) -> Result<Judgement, StoreError> {
        let route = self.drives.route(key)?;
        let query = ReadQuery { scope, route, version: None, inline: false };
        query.judged(&self.drives).await
    }

    /// As [`Self::evaluate_on_all_drives`], for one version. The result may be a tombstone.
    pub(crate) async fn evaluate_version_on_all_drives(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        version: VersionId,
    ) -> Result<Judgement, StoreError> {
        let route = self.drives.route(key)?;
        let query = ReadQuery { scope, route, version: Some(version), inline: false };
        query.judged(&self.drives).await
    }

    /// Picks a ballot above `floor`. It is also above all earlier ballots and floors of this
    /// process, except those that were ahead of the clock by more than the skew limit.
    pub(crate) fn draw_above(&self, floor: HybridTime) -> Drawn {
        self.coordination.ballots.draw_above(BALLOT_GENERATION, floor)
    }

    /// Queues a Settle for the actor's next batch.
    fn settle_soon(&self, chosen: Chosen) {
        self.coordination.actor.do_send(chosen);
    }

    /// Has the set's actor run `job` regularly.
    pub(crate) fn schedule_repair(&self, job: Box<dyn RepairJob>) {
        self.coordination.actor.do_send(ScheduleRepair::first(job, &self.drives.runner));
    }
}
