//! A request of a client as operators see it: in traces, and in the audit log.

use serde::{Deserialize, Serialize};

use super::RequestTimes;

/// A request whose response is gone, or whose client is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestView {
    /// The URL of the node that answered.
    pub node: String,
    /// Its id, which the client has in `x-amz-request-id`.
    pub request_id: String,
    /// When it came, in microseconds since 1970.
    pub began_at: u64,
    /// S3's name of the operation, such as `GetObject`; `Admin` for administrative paths, `Rejected` when the request
    /// was refused before its operation was known.
    pub operation: String,
    /// The HTTP method.
    pub method: String,
    /// The path as it came.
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
    /// The status; 499 when the client left before there was any.
    pub status: u16,
    /// S3's code of the error; empty when there was none, or the response had no body.
    pub error: String,
    /// Bytes of the request's body that came.
    pub received_bytes: u64,
    /// Bytes of the response's body that went.
    pub sent_bytes: u64,
    /// Whether all of the response went.
    pub is_complete: bool,
    /// Microseconds from the request's head to the response's.
    pub first_byte_micros: u64,
    /// Microseconds from the request's head to the end of the response.
    pub duration_micros: u64,
    /// What it waited for.
    pub times: RequestTimes,
    /// The address that the connection came from.
    pub client: String,
    /// The access key; empty when the signature was not that of a known one.
    pub access_key: String,
    /// How the client names itself.
    pub user_agent: String,
    /// With what it is signed: `root`, the own keys of root; `user`, those of a user; `access-key`, a further key of
    /// somebody; `session`, a temporary one; `anonymous`, nothing; `lifecycle`, a deletion by a
    /// rule. Empty when the signature was not that of a known key.
    pub identity: String,
    /// Who is behind that: root's name, a user's, or `PROVIDER/NAME` of an identity provider. Empty for strangers.
    pub user: String,
    /// `refused` when rights forbade it or a part of it, else `allowed`. Empty when it failed before that was decided.
    pub decision: String,
    /// What decided it, as `adminctl policy explain` says it; empty when no rights had to be looked up.
    pub why: String,
    /// What was decided about, as policies name it: the part that was refused, or the first.
    pub action: String,
    /// To what that is done.
    pub resource: String,
    /// All that was decided about when that was several things, such as the keys of a bulk delete, and the source of a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<DecidedPart>,
}

/// One of the things that a request asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecidedPart {
    /// `allowed` or `refused`.
    pub decision: String,
    /// What was asked for, as policies name it.
    pub action: String,
    /// To what that is done.
    pub resource: String,
    /// The version that was named; empty when none was.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version_id: String,
}

/// So many requests of strangers were refused that the audit log has no line for each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalSummary {
    /// The URL of the node that refused them.
    pub node: String,
    /// The address that they came from, or the network; empty for all that came from too many others.
    pub client: String,
    /// How many.
    pub refused: u64,
    /// When the first came, in microseconds since 1970.
    pub began_at: u64,
    /// When the last came.
    pub ended_at: u64,
}

/// Something that a reader of requests has to know of a node: one of these is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FeedNotice {
    /// The node's URL.
    pub node: String,
    /// So many requests were not told, because the reader is too slow.
    #[serde(skip_serializing_if = "is_zero")]
    pub missed: u64,
    /// Why the node tells nothing more for now.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The node is back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_back: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes it so")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}
