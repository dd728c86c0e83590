//! Requests of the other site of a pair.

pub(crate) mod access;

pub use holdfast_services::site::*;

pub use self::access::revision_header;
