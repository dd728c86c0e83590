//! [`UploadSweep`]: the parts of a finished upload given back.
//!
//! ```text
//! Reading --open, completing--> false
//!    | completed or gone
//! Listing --> Asking the object's key --> Checking the parts it names --> Freeing --> is nothing left?
//!                   `-- open: what the write under way would replace may still be the object: later
//! ```
//!
//! INV-UPLOAD-4: the register of a part that an object is made of goes only when every drive holds both
//! the object's entry and its shard of the part. Until then the part's register is what keeps the bytes
//! on drives that have not heard of the object, and what the healer restores missing shards by.

use std::{collections::BTreeMap, ops::ControlFlow};

use holdfast_types::{OperationId, PartList};

use super::UploadPhase;
use crate::{
    judge::{Candidate, Judgement, Verdict},
    state::HolderMask,
};

/// What is asked next.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum SweepCommand {
    /// Read the upload's register: [`SweepReply::Phase`].
    Read,
    /// List all parts of which anything is left, resolved or not: [`SweepReply::Parts`].
    List,
    /// Ask all drives what they hold of the object's key: [`SweepReply::Object`].
    AskObject,
    /// Ask all drives for these parts. [`SweepReply::Numbers`] of those for which [`is_everywhere`] holds.
    AskParts(Vec<(u16, OperationId)>),
    /// Give these parts' registers back: [`SweepReply::Freed`].
    Free(Vec<u16>),
}

/// What came of it.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum SweepReply {
    /// Where the upload is in its life; `None` when it is gone.
    Phase(Option<UploadPhase>),
    /// The parts that are left.
    Parts(Vec<RemainingPart>),
    /// Numbers of parts.
    Numbers(Vec<u16>),
    /// What all drives say.
    Object(Judgement),
    /// What could go is gone. What failed is found by the next sweep.
    Freed,
}

/// A part of a finished upload whose register still exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct RemainingPart {
    number: u16,
    /// The operation that wrote the part. `None` while the register is unresolved: the remains of
    /// a failed write may then hide the part that the object uses.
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

/// How a sweep ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Swept {
    /// Nothing is left of the upload's parts.
    Clean,
    /// Some are still needed.
    Kept,
    /// What the object's key holds is not decided.
    Undecided,
    /// Too few drives answered for the object's key.
    Unheard {
        /// Drives that did.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

/// One sweep of one upload. It is driven as a [`super::UploadChange`] is; an error of the driver's ends it.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct UploadSweep {
    /// Drives of the set.
    drives: u8,
    state: SweepAwaited,
}

#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum SweepAwaited {
    Reading,
    Listing,
    Asking { held: Vec<RemainingPart> },
    Checking { free: Vec<u16>, named: Vec<(u16, OperationId)> },
    Freeing { free: Vec<u16>, is_clean: bool },
}

impl UploadSweep {
    /// A sweep in a set of so many drives.
    #[must_use]
    pub const fn new(drives: u8) -> Self {
        Self { drives, state: SweepAwaited::Reading }
    }

    /// What is to be done now.
    #[must_use]
    pub fn command(&self) -> SweepCommand {
        match &self.state {
            SweepAwaited::Reading => SweepCommand::Read,
            SweepAwaited::Listing => SweepCommand::List,
            SweepAwaited::Asking { .. } => SweepCommand::AskObject,
            SweepAwaited::Checking { named, .. } => SweepCommand::AskParts(named.clone()),
            SweepAwaited::Freeing { free, .. } => SweepCommand::Free(free.clone()),
        }
    }

    /// Goes on with the reply. A reply to something else changes nothing.
    pub fn on_reply(self, reply: SweepReply) -> ControlFlow<Swept, Self> {
        let drives = self.drives;
        let state = match (self.state, reply) {
            (SweepAwaited::Reading, SweepReply::Phase(None | Some(UploadPhase::Completed))) => {
                SweepAwaited::Listing
            }
            (SweepAwaited::Reading, SweepReply::Phase(Some(_))) => {
                return ControlFlow::Break(Swept::Kept);
            }
            (SweepAwaited::Listing, SweepReply::Parts(held)) => SweepAwaited::Asking { held },
            (SweepAwaited::Asking { held }, SweepReply::Object(judgement)) => {
                match on_object(drives, held, judgement) {
                    Ok(state) => state,
                    Err(swept) => return ControlFlow::Break(swept),
                }
            }
            (SweepAwaited::Checking { mut free, named }, SweepReply::Numbers(whole)) => {
                let is_clean = whole.len() == named.len();
                free.extend(whole);
                SweepAwaited::Freeing { free, is_clean }
            }
            (SweepAwaited::Freeing { is_clean, .. }, SweepReply::Freed) => {
                return ControlFlow::Break(if is_clean { Swept::Clean } else { Swept::Kept });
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
) -> Result<SweepAwaited, Swept> {
    let (parts, everywhere) = match judgement {
        Judgement::Absent => (PartList::EMPTY, true),
        // What an open write would replace may still be the object.
        Judgement::Found(found) if found.verdict == Verdict::Open => return Err(Swept::Undecided),
        Judgement::Found(found) => (found.entry.parts, found.holders == HolderMask::full(drives)),
        Judgement::Unknown { have, need } => return Err(Swept::Unheard { have, need }),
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
        true => SweepAwaited::Checking { free, named },
        false => SweepAwaited::Freeing { free, is_clean: false },
    })
}

/// Whether a part's value is `operation`, and every drive holds its shard.
#[must_use]
pub fn is_everywhere(drives: u8, judgement: &Judgement, operation: OperationId) -> bool {
    matches!(judgement, Judgement::Found(found)
        if found.shards == HolderMask::full(drives) && found.entry.operation == operation)
}
