//! Uploads whose client lost its node: they are left to be completed by another one.

use std::{collections::VecDeque, sync::Mutex};

use bytes::Bytes;

use super::{book::key_name, checker::key::Value, outcome::Outcome};

/// Requests of an upload that are told in a violation, the last ones.
const STORY_MAX: usize = 60;

/// Characters of an answer that are told.
const WHY_CHARS: usize = 400;

/// Uploads that are left to be completed.
#[derive(Default)]
pub struct Uploads {
    left: Mutex<VecDeque<Begun>>,
    /// Small uploads among 100 operations.
    pub(super) percent: u32,
}

/// An upload all of whose parts are acknowledged, and that nobody aborts.
pub struct Begun {
    pub(super) group: usize,
    pub(super) key: usize,
    pub(super) value: Value,
    pub(super) id: String,
    /// What completes it: the same words each time.
    pub(super) body: Bytes,
    /// Whether a completion may have taken effect, at any time since.
    pub(super) is_open: bool,
    /// What was asked, of which node, and what was told.
    pub(super) story: Vec<String>,
}

impl Uploads {
    /// With small uploads besides the usual ones.
    pub fn more(percent: u32) -> Self {
        Self { percent, ..Self::default() }
    }

    pub(super) fn leave(&self, begun: Begun) {
        self.left.lock().expect("nobody panics with it").push_back(begun);
    }

    pub(super) fn take(&self) -> Option<Begun> {
        self.left.lock().expect("nobody panics with it").pop_front()
    }

    /// How each upload went that is still left.
    pub fn stories(&self) -> Vec<String> {
        let left = self.left.lock().expect("nobody panics with it");
        left.iter().map(Begun::tell).collect()
    }
}

impl Begun {
    pub(super) fn tell(&self) -> String {
        let (name, id) = (key_name(self.group, self.key), &self.id);
        format!("{name}: upload {id} of value {}: {}", self.value, self.story.join("; "))
    }

    pub(super) fn note(&mut self, node: usize, what: &str, outcome: &Outcome) {
        if self.story.len() == STORY_MAX {
            self.story.remove(0);
        }
        let description = match outcome {
            Outcome::NotSent => "not sent".to_owned(),
            Outcome::Unknown { called, why } => format!("{called} us: unknown: {why}"),
            Outcome::Answered { called, returned, answer } => {
                let (status, code, message) = (answer.status, &answer.code, &answer.message);
                format!("{called} to {returned} us: {status} {code} {message}")
            }
        };
        let description: String = description.chars().take(WHY_CHARS).collect();
        self.story.push(format!("{what} at node {}: {description}", node + 1));
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::bench::ask::Answer;

    /// Goal: what is told of an upload names key, upload, nodes and answers, and stays bounded. Method: many answers.
    #[test]
    fn a_story_is_told_and_bounded() {
        let (id, body) = ("abc".to_owned(), Bytes::new());
        let mut begun =
            Begun { group: 7, key: 7, value: 3, id, body, is_open: false, story: Vec::new() };
        begun.note(0, "complete", &Outcome::Unknown { called: 5, why: "x".repeat(10_000) });
        for _ in 0..STORY_MAX {
            begun.note(1, "complete", &Outcome::NotSent);
        }
        let answer = Answer {
            headers: http::HeaderMap::new(),
            status: StatusCode::NOT_FOUND,
            code: "NoSuchUpload".to_owned(),
            message: "upload does not exist".to_owned(),
            etag: None,
            version: None,
            length: None,
            body: Bytes::new(),
        };
        begun.note(3, "complete", &Outcome::Answered { called: 1, returned: 2, answer });
        let description = begun.tell();
        assert!(
            description
                .starts_with("g00007/k7: upload abc of value 3: complete at node 2: not sent")
        );
        assert!(
            description.ends_with(
                "at node 4: 1 to 2 us: 404 Not Found NoSuchUpload upload does not exist"
            )
        );
        assert_eq!(begun.story.len(), STORY_MAX);
    }
}
