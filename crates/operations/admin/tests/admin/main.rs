//! The admin APIs as their clients use them: over HTTP, through the gateway.

mod minio_buckets;
mod minio_cluster;
mod minio_service;
mod minio_users;
mod routes;
#[allow(dead_code, reason = "the gateway's tests use the rest")]
#[path = "../../../../../s3-gateway/tests/gateway/support/mod.rs"]
mod support;
mod users;
