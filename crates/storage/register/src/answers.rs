//! [`DecisionResults`]: the result that a conditional write returns to its caller.
//!
//! A conditional write may be decided several times, because other writers change the key
//! meanwhile. An earlier decision can turn out to have taken effect, so the result of every
//! decision to write is kept. The caller gets the result of the decision whose operation was
//! written.

use holdfast_types::OperationId;

use crate::conditional::{Decided, Decision};

/// The results to return for the decisions so far.
#[derive(Debug)]
pub struct DecisionResults<T, E> {
    /// Each decision to write, with the operation IDs of all its encodings. A retry may
    /// erasure-code the same content again for fewer drives.
    written: Vec<(Vec<OperationId>, T)>,
    kept: Option<Result<T, E>>,
}

impl<T, E> Default for DecisionResults<T, E> {
    fn default() -> Self {
        Self { written: Vec::new(), kept: None }
    }
}

impl<T, E> DecisionResults<T, E> {
    /// Records a decision to write `operation`. Returns true if it repeats the last such decision,
    /// in which case the caller keeps the encoding that it already has.
    pub fn write(&mut self, operation: OperationId, answer: T) -> bool {
        match self.written.last_mut() {
            Some((shapes, slot)) if shapes.contains(&operation) => {
                *slot = answer;
                true
            }
            _ => {
                self.written.push((vec![operation], answer));
                false
            }
        }
    }

    /// Records that the last decision was encoded as `operation`. Each encoding needs its own
    /// operation ID.
    pub fn reshape(&mut self, operation: OperationId) {
        if let Some((shapes, _)) = self.written.last_mut() {
            shapes.push(operation);
        }
    }

    /// Records a decision to write nothing.
    pub fn keep(&mut self, answer: Result<T, E>) -> Decision {
        self.kept = Some(answer);
        Decision::Keep
    }

    /// The result of the decision that took effect.
    ///
    /// # Errors
    /// The error that was passed to [`Self::keep`], if that decision took effect.
    ///
    /// # Panics
    /// When `decided` matches no recorded decision.
    pub fn of(self, decided: &Decided) -> Result<T, E> {
        let Decided::Written(entry) = decided else {
            return self.kept.expect("a decision to keep was recorded");
        };
        let mut written = self.written.into_iter();
        let of_it = written.rfind(|(shapes, _)| shapes.contains(&entry.operation));
        Ok(of_it.expect("the written entry matches a recorded decision").1)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_types::{Ballot, Entry, EntryKind, Geometry, PartList};

    use super::*;

    fn written(operation: u128) -> Decided {
        Decided::Written(Entry {
            ballot: Ballot::ZERO,
            order: Ballot::ZERO,
            operation: OperationId(operation),
            kind: EntryKind::Put,
            geometry: Geometry::EMPTY,
            metadata: Bytes::new(),
            parts: PartList::EMPTY,
        })
    }

    /// The caller gets the result of the decision that took effect, which need not be the last one.
    /// The test records two decisions to write, the second in two encodings, and then a decision to
    /// keep. It tries each of them as the outcome.
    #[test]
    fn the_answer_is_that_of_what_was_written() {
        let decided = || {
            let mut answers = DecisionResults::<_, ()>::default();
            assert!(!answers.write(OperationId(1), "first"));
            assert!(!answers.write(OperationId(2), "too early"));
            assert!(answers.write(OperationId(2), "second"), "the same once more");
            answers.reshape(OperationId(3));
            assert!(answers.write(OperationId(3), "second"), "it has that shape now");
            assert_eq!(answers.keep(Ok("kept")), Decision::Keep);
            answers
        };
        for (outcome, expected) in [
            (written(1), "first"),
            (written(2), "second"),
            (written(3), "second"),
            (Decided::Kept, "kept"),
        ] {
            assert_eq!(decided().of(&outcome), Ok(expected));
        }
    }
}
