//! Multipart uploads. An upload is a register, and so is each of its parts.
//!
//! An upload is *open* while it accepts parts, which is unrelated to an open register. It is
//! *frozen* while a request completes it.
//!
//! | module | holds |
//! |---|---|
//! | `uploads` | creating and aborting uploads, sending and listing parts |
//! | `complete` | completing an upload, and finishing the completions of other nodes |
//! | `destination` | which version a completion writes |
//! | `encrypted` | the key and the checksums of an encrypted upload |
//! | `parts` | the registers of one upload in its set |
//! | `cleanup`, `schedule` | freeing the parts of finished uploads, and when that is done |
//! | `staging` | new encodings of an object's parts |
//! | `record` | the stored form of an upload |
//! | `assembly` | validating the parts, and assembling the object's record |

pub(crate) mod assembly;
mod cleanup;
mod complete;
mod destination;
mod encrypted;
mod parts;
pub(crate) mod record;
mod schedule;
pub(crate) mod staging;
mod uploads;

use std::sync::Arc;

use holdfast_engine_api::keys::KeyRing;

use crate::{bucket::Buckets, set::sets::Sets};

pub(crate) use self::{
    cleanup::uploads_with_parts,
    parts::{UploadLocator, UploadParts},
    uploads::check_number,
};

/// The uploads of all buckets.
pub(crate) struct Uploads {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) keys: Arc<KeyRing>,
}
