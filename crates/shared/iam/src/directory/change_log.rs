//! The change log, which stores a change without rewriting the user directory.
//!
//! The log is a sequence of small *pages*, which are stored in a ring of cluster documents, here
//! called *slots*. The stored directory names the first page that it lacks. An entry has the
//! records that one change stored or removed, so it is valid only after the entries before it.
//!
//! One document orders all writers at any time (INV-USERS-1):
//!
//! ```text
//!   append
//!   .----.
//!   v    |               close
//!   open: the last page ------> closed: the directory's document
//!   ^                           |
//!   '---------------------------'
//!    restart at the next page, and write the directory
//! ```
//!
//! A reader stops at the entry that closes the log, because later pages continue a newer directory.

use std::sync::Arc;

use holdfast_types::{
    ClusterLevel,
    codec::{Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Directory, DirectoryError,
    log_position::{CHANGES_MAGIC, ChangeLogPosition, DirectoryLog, DirectoryLogKind, PAGE_BYTES},
    sealing::{FillRandom, SealingKeys},
    sign_in_log, size_checks, stored,
};

pub use super::log_position::LOG_SLOTS;

/// The content of a slot that has had no page yet. A slot is created before the log reaches it, so
/// that a lost page is not mistaken for the end of the log.
pub const UNUSED_SLOT: &[u8] = &CHANGES_MAGIC;

/// The log may grow as large as the directory, within these limits. A rewrite then costs each
/// change a constant share, and a starting node reads little more than the directory. The upper
/// limit keeps one slot free for the entry that closes the log.
const LOG_BYTES_MIN: usize = 8 * PAGE_BYTES;
const LOG_BYTES_MAX: usize = (LOG_SLOTS as usize - 1) * PAGE_BYTES;

/// The slot that has the next entry; `None` if there is no log, or if it is closed.
#[must_use]
pub fn slot(directory: &Directory) -> Option<u64> {
    directory.log.filter(|_| !is_closed(directory)).map(|log| log.page % LOG_SLOTS)
}

/// The slot that gets the next entry; `None` if the next change must rewrite the directory.
#[must_use]
pub fn open_slot(directory: &Directory) -> Option<u64> {
    position(directory).and(slot(directory))
}

/// The slot that must exist before `page` is stored in [`open_slot`], because `page` is full.
#[must_use]
pub fn slot_after(directory: &Directory, page: &[u8]) -> Option<u64> {
    open_slot(directory).filter(|_| page.len() >= PAGE_BYTES).map(|slot| (slot + 1) % LOG_SLOTS)
}

/// Whether a writer has closed the log in order to rewrite the directory.
#[must_use]
pub fn is_closed(directory: &Directory) -> bool {
    position(directory).is_some_and(|(_, at)| at.is_closed)
}

/// A number that changes with each entry that is applied on top of the stored directory.
#[must_use]
pub fn progress(directory: &Directory) -> u128 {
    let Some(log) = directory.log else { return 0 };
    match log.kind {
        DirectoryLogKind::Changes(at) => at.checksum.into(),
        DirectoryLogKind::SignIns { has_moved: false, .. } => 0,
        DirectoryLogKind::SignIns { entries, .. } => {
            (u128::from(log.page) << 64) | u128::from(entries)
        }
    }
}

/// Applies the new entries in `content`, which is the document in [`slot`] if that exists. `keys`
/// is `None` for a directory from [`Directory::read_without_secrets`].
///
/// # Errors
/// [`DirectoryError`] if the page is corrupt, lost or replaced. The directory is unchanged then.
pub fn apply(
    directory: &mut Arc<Directory>,
    content: Option<&[u8]>,
    keys: Option<&SealingKeys>,
) -> Result<(), DirectoryError> {
    let Some((mut log, mut at)) = position(directory) else {
        return sign_in_log::apply(directory, content.unwrap_or(UNUSED_SLOT));
    };
    let content = content.ok_or(DirectoryError::LostPage)?;
    let Some(mut from) = unread(log, at, content)?.filter(|from| from.remaining() > 0) else {
        return Ok(());
    };
    let mut next = Directory::clone(directory);
    while from.remaining() > 0 && !at.is_closed {
        let entry = from.blob()?;
        at.checksum = xxh3_64_with_seed(entry, at.checksum);
        if u64::from_be_bytes(from.array()?) != at.checksum {
            return Err(DirectoryError::Damaged);
        }
        at.is_closed = entry.is_empty();
        if !at.is_closed {
            next = stored::read_changes(next, entry, keys, at.key_id)?;
        }
    }
    from.finish()?;
    at.offset = content.len();
    if at.offset >= PAGE_BYTES && !at.is_closed {
        at.full_pages_bytes += std::mem::take(&mut at.offset);
        log.page = log.page.saturating_add(1);
    }
    next.log = Some(DirectoryLog { kind: DirectoryLogKind::Changes(at), ..log });
    *directory = Arc::new(next);
    Ok(())
}

/// Returns `content` with an entry that turns `before` into `after`, which is a changed copy of it.
/// `content` is the document in [`open_slot`], and was applied to `before`. Returns `None` if the
/// directory must be rewritten instead, because the log is full or the cluster secret is new.
#[must_use]
pub fn append(
    before: &Directory,
    after: &Directory,
    content: &[u8],
    keys: &SealingKeys,
    level: ClusterLevel,
    random: FillRandom<'_>,
) -> Option<Vec<u8>> {
    let (_, at) = position(before).filter(|(_, at)| at.key_id == keys.current.number)?;
    let page = extend(before, content, &stored::write_changes(before, after, keys, level, random))?;
    let limit = size_checks::measure(before).clamp(LOG_BYTES_MIN, LOG_BYTES_MAX);
    (at.full_pages_bytes + page.len() <= limit).then_some(page)
}

/// As [`append`], with the entry that closes the log. Returns `None` unless the log is open.
#[must_use]
pub fn close(directory: &Directory, content: &[u8]) -> Option<Vec<u8>> {
    extend(directory, content, &[])
}

/// Gives a directory that is about to be written an empty log, which begins after the pages of its
/// former one.
pub fn restart(directory: &mut Directory, random: u128) {
    let at = ChangeLogPosition { checksum: random as u64, ..ChangeLogPosition::default() };
    let (id, page) = directory.log.map_or((random, 0), |it| (it.id, it.page.saturating_add(1)));
    directory.log = Some(DirectoryLog { id, page, kind: DirectoryLogKind::Changes(at) });
}

/// Whether the directory's log has secrets that another key than the current one encrypts.
#[must_use]
pub fn has_old_key(directory: &Directory, keys: &SealingKeys) -> bool {
    position(directory).is_some_and(|(_, at)| at.key_id != keys.current.number)
}

/// `content` without its entries, if it is a page from before the log of `directory`. A reader that
/// still needs the page fails, and reads the directory again.
#[must_use]
pub fn erased(directory: &Directory, content: &[u8]) -> Option<Vec<u8>> {
    let (current, _) = position(directory)?;
    let mut from = Reader::new(content.strip_prefix(&CHANGES_MAGIC)?);
    let log = DirectoryLog::read_of_changes(&mut from, 0).ok()?;
    let header = &content[..content.len() - from.remaining()];
    // This is the start of an entry's length.
    (log.id == current.id && log.page < current.page).then(|| [header, &[0xff]].concat())
}

/// Separates the directory from its log, for example before it is sent to another site. The applied
/// entries stay.
pub fn detach(directory: &mut Directory) {
    directory.log = None;
}

/// Gives `directory` the log of the directory that it is about to replace.
pub fn inherit(directory: &mut Directory, replaced: Option<&Directory>) {
    directory.log = replaced.and_then(|replaced| replaced.log);
}

fn position(directory: &Directory) -> Option<(DirectoryLog, ChangeLogPosition)> {
    directory.log?.of_changes()
}

/// The entries in `content` after the position; `None` if the page has not begun.
fn unread(
    log: DirectoryLog,
    at: ChangeLogPosition,
    content: &[u8],
) -> Result<Option<Reader<'_>>, DirectoryError> {
    let checksum = at.checksum.to_be_bytes();
    match (log.find_page(content)?, content.split_at_checked(at.offset)) {
        (None, _) if at.offset == 0 => Ok(None),
        // A page with another first checksum continued a state that a restore has undone.
        (Some(mut from), _) if at.offset == 0 => Ok((from.array()? == checksum).then_some(from)),
        (Some(_), Some((read, rest))) if read.ends_with(&checksum) => Ok(Some(Reader::new(rest))),
        _ => Err(DirectoryError::Overtaken),
    }
}

fn extend(directory: &Directory, content: &[u8], entry: &[u8]) -> Option<Vec<u8>> {
    let (log, at) = position(directory).filter(|(_, at)| !at.is_closed)?;
    let mut out = Writer::new();
    if at.offset == 0 {
        out.raw(&CHANGES_MAGIC);
        log.write(at, &mut out);
    } else {
        out.raw(content);
    }
    out.blob(entry);
    out.raw(&xxh3_64_with_seed(entry, at.checksum).to_be_bytes());
    Some(out.into_bytes())
}
