//! Why operations fail, as they are counted and told.

use http::StatusCode;

/// What is kept of a server's sentence. Those of S3 servers are a line.
const SENTENCE_CHARS_MAX: usize = 400;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum OpError {
    /// The server answered with an error.
    #[error("{status} {code}{}", behind(.message))]
    Status {
        /// The HTTP status.
        status: StatusCode,
        /// The S3 code of the body, when there is one.
        code: String,
        /// What the body says for people, when it does.
        message: String,
    },
    /// No answer, or half of one.
    #[error("{0}")]
    Transport(String),
    /// The answer is wrong.
    #[error("wrong answer: {0}")]
    Corrupt(String),
}

/// A server's sentence behind its code.
fn behind(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

impl OpError {
    /// A server's error. `element_text` gives the elements of its body.
    pub fn answered(status: StatusCode, element_text: impl Fn(&str) -> Option<String>) -> Self {
        let text = |name| {
            let text = element_text(name).unwrap_or_default();
            text.chars().take(SENTENCE_CHARS_MAX).collect()
        };
        Self::Status { status, code: text("Code"), message: text("Message") }
    }

    /// What went wrong on the way.
    pub fn transport(error: impl std::fmt::Display) -> Self {
        Self::Transport(error.to_string())
    }

    /// What errors are counted by.
    pub fn kind(&self) -> String {
        match self {
            // Sentences may name the object, and differ for each.
            Self::Status { status, code, .. } => format!("{status} {code}"),
            Self::Transport(why) => why.clone(),
            Self::Corrupt(_) => "wrong answer".to_owned(),
        }
    }
}
