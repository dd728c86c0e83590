//! Validates the parts that a CompleteMultipartUpload request names, and assembles the object's
//! record from them, without I/O.
//!
//! The errors are those of S3:
//!
//! - `InvalidPart`, `InvalidPartOrder` or `EntityTooSmall` for a wrong list of parts.
//! - `InvalidArgument` if the list is empty or too long.
//! - `EntityTooLarge` if the object would exceed the size limit.
//! - `BadDigest` if the declared checksum of the object differs from the computed one.
//! - `InvalidRequest` if the declared size differs, or if the upload has no checksum of the
//!   declared kind to compare with.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{AnnouncedObject, CompletedPart, NamedChecksum, PartInfo},
    checksum::{Algorithm, PartSum, of_parts, opaque_etag},
    meta::{Checksum, Encryption, INITIATOR, PartMeta},
};
use holdfast_hashes::Md5;
use holdfast_register::upload::{PartListError, choose, distinct};
use holdfast_types::{Geometry, OperationId, PartRef, codec::CodecError, limits};
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::record::UploadRecord;

/// A part's record, which is the metadata of its entry. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PartRecord {
    /// The number, size, ETag and checksum.
    #[prost(message, required, tag = "1")]
    pub(crate) part: PartMeta,
    /// When the part was sent, in microseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub(crate) modified_micros: u64,
    /// Set if the part is encrypted. The stored form then lacks the value of its checksum.
    #[prost(message, optional, boxed, tag = "20")]
    pub(crate) encryption: Option<Box<Encryption>>,
}

impl PartRecord {
    /// The stored form.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut stored = self.clone();
        if let Some(checksum) = stored.part.checksum.as_mut().filter(|_| self.encryption.is_some())
        {
            checksum.value.clear();
        }
        stored.encode_to_vec().into()
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not a valid record.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode(bytes).map_err(|_| CodecError::Unknown("part record"))
    }

    /// The part as clients see it.
    pub(crate) fn info(&self) -> PartInfo {
        PartInfo { part: self.part.clone(), modified_micros: self.modified_micros, envelope: None }
    }
}

/// A part of an upload that is being completed, and so accepts no more parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FrozenPart {
    pub(crate) record: PartRecord,
    /// The operation that wrote its bytes.
    pub(crate) operation: OperationId,
    /// The geometry of those bytes.
    pub(crate) geometry: Geometry,
}

/// The object that was assembled from parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Assembled {
    /// Its record. The caller sets the modification time.
    pub(crate) meta: ObjectMeta,
    /// The parts that its entry refers to, which are those that have bytes.
    pub(crate) parts: Vec<PartRef>,
}

/// A hash of the part numbers and ETags in a completion request, by which a retry is recognized.
pub(crate) fn request_digest(named: &[CompletedPart]) -> Bytes {
    let mut sha = Sha256::new();
    for part in named {
        sha.update(part.number.to_be_bytes());
        sha.update((part.etag.len() as u64).to_be_bytes());
        sha.update(&part.etag);
    }
    sha.finalize().to_vec().into()
}

/// Checks the client's list of parts, as far as that is possible without the stored parts.
///
/// # Errors
/// [`StoreError::InvalidPartOrder`], [`StoreError::InvalidPart`], [`StoreError::InvalidArgument`].
pub(crate) fn check_request(named: &[CompletedPart]) -> Result<(), StoreError> {
    distinct(named, |part| part.number).map(|_| ()).map_err(misnamed)
}

fn misnamed(error: PartListError) -> StoreError {
    match error {
        PartListError::Part(number) => StoreError::InvalidPart { number },
        PartListError::Order => StoreError::InvalidPartOrder,
        PartListError::Count(count) => {
            let message = format!(
                "{count} parts were specified, but an object must have 1 to {}",
                limits::PARTS_MAX
            );
            StoreError::InvalidArgument { message }
        }
    }
}

/// Assembles an object from the `named` parts.
///
/// # Errors
/// See the module's description.
pub(crate) fn assemble(
    upload: &UploadRecord,
    frozen: &BTreeMap<u16, FrozenPart>,
    named: &[CompletedPart],
    announced: &AnnouncedObject,
) -> Result<Assembled, StoreError> {
    check_request(named)?;
    check_kind(upload, announced)?;
    let chosen = choose(named, |part| part.number, frozen, matches).map_err(misnamed)?;
    assert!(chosen.len() <= limits::PARTS_MAX, "an upload has at most PARTS_MAX parts");
    let number = |part: &&FrozenPart| part.record.part.number;
    assert!(chosen.is_sorted_by_key(number), "the parts are sorted by part number");
    let (_, all_but_last) = chosen.split_last().expect("at least one part is named");
    let too_small = |part: &&&FrozenPart| part.record.part.size < limits::PART_BYTES_MIN;
    if let Some(part) = all_but_last.iter().find(too_small) {
        return Err(StoreError::PartTooSmall { number: part.record.part.number as u16 });
    }
    let size = chosen.iter().map(|part| part.record.part.size).sum();
    if size > limits::OBJECT_BYTES_MAX {
        return Err(StoreError::EntityTooLarge);
    }
    if let Some(announced) = announced.size.filter(|announced| *announced != size) {
        let message = format!("the parts total {size} bytes, but {announced} were declared");
        return Err(StoreError::InvalidRequest { message });
    }
    let checksum = object_checksum(upload, &chosen)?;
    check_value(checksum.as_ref(), announced)?;
    let etag = multipart_etag(chosen.iter().map(|part| part.record.part.etag.as_str()))
        .ok_or_else(|| StoreError::Internal {
            message: "a part's ETag is not an MD5".to_owned(),
        })?;
    let mut attributes = upload.attributes();
    attributes.headers.remove(INITIATOR);
    let meta = ObjectMeta {
        size,
        etag,
        checksum,
        parts: chosen.iter().map(|part| part.record.part.clone()).collect(),
        ..attributes.into()
    };
    let as_ref = |part: &&FrozenPart| PartRef {
        number: part.record.part.number as u16,
        operation: part.operation,
        geometry: part.geometry,
    };
    let parts = chosen.iter().filter(|part| part.geometry.has_data()).map(as_ref).collect();
    Ok(Assembled { meta, parts })
}

/// Whether the stored part is the one that the client names. A checksum that was never computed for
/// the part is a mismatch, because ignoring it would seem to confirm it.
fn matches(found: &FrozenPart, named: &CompletedPart) -> bool {
    let part = &found.record.part;
    let confirms = |named: &NamedChecksum| {
        part.checksum.as_ref().is_some_and(|stored| {
            stored.algorithm == named.algorithm.name() && stored.value == named.value
        })
    };
    part.etag == named.etag && named.checksum.as_ref().is_none_or(confirms)
}

/// Checks that the declared checksum has the upload's algorithm and type. A checksum of another
/// kind could not be compared with the computed one.
fn check_kind(upload: &UploadRecord, announced: &AnnouncedObject) -> Result<(), StoreError> {
    let mismatch = |expected: &str, actual: &str| {
        let message =
            format!("the upload was created with checksum {expected}, but {actual} was declared");
        Err(StoreError::InvalidRequest { message })
    };
    let of_upload = upload.checksum_algorithm.as_deref().unwrap_or(Algorithm::DEFAULT.name());
    if let Some(NamedChecksum { algorithm, .. }) = announced.checksum
        && algorithm.name() != of_upload
    {
        return mismatch(of_upload, algorithm.name());
    }
    let kind = |composite| if composite { "COMPOSITE" } else { "FULL_OBJECT" };
    match announced.composite {
        Some(composite) if composite != upload.checksum_composite => {
            mismatch(kind(upload.checksum_composite), kind(composite))
        }
        _ => Ok(()),
    }
}

/// The object's checksum with the upload's algorithm. If the upload has none, the default algorithm
/// is used, provided that all parts have it.
fn object_checksum(
    upload: &UploadRecord,
    parts: &[&FrozenPart],
) -> Result<Option<Checksum>, StoreError> {
    let name = upload.checksum_algorithm.as_deref();
    let is_default = |part: &&FrozenPart| {
        let checksum = part.record.part.checksum.as_ref();
        checksum.is_some_and(|sum| sum.algorithm == Algorithm::DEFAULT.name())
    };
    let default = || parts.iter().all(is_default).then_some(Algorithm::DEFAULT);
    let Some(algorithm) = name.map_or_else(default, Algorithm::by_name) else { return Ok(None) };
    let sum_of = |part: &&FrozenPart| {
        let meta = &part.record.part;
        let checksum = meta.checksum.as_ref().filter(|sum| sum.algorithm == algorithm.name());
        let value = checksum.and_then(|sum| algorithm.parse_value(&sum.value));
        let value = value.ok_or(StoreError::InvalidPart { number: meta.number as u16 })?;
        Ok(PartSum { size: meta.size, value })
    };
    let sums = parts.iter().map(sum_of).collect::<Result<Vec<_>, StoreError>>()?;
    Ok(Some(of_parts(algorithm, upload.checksum_composite, &sums)))
}

/// Checks the declared checksum of the object against the computed one. The client may omit the
/// number of parts from a composite checksum.
fn check_value(computed: Option<&Checksum>, announced: &AnnouncedObject) -> Result<(), StoreError> {
    let Some(computed) = computed else {
        if announced.checksum.is_none() && announced.composite.is_none() {
            return Ok(());
        }
        let message = "the parts do not all have a checksum of the declared algorithm";
        return Err(StoreError::InvalidRequest { message: message.to_owned() });
    };
    let Some(announced) = &announced.checksum else { return Ok(()) };
    let bare = computed.value.rsplit_once('-').map_or(computed.value.as_str(), |(bare, _)| bare);
    if announced.value == computed.value || (computed.composite && announced.value == bare) {
        return Ok(());
    }
    Err(StoreError::BodyRejected {
        code: "BadDigest",
        message: format!("the {} of the parts does not match the declared one", computed.algorithm),
    })
}

/// S3's ETag of a multipart object: the MD5 of the parts' MD5s, followed by their number. It is
/// opaque if a part's ETag is. `None` if a part's ETag is neither that nor an MD5 in hex.
fn multipart_etag<'e>(etags: impl Iterator<Item = &'e str>) -> Option<String> {
    let mut md5 = Md5::new();
    let mut count = 0_usize;
    let mut sum = [0; 16];
    let mut has_md5s = true;
    for etag in etags {
        let opaque_digits = etag.strip_suffix("-1");
        has_md5s &= opaque_digits.is_none();
        hex::decode_to_slice(opaque_digits.unwrap_or(etag), &mut sum).ok()?;
        md5.update(&sum);
        count += 1;
    }
    Some(match has_md5s {
        true => format!("{}-{count}", hex::encode(md5.finish())),
        false => opaque_etag(u128::from_be_bytes(md5.finish()), count),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::checksum::Digester;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn frozen(number: u16, size: u64, algorithm: Option<Algorithm>) -> FrozenPart {
        let mut digester = Digester::new(algorithm);
        digester.update(&number.to_be_bytes());
        let digest = digester.finish();
        let part =
            PartMeta { number: number.into(), size, etag: digest.etag, checksum: digest.checksum };
        FrozenPart {
            record: PartRecord { part, modified_micros: 3, encryption: None },
            operation: OperationId(number.into()),
            geometry: Geometry::new(2, 4, size),
        }
    }

    fn parts(sizes: &[(u16, u64)], algorithm: Option<Algorithm>) -> BTreeMap<u16, FrozenPart> {
        sizes.iter().map(|(number, size)| (*number, frozen(*number, *size, algorithm))).collect()
    }

    fn named(frozen: &BTreeMap<u16, FrozenPart>) -> Vec<CompletedPart> {
        let name = |(number, part): (&u16, &FrozenPart)| CompletedPart {
            number: *number,
            etag: part.record.part.etag.clone(),
            checksum: None,
        };
        frozen.iter().map(name).collect()
    }

    fn crc32(value: &str) -> Option<NamedChecksum> {
        Some(NamedChecksum { algorithm: Algorithm::Crc32, value: value.to_owned() })
    }

    fn created_with(algorithm: Algorithm, composite: bool) -> UploadRecord {
        UploadRecord {
            checksum_algorithm: Some(algorithm.name().to_owned()),
            checksum_composite: composite,
            ..UploadRecord::default()
        }
    }

    fn judge(
        frozen: &BTreeMap<u16, FrozenPart>,
        named: &[CompletedPart],
    ) -> Result<Assembled, StoreError> {
        assemble(&UploadRecord::default(), frozen, named, &AnnouncedObject::default())
    }

    /// The object consists of the named parts, in order, each with its own geometry.
    #[test]
    fn an_object_is_made_of_the_parts_named() {
        let all = parts(&[(1, 5 * MIB), (4, 6 * MIB), (9, 1)], None);
        let two = named(&all).into_iter().filter(|part| part.number != 4).collect::<Vec<_>>();
        let made = judge(&all, &two).expect("both parts fit");
        assert_eq!(made.meta.size, 5 * MIB + 1);
        assert!(made.meta.etag.ends_with("-2"));
        let numbers: Vec<_> = made.parts.iter().map(|p| (p.number, p.geometry.size)).collect();
        assert_eq!(numbers, [(1, 5 * MIB), (9, 1)]);
    }

    /// Each mismatch returns the error that S3 returns.
    #[test]
    fn mismatches_are_told_apart() {
        let all = parts(&[(1, 5 * MIB), (2, 4 * MIB), (3, 1)], None);
        let right = named(&all);
        assert_eq!(judge(&all, &right), Err(StoreError::PartTooSmall { number: 2 }));
        let mut wrong_tag = right.clone();
        wrong_tag[2].etag = "f".repeat(32);
        assert_eq!(judge(&all, &wrong_tag), Err(StoreError::InvalidPart { number: 3 }));
        let mut missing = right.clone();
        missing[2].number = 9;
        assert_eq!(judge(&all, &missing), Err(StoreError::InvalidPart { number: 9 }));
        let mut order = right.clone();
        order.swap(0, 1);
        assert_eq!(judge(&all, &order), Err(StoreError::InvalidPartOrder));
        assert!(matches!(judge(&all, &[]), Err(StoreError::InvalidArgument { .. })));
        let mut sum = right.clone();
        sum[0].checksum = crc32("AAAAAA==");
        let none_was_taken = Err(StoreError::InvalidPart { number: 1 });
        assert_eq!(judge(&all, &sum[..1]), none_was_taken);
        assert_ne!(request_digest(&right), request_digest(&order));
    }

    /// If a part number is listed twice in a row, the last mention counts (ceph/s3-tests:
    /// `test_multipart_resend_first_finishes_last`).
    #[test]
    fn the_last_mention_of_a_number_counts() {
        let all = parts(&[(1, 8)], None);
        let mut twice = named(&all);
        twice.insert(0, CompletedPart { etag: "0".repeat(32), ..twice[0].clone() });
        assert_eq!(judge(&all, &twice).map(|made| made.parts.len()), Ok(1));
    }

    /// The object's checksum, full-object or composite, is computed and compared with the declared
    /// one.
    #[test]
    fn announced_checksums_are_verified() {
        for (algorithm, composite) in [(Algorithm::Crc32, false), (Algorithm::Sha256, true)] {
            let all = parts(&[(1, 5 * MIB), (2, 7)], Some(algorithm));
            let upload = created_with(algorithm, composite);
            let request = named(&all);
            let make = |named: &[CompletedPart], value: Option<&str>| {
                let checksum =
                    value.map(|value| NamedChecksum { algorithm, value: value.to_owned() });
                let announced = AnnouncedObject { checksum, ..AnnouncedObject::default() };
                assemble(&upload, &all, named, &announced)
            };
            let made = make(&request, None).expect("parts fit");
            let value = made.meta.checksum.expect("computed").value;
            assert!(make(&request, Some(&value)).is_ok());
            let wrong = make(&request, Some("bad"));
            assert!(matches!(wrong, Err(StoreError::BodyRejected { code: "BadDigest", .. })));
            let mut named_wrong = request.clone();
            named_wrong[1].checksum = crc32("AAAAAA==");
            assert_eq!(make(&named_wrong, None), Err(StoreError::InvalidPart { number: 2 }));
        }
    }

    /// A wrong declared size is refused, and so is a checksum or checksum type that the upload
    /// lacks.
    #[test]
    fn what_cannot_be_compared_is_refused() {
        let sum = crc32("AAAAAA==");
        let rows = [
            (None, false, AnnouncedObject { checksum: sum.clone(), ..Default::default() }),
            (None, false, AnnouncedObject { composite: Some(false), ..Default::default() }),
            (None, false, AnnouncedObject { size: Some(5 * MIB), ..Default::default() }),
            (Some(Algorithm::Sha1), true, AnnouncedObject { checksum: sum, ..Default::default() }),
            (
                Some(Algorithm::Crc32),
                false,
                AnnouncedObject { composite: Some(true), ..Default::default() },
            ),
            (
                Some(Algorithm::Crc32),
                true,
                AnnouncedObject { composite: Some(false), ..Default::default() },
            ),
        ];
        for (algorithm, composite, announced) in rows {
            let all = parts(&[(1, 5 * MIB), (2, 7)], algorithm);
            let created = |algorithm| created_with(algorithm, composite);
            let upload = algorithm.map_or_else(UploadRecord::default, created);
            let made = assemble(&upload, &all, &named(&all), &announced);
            assert!(matches!(made, Err(StoreError::InvalidRequest { .. })), "{announced:?}");
        }
        let all = parts(&[(1, 5 * MIB), (2, 7)], Some(Algorithm::Crc32));
        let right = AnnouncedObject {
            composite: Some(false),
            size: Some(5 * MIB + 7),
            ..AnnouncedObject::default()
        };
        let upload = created_with(Algorithm::Crc32, false);
        assert!(assemble(&upload, &all, &named(&all), &right).is_ok());
    }

    /// The expected ETag is from ceph/s3-tests.
    #[test]
    fn multipart_tags_are_those_of_s3() {
        let tag = |byte: u8| {
            let mut digester = Digester::new(None);
            digester.update(&vec![byte; 5 << 20]);
            digester.finish().etag
        };
        let tags = [tag(b'A'), tag(b'B'), tag(b'C')];
        let etag = multipart_etag(tags.iter().map(String::as_str));
        assert_eq!(etag.as_deref(), Some("b2add96cc9702bbf4efb0ccdfc6b7747-3"));
        assert_eq!(multipart_etag(["+1111111111111111111111111111111"].into_iter()), None);
        let mixed = multipart_etag([&tags[0][..], &opaque_etag(7 << 32, 1)].into_iter());
        assert!(mixed.is_some_and(|it| it.ends_with("00000000-2")));
    }
}
