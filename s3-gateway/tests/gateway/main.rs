//! Tests of the gateway as clients see it: the whole service over HTTP, with an in-memory store.

mod acls;
mod activity;
mod addresses;
mod allow_list;
mod bodies;
mod callers;
mod clients;
mod condition_keys;
mod cors;
mod encryption;
mod forms;
mod fuzz;
mod held_bodies;
mod idle_timeout;
mod leading_slash;
mod lifecycle;
mod minio_extensions;
mod object_lock;
mod original_headers;
mod policies;
mod responses;
mod sessions;
mod signatures;
#[allow(dead_code, reason = "the tests of the admin crate use the rest")]
mod support;
mod tagging;
mod uploads;
mod versioning;
