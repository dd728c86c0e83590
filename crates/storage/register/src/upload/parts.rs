//! Selects the parts that form a completed object. The client names them by number, and each number
//! is looked up on the drives that have *frozen* the upload, and so accept no more parts from
//! clients.
//!
//! The errors `InvalidPart` and `InvalidPartOrder` of S3's `CompleteMultipartUpload` arise here.

use std::collections::BTreeMap;

use holdfast_types::{EntryKind, OperationId, codec::Reader, limits};

use super::UploadPhase;
use crate::{
    judge::{Candidate, Judgement},
    state::HolderMask,
};

/// The conclusion from all drives' replies about an upload that a completion has frozen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum FreezeStatus {
    /// These drives have frozen the upload, so their parts are final. Only these drives are used to
    /// determine the parts. A drive that missed the freeze could still accept a part that other
    /// drives accepted earlier. That part could then be chosen after the object's parts were
    /// determined.
    By(HolderMask),
    /// Another request treated the completion as overdue, or the upload has ended.
    Not,
    /// Too few drives replied, which does not prove that the upload is gone (INV-UPLOAD-5).
    Unheard {
        /// Drives that replied.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

impl FreezeStatus {
    /// Classifies the evaluation of the upload's register, for the completion `operation`.
    #[must_use]
    pub fn of(judgement: &Judgement, operation: OperationId) -> Self {
        let found = match judgement {
            Judgement::Found(found) if found.entry.kind == EntryKind::Put => found,
            Judgement::Found(_) | Judgement::Absent => return Self::Not,
            Judgement::Unknown { have, need } => {
                return Self::Unheard { have: *have, need: *need };
            }
        };
        let phase = UploadPhase::decode(&mut Reader::new(&found.entry.metadata));
        if phase == Ok(UploadPhase::Completing(operation)) {
            Self::By(found.holders)
        } else {
            Self::Not
        }
    }
}

/// An error in the client's list of parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum PartListError {
    /// The list is empty or too long, and has this length.
    Count(usize),
    /// The part with this number does not exist, or does not match the client's description.
    Part(u16),
    /// The numbers are not in ascending order.
    Order,
}

/// Checks the length and the numbers of the client's list, and removes duplicates. As in S3, the
/// last of several consecutive items with one number counts.
///
/// # Errors
/// [`PartListError`].
pub fn distinct<N>(named: &[N], number_of: impl Fn(&N) -> u16) -> Result<Vec<&N>, PartListError> {
    if named.is_empty() || named.len() > limits::PARTS_MAX {
        return Err(PartListError::Count(named.len()));
    }
    let mut distinct: Vec<&N> = Vec::with_capacity(named.len());
    for part in named {
        let number = number_of(part);
        if number == 0 || usize::from(number) > limits::PARTS_MAX {
            return Err(PartListError::Part(number));
        }
        match distinct.last_mut() {
            Some(last) if number_of(last) > number => return Err(PartListError::Order),
            Some(last) if number_of(last) == number => *last = part,
            _ => distinct.push(part),
        }
    }
    Ok(distinct)
}

/// Looks up the client's parts in `frozen`, and returns them in order. `is_meant` checks that a
/// stored part matches the client's description of it.
///
/// # Errors
/// [`PartListError`].
pub fn choose<'a, N, P>(
    named: &[N],
    number_of: impl Fn(&N) -> u16,
    frozen: &'a BTreeMap<u16, P>,
    is_meant: impl Fn(&P, &N) -> bool,
) -> Result<Vec<&'a P>, PartListError> {
    let part = |named: &N| {
        let number = number_of(named);
        let found = frozen.get(&number).filter(|found| is_meant(found, named));
        found.ok_or(PartListError::Part(number))
    };
    distinct(named, &number_of)?.into_iter().map(part).collect()
}

/// Returns `current` if it is the object that the completion `operation` wrote. The result is final
/// only if `current` is the key's value after a seal, when no older write can still appear.
#[must_use]
pub fn written_by(current: Option<Candidate>, operation: OperationId) -> Option<Candidate> {
    current.filter(|found| found.entry.operation == operation && found.entry.kind == EntryKind::Put)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The listed parts are selected, the last of several items with one number counts, and each
    /// kind of mismatch has its own error. The upload has the parts 1, 2 and 5, with a letter in
    /// place of each ETag.
    #[test]
    fn the_parts_named_make_the_object() {
        let frozen = BTreeMap::from([(1, 'a'), (2, 'b'), (5, 'e')]);
        let rows: [(&[(u16, char)], Result<&str, PartListError>); 8] = [
            (&[(1, 'a'), (5, 'e')], Ok("ae")),
            (&[(1, 'x'), (1, 'a'), (2, 'b')], Ok("ab")),
            (&[(1, 'a'), (1, 'x')], Err(PartListError::Part(1))),
            (&[(1, 'a'), (3, 'c')], Err(PartListError::Part(3))),
            (&[(2, 'b'), (1, 'a')], Err(PartListError::Order)),
            (&[(0, 'a')], Err(PartListError::Part(0))),
            (&[(10_001, 'a')], Err(PartListError::Part(10_001))),
            (&[], Err(PartListError::Count(0))),
        ];
        for (named, expected) in rows {
            let chosen = choose(named, |part| part.0, &frozen, |found, part| *found == part.1);
            let text = chosen.map(|parts| parts.into_iter().collect::<String>());
            assert_eq!(text, expected.map(str::to_owned), "{named:?}");
        }
    }
}
