//! S3 over HTTP in front of [`holdfast_engine::ObjectStore`].
//!
//! Owns signatures, S3's names, headers and XML, the verification of bodies against what clients announce, and admission. Keeps no
//! state: any number of gateways may serve the same store. Never decides anything about drives, and nothing else in the tree imports
//! s3s, which routes requests and reads and writes most of their XML.
//!
//! ```text
//! service: request id, admission
//!   --> request::authentication --> request::address --> request::validation --> request::original_headers
//!   --> s3s: routing, XML --> request::allow_list --> ops --> store
//!   --> response: request ids, bodies of errors
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`config`] | [`GatewayConfig`], credentials, bounds |
//! | `service` | [`GatewayService`], the hyper and tower service |
//! | `request` | what a request asks for, verified and checked |
//! | `admission` | who is let in, and when |
//! | [`identity`] | who sends requests, and what they may do |
//! | `body` | bodies of requests: framing, hashes, timeouts |
//! | `xml` | XML that s3s alone would not verify, or would write slowly |
//! | [`sts`] | temporary keys |
//! | `ops` | the operations, one module a family |
//! | `response` | responses on their way out |
//! | `inventory` | all buckets, and the objects of one, for work in the background |
//! | [`lifecycle`] | what buckets' rules delete once it is old |
//! | [`cors`] | what a bucket's rules tell browsers |
//! | [`post_form`] | uploads by HTML forms, which become PUTs |
//! | `error` | S3's error codes and messages, and the log of refusals |
//! | [`activity`] | every request counted, and told to listeners |
//! | [`admin`] | `/_admin/v1/...`: the cluster as adminctl shows it |
//! | `minio_admin` | `/minio/admin/v3/...`: the cluster as MinIO's clients ask for it |
//! | [`usage`] | how many objects each bucket has, of what size |
//! | `cached_count` | counts over the whole store, run on demand and cached |
//! | `proxies` | whose requests they are that come through proxies |
//! | [`health`] | the health of the whole cluster, for clients made for MinIO |
//! | `convert`, `dates`, `extra_checksums` | values between s3s and the store |
//! | `testing` | an in-memory store, behind the feature `testing` |

pub mod activity;
pub mod admin;
mod admission;
mod body;
mod cached_count;
pub mod config;
mod convert;
pub mod cors;
mod dates;
mod error;
mod extra_checksums;
pub mod health;
pub mod identity;
mod inventory;
pub mod lifecycle;
mod minio_admin;
mod ops;
pub mod post_form;
mod proxies;
mod request;
mod response;
mod service;
mod settings_cache;
pub mod sts;
#[cfg(feature = "testing")]
pub mod testing;
pub mod usage;
mod xml;

pub use body::lingering_close::BodyInProgress;
pub use config::{GatewayConfig, OwnerName};
pub use identity::credentials::{ClusterSecrets, CredentialSource, RootCredentials};
pub use ops::bucket::is_new_bucket_name;
pub use proxies::TrustedProxies;
pub use response::GatewayBody;
pub use service::{GatewayService, service};
