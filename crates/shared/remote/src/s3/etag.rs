//! What an ETag says about a body. Its quotes must have been removed.

use holdfast_types::limits::PARTS_MAX;

/// The digest in an ETag that has the form of an MD5.
#[must_use]
pub fn md5_in(etag: &str) -> Option<[u8; 16]> {
    let is_hex = etag.len() == 32 && etag.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(etag, 16).ok().filter(|_| is_hex).map(u128::to_be_bytes)
}

/// The number of parts in the ETag of a multipart object.
#[must_use]
pub fn part_count(etag: &str) -> Option<usize> {
    etag.split_once('-')?.1.parse().ok().filter(|count| (1..=PARTS_MAX).contains(count))
}

/// Whether Holdfast has made an ETag without an MD5 (docs/internals/protocol/objects.md, "ETags").
/// One in 2^32 of the other multipart ETags looks so too.
#[must_use]
pub fn is_opaque(etag: &str) -> bool {
    let digest = etag.split_once('-').and_then(|(digits, _)| md5_in(digits));
    digest.is_some_and(|digest| digest.ends_with(&[0; 4]))
}
