//! The parts in which a body is sent.

use std::ops::Range;

use holdfast_engine_api::{
    ObjectMeta,
    meta::{Checksum, PartMeta},
};
use holdfast_remote::s3::{md5_in, part_ranges};
use holdfast_services::destinations::DestinationKind;

use super::body::{Md5Digest, stored_md5};

/// The size of the parts into which the sender splits a body. Larger parts are used if there would
/// be more than `PARTS_MAX`.
const PART_BYTES: u64 = 8 << 20;

/// Up to this size, an object whose MD5 is known may be sent as one part, which saves hashing it
/// again.
const ONE_PART_BYTES_MAX: u64 = 128 << 20;

pub(super) struct PlannedPart {
    pub(super) number: u32,
    pub(super) range: Range<u64>,
    pub(super) md5: Option<Md5Digest>,
    pub(super) checksum: Option<Checksum>,
}

/// The object's checksum, if the destination can compute it again from those of the parts.
pub(super) fn upload_checksum(meta: &ObjectMeta, kind: DestinationKind) -> Option<&Checksum> {
    let whole = meta.checksum.as_ref().filter(|_| !meta.parts.is_empty())?;
    let is_supported = match kind {
        DestinationKind::Holdfast | DestinationKind::Site => true,
        // Only the algorithms that older releases of MinIO support too.
        DestinationKind::Minio => {
            whole.composite && ["CRC32", "CRC32C", "SHA1", "SHA256"].contains(&&*whole.algorithm)
        }
        DestinationKind::Mirror => false,
    };
    let has_it =
        |part: &PartMeta| part.checksum.as_ref().is_some_and(|it| it.algorithm == whole.algorithm);
    (is_supported && meta.parts.iter().all(has_it)).then_some(whole)
}

/// Whether a multipart object is sent in other parts than its own. Some mirrors, such as Cloudflare
/// R2, need parts of one size, except for a smaller last one.
pub(super) fn is_split_again(meta: &ObjectMeta, kind: DestinationKind) -> bool {
    let sizes: Vec<u64> = meta.parts.iter().map(|part| part.size).collect();
    let [first, middle @ .., last] = &sizes[..] else { return false };
    kind == DestinationKind::Mirror && (last > first || middle.iter().any(|size| size != first))
}

/// Divides a body into parts. With `is_cautious`, the body of a single PUT is split as soon as it
/// exceeds [`PART_BYTES`], instead of being tried as one large part.
pub(super) fn plan(
    meta: &ObjectMeta,
    kind: DestinationKind,
    is_cautious: bool,
) -> Vec<PlannedPart> {
    if meta.parts.is_empty() || is_split_again(meta, kind) {
        return split(meta, is_cautious);
    }
    let has_checksums = matches!(kind, DestinationKind::Holdfast | DestinationKind::Site)
        || upload_checksum(meta, kind).is_some();
    let planned = |(index, part): (usize, &PartMeta)| {
        let start = meta.parts.offset_of(index);
        PlannedPart {
            // Some servers allow no gaps in the part numbers.
            number: if kind == DestinationKind::Mirror { index as u32 + 1 } else { part.number },
            range: start..start + part.size,
            md5: md5_in(&part.etag).filter(|_| meta.encryption.is_none()),
            checksum: part.checksum.clone().filter(|_| has_checksums),
        }
    };
    meta.parts.iter().enumerate().map(planned).collect()
}

fn split(meta: &ObjectMeta, is_cautious: bool) -> Vec<PlannedPart> {
    let whole_max = if is_cautious { PART_BYTES } else { ONE_PART_BYTES_MAX };
    let md5 = stored_md5(meta).filter(|_| meta.size <= whole_max);
    let ranges = part_ranges(meta.size, if md5.is_some() { whole_max } else { PART_BYTES });
    let planned = |(number, range)| PlannedPart { number, range, md5, checksum: None };
    (1..).zip(ranges).map(planned).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_types::limits::PARTS_MAX;

    use super::*;

    #[test]
    fn parts_cover_a_body_and_only_a_single_one_uses_its_md5() {
        for size in [0, 1, PART_BYTES, PART_BYTES + 1, ONE_PART_BYTES_MAX + 1, 5 << 40] {
            for is_cautious in [false, true] {
                let meta = ObjectMeta { size, etag: "ab".repeat(16), ..ObjectMeta::default() };
                let parts = plan(&meta, DestinationKind::Holdfast, is_cautious);
                assert!(parts.len() <= PARTS_MAX);
                assert!(parts.windows(2).all(|pair| pair[0].range.end == pair[1].range.start));
                assert_eq!(parts[0].range.start..parts[parts.len() - 1].range.end, 0..size);
                assert!(parts.iter().all(|part| part.md5.is_some() == (parts.len() == 1)));
                assert!(!is_cautious || (parts.len() > 1) == (size > PART_BYTES));
            }
        }
    }
}
