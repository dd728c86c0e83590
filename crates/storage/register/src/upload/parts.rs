//! Which parts make the object: the client names them by number, and of each number the part counts that the drives
//! show which have frozen the upload.
//!
//! S3 API, `CompleteMultipartUpload`: `InvalidPart`, `InvalidPartOrder`.

use std::collections::BTreeMap;

use holdfast_types::{EntryKind, OperationId, codec::Reader, limits};

use super::UploadPhase;
use crate::{
    judge::{Candidate, Judgement},
    state::HolderMask,
};

/// What all drives say of an upload that a completion has frozen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Frozen {
    /// These have frozen it: their word on its parts is final. One that missed the freeze may yet take a part that
    /// others took before it, and so make it chosen after it was judged.
    By(HolderMask),
    /// Somebody took the completion for overdue, or the upload is over.
    Not,
    /// Drives vanished: they have it, and do not say so (INV-UPLOAD-5).
    Unheard {
        /// Drives that answered.
        have: u8,
        /// Drives needed.
        need: u8,
    },
}

impl Frozen {
    /// Concludes for the completion by `operation` from what all drives hold of the upload's register.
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

/// What is wrong with the parts that a client names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Misnamed {
    /// So many make no object.
    Count(usize),
    /// There is no such part, or it is another one.
    Part(u16),
    /// Numbers fall.
    Order,
}

/// What the client names, checked as far as that goes without the parts. A number named twice in a
/// row counts as named the second time, as with S3.
///
/// # Errors
/// [`Misnamed`].
pub fn distinct<N>(named: &[N], number_of: impl Fn(&N) -> u16) -> Result<Vec<&N>, Misnamed> {
    if named.is_empty() || named.len() > limits::PARTS_MAX {
        return Err(Misnamed::Count(named.len()));
    }
    let mut distinct: Vec<&N> = Vec::with_capacity(named.len());
    for part in named {
        let number = number_of(part);
        if number == 0 || usize::from(number) > limits::PARTS_MAX {
            return Err(Misnamed::Part(number));
        }
        match distinct.last_mut() {
            Some(last) if number_of(last) > number => return Err(Misnamed::Order),
            Some(last) if number_of(last) == number => *last = part,
            _ => distinct.push(part),
        }
    }
    Ok(distinct)
}

/// The parts that make the object, in order: of those frozen the ones named, when each `is_meant`.
///
/// # Errors
/// [`Misnamed`].
pub fn choose<'a, N, P>(
    named: &[N],
    number_of: impl Fn(&N) -> u16,
    frozen: &'a BTreeMap<u16, P>,
    is_meant: impl Fn(&P, &N) -> bool,
) -> Result<Vec<&'a P>, Misnamed> {
    let part = |named: &N| {
        let number = number_of(named);
        let found = frozen.get(&number).filter(|found| is_meant(found, named));
        found.ok_or(Misnamed::Part(number))
    };
    distinct(named, &number_of)?.into_iter().map(part).collect()
}

/// The object, when a completion's operation wrote it: what its key holds once it is sealed says so for good.
#[must_use]
pub fn written_by(current: Option<Candidate>, operation: OperationId) -> Option<Candidate> {
    current.filter(|found| found.entry.operation == operation && found.entry.kind == EntryKind::Put)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the parts named are chosen, the last mention of a number counts, and each mismatch is told apart.
    /// Method: the table, over parts 1, 2 and 5 with tags.
    #[test]
    fn the_parts_named_make_the_object() {
        let frozen = BTreeMap::from([(1, 'a'), (2, 'b'), (5, 'e')]);
        let rows: [(&[(u16, char)], Result<&str, Misnamed>); 8] = [
            (&[(1, 'a'), (5, 'e')], Ok("ae")),
            (&[(1, 'x'), (1, 'a'), (2, 'b')], Ok("ab")),
            (&[(1, 'a'), (1, 'x')], Err(Misnamed::Part(1))),
            (&[(1, 'a'), (3, 'c')], Err(Misnamed::Part(3))),
            (&[(2, 'b'), (1, 'a')], Err(Misnamed::Order)),
            (&[(0, 'a')], Err(Misnamed::Part(0))),
            (&[(10_001, 'a')], Err(Misnamed::Part(10_001))),
            (&[], Err(Misnamed::Count(0))),
        ];
        for (named, expected) in rows {
            let chosen = choose(named, |part| part.0, &frozen, |found, part| *found == part.1);
            let text = chosen.map(|parts| parts.into_iter().collect::<String>());
            assert_eq!(text, expected.map(str::to_owned), "{named:?}");
        }
    }
}
