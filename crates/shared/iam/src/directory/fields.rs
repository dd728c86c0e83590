//! Encoding of the fields that the stored user directory and session tokens have in common.

use std::collections::BTreeMap;

use holdfast_types::codec::{CodecError, Reader, Writer};

use super::records::Parent;

type Result<T> = std::result::Result<T, CodecError>;

pub(super) fn write_text(out: &mut Writer, text: &str) {
    out.blob(text.as_bytes());
}

pub(super) fn read_text<'a>(from: &mut Reader<'a>) -> Result<&'a str> {
    std::str::from_utf8(from.blob()?).map_err(|_| CodecError::Unknown("characters"))
}

pub(super) fn read_flag(from: &mut Reader<'_>) -> Result<bool> {
    match from.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(CodecError::Unknown("flag")),
    }
}

pub(super) fn write_all<T>(
    out: &mut Writer,
    all: impl ExactSizeIterator<Item = T>,
    mut write: impl FnMut(&mut Writer, T),
) {
    out.varint(all.len() as u64);
    all.for_each(|one| write(out, one));
}

/// Reads a count and that many items. It does not preallocate, because the count may be wrong.
pub(super) fn read_all<'a, T, C: FromIterator<T>>(
    from: &mut Reader<'a>,
    mut read: impl FnMut(&mut Reader<'a>) -> Result<T>,
) -> Result<C> {
    let count = from.varint()?;
    (0..count).map(|_| read(from)).collect()
}

pub(super) fn write_claims(out: &mut Writer, claims: &BTreeMap<String, String>) {
    write_all(out, claims.iter(), |out, (key, value)| {
        write_text(out, key);
        write_text(out, value);
    });
}

pub(super) fn read_claims(from: &mut Reader<'_>) -> Result<BTreeMap<String, String>> {
    read_all(from, |from| Ok((read_text(from)?.to_owned(), read_text(from)?.to_owned())))
}

pub(super) fn write_parent(out: &mut Writer, parent: &Parent) {
    let (kind, name) = match parent {
        Parent::Root => (0, ""),
        Parent::User(name) => (1, &**name),
        Parent::Federated(name) => (2, &**name),
    };
    out.u8(kind);
    write_text(out, name);
}

pub(super) fn read_parent(from: &mut Reader<'_>) -> Result<Parent> {
    let (kind, name) = (from.u8()?, read_text(from)?);
    match kind {
        0 => Ok(Parent::Root),
        1 => Ok(Parent::User(name.into())),
        2 => Ok(Parent::Federated(name.into())),
        _ => Err(CodecError::Unknown("parent")),
    }
}
