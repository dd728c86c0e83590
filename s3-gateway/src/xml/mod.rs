//! XML in requests and responses, where s3s lacks elements, verifies too little or is too slow.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `bucket_tags` | The tags in the body of CreateBucket |
//! | `document` | Stored settings, and the files of archives |
//! | `request_xml` | Reading and verifying the XML body of a request |
//! | `replication` | Replication rules |
//! | `schema` | The elements that an operation must not ignore |
//! | `list_xml` | The objects of a listing, which s3s is slow to write |

pub(crate) mod bucket_tags;
pub(crate) mod document;
pub(crate) mod list_xml;
pub(crate) mod replication;
pub(crate) mod request_xml;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
