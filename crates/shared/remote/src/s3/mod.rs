//! A client of any S3 server.
//!
//! | module | holds |
//! |---|---|
//! | `call` | a request |
//! | `endpoint` | a server with its keys, and signing |
//! | `client` | sending, idle timeouts, retries, and the regions of buckets |
//! | `error` | error responses, and which of them are transient |
//! | `etag` | the MD5 and the number of parts in an ETag |
//! | `listing` | the cursor over the pages of a listing |
//! | `multipart` | multipart uploads, over HTTP or any other [`S3Sender`] |
//! | `rotation` | the choice among several endpoints of one server |
//! | `xml` | responses as trees |

mod call;
mod client;
mod endpoint;
mod error;
mod etag;
mod listing;
mod multipart;
mod rotation;
mod xml;

pub use self::{
    call::{CallBody, S3Call, S3Sender},
    client::{PooledClient, retrying},
    endpoint::S3Endpoint,
    error::{CallError, ErrorDocument, ServerRole},
    etag::{is_opaque, md5_in, part_count},
    listing::{ListedPage, ListingCursor, LoopDetector, PageMarker, PagedLister},
    multipart::{MultipartUpload, ReceivedParts, UploadedPart, part_bytes, part_ranges, read_part},
    xml::{XmlElement, expect_root},
};

/// Holdfast's name for the bytes of an object. A GET of `holdfastd cache` has the name of the
/// cached bytes, or `none`, and its response has that of the object.
pub const CONTENT_ID_HEADER: &str = "x-holdfast-content-id";

/// With this header and a content ID, a GET asks for a ticket to read the object from other caches.
/// The response has the ticket in the same header, unless the object is not shared.
pub const TICKET_HEADER: &str = "x-holdfast-ticket";
