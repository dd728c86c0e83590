//! Authorizes the requests that come from the other site of a primary and standby pair.

pub(crate) mod access;

pub use self::access::revision_header;
