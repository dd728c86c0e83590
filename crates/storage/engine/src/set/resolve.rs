//! Resolves a register that a writer left open, by adoption
//! (`docs/internals/protocol/registers.md`).

use std::collections::BTreeSet;

use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Judgement, Machine, Resolve, ResolveMode, Target, Verdict};
use holdfast_types::{BucketStamp, OperationId, VersionId};

use crate::drives::{members::SET_CHANGES_MAX, placement::Route, read_query::ReadQuery};

use super::{
    Set,
    coordinator::{Pause, QuorumCoordinator},
    owed::store_event,
};

/// One resolution of a register.
pub(super) struct Resolving<'a> {
    pub(super) set: &'a Set,
    pub(super) scope: BucketStamp,
    pub(super) route: &'a Route,
    pub(super) target: Target,
    pub(super) reach: ResolveMode,
    /// The tombstones that the same read has resolved before.
    pub(super) resolved_tombstones: &'a BTreeSet<OperationId>,
}

impl Resolving<'_> {
    #[tracing::instrument(
        name = "set.resolve",
        target = "holdfast_trace",
        skip_all,
        fields(set = %self.set.index(), key = ?self.route.key)
    )]
    pub(super) async fn run(self) -> Result<Option<Candidate>, StoreError> {
        let mut changes = 0;
        loop {
            match self.attempt().await {
                Err(StoreError::SetChanged { current }) if changes < SET_CHANGES_MAX => {
                    changes += 1;
                    self.set.drives.refresh(current).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(&self) -> Result<Option<Candidate>, StoreError> {
        let route = self.allowed_route().await?;
        let machine = Resolve::new(self.set.drives.seen(&route), self.target, self.reach);
        let mut coordinator = QuorumCoordinator::new(self.set, self.scope, &route, machine);
        coordinator.read.resolved_tombstones.clone_from(self.resolved_tombstones);
        if self.reach == ResolveMode::Open {
            coordinator = coordinator.skipping_stuck_drives();
        }
        let first = coordinator.machine.start();
        let Pause::Done(outcome) = coordinator.run(first).await else {
            unreachable!("resolutions have no condition")
        };
        match outcome {
            Ok(candidate) => {
                if let Some(Candidate { version, entry, .. }) = &candidate
                    && !matches!(self.reach, ResolveMode::Open)
                    && coordinator.owes_event()
                {
                    Box::pin(store_event(&mut coordinator, *version, entry)).await?;
                }
                let checked = coordinator.check_bucket();
                coordinator.settle();
                // Background work continues if the bucket's stamp has changed. A read fails,
                // because its client was authorized under the old stamp.
                if matches!(self.reach, ResolveMode::Open) {
                    checked?;
                }
                Ok(candidate)
            }
            Err(failure) => {
                let error = coordinator.explain(failure);
                // If a head is known to be chosen, send its Settle again even though the adoption
                // failed, for example because the head's shards are corrupt.
                if coordinator.machine.settlement().is_some() {
                    coordinator.settle();
                }
                Err(error)
            }
        }
    }

    /// The route to use. For background work, a chosen operation is exempt from the guard that
    /// writes of this key normally carry, so that the operation can be written again.
    async fn allowed_route(&self) -> Result<Route, StoreError> {
        let route = self.route.clone();
        if !route.is_guarded() || matches!(self.reach, ResolveMode::Open) {
            return Ok(route);
        }
        let version: Option<VersionId> = match self.target {
            Target::Latest => None,
            Target::Version(version) => Some(version),
        };
        let query = ReadQuery { scope: self.scope, route: route.clone(), version, inline: false };
        Ok(match query.judged(&self.set.drives).await? {
            Judgement::Found(head) if head.verdict == Verdict::Settled => {
                route.excepting(head.entry.operation)
            }
            _ => route,
        })
    }
}
