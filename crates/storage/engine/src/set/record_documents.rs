//! The engine's own cluster documents, which are stored in the metadata of their entries.

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_register::Candidate;
use holdfast_types::{ClusterLevel, EntryKind, OperationId, seam::Random};

use super::draft::{Draft, DraftDecision};

/// The stored form in a register; `None` if it has no document.
pub(super) fn bytes_of(found: Option<&Candidate>) -> Option<&[u8]> {
    found.filter(|it| it.entry.kind == EntryKind::Put).map(|it| &it.entry.metadata[..])
}

pub(crate) fn decode<T: Default>(
    format: &DocumentFormat<T>,
    found: Option<&Candidate>,
) -> Result<T, StoreError> {
    format.decode(bytes_of(found))
}

/// The write that replaces `found` with `next`. It is valid at every cluster level, so a format
/// with a migration would need the level as an argument.
pub(crate) fn draft<T>(
    format: &DocumentFormat<T>,
    found: Option<&Candidate>,
    next: &T,
    operation: OperationId,
) -> Result<Draft, StoreError> {
    let bytes = format.encode(next, bytes_of(found), ClusterLevel::FLOOR)?;
    Ok(Draft::record(operation, bytes.into()))
}

/// The decision of a conditional write that applies `edit`. The write returns the content from
/// before and after the edit.
pub(crate) fn decide_edit<T: Clone + Default + PartialEq>(
    format: &DocumentFormat<T>,
    found: Option<&Candidate>,
    random: &dyn Random,
    edit: &dyn Fn(&mut T),
) -> Result<DraftDecision<(T, T)>, StoreError> {
    let stored = decode(format, found)?;
    let mut next = stored.clone();
    edit(&mut next);
    if next == stored {
        return Ok(DraftDecision::Keep((stored, next)));
    }
    let draft = draft(format, found, &next, OperationId::draw(random))?;
    Ok(DraftDecision::Write(draft, (stored, next)))
}
