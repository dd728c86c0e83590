//! A client of any S3 server.
//!
//! | module | holds |
//! |---|---|
//! | `call` | a request |
//! | `endpoint` | a server with its keys, and signing |
//! | `client` | sending, idle timeouts, retries, and the regions of buckets |
//! | `error` | error responses, and which of them are transient |
//! | `listing` | the cursor over the pages of a listing |
//! | `multipart` | the document that completes an upload |
//! | `rotation` | the choice among several endpoints of one server |
//! | `xml` | responses as trees |

mod call;
mod client;
mod endpoint;
mod error;
mod listing;
mod multipart;
mod rotation;
mod xml;

pub use self::{
    call::{CallBody, S3Call},
    client::{PooledClient, retrying},
    endpoint::S3Endpoint,
    error::{CallError, ErrorDocument, ServerRole},
    listing::{ListedPage, ListingCursor, LoopDetector, PageMarker, PagedLister},
    multipart::{UploadedPart, completion_document},
    xml::{XmlElement, expect_root},
};
