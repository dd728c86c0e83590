//! [`Owners`]: whose a rotten shard is. A place knows its operation alone: which registers name that, a walk over all
//! of them finds out. Rot is rare, and one walk looks for all that was found by then.
//!
//! ```text
//! want -> job: walk over the registers -> named -> accused: looked at again by the entry's own shape (`verification`),
//!                                         |        recorded as lost, the healer's
//!                                         +------> nameless: nobody's, said in the log
//! ```

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use holdfast_types::OperationId;

use crate::{
    device::io_pool::Priority,
    lsm::layers::{Base, BaseError},
    state::core::Core,
    value::{PLACE_SPACE, RegisterRecord, Value},
};

use super::super::{
    job::{Job, Turn, TurnToken},
    verification::Verification,
};

/// Rotten shards that wait to be looked for; the scrub waits while there are more.
const WANTED_MAX: usize = 4096;

/// Registers asked for at once.
const PAGE: usize = 1024;

/// Shards accused in one tick.
const ACCUSED_MAX: usize = 64;

/// Rotten shards, and who names them.
#[derive(Default)]
pub(crate) struct Owners {
    wanted: BTreeSet<OperationId>,
    /// What a walk looks for now.
    sought: BTreeSet<OperationId>,
    named: VecDeque<OwningRegister>,
    /// Held by the looks under way.
    looks: Turn,
}

/// A register that names an operation.
pub(crate) type OwningRegister = (Bytes, OperationId);

impl Owners {
    /// Takes note of a rotten shard.
    pub fn want(&mut self, operation: OperationId) {
        self.wanted.insert(operation);
    }

    /// Whether no more should come.
    pub fn is_full(&self) -> bool {
        self.wanted.len() >= WANTED_MAX
    }

    /// Whether all that was found is named, and looked at.
    pub fn is_idle(&self) -> bool {
        let is_named = self.wanted.is_empty() && self.sought.is_empty() && self.named.is_empty();
        is_named && !self.looks.is_taken()
    }

    /// How many registers may be named at this tick, by [`Self::next_named`].
    pub fn named(&self) -> usize {
        self.named.len().min(ACCUSED_MAX)
    }

    /// A register whose shard is to be looked at, and the token of that look.
    pub(crate) fn next_named(
        &mut self,
        verification: &Verification,
    ) -> Option<(OwningRegister, TurnToken)> {
        let named = self.named.pop_front()?;
        if verification.is_known(named.1) || verification.is_full() {
            // Another register that names it waits for the verdict, too; it has its turn then.
            self.named.push_back(named);
            return None;
        }
        Some((named, self.looks.token()))
    }

    /// Begins the next walk.
    pub fn job(&mut self, core: &Core) -> Option<Job<Result<Vec<OwningRegister>, BaseError>>> {
        if self.wanted.is_empty() || !self.sought.is_empty() || !self.named.is_empty() {
            return None;
        }
        self.sought = std::mem::take(&mut self.wanted);
        let (sought, (base, _)) = (self.sought.clone(), core.table.layers.base());
        Some(Job::behind(Priority::Scrub, "find the owners of corrupt shards", move || {
            who_names(&*base, &sought)
        }))
    }

    /// Takes note of a walk over what lies below the memtable; what came since is looked for here.
    pub fn found(&mut self, core: &Core, found: Result<Vec<OwningRegister>, BaseError>) {
        let sought = std::mem::take(&mut self.sought);
        let mut found = match found {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(drive = %core.id(), %error, "cannot find the objects that the \
                     corrupt shards belong to");
                self.wanted.extend(sought);
                return;
            }
        };
        for (key, value) in core.table.layers.above_base(&[1], &[PLACE_SPACE]) {
            if let Some(Value::Register(record)) = value {
                names(key, record, &sought, &mut found);
            }
        }
        found.sort_unstable();
        found.dedup();
        let named: BTreeSet<_> = found.iter().map(|(_, operation)| *operation).collect();
        for operation in sought.difference(&named) {
            tracing::error!(drive = %core.id(), %operation, "a corrupt shard does not belong to \
                 any object");
        }
        self.named.extend(found);
    }
}

/// All registers below the memtable that name one of the operations. The keys of corrupt blocks are
/// skipped, because a range can stay lost until an operator accepts it.
fn who_names(
    base: &dyn Base,
    sought: &BTreeSet<OperationId>,
) -> Result<Vec<OwningRegister>, BaseError> {
    let last = Bytes::from_static(&[PLACE_SPACE]);
    let mut found = Vec::new();
    let mut start = Bytes::from_static(&[1]);
    let mut end = last.clone();
    while start < last {
        let page = match base.scan(&start, Some(&end), PAGE) {
            Err(BaseError::Rotten(met)) if met.start > start => {
                end = met.start;
                continue;
            }
            Err(BaseError::Rotten(met)) => {
                start = met.end.unwrap_or_else(|| last.clone());
                end = last.clone();
                continue;
            }
            page => page?,
        };
        for (key, bytes) in &page.items {
            if let Ok(Value::Register(record)) = Value::decode(key, bytes) {
                names(key, &record, sought, &mut found);
            }
        }
        start = page.next().unwrap_or_else(|| std::mem::replace(&mut end, last.clone()));
    }
    Ok(found)
}

fn names(
    register: &Bytes,
    record: &RegisterRecord,
    sought: &BTreeSet<OperationId>,
    found: &mut Vec<OwningRegister>,
) {
    for operation in record.state.entries.iter().flat_map(|held| held.entry.data_operations()) {
        if sought.contains(&operation) {
            found.push((register.clone(), operation));
        }
    }
}
