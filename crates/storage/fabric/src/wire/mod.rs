//! Converts requests, replies and errors to and from gRPC messages, without loss (INV-FAB-2).

pub mod auth;
mod error;
pub mod fault;
pub mod frame;
mod member;
pub mod packed;
pub mod packed_reply;
mod reply;
mod request;
#[cfg(any(test, debug_assertions))]
pub mod samples;
mod scrub;
pub mod sealed;
#[cfg(test)]
mod tests;
mod values;

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_drive_api::{Scope, UploadHandle};
use holdfast_proto::{WireError, v1, value};
use holdfast_types::{Ballot, Entry, OperationId, RegisterKey, SetEpoch, SetIndex};

pub(crate) use error::drive_error;
pub use error::read_drive_error;
pub use reply::{read_result, result};
pub use request::{
    CallParts, call, open_upload, read_call, read_open_upload, read_shard_read, shard_read,
};

/// Collects the keys and entries of one message, each once.
#[derive(Default)]
pub(crate) struct Tables<'a> {
    keys: Vec<Bytes>,
    key_index: HashMap<&'a RegisterKey, u32>,
    entries: Vec<Bytes>,
    /// The collected entries and their indexes, by ballot and operation. Entries with the same
    /// ballot and operation are still compared in full. Only a bug elsewhere could make them
    /// differ, but they must not be merged in that case.
    entry_index: HashMap<(Ballot, OperationId), Vec<(&'a Entry, u32)>>,
}

impl<'a> Tables<'a> {
    fn key(&mut self, key: &'a RegisterKey) -> u32 {
        *self.key_index.entry(key).or_insert_with(|| {
            self.keys.push(value::key(key));
            index_of_last(&self.keys)
        })
    }

    fn entry(&mut self, entry: &'a Entry) -> u32 {
        let known = self.entry_index.entry((entry.ballot, entry.operation)).or_default();
        if let Some((_, index)) = known.iter().find(|(same, _)| *same == entry) {
            return *index;
        }
        self.entries.push(entry.to_bytes());
        let index = index_of_last(&self.entries);
        known.push((entry, index));
        index
    }
}

fn index_of_last(items: &[Bytes]) -> u32 {
    u32::try_from(items.len() - 1).expect("a message holds fewer than 2^32 records")
}

/// The element that a message names by index.
fn at<'a, T>(items: &'a [T], index: u32, field: &'static str) -> Result<&'a T, WireError> {
    items.get(index as usize).ok_or(WireError::Malformed(field))
}

/// Decodes each message of a list. Unlike `collect` on results, it allocates only once.
fn read_all<M, T>(
    messages: impl IntoIterator<Item = M, IntoIter: ExactSizeIterator>,
    mut read: impl FnMut(M) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let messages = messages.into_iter();
    let mut all = Vec::with_capacity(messages.len());
    for message in messages {
        all.push(read(message)?);
    }
    Ok(all)
}

fn scope(scope: &Scope) -> v1::Scope {
    v1::Scope {
        bucket: value::stamp(&scope.bucket),
        set: scope.set.0.into(),
        set_epoch: scope.set_epoch.0,
        ahead_of_clock: scope.ahead_of_clock,
    }
}

fn read_scope(message: Option<&v1::Scope>) -> Result<Scope, WireError> {
    let message = message.ok_or(WireError::Missing("scope"))?;
    Ok(Scope {
        bucket: value::read_stamp(&message.bucket)?,
        set: SetIndex(value::narrow(message.set, "set")?),
        set_epoch: SetEpoch(message.set_epoch),
        ahead_of_clock: message.ahead_of_clock,
    })
}

fn handle(handle: UploadHandle) -> v1::UploadHandle {
    v1::UploadHandle { open: handle.open, upload: handle.upload }
}

const fn read_handle(message: v1::UploadHandle) -> UploadHandle {
    UploadHandle { open: message.open, upload: message.upload }
}

/// Encodes the outcome of an upload for one target.
pub(crate) fn upload_result(
    outcome: &Result<UploadHandle, holdfast_drive_api::DriveError>,
) -> v1::UploadResult {
    use v1::upload_result::Result as Kind;
    let kind = match outcome {
        Ok(done) => Kind::Handle(handle(*done)),
        Err(error) => Kind::Error(drive_error(error)),
    };
    v1::UploadResult { result: Some(kind) }
}

/// The inverse of [`upload_result`].
///
/// # Errors
/// [`WireError`] when the message is malformed.
pub(crate) fn read_upload_result(
    message: v1::UploadResult,
) -> Result<Result<UploadHandle, holdfast_drive_api::DriveError>, WireError> {
    use v1::upload_result::Result as Kind;
    match message.result.ok_or(WireError::Missing("upload result"))? {
        Kind::Handle(done) => Ok(Ok(read_handle(done))),
        Kind::Error(error) => Ok(Err(read_drive_error(&error)?)),
    }
}
