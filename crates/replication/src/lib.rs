//! Replication to other servers.
//!
//! Owns the destinations, sends them the changes that wait in the feed, and compares them with the
//! source. Never takes part in a client's request, and never decides which writes are replicated:
//! the bucket's settings do.
//!
//! | module | holds |
//! |---|---|
