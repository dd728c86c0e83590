//! XML in requests and responses, where s3s verifies too little or is too slow.
//!
//! | module | holds |
//! |---|---|
//! | `document` | XML that is kept, or stands in archives |
//! | `request_xml` | XML bodies of requests, read whole and verified |
//! | `replication` | replication rules |
//! | `schema` | the elements that operations take |
//! | `list_xml` | the objects of a list, which s3s is slow to write |

pub(crate) mod bucket_tags;
pub(crate) mod document;
pub(crate) mod list_xml;
pub(crate) mod replication;
pub(crate) mod request_xml;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
