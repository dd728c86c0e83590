//! S3 over HTTP in front of [`holdfast_engine_api::ObjectStore`].
//!
//! Owns signatures, S3's names, headers and XML, the verification of bodies against what clients announce, and admission. Keeps no
//! state: any number of gateways may serve the same store. Never decides anything about drives, and nothing else in the tree imports
//! s3s, which routes requests and reads and writes most of their XML.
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
//! | `request` | what a request asks for, verified and checked |
//! | `context`, `query`, `headers` | what is known of a request, for every layer |
//! | `admission` | who is let in, and when |
//! | [`identity`] | who sends requests, and what they may do |
//! | `body` | bodies of requests: framing, hashes, timeouts |
//! | `idle_timeout` | the end of bodies whose clients send nothing |
//! | `xml` | XML that s3s alone would not verify, or would write slowly |
//! | `sse` | the headers and defaults of server-side encryption |
//! | [`sts`] | temporary keys |
//! | `ops` | the operations, one module a family |
//! | `response` | responses on their way out |
//! | `inventory` | the uploads of a bucket, for work in the background |
//! | [`lifecycle`] | what buckets' rules delete once it is old |
//! | [`cors`] | what a bucket's rules tell browsers |
//! | [`post_form`] | uploads by HTML forms, which become PUTs |
//! | `error` | S3's error codes and messages, and the log of refusals |
//! | [`activity`] | every request counted, and told to listeners |
//! | [`admin`] | the hand-over of verified admin requests |
//! | `cached_count` | counts over the whole store, run on demand and cached |
//! | `proxies` | whose requests they are that come through proxies |
//! | `convert`, `dates`, `extra_checksums` | values between s3s and the store |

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
pub mod identity;
mod idle_timeout;
mod inventory;
pub mod lifecycle;
mod ops;
pub mod post_form;
mod proxies;
mod query;
mod request;
mod response;
mod service;
mod sse;
pub mod sts;
mod xml;

pub use body::lingering_close::BodyInProgress;
pub use config::{GatewayConfig, OwnerName};
pub use context::{InternalCaller, is_bucket_name};
pub use holdfast_jobs::bucket_names;
pub use holdfast_services::{ClusterSecrets, CredentialSource, RootCredentials};
pub use ops::{bucket::is_new_bucket_name, replica_headers, replica_record};
pub use proxies::TrustedProxies;
pub use response::GatewayBody;
pub use service::{GatewayService, service};
pub use sse::bucket_kms_key;
