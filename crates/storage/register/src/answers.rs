//! [`DecidedAnswers`]: what the caller of a conditional write is told.

use holdfast_types::OperationId;

use crate::conditional::{Decided, Decision};

/// What was decided so far, with the answer to each. Others write meanwhile, so that a write may be decided several times, and one of
/// unknown effect may turn out to have been done: the operation that was written tells which answer is true.
#[derive(Debug)]
pub struct DecidedAnswers<T, E> {
    /// Each decision to write with the operations that it was written as.
    written: Vec<(Vec<OperationId>, T)>,
    kept: Option<Result<T, E>>,
}

impl<T, E> Default for DecidedAnswers<T, E> {
    fn default() -> Self {
        Self { written: Vec::new(), kept: None }
    }
}

impl<T, E> DecidedAnswers<T, E> {
    /// Decided to write `operation`. Answers whether that is what was decided last: then it goes on in the shape that it has.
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

    /// What was decided last is written as `operation` from now on, for an operation has one shape.
    pub fn reshape(&mut self, operation: OperationId) {
        if let Some((shapes, _)) = self.written.last_mut() {
            shapes.push(operation);
        }
    }

    /// Decided to write nothing.
    pub fn keep(&mut self, answer: Result<T, E>) -> Decision {
        self.kept = Some(answer);
        Decision::Keep
    }

    /// What came of it all.
    ///
    /// # Errors
    /// The one that was decided on.
    ///
    /// # Panics
    /// When that was never decided.
    pub fn of(self, decided: &Decided) -> Result<T, E> {
        let Decided::Written(entry) = decided else {
            return self.kept.expect("kept is answered after a decision to keep");
        };
        let mut written = self.written.into_iter();
        let of_it = written.rfind(|(shapes, _)| shapes.contains(&entry.operation));
        Ok(of_it.expect("what was written is one of the decisions").1)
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

    /// Goal: a caller is told what was written, not what was decided last. Method: two decisions, the second one in two shapes, and
    /// then one to keep; each of them may be what was done.
    #[test]
    fn the_answer_is_that_of_what_was_written() {
        let decided = || {
            let mut answers = DecidedAnswers::<_, ()>::default();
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
