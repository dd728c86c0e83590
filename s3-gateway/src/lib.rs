//! S3 over HTTP in front of [`holdfast_engine_api::ObjectStore`].
//!
//! Owns signatures, S3's names, headers and XML, the verification of bodies against their declared
//! digests, and admission control. It stores nothing itself, so any number of gateways may serve
//! the same store, and it makes no decisions about drives. No other crate imports s3s, the library
//! that routes requests and reads and writes most of their XML.
//!
//! ```text
//! service: request id, admission
//!   --> request::authentication --> request::address --> request::validation --> headers
//!   --> s3s: routing, XML --> request::allow_list --> ops --> store
//!   --> response: request ids, bodies of errors
//! ```
//!
//! A module imports only from modules below it in `GATEWAY_LAYERS` of the `tidy` test.
//!
//! | module | holds |
//! |---|---|
//! | [`config`] | [`GatewayConfig`] and its limits |
//! | `service` | [`GatewayService`], the hyper and tower service |
//! | `request` | authenticating, parsing and validating requests |
//! | `local` | [`LocalCaller`], the sender of a request from within this process |
//! | `context`, `query`, `headers` | the details of a request that all layers use |
//! | `admission` | admission control: queues, permits and memory budgets |
//! | [`identity`] | authorization by policies and ACLs |
//! | [`view`] | the hook through which the model hub shapes its bucket |
//! | [`hub_bucket`] | the setting by which every node recognizes that bucket |
//! | `body` | bodies of requests: framing, hashes, timeouts |
//! | `idle_timeout` | the timeout for bodies that stall |
//! | `xml` | XML that s3s alone would not verify, or would write slowly |
//! | `sse` | the headers and defaults of server-side encryption |
//! | [`sts`] | temporary credentials (STS) |
//! | [`ticket`] | content IDs, and the tickets with which caches read from each other |
//! | `ops` | the handlers of S3 operations |
//! | `response` | request IDs, error bodies and corrections to responses |
//! | `inventory` | listing a bucket's multipart uploads for background jobs |
//! | [`lifecycle`] | lifecycle rules, and the expiration of objects and uploads |
//! | [`cors`] | CORS rules and their evaluation |
//! | [`website`] | website configurations |
//! | [`post_form`] | uploads by HTML forms, which become PUTs |
//! | `error` | S3's error codes and messages, and the log of refusals |
//! | [`activity`] | request statistics, and reports for traces and the audit log |
//! | [`admin`] | the interface to the admin APIs |
//! | `cached_count` | counts over the whole store, run on demand and cached |
//! | `proxies` | the client's address and scheme behind proxies |
//! | `convert`, `dates`, `extra_checksums` | conversions between s3s and the store |

pub mod activity;
pub mod admin;
mod admission;
mod body;
mod cached_count;
pub mod config;
mod context;
mod convert;
pub mod cors;
mod dates;
mod error;
mod extra_checksums;
mod headers;
pub mod hub_bucket;
pub mod identity;
mod idle_timeout;
mod inventory;
pub mod lifecycle;
mod local;
mod ops;
pub mod post_form;
mod proxies;
mod query;
mod request;
mod response;
mod service;
mod sse;
pub mod sts;
pub mod ticket;
pub mod view;
pub mod website;
mod xml;

pub use body::lingering_close::BodyInProgress;
pub use config::{GatewayConfig, OwnerName};
pub use context::is_bucket_name;
pub use holdfast_jobs::bucket_names;
pub use holdfast_services::{ClusterSecrets, CredentialSource, RootCredentials};
pub use identity::rules::{IgnoredAcls, bucket_grantees};
pub use local::{LocalCaller, LocalKey, local_request};
pub use ops::{
    bucket::is_new_bucket_name, public_access::new_bucket_settings, replica_headers, replica_record,
};
pub use proxies::{ClientOrigin, TrustedProxies};
pub use response::GatewayBody;
pub use service::{GatewayService, service};
pub use sse::bucket_kms_key;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] = &[
    &lifecycle::calendar::DOCUMENT,
    &lifecycle::eviction::claims::DOCUMENT,
    &lifecycle::scans::DOCUMENT,
];
