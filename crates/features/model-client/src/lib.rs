//! Gets a model as a directory of plain files from this machine's `holdfastd cache`, for
//! `adminctl cache path` and the CSI plugin.
//!
//! The client finds the model's files with the caller's credentials, and sends the cache a request
//! for each that the store can authorize. It never sends a secret key, and reads no file.
//!
//! | module | holds |
//! |---|---|
//! | `client` | [`ModelClient`]: the attempts, and the check that a prefix has not changed |
//! | `source` | the name of a model |
//! | `hub`, `prefix` | finding the files of a revision, and of an `s3://` prefix |
//! | `endpoint` | the requests to the cache |
//! | `error` | why there is no directory |

mod client;
mod endpoint;
mod error;
mod hub;
mod prefix;
mod source;

pub use holdfast_hub_format::FilePatterns;

pub use self::{
    client::{ModelClient, ModelDirectory, ModelProgress},
    error::{ModelError, ModelErrorKind},
    source::{ModelCredentials, ModelSource},
};
