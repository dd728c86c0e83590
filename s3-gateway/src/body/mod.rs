//! Request bodies: decoding, verification (INV-GATE-1), hashing and memory limits.
//!
//! ```text
//! connection --> lingering_close, idle_timeout --> request_body (aws_chunked)
//!            --> upload_body (hashes) --> store
//! ```
//!
//! | Module | Responsibility |
//! |---|---|
//! | `lingering_close` | Draining a body after an early response |
//! | `request_body`, `aws_chunked` | Removing the framing, and verifying the signed data |
//! | `integrity_headers` | Parsing the declared length, Content-MD5 and checksum |
//! | `upload_body` | Verifying the data against those declared values |
//! | `replayable` | Keeping a small body for a retry |
//! | `memory_budget` | Limiting the buffered data of all requests together |
//! | `waiting_room` | Limiting the bodies that are read before their requests are authorized |

pub(crate) mod aws_chunked;
pub(crate) mod integrity_headers;
pub(crate) mod lingering_close;
pub(crate) mod memory_budget;
pub(crate) mod replayable;
pub(crate) mod request_body;
pub(crate) mod upload_body;
pub(crate) mod waiting_room;
