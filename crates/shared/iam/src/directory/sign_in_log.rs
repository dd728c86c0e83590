//! Reads the sign-in log, which release 0.4 wrote.
//!
//! It uses the same ring of documents as the change log, which replaces it at the next change. An
//! entry only says what a provider reported, so it is valid after any concurrent rewrite.

use std::sync::Arc;

use holdfast_types::codec::{CodecError, Reader};

use super::{
    Directory, DirectoryError, ExternalUser, external_changes,
    fields::{read_all, read_claims, read_flag, read_text},
    log_position::{DirectoryLog, DirectoryLogKind, PAGE_BYTES},
};

/// Applies the new entries of the page in `content`, if the directory has a sign-in log.
pub(super) fn apply(directory: &mut Arc<Directory>, content: &[u8]) -> Result<(), DirectoryError> {
    let Some(log) = directory.log else { return Ok(()) };
    let DirectoryLogKind::SignIns { entries: applied, .. } = log.kind else { return Ok(()) };
    let Some(mut from) = log.find_page(content)? else { return Ok(()) };
    let mut next = Directory::clone(directory);
    let mut entries = 0;
    while from.remaining() > 0 {
        let entry = from.blob()?;
        entries += 1;
        if entries > applied {
            apply_entry(&mut next, entry)?;
        }
    }
    let is_full = content.len() >= PAGE_BYTES;
    let (page, entries) =
        if is_full { (log.page.saturating_add(1), 0) } else { (log.page, entries) };
    if (page, entries) != (log.page, applied) {
        let kind = DirectoryLogKind::SignIns { entries, has_moved: true };
        next.log = Some(DirectoryLog { page, kind, ..log });
        *directory = Arc::new(next);
    }
    Ok(())
}

fn apply_entry(directory: &mut Directory, entry: &[u8]) -> Result<(), CodecError> {
    let mut from = Reader::new(entry);
    let name = read_text(&mut from)?;
    let is_active = read_flag(&mut from)?;
    let policies = read_all(&mut from, |from| Ok(read_text(from)?.to_owned()))?;
    let mut user = ExternalUser::new(is_active, policies, read_claims(&mut from)?);
    read_text(&mut from)?.clone_into(&mut user.id);
    user.token_micros = from.varint()?;
    let sessions_end_micros = from.varint()?;
    external_changes::record(directory, name, &user, sessions_end_micros, from.varint()?);
    Ok(())
}
