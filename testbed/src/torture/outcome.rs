//! What became of a request.

use anyhow::{Result, bail};
use http::{Method, StatusCode};

use crate::bench::ask::Answer;

/// What a request came to.
pub enum Outcome {
    /// It never left.
    NotSent,
    /// No answer, or one that says nothing: called when.
    Unknown {
        /// When it was called.
        called: u64,
        /// What was said, or went wrong.
        why: String,
    },
    /// An answer: called and returned when.
    Answered {
        /// When it was called.
        called: u64,
        /// When the answer was there.
        returned: u64,
        /// The answer.
        answer: Answer,
    },
}

/// The response to a request that must succeed.
pub(crate) fn require_success(outcome: Outcome) -> Result<Answer> {
    match outcome {
        Outcome::Answered { answer, .. } if answer.status.is_success() => Ok(answer),
        Outcome::Answered { answer, .. } => bail!("{}: {:?}", answer.status, answer.body),
        Outcome::Unknown { why, .. } => bail!(why),
        Outcome::NotSent => bail!("no connection"),
    }
}

/// Gives a slow copy or completion the status of the server error in its body.
pub(super) fn with_late_status(method: &Method, answer: Answer) -> Answer {
    if method.is_safe() || answer.status != StatusCode::OK {
        return answer;
    }
    let status = match answer.texts("Code").pop().as_deref() {
        Some("InternalError") => StatusCode::INTERNAL_SERVER_ERROR,
        Some("ServiceUnavailable" | "SlowDown") => StatusCode::SERVICE_UNAVAILABLE,
        _ => return answer,
    };
    Answer { status, message: answer.texts("Message").concat(), ..answer }
}

/// S3: CompleteMultipartUpload may answer 200 and then an error in its body.
pub(crate) fn as_error(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Answered { called, answer, .. }
            if answer.status == StatusCode::OK && answer.texts("ETag").is_empty() =>
        {
            Outcome::Unknown { called, why: String::from_utf8_lossy(&answer.body).into_owned() }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// Goal: a 200 whose body is an error is no success. Method: both.
    #[test]
    fn an_error_in_a_body_is_no_success() {
        let of = |body: &'static str| {
            let answer =
                Answer { status: StatusCode::OK, body: Bytes::from(body), ..Answer::default() };
            as_error(Outcome::Answered { called: 1, returned: 2, answer })
        };
        assert!(matches!(of("<R><ETag>a</ETag></R>"), Outcome::Answered { .. }));
        assert!(matches!(of("<Error><Code>InternalError</Code></Error>"), Outcome::Unknown { .. }));
    }
}
