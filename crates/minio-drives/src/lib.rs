//! Reads the drives of a stopped MinIO.
