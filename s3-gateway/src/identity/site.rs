//! Requests of the other site of a pair.

pub(crate) mod access;

pub use self::access::revision_header;
