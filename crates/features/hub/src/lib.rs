//! The model hub: Hugging Face's HTTP API, served from one bucket.
//!
//! The gateway, not this crate, evaluates a client's permissions. Each hub request becomes S3
//! requests with the access key in the client's token, which pass through the gateway with the
//! client's address. That includes pushes. *Pull-through* fetches missing files from another hub,
//! and stores them under this hub's own identity.
//!
//! Clients cache by commit for ever, so one commit must never show two contents. Every read of a
//! file is therefore conditional on the ETag of an object that was verified to have that content.
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`Hub`], and the API's routes |
//! | `route` | parsing of paths |
//! | `client` | tokens, and requests to the gateway |
//! | `bucket` | the hub's own requests to the gateway |
//! | `names` | finding a repository by its name in any letter case, or by an alias |
//! | `finding` | from a route to its revision, here or upstream |
//! | `revisions` | from a revision's name to its files, with a cache |
//! | `download`, `range` | HEAD and GET of a file |
//! | `view` | the directories of commits, as S3 clients see them |
//! | `pull` | fetching missing revisions and files, and keeping those that are in use |
//! | `push` | uploads and commits of clients |
//! | `registry` | the models as images, for Ollama, oras and container runtimes |
//! | `image_format`, `known_images` | the document that describes an image, and those in memory |
//! | `xet` | the access to Xet's services, and downloads above 50 GB |
//! | `listing`, `history` | the lists of repositories, and of a revision's commits |
//! | `retry` | the status that makes a client retry |
//! | `info`, `tree` | the JSON that describes repositories, files and directories |
//! | `response` | responses and the hub's error codes |

mod bucket;
mod client;
mod download;
mod finding;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod history;
mod image_format;
mod info;
mod known_images;
mod listing;
mod names;
mod pull;
mod push;
mod range;
mod registry;
mod response;
mod retry;
mod revisions;
mod route;
mod service;
mod tree;
mod view;
mod xet;

pub use self::{
    pull::{
        cache_pins::cache_plan_format,
        settings::PullSettings,
        state::{HubConfig, HubNode, HubPeers, PullConfig, PullCounters},
    },
    response::{HubBody, HubError},
    retry::RetryStatus,
    route::{is_hub_path, note_scheme},
    service::Hub,
};

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&pull::documents::RULES, &pull::documents::USES];
