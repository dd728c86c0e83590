//! Bodies of requests on their way in.
//!
//! ```text
//! connection --> lingering_close, idle_timeout --> request_body (aws_chunked) --> upload_body (hashes) --> store
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `lingering_close` | the rest of a body whose request is answered already |
//! | `request_body`, `aws_chunked` | the data out of its framing, verified against the signature |
//! | `integrity_headers` | the length, Content-MD5 and checksum that a client announces |
//! | `upload_body` | the data, compared with what was announced |
//! | `replayable` | a small body, kept for a second attempt |
//! | `body_hasher`, `hash_pool` | the hashes of one body, and of many bodies together |
//! | `memory_budget` | one bound for what is held of all requests |
//! | `waiting_room` | bodies that are read before anything is decided about their requests |

pub(crate) mod aws_chunked;
pub(crate) mod body_hasher;
mod hash_pool;
pub(crate) mod integrity_headers;
pub(crate) mod lingering_close;
pub(crate) mod memory_budget;
pub(crate) mod replayable;
pub(crate) mod request_body;
pub(crate) mod upload_body;
pub(crate) mod waiting_room;
