//! The sign-in log, which lets a sign-in change a user's record without rewriting the user
//! directory.
//!
//! The log is a sequence of small *pages*, which are stored in a ring of cluster documents, here
//! called *slots*. The stored directory records how much of the log it includes, and readers apply
//! the later entries. An entry only says what a provider reported, so it is valid after any
//! concurrent change of the directory. Each rewrite of the directory includes the entries so far,
//! which frees the ring.

use std::sync::Arc;

use holdfast_types::codec::{CodecError, Reader, Writer};

use super::{
    Directory, DirectoryError, ExternalUser, external_changes,
    fields::{read_all, read_claims, read_flag, read_text, write_all, write_claims, write_text},
};

/// The number of documents in the ring. A starting node reads up to all of them.
const LOG_SLOTS: u64 = 256;

/// A page of this size is full. That is about 30 sign-ins of people with few groups.
const PAGE_BYTES: usize = 8 << 10;

const MAGIC: &[u8; 8] = b"HFSIGNS\x01";

/// How much of its log a directory includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SignInLogPosition {
    /// Distinguishes the pages of this log from those that an earlier one has left in the ring.
    id: u128,
    page: u64,
    /// How many entries of `page` the directory includes.
    entries: u64,
    /// `page` and `entries` as the stored directory has them.
    stored: (u64, u64),
}

impl SignInLogPosition {
    pub(super) fn write(self, out: &mut Writer) {
        out.raw(&self.id.to_be_bytes());
        out.varint(self.page);
        out.varint(self.entries);
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let id = u128::from_be_bytes(from.array()?);
        let page = from.varint()?;
        let entries = from.varint()?;
        Ok(Self { id, page, entries, stored: (page, entries) })
    }

    /// The entries of this position's page; `None` if its slot does not have that page yet.
    fn entries_in(self, slot: &[u8]) -> Result<Option<Vec<&[u8]>>, DirectoryError> {
        if slot.is_empty() {
            return Ok(None);
        }
        let mut from = Reader::new(slot.strip_prefix(MAGIC).ok_or(DirectoryError::Foreign)?);
        let is_same_log = u128::from_be_bytes(from.array()?) == self.id;
        let page = from.varint()?;
        if !is_same_log || page < self.page {
            return Ok(None);
        }
        if page > self.page {
            return Err(DirectoryError::Overtaken);
        }
        let mut entries = Vec::new();
        while from.remaining() > 0 {
            entries.push(from.blob()?);
        }
        Ok(Some(entries))
    }
}

/// What a sign-in stores: one entry of the log.
#[derive(Clone, Debug)]
pub struct LoggedSignIn {
    /// The user's name.
    pub name: String,
    /// What the provider said.
    pub user: ExternalUser,
    /// The record is kept at least until this time.
    pub sessions_end_micros: u64,
    /// The time of the sign-in.
    pub now_micros: u64,
}

impl LoggedSignIn {
    fn to_bytes(&self) -> Vec<u8> {
        let mut out = Writer::new();
        write_text(&mut out, &self.name);
        out.u8(self.user.is_active.into());
        write_all(&mut out, self.user.policies.iter(), |out, policy| write_text(out, policy));
        write_claims(&mut out, &self.user.all_claims());
        write_text(&mut out, &self.user.id);
        out.varint(self.user.token_micros);
        out.varint(self.sessions_end_micros);
        out.varint(self.now_micros);
        out.into_bytes()
    }

    fn read(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut from = Reader::new(bytes);
        let name = read_text(&mut from)?.to_owned();
        let is_active = read_flag(&mut from)?;
        let policies = read_all(&mut from, |from| Ok(read_text(from)?.to_owned()))?;
        let mut user = ExternalUser::new(is_active, policies, read_claims(&mut from)?);
        read_text(&mut from)?.clone_into(&mut user.id);
        user.token_micros = from.varint()?;
        Ok(Self { name, user, sessions_end_micros: from.varint()?, now_micros: from.varint()? })
    }
}

/// Gives the directory a log with this random ID, unless it has one. Needs cluster level 6.
pub fn start(directory: &mut Directory, id: u128) {
    directory.extend_external();
    directory.log.get_or_insert(SignInLogPosition { id, page: 0, entries: 0, stored: (0, 0) });
}

/// Separates the directory from its log before the directory is sent to another site. The applied
/// entries stay.
pub fn detach(directory: &mut Directory) {
    directory.log = None;
}

/// The slot that gets the next entry; `None` if there is no log.
#[must_use]
pub fn slot(directory: &Directory) -> Option<u64> {
    directory.log.map(|at| at.page % LOG_SLOTS)
}

/// A number that changes with each log entry that is applied in memory on top of the stored
/// directory. It is 0 if no entry has been applied.
#[must_use]
pub fn progress(directory: &Directory) -> u128 {
    let moved = directory.log.filter(|at| (at.page, at.entries) != at.stored);
    moved.map_or(0, |at| (u128::from(at.page) << 64) | u128::from(at.entries))
}

/// Applies the new entries in `content`, which is the document in the current [`slot`], or empty if
/// there is no such document. The directory is copied only if its position in the log changes.
///
/// # Errors
/// [`DirectoryError`] if the page is corrupt, or has been replaced by a later one.
pub fn apply(directory: &mut Arc<Directory>, content: &[u8]) -> Result<(), DirectoryError> {
    let Some(at) = directory.log else { return Ok(()) };
    let page = at.entries_in(content)?;
    let is_full = page.is_some() && content.len() >= PAGE_BYTES;
    let entries = page.unwrap_or_default();
    let next = match is_full {
        true => SignInLogPosition { page: at.page.saturating_add(1), entries: 0, ..at },
        false => SignInLogPosition { entries: entries.len() as u64, ..at },
    };
    if next == at {
        return Ok(());
    }
    let directory = Arc::make_mut(directory);
    for entry in entries.into_iter().skip(at.entries as usize) {
        let LoggedSignIn { name, user, sessions_end_micros, now_micros } =
            LoggedSignIn::read(entry)?;
        external_changes::record(directory, &name, &user, sessions_end_micros, now_micros);
    }
    directory.log = Some(next);
    Ok(())
}

/// The content of [`slot`] with one more entry. `None` if the directory must be rewritten instead,
/// because it has no log, the ring is full, or `content` is corrupt or a later page. It is also
/// `None` if the directory exceeds its size limit, which is checked only when a page is started.
#[must_use]
pub fn extend(directory: &Directory, content: &[u8], sign_in: &LoggedSignIn) -> Option<Vec<u8>> {
    let at = directory.log.filter(|at| at.page - at.stored.0 < LOG_SLOTS)?;
    let mut out = Writer::new();
    if at.entries_in(content).ok()?.is_some() {
        out.raw(content);
    } else {
        directory.check_size().ok()?;
        out.raw(MAGIC);
        out.raw(&at.id.to_be_bytes());
        out.varint(at.page);
    }
    out.blob(&sign_in.to_bytes());
    Some(out.into_bytes())
}

/// Drops the unused records of external users, if the log has new entries. A logged sign-in does
/// not drop them, so the next rewrite of the directory does.
pub fn prune(directory: &mut Directory, now_micros: u64) {
    if progress(directory) != 0 {
        external_changes::prune(directory, now_micros);
    }
}
