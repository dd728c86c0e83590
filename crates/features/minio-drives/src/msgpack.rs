//! Typed access to MessagePack values, which borrow from the file's bytes.

use rmpv::{ValueRef, decode::read_value_ref_with_max_depth};

use crate::MinioError;

/// Far deeper than any of MinIO's documents, and small enough for any stack.
const DEPTH_MAX: usize = 32;

/// Takes one value from the front of `input`.
pub(crate) fn take<'a>(input: &mut &'a [u8]) -> Result<ValueRef<'a>, MinioError> {
    read_value_ref_with_max_depth(input, DEPTH_MAX)
        .map_err(|_| MinioError::malformed("MessagePack value"))
}

pub(crate) fn take_binary<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], MinioError> {
    match take(input)? {
        ValueRef::Binary(bytes) => Ok(bytes),
        _ => Err(MinioError::malformed("binary block")),
    }
}

/// The map in a `.bin` document, which follows four bytes for its format and version.
pub(crate) fn document(bytes: &[u8]) -> Result<ValueRef<'_>, MinioError> {
    let unknown = || MinioError::Unsupported("it has an unknown format".to_owned());
    take(&mut bytes.strip_prefix(&[1, 0, 1, 0]).ok_or_else(unknown)?)
}

/// The bytes of a string or binary; empty for other values.
pub(crate) fn bytes<'v>(value: &'v ValueRef<'_>) -> &'v [u8] {
    match value {
        ValueRef::Binary(bytes) => bytes,
        ValueRef::String(text) => text.as_bytes(),
        _ => &[],
    }
}

/// The entries of a map; none for other values.
pub(crate) fn entries<'v, 'a>(map: &'v ValueRef<'a>) -> &'v [(ValueRef<'a>, ValueRef<'a>)] {
    if let ValueRef::Map(entries) = map { entries } else { &[] }
}

/// The items of an array; none for other values.
pub(crate) fn items<'v, 'a>(array: &'v ValueRef<'a>) -> &'v [ValueRef<'a>] {
    if let ValueRef::Array(items) = array { items } else { &[] }
}

/// A field of a map; nil if it is absent.
pub(crate) fn field<'v, 'a>(map: &'v ValueRef<'a>, name: &str) -> &'v ValueRef<'a> {
    let entry = entries(map).iter().find(|(key, _)| bytes(key) == name.as_bytes());
    entry.map_or(&ValueRef::Nil, |(_, value)| value)
}

/// The entries of a map, with their values as bytes. A value that is not a string or binary becomes
/// empty.
pub(crate) fn pairs(map: &ValueRef<'_>) -> std::collections::BTreeMap<String, Vec<u8>> {
    let text = |key| String::from_utf8_lossy(bytes(key)).into_owned();
    entries(map).iter().map(|(key, value)| (text(key), bytes(value).to_vec())).collect()
}
