//! [`UploadSweep`]: frees the parts of an upload that was completed or aborted.
//!
//! ```text
//! Reading --open or completing--> Kept
//!    | completed or gone
//! Listing --> Asking for the object --> Checking the parts it uses --> Freeing --> Clean or Kept
//!                   `-- its register is open: Undecided, because the old value may still use parts
//! ```
//!
//! The register of a part that the object uses is removed only when every drive holds both the
//! object's entry and its shard of the part (INV-UPLOAD-4). Until then, that register keeps the
//! bytes on drives that lack the object, and lets the healer restore missing shards.

use std::{collections::BTreeMap, ops::ControlFlow};

use holdfast_types::{OperationId, PartList};

use super::UploadPhase;
use crate::{
    judge::{Candidate, Judgement, Verdict},
    state::HolderMask,
};

/// The caller's next action, and the reply that the machine expects.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum SweepCommand {
    /// Read the upload's register: [`SweepReply::Phase`].
    Read,
    /// List all parts that still have an entry, whether settled or not: [`SweepReply::Parts`].
    List,
    /// Read the object's key from all drives: [`SweepReply::Object`].
    AskObject,
    /// Read these parts from all drives: [`SweepReply::Numbers`].
    AskParts(Vec<(u16, OperationId)>),
    /// Delete the registers of these parts: [`SweepReply::Freed`].
    Free(Vec<u16>),
}

/// The result of a [`SweepCommand`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum SweepReply {
    /// The upload's phase, or `None` if it is gone.
    Phase(Option<UploadPhase>),
    /// The parts that are left.
    Parts(Vec<RemainingPart>),
    /// The numbers of the parts for which [`is_everywhere`] holds.
    Numbers(Vec<u16>),
    /// The evaluation of all drives' replies about the object's key.
    Object(Judgement),
    /// The deletes were attempted. The next sweep finds the parts whose delete failed.
    Freed,
}

/// A part of a finished upload whose register still exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct RemainingPart {
    number: u16,
    /// The operation that wrote the part. `None` while the register is unresolved: the entry of a
    /// failed write may then hide the part that the object uses.
    operation: Option<OperationId>,
}

impl RemainingPart {
    /// The part with this number, whose register is headed by `head`.
    #[must_use]
    pub fn new(number: u16, head: &Candidate) -> Self {
        let operation = (head.verdict == Verdict::Settled).then_some(head.entry.operation);
        Self { number, operation }
    }
}

/// The outcome of an [`UploadSweep`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum SweepOutcome {
    /// No part's register is needed any more, and a delete was attempted for each.
    Clean,
    /// The upload is still open or completing, or some parts' registers are still needed.
    Kept,
    /// The object's register is open.
    Undecided,
    /// Too few drives replied for the object's key.
    Unheard {
        /// Drives that replied.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

/// One sweep of one upload. It is driven like a [`super::UploadChange`], except that the caller
/// simply stops if a command fails.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct UploadSweep {
    /// The number of drives in the set.
    drives: u8,
    state: SweepStep,
}

#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum SweepStep {
    Reading,
    Listing,
    Asking { held: Vec<RemainingPart> },
    Checking { free: Vec<u16>, named: Vec<(u16, OperationId)> },
    Freeing { free: Vec<u16>, is_clean: bool },
}

impl UploadSweep {
    /// A sweep in a set with this number of drives.
    #[must_use]
    pub const fn new(drives: u8) -> Self {
        Self { drives, state: SweepStep::Reading }
    }

    /// The command to carry out now.
    #[must_use]
    pub fn command(&self) -> SweepCommand {
        match &self.state {
            SweepStep::Reading => SweepCommand::Read,
            SweepStep::Listing => SweepCommand::List,
            SweepStep::Asking { .. } => SweepCommand::AskObject,
            SweepStep::Checking { named, .. } => SweepCommand::AskParts(named.clone()),
            SweepStep::Freeing { free, .. } => SweepCommand::Free(free.clone()),
        }
    }

    /// Continues with a reply. After a reply that does not fit the command, the command is
    /// repeated.
    pub fn on_reply(self, reply: SweepReply) -> ControlFlow<SweepOutcome, Self> {
        let drives = self.drives;
        let state = match (self.state, reply) {
            (SweepStep::Reading, SweepReply::Phase(None | Some(UploadPhase::Completed))) => {
                SweepStep::Listing
            }
            (SweepStep::Reading, SweepReply::Phase(Some(_))) => {
                return ControlFlow::Break(SweepOutcome::Kept);
            }
            (SweepStep::Listing, SweepReply::Parts(held)) => SweepStep::Asking { held },
            (SweepStep::Asking { held }, SweepReply::Object(judgement)) => {
                match on_object(drives, held, judgement) {
                    Ok(state) => state,
                    Err(swept) => return ControlFlow::Break(swept),
                }
            }
            (SweepStep::Checking { mut free, named }, SweepReply::Numbers(whole)) => {
                let is_clean = whole.len() == named.len();
                free.extend(whole);
                SweepStep::Freeing { free, is_clean }
            }
            (SweepStep::Freeing { is_clean, .. }, SweepReply::Freed) => {
                return ControlFlow::Break(if is_clean {
                    SweepOutcome::Clean
                } else {
                    SweepOutcome::Kept
                });
            }
            (state, _) => state,
        };
        ControlFlow::Continue(Self { drives, state })
    }
}

/// Separates the parts that the object may use from those that can be freed. An object from a later
/// upload has the same part numbers, so a settled part is compared by its operation, too.
fn on_object(
    drives: u8,
    held: Vec<RemainingPart>,
    judgement: Judgement,
) -> Result<SweepStep, SweepOutcome> {
    let (parts, everywhere) = match judgement {
        Judgement::Absent => (PartList::EMPTY, true),
        // The open write may never be chosen, and the previous value may use the parts.
        Judgement::Found(found) if found.verdict == Verdict::Open => {
            return Err(SweepOutcome::Undecided);
        }
        Judgement::Found(found) => (found.entry.parts, found.holders == HolderMask::full(drives)),
        Judgement::Unknown { have, need } => return Err(SweepOutcome::Unheard { have, need }),
    };
    let used: BTreeMap<u16, OperationId> =
        parts.iter().map(|part| (part.number, part.operation)).collect();
    let mut named = Vec::new();
    let mut free = Vec::new();
    for part in held {
        match used.get(&part.number) {
            Some(&operation) if part.operation.is_none_or(|own| own == operation) => {
                named.push((part.number, operation));
            }
            _ => free.push(part.number),
        }
    }
    Ok(match everywhere || named.is_empty() {
        true => SweepStep::Checking { free, named },
        false => SweepStep::Freeing { free, is_clean: false },
    })
}

/// Whether `operation` wrote the part's current value, and every drive holds a shard of that value.
#[must_use]
pub fn is_everywhere(drives: u8, judgement: &Judgement, operation: OperationId) -> bool {
    matches!(judgement, Judgement::Found(found)
        if found.shards == HolderMask::full(drives) && found.entry.operation == operation)
}
