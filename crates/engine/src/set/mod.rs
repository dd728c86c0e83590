//! One set, and the registers on its drives: each operation is a module of its own.
//!
//! | module | holds |
//! |---|---|
//! | `read`, `resolve` | linearizable reads of a key; finishing what a writer left open |
//! | `write`, `update`, `seal` | blind writes; conditional writes; keeping older writes from coming up |
//! | `scan` | ordered pages of a keyspace |
//! | `coordinator`, `explain` | the quorum coordinator, which drives the machines of `holdfast-register` for all of these |
//! | `draft`, `staged` | what a caller wants written; the same shaped and encoded for its drives |
//! | `settler` | telling drives what was chosen |
//! | `sets` | all sets of a layout |
//! | `membership` | how the drives of a set change |
//! | `key_locks` | writers of one key go one after the other |

pub(crate) mod coordinator;
pub(crate) mod draft;
mod explain;
pub(crate) mod key_locks;
mod lacking;
pub mod membership;
pub(crate) mod read;
mod resolve;
pub(crate) mod scan;
mod seal;
pub(crate) mod sets;
pub(crate) mod settler;
mod staged;
mod update;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_placement::SetLayout;
use holdfast_register::{Candidate, Judgement, Reach, Target};
use holdfast_types::{
    Ballot, BallotClock, BucketPhase, BucketStamp, Drawn, HybridTime, Keyspace, Quorum,
    RegisterKey, SetIndex, VersionId,
};

use crate::{
    body::{
        Bodies,
        admission::{Admission, RestorePurpose},
    },
    drives::{SetDrives, placement::Route, question::Question},
    error::StoreError,
};

use self::{
    draft::{Draft, DraftDecision, ScanResult},
    key_locks::KeyLocks,
    read::{FoundValue, KeyLookup},
    resolve::Resolving,
    scan::{OpenOnes, ScanRange, Scanning},
    seal::Sealing,
    settler::{Chosen, Settler},
    update::Updating,
    write::Writing,
};

/// The way to one set. Any number of requests share it.
#[derive(Clone)]
pub(crate) struct Set {
    pub(crate) drives: Arc<SetDrives>,
    pub(crate) bodies: Bodies,
    coordination: Arc<Coordination>,
}

/// What all coordinators of a set at this node share.
struct Coordination {
    ballots: Arc<BallotClock>,
    generation: u32,
    settler: Settler,
    locks: KeyLocks,
}

impl Set {
    /// The way to `drives`, under ballots of this process. Must be called within a tokio runtime.
    pub(crate) fn new(
        drives: Arc<SetDrives>,
        admission: Arc<Admission>,
        ballots: Arc<BallotClock>,
        generation: u32,
    ) -> Self {
        let settler = Settler::start(&drives);
        let locks = KeyLocks::default();
        let coordination = Arc::new(Coordination { ballots, generation, settler, locks });
        let bodies =
            Bodies { drives: drives.clone(), admission, purpose: RestorePurpose::Adoption };
        Self { drives, bodies, coordination }
    }

    /// The same way for the background: shards are made anew behind those that clients wait for.
    pub(crate) fn for_repair(&self) -> Self {
        let bodies = Bodies { purpose: RestorePurpose::Repair, ..self.bodies.clone() };
        Self { bodies, ..self.clone() }
    }

    /// Its index.
    pub(crate) fn index(&self) -> SetIndex {
        self.drives.index
    }

    /// Its quorums.
    pub(crate) fn quorum(&self) -> Quorum {
        self.drives.quorum
    }

    /// The newest membership this process knows.
    pub(crate) fn membership(&self) -> SetLayout {
        self.drives.members.now().set.clone()
    }

    /// The value of a register (or of the key's latest version, when `version` is `None`), a tombstone
    /// included: linearizable, so what is open is resolved first.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when too few drives answer.
    pub(crate) async fn read(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        version: Option<VersionId>,
    ) -> Result<Option<Candidate>, StoreError> {
        let route = self.drives.route(key)?;
        let question = Question { scope, route, version, inline: false };
        Ok(self.look(&question).await?.map(|found| found.candidate))
    }

    /// As [`Self::read`], with the inline shards the drives sent.
    #[tracing::instrument(
        name = "set.read",
        target = "holdfast_trace",
        skip_all,
        fields(set = %self.index(), key = ?question.route.key)
    )]
    pub(crate) async fn look(&self, question: &Question) -> Result<Option<FoundValue>, StoreError> {
        KeyLookup { set: self, question }.run().await
    }

    /// Brings an open register to a conclusion and answers its value.
    ///
    /// A part whose upload does not allow changes stays as it is ([`Route`]); the healer and rebuilds may
    /// still write again what was chosen.
    #[tracing::instrument(name = "set.resolve", target = "holdfast_trace", skip_all, fields(set = %self.index(), key = ?route.key))]
    pub(crate) async fn resolve(
        &self,
        scope: BucketStamp,
        route: &Route,
        target: Target,
        reach: Reach,
    ) -> Result<Option<Candidate>, StoreError> {
        Resolving { set: self, scope, route, target, reach }.run().await
    }

    /// Writes an entry, whatever is there. Answers the order it took: its place among the key's
    /// versions.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when too few drives are there and nothing was written,
    /// [`StoreError::Unknown`] when the outcome cannot be known.
    #[tracing::instrument(name = "set.write", target = "holdfast_trace", skip_all, fields(set = %self.index(), ?key))]
    pub(crate) async fn write(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        version: VersionId,
        draft: Draft,
    ) -> Result<Ballot, StoreError> {
        let route = self.drives.route(&key)?;
        // Not by `write_on`: each async function on the way keeps a copy of the draft.
        Writing::new(self, scope, &route, version).run(draft).await
    }

    /// As [`Self::write`], on a route that the caller knows.
    pub(crate) async fn write_on(
        &self,
        scope: BucketStamp,
        route: &Route,
        version: VersionId,
        draft: Draft,
    ) -> Result<Ballot, StoreError> {
        Writing::new(self, scope, route, version).run(draft).await
    }

    /// Decides on the current value of a register and writes under the promise that nothing came in
    /// between. A tombstone is shown as such.
    ///
    /// `decide` is called again when another writer wins meanwhile. A draft whose content depends on
    /// what was shown needs a fresh operation id each time: the id names the content.
    ///
    /// # Errors
    /// What `decide` answers; [`StoreError::BelowQuorum`] when nothing was written,
    /// [`StoreError::Unknown`], [`StoreError::ConditionalConflict`] when others won too often, or were before it for too long.
    #[tracing::instrument(name = "set.update", target = "holdfast_trace", skip_all, fields(set = %self.index(), ?key))]
    pub(crate) async fn update<T: Send>(
        &self,
        scope: BucketStamp,
        key: RegisterKey,
        version: VersionId,
        decide: impl FnMut(Option<&Candidate>) -> Result<DraftDecision<T>, StoreError> + Send,
    ) -> Result<T, StoreError> {
        Updating { set: self, scope, key: &key, version, decide }.run().await
    }

    /// One page of a keyspace of this set, in key order: names from `start` up to, not including,
    /// `end`. Every key is judged, and resolved when it is open, but under a bucket in phase
    /// `Deleting`, where open entries are returned as they are. Keys that are gone are left out; part
    /// lists are left out of entries.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when fewer than R drives that count answer.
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
        let open = if deleting { OpenOnes::Leave } else { OpenOnes::Resolve };
        self.scan_with(scope, space, (start, end), limit, open).await
    }

    /// As [`Self::scan`] over the names from the first of `names` up to the second, with a say in what
    /// is done about open entries.
    pub(crate) async fn scan_with(
        &self,
        scope: BucketStamp,
        space: Keyspace,
        names: (Bytes, Option<Bytes>),
        limit: usize,
        open: OpenOnes,
    ) -> Result<ScanResult, StoreError> {
        let (start, end) = names;
        let range = ScanRange { scope, space, start, end, limit: limit.max(1), open };
        Scanning { set: self, range }.run().await
    }

    /// The settled value of a register, brought under a fresh ballot (a tombstone when there is none):
    /// nothing that was drawn below it can come up any more.
    pub(crate) async fn seal(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
        version: VersionId,
    ) -> Result<Option<Candidate>, StoreError> {
        Sealing { set: self, scope, key, version }.run().await
    }

    /// What all drives together say of a key, nothing resolved: who holds it is known exactly.
    pub(crate) async fn judged_by_all(
        &self,
        scope: BucketStamp,
        key: &RegisterKey,
    ) -> Result<Judgement, StoreError> {
        let route = self.drives.route(key)?;
        let question = Question { scope, route, version: None, inline: false };
        question.judged(&self.drives).await
    }

    /// A ballot above all this process drew or was shown, and above `floor`.
    fn draw_above(&self, floor: HybridTime) -> Drawn {
        self.coordination.ballots.draw_above(self.coordination.generation, floor)
    }

    /// Has the drives told what was chosen, with the next batch.
    fn settle_soon(&self, chosen: Chosen) {
        self.coordination.settler.settle_soon(chosen);
    }
}
