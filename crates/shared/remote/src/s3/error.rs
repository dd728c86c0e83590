//! Why an S3 request failed.

use holdfast_types::ErrorCause;
use http::StatusCode;
use serde::Deserialize;

/// The two servers of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ServerRole {
    /// The server that is read.
    #[error("the source")]
    Source,
    /// The server that is written.
    #[error("the destination")]
    Destination,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There is no complete response.
    #[error("cannot reach {role}: {detail}")]
    Unreachable {
        /// The server.
        role: ServerRole,
        /// The cause.
        detail: String,
    },
    /// The response is an error.
    #[error("{role} returned {code}: {message}")]
    Refused {
        /// The server.
        role: ServerRole,
        /// The HTTP status.
        status: StatusCode,
        /// The error code.
        code: String,
        /// The explanation.
        message: String,
        /// The cause, if the server is Holdfast and the code is ambiguous.
        cause: Option<ErrorCause>,
    },
    /// Something that no retry changes, such as a malformed response.
    #[error("{0}")]
    Invalid(String),
}

impl CallError {
    /// The HTTP status, if `server` refused the request.
    pub fn status_from(&self, server: ServerRole) -> Option<u16> {
        match self {
            Self::Refused { role, status, .. } if *role == server => Some(status.as_u16()),
            _ => None,
        }
    }

    /// Whether `server` caused the failure.
    pub fn is_from(&self, server: ServerRole) -> bool {
        match self {
            Self::Unreachable { role, .. } | Self::Refused { role, .. } => *role == server,
            Self::Invalid(_) => false,
        }
    }

    /// Whether the response has this error code.
    pub fn has_code(&self, wanted: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == wanted)
    }

    /// Whether the response has this cause.
    pub fn has_cause(&self, wanted: ErrorCause) -> bool {
        matches!(self, Self::Refused { cause: Some(cause), .. } if *cause == wanted)
    }

    /// Whether the source says that a bucket setting is not set. A 404 for the bucket itself does
    /// not say so, and neither does a proxy's 404, which has no error code.
    pub fn is_unset_at_source(&self) -> bool {
        self.status_from(ServerRole::Source) == Some(404)
            && !self.has_code("NoSuchBucket")
            && !self.has_code("404")
    }

    /// Whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        let codes = [
            "ConditionalRequestConflict",
            "IncompleteBody",
            "InternalError",
            "OperationAborted",
            "RequestTimeout",
            "ServiceUnavailable",
            "SlowDown",
        ];
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) || codes.contains(&&**code)
            }
            Self::Invalid(_) => false,
        }
    }
}

/// The body of an error response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ErrorDocument {
    /// The error code, or else the HTTP status.
    pub code: String,
    /// The explanation.
    pub message: String,
    /// The region that the server expects.
    pub region: Option<String>,
    cause: Option<String>,
}

impl ErrorDocument {
    /// Whether `body` is an error. S3 reports the failure of a slow write in a 200 response.
    pub(super) fn is_in(body: &[u8]) -> bool {
        body.trim_ascii_end().ends_with(b"</Error>")
    }

    /// Reads S3's XML, or the JSON of MinIO's admin API. For any other body, the HTTP status serves
    /// as the code and the message.
    #[must_use]
    pub fn read(status: StatusCode, body: &[u8]) -> Self {
        if let Ok(document) = serde_json::from_slice(body) {
            return document;
        }
        let text = String::from_utf8_lossy(body);
        let tag = |name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            Some(unescape(rest.split_once("</")?.0))
        };
        Self {
            code: tag("Code").unwrap_or_else(|| status.as_u16().to_string()),
            // `Detail` is preferred, because it says more than S3's standard `Message`.
            message: tag("Detail").or_else(|| tag("Message")).unwrap_or_else(|| status.to_string()),
            region: tag("Region"),
            cause: tag("Cause"),
        }
    }

    /// The cause, if the server is Holdfast and the code is ambiguous.
    #[must_use]
    pub fn cause(&self) -> Option<ErrorCause> {
        if let Some(name) = &self.cause {
            return ErrorCause::named(name);
        }
        // Release 0.3 reports this cause only in its message.
        let is_full = self.code == "ServiceUnavailable" && self.message.starts_with("no space: ");
        is_full.then_some(ErrorCause::NoSpace)
    }

    /// The error of the request that got this response.
    #[must_use]
    pub fn into_error(self, role: ServerRole, status: StatusCode) -> CallError {
        let cause = self.cause();
        CallError::Refused { role, status, code: self.code, message: self.message, cause }
    }
}

/// Replaces the entities that S3's responses have in their text.
fn unescape(text: &str) -> String {
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&apos;", "'"),
        ("&#34;", "\""),
        ("&#39;", "'"),
    ];
    let text = entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    text.replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_full(code: &str, elements: &str) -> bool {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let xml = format!("<Error><Code>{code}</Code>{elements}</Error>");
        let document = ErrorDocument::read(status, xml.as_bytes());
        document.into_error(ServerRole::Destination, status).has_cause(ErrorCause::NoSpace)
    }

    #[test]
    fn a_full_cluster_is_recognised_by_its_cause_or_by_the_message_of_release_0_3() {
        let unavailable = "ServiceUnavailable";
        let released = "<Message>no space: add a pool to the cluster, or delete objects</Message>";
        assert!(is_full(unavailable, "<Message>other words</Message><Cause>NoSpace</Cause>"));
        assert!(is_full(unavailable, released));
        assert!(!is_full("SlowDown", released));
        assert!(!is_full(unavailable, &format!("{released}<Cause>NoQuorum</Cause>")));
        assert!(!is_full(unavailable, "<Message>The node is starting; try again.</Message>"));
    }
}
