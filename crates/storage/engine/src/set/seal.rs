//! Seals a register: writes its value again under a new ballot, so that no write with a lower
//! ballot can appear later.

use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Conditional, Decided, Decision, Machine, Subject};
use holdfast_types::{BucketStamp, OperationId, RegisterKey, VersionId};

use super::{
    Set,
    coordinator::{Pause, QuorumCoordinator},
    owed::store_event,
};

/// One register being sealed.
pub(super) struct Sealing<'a> {
    pub(super) set: &'a Set,
    pub(super) scope: BucketStamp,
    pub(super) key: &'a RegisterKey,
    pub(super) version: VersionId,
}

impl Sealing<'_> {
    pub(super) async fn run(self) -> Result<Option<Candidate>, StoreError> {
        let drives = &self.set.drives;
        drives.writable().await?;
        let route = drives.route(self.key)?;
        let tombstone = OperationId::draw(drives.random.as_ref());
        let (seen, subject) = (drives.seen(&route), Subject::Register);
        let machine = Conditional::new(seen, self.version, subject, tombstone).sealing();
        let mut coordinator = QuorumCoordinator::new(self.set, self.scope, &route, machine);
        let mut shown = None;
        let mut step = coordinator.machine.start();
        let outcome = loop {
            match coordinator.run(step).await {
                Pause::Done(outcome) => break outcome,
                Pause::Evaluate(current) => shown = current,
            }
            step = coordinator.machine.on_decision(Decision::Keep);
        };
        match outcome {
            Ok(Decided::Kept | Decided::Written(_)) => {
                // Store the entry's event now, because the caller may report the entry to a client
                // as a completed upload.
                if let Some(Candidate { version, entry, .. }) = &shown
                    && coordinator.owes_event()
                {
                    store_event(&mut coordinator, *version, entry).await?;
                }
                coordinator.settle();
                Ok(shown)
            }
            Err(failure) => Err(coordinator.explain(failure)),
        }
    }
}
