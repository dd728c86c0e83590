//! Multipart uploads.
//!
//! | module | holds |
//! |---|---|
//! | `uploads` | creating and aborting uploads, sending and listing parts |
//! | `complete` | what becomes of an upload: completing it, finishing what others began |
//! | `destination` | which version a completion writes |
//! | `encrypted` | the key and the checksums of an encrypted upload |
//! | `parts` | the registers of one upload on its set |
//! | `cleanup`, `schedule` | what finished uploads leave behind, and when it is swept |
//! | `staging` | new encodings of an object's parts |
//! | `record`, `judge` | what the register of an upload holds; which parts make an object |

mod cleanup;
mod complete;
mod destination;
mod encrypted;
pub(crate) mod judge;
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
    parts::{UploadAt, UploadParts},
    uploads::check_number,
};

/// The uploads of all buckets.
pub(crate) struct Uploads {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) keys: Arc<KeyRing>,
}
