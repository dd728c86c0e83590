//! Client requests as operators see them in traces and in the audit log.

use serde::{Deserialize, Serialize};

use super::RequestTimes;

/// A request that has ended, because its response was sent or its client disconnected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestView {
    /// The URL of the node that served it.
    pub node: String,
    /// Its ID, which the client receives in `x-amz-request-id`.
    pub request_id: String,
    /// When it arrived, in microseconds since 1970.
    pub began_at: u64,
    /// S3's name of the operation, such as `GetObject`. It is `Admin` for the admin API, and
    /// `Rejected` if the request was refused before its operation was known.
    pub operation: String,
    /// The HTTP method.
    pub method: String,
    /// The path as it was received.
    pub path: String,
    /// The query, without signatures and tokens.
    pub query: String,
    /// The bucket; empty when there is none.
    pub bucket: String,
    /// The key, decoded; empty when there is none.
    pub key: String,
    /// The version that the request created, read or deleted; empty when there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version_id: String,
    /// The HTTP status; 499 if the client disconnected before the response began.
    pub status: u16,
    /// The S3 error code; empty if there was no error, or the response had no body.
    pub error: String,
    /// Bytes received of the request's body.
    pub received_bytes: u64,
    /// Bytes sent of the response's body.
    pub sent_bytes: u64,
    /// Whether the whole response was sent.
    pub is_complete: bool,
    /// Microseconds from the request's headers to the response's headers.
    pub first_byte_micros: u64,
    /// Microseconds from the request's headers to the end of the response.
    pub duration_micros: u64,
    /// The time that it spent waiting, by cause.
    pub times: RequestTimes,
    /// The address that the connection came from.
    pub client: String,
    /// The access key; empty unless a known key signed the request.
    pub access_key: String,
    /// The `User-Agent` header.
    pub user_agent: String,
    /// The kind of credentials: `root`, `user` (a user's own key), `access-key` (an additional
    /// key), `session` (temporary credentials), `site` (the other site) or `anonymous`. It is
    /// `lifecycle` for a deletion by a lifecycle rule, and empty if the signature was not that of a
    /// known key.
    pub identity: String,
    /// The owner of the credentials: root's name, a user's name, or `PROVIDER/NAME` for a user of
    /// an identity provider. Empty for anonymous and unauthenticated clients.
    pub user: String,
    /// `refused` if authentication failed or any part of the request was denied, otherwise
    /// `allowed`. Empty if the request failed before that was decided.
    pub decision: String,
    /// The reason for the decision, as `adminctl policy explain` words it; empty if no permissions
    /// were evaluated.
    pub why: String,
    /// The policy action that was refused, or else the first one that was evaluated.
    pub action: String,
    /// The resource of that action.
    pub resource: String,
    /// Every decision, if the request needed several, as for the keys of a bulk delete or the
    /// source of a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<DecidedPart>,
}

/// The authorization decision for one action and resource of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecidedPart {
    /// `allowed` or `refused`.
    pub decision: String,
    /// The policy action.
    pub action: String,
    /// The resource of that action.
    pub resource: String,
    /// The version that was named; empty when none was.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version_id: String,
}

/// A line of the audit log that sums up refused requests from unauthenticated clients, when there
/// were too many such requests to log each one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalSummary {
    /// The URL of the node that refused them.
    pub node: String,
    /// The client's IPv4 address or IPv6 /64 prefix. When there are too many clients, the rest
    /// share a summary in which this is empty.
    pub client: String,
    /// The number of refused requests that have no line of their own.
    pub refused: u64,
    /// When the first of them arrived, in microseconds since 1970.
    pub began_at: u64,
    /// When the last of them arrived.
    pub ended_at: u64,
}

/// A notice about a node in a live stream of requests. Only one field besides `node` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestStreamNotice {
    /// The node's URL.
    pub node: String,
    /// The number of requests that were dropped from the stream because the reader is too slow.
    #[serde(skip_serializing_if = "is_zero")]
    pub missed: u64,
    /// Why the node's stream is interrupted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// Whether the node's stream has resumed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_back: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes it so")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}
