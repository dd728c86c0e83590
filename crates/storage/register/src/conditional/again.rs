//! Retries a conditional write that lost drives, in an *encoding* (the numbers of data and parity
//! shards) that the remaining drives can hold.

use holdfast_types::{Ballot, Entry, OperationId};

use super::{Conditional, ConditionalPhase, DecideOutcome};
use crate::{
    command::{Drives, Step},
    judge::Candidate,
    state::HolderMask,
};

/// The encoding with which a retried write continues.
#[derive(Clone, Debug, Hash)]
pub(super) struct RetryEncoding {
    /// The operations with the same content in earlier encodings.
    earlier: Vec<OperationId>,
    entry: Entry,
    own: HolderMask,
}

impl Conditional {
    /// Retries the write on the drives that are online now, after it ended as
    /// [`crate::Failure::Unknown`].
    ///
    /// The retry first determines the effect of the earlier attempts. If an earlier encoding is the
    /// head, the new encoding replaces it. The condition still holds then, because no client can
    /// have seen another write in between. If no attempt can have been chosen, the caller decides
    /// again.
    ///
    /// `entry` has the same content as the last attempt. A new encoding needs a new operation ID.
    #[must_use]
    pub fn again(self, drives: Drives, entry: Entry, own: HolderMask) -> Self {
        // The caller limits the number of retries, so each gets its own ballots.
        let attempt = self.attempt.min(1);
        let phase = ConditionalPhase::Ballot;
        let mut machine = Self { drives, dirty: true, attempt, phase, ..self };
        let own = own.intersection(drives.up);
        let mut earlier = Vec::new();
        if let Some(shape) = machine.shape.take() {
            earlier = shape.earlier;
            earlier.push(shape.entry.operation);
        }
        for attempt in &mut machine.attempts {
            if attempt.entry.operation == entry.operation {
                attempt.own = own;
            }
        }
        earlier.extend(machine.attempts.last().map(|attempt| attempt.entry.operation));
        earlier.retain(|operation| *operation != entry.operation);
        machine.shape = Some(RetryEncoding { earlier, entry, own });
        machine
    }

    /// Whether an operation is an earlier encoding of this write.
    pub(super) fn is_earlier_encoding(&self, operation: OperationId) -> bool {
        self.shape.as_ref().is_some_and(|shape| shape.earlier.contains(&operation))
    }

    /// If `head` is an earlier encoding, sends the current encoding with the same order
    /// (INV-REG-5). Whether or not the earlier encoding was chosen, it cannot get enough holders on
    /// the remaining drives.
    pub(super) fn replace_earlier_encoding(
        &mut self,
        ballot: Ballot,
        head: &Candidate,
    ) -> Option<Step<DecideOutcome>> {
        let shape = self.shape.clone()?;
        if !self.is_earlier_encoding(head.entry.operation) {
            return None;
        }
        let entry = Entry { order: head.entry.order, ..shape.entry };
        Some(self.send_own(ballot, entry, shape.own, true))
    }
}
