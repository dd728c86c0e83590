//! The model hub: the reading half of Hugging Face's HTTP API, served from one bucket.
//!
//! Never authorizes anything and never writes. Each request becomes S3 requests of the token's
//! access key, which pass through the gateway with the client's address.
//!
//! Clients cache by commit for ever, so one commit must never show two contents. A commit therefore
//! fixes the S3 ETag of each file, and every read of a file is conditional on that ETag.
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`Hub`], and the API's routes |
//! | `route` | parsing of paths |
//! | `client` | tokens, and requests to the gateway |
//! | `revisions` | from a revision's name to its files, with a cache |
//! | `download` | HEAD and GET of a file |
//! | `tree` | the JSON that describes files and directories |
//! | `response` | responses and the hub's error codes |

mod client;
mod download;
mod response;
mod revisions;
mod route;
mod service;
mod tree;

pub use self::{response::HubBody, route::is_hub_path, service::Hub};
