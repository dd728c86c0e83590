//! Copies the body of one version. It is streamed between the servers, and checked before it is
//! stored.
//!
//! The source's ETag is the checksum wherever it is an MD5, or the MD5 of the parts' MD5s.
//! Otherwise the body is read twice, and the MD5 of the first read checks the second.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_minio_drives::{MinioParity, MinioVersion};
use holdfast_remote::s3::{
    CallBody, CallError, MultipartUpload, S3Call, UploadedPart, is_opaque, md5_in, part_count,
    part_ranges, retrying,
};
use holdfast_types::limits::{PART_BYTES_MAX, PART_BYTES_MIN};
use md5::{Digest as _, Md5};
use tokio::sync::Semaphore;

use super::{
    destination::{DestinationBucket, PlacedVersion, stored},
    drives::{blocking, digest_body},
    local::VersionInFiles,
    source::SourceBucket,
    unknown::UnknownKind,
};

/// Parts of one object that are requested at once.
const PARTS_AT_ONCE: usize = 8;

/// The part size that is used if the sizes of the source's parts are unknown. It is raised for an
/// object that would need too many parts.
const PART_BYTES: u64 = 64 << 20;

/// The outcome of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TransferOutcome {
    Checked,
    /// The ETag should be a checksum of the body, but does not match it. Two reads of the body were
    /// equal.
    EtagMismatch,
    /// The ETag is not a checksum of the body, so only the checksums on the drives were used.
    OpaqueEtag,
}

pub(super) struct BodyTransfer<'a> {
    pub(super) source: &'a SourceBucket<'a>,
    pub(super) destination: DestinationBucket<'a>,
    pub(super) placed: PlacedVersion<'a>,
    /// Limits the bodies that are in flight in the whole process.
    pub(super) streams: &'a Semaphore,
    pub(super) kms_key: Option<&'a str>,
    /// Whether an earlier read has matched the ETag. Bytes that do not match it are then refused.
    pub(super) requires_etag_match: bool,
}

impl BodyTransfer<'_> {
    pub(super) async fn run(&self) -> Result<TransferOutcome, CallError> {
        let version = self.placed.version;
        match part_count(&version.etag).filter(|count| *count > 1 || !is_opaque(&version.etag)) {
            None if version.size <= PART_BYTES_MAX => self.in_one_piece().await,
            count => Box::pin(self.in_parts(count)).await,
        }
    }

    /// Whether a body matches the version's ETag. `digest` returns the MD5 of a range of that body.
    pub(super) async fn matches_etag(
        &self,
        digest: impl AsyncFn(Range<u64>) -> Result<[u8; 16], CallError>,
    ) -> Result<bool, CallError> {
        let version = self.placed.version;
        if let Some(md5) = md5_in(&version.etag) {
            return Ok(digest(0..version.size).await? == md5);
        }
        let Some(ranges) = self.source_parts(part_count(&version.etag)).await? else {
            return Ok(false);
        };
        let mut parts = Vec::new();
        for range in ranges {
            parts.push((String::new(), Some(digest(range).await?)));
        }
        Ok(parts_match_etag(&parts, &version.etag))
    }

    async fn outcome(&self, is_as_expected: bool) -> Result<TransferOutcome, CallError> {
        if is_as_expected {
            return Ok(TransferOutcome::Checked);
        }
        if self.requires_etag_match {
            let message = "the source returns different bytes on each read; repeat the pass";
            return Err(CallError::Invalid(message.to_owned()));
        }
        let version = self.placed.version;
        let (outcome, message) = match version.local.as_deref() {
            None => return Ok(TransferOutcome::EtagMismatch),
            Some(VersionInFiles::Drives(found)) => (
                check_on_drives(&found.stored, &version.etag).await?,
                "its data does not match its ETag, and no parity confirms it; add any missing \
                 drives, or import it with --accept-unknown content",
            ),
            Some(VersionInFiles::Salvage(..)) => (
                TransferOutcome::EtagMismatch,
                "its file does not match its ETag; repeat `holdfastd salvage`, which corrects a \
                 changed file, or import it with --accept-unknown content",
            ),
        };
        if outcome == TransferOutcome::EtagMismatch
            && !self.source.acceptable.contains(&UnknownKind::Content)
        {
            return Err(CallError::Invalid(message.to_owned()));
        }
        Ok(outcome)
    }

    async fn in_one_piece(&self) -> Result<TransferOutcome, CallError> {
        let _stream = self.streams.acquire().await;
        let version = self.placed.version;
        let mut rejected = None;
        if let Some(md5) = md5_in(&version.etag) {
            match retrying(|| self.put(md5, true)).await {
                Ok(true) => return Ok(TransferOutcome::Checked),
                Ok(false) => {}
                Err(error) if error.has_code("BadDigest") => rejected = Some(md5),
                Err(error) => return Err(error),
            }
        }
        let md5 = self.source.digest(version, &(0..version.size)).await?;
        let outcome = self.outcome(rejected.is_none_or(|of_etag| of_etag == md5)).await?;
        retrying(|| self.put(md5, false)).await?;
        Ok(outcome)
    }

    /// Copies the body with one PUT. Returns false and stores nothing if `md5` was taken from the
    /// ETag and the object turns out to use SSE-KMS, whose ETags are not MD5s.
    async fn put(&self, md5: [u8; 16], is_from_etag: bool) -> Result<bool, CallError> {
        let version = self.placed.version;
        let (headers, body) = self.source.open(version, &(0..version.size)).await?;
        let found = self.source.details_in(version, &headers).await?;
        if is_from_etag && found.is_kms() {
            return Ok(false);
        }
        self.destination.put(self.placed, found.request_headers(self.kms_key), md5, body).await?;
        Ok(true)
    }

    async fn in_parts(&self, count: Option<usize>) -> Result<TransferOutcome, CallError> {
        let version = self.placed.version;
        let found = self.source.details(version).await?;
        let ranges = self.source_parts(count).await?;
        let has_md5_etag = ranges.is_some() && !found.is_kms() && !is_opaque(&version.etag);
        let ranges = ranges.unwrap_or_else(|| part_ranges(version.size, PART_BYTES).collect());
        let headers = found.request_headers(self.kms_key);
        let (upload, has_md5s) = self.destination.create_upload(&version.key, headers).await?;
        let uploading = async {
            let mut parts = self.put_parts(&upload, &ranges, !(has_md5_etag && has_md5s)).await?;
            if has_md5_etag && has_md5s && !parts_match_etag(&parts, &version.etag) {
                parts = self.put_parts(&upload, &ranges, true).await?;
            }
            let outcome =
                self.outcome(!has_md5_etag || parts_match_etag(&parts, &version.etag)).await?;
            Ok((outcome, UploadedPart::numbered(parts.into_iter().map(|(etag, _)| etag))))
        };
        // An outage would stop the abort too. The next pass aborts the uploads that are left.
        let is_final = |error: &CallError| !error.is_transient();
        let (outcome, parts) = upload.abort_on(is_final, uploading.await).await?;
        let completed = upload.complete(self.destination.completion(self.placed), &parts).await;
        stored(upload.abort_on(is_final, completed).await).map(|()| outcome)
    }

    /// The ranges of the source's parts, if it reports sizes that make up the object.
    async fn source_parts(
        &self,
        count: Option<usize>,
    ) -> Result<Option<Vec<Range<u64>>>, CallError> {
        let version = self.placed.version;
        let sizes = match count {
            None => None,
            Some(1) => Some(vec![version.size]),
            Some(count) => {
                let sizes = stream::iter(1..=count).map(|at| self.source.part_size(version, at));
                let sizes: Vec<Option<u64>> = sizes.buffered(PARTS_AT_ONCE).try_collect().await?;
                sizes.into_iter().collect()
            }
        };
        Ok(sizes.filter(|sizes| are_parts_of(sizes, version.size)).map(|sizes| ranges(&sizes)))
    }

    /// Returns each part's ETag in the upload, and its MD5 if that is known.
    async fn put_parts(
        &self,
        upload: &MultipartUpload<'_>,
        ranges: &[Range<u64>],
        reads_twice: bool,
    ) -> Result<Vec<(String, Option<[u8; 16]>)>, CallError> {
        let numbered = stream::iter((1..).zip(ranges));
        let parts =
            numbered.map(|(at, range)| self.put_part(upload.part_call(at), range, reads_twice));
        parts.buffered(PARTS_AT_ONCE).try_collect().await
    }

    async fn put_part(
        &self,
        call: S3Call,
        range: &Range<u64>,
        reads_twice: bool,
    ) -> Result<(String, Option<[u8; 16]>), CallError> {
        let _stream = self.streams.acquire().await;
        let version = self.placed.version;
        let md5 = if reads_twice { Some(self.source.digest(version, range).await?) } else { None };
        let etag = retrying(async || {
            let body = match range.end - range.start {
                0 => CallBody::Whole(Bytes::new()),
                _ => self.source.open(version, range).await?.1,
            };
            self.destination.put_part(call.clone(), md5, body).await
        })
        .await?;
        let md5 = md5.or_else(|| md5_in(&etag));
        Ok((etag, md5))
    }
}

/// Checks a body on MinIO's drives that does not match its ETag. Block checksums are not enough,
/// because they do not show that a block belongs at this offset of this object.
async fn check_on_drives(stored: &MinioVersion, etag: &str) -> Result<TransferOutcome, CallError> {
    // When MinIO moves an object to another pool, it computes the ETag from the compressed parts.
    let mut parts = Vec::new();
    for body in stored.compressed_parts() {
        parts.push((String::new(), Some(digest_body(body).await?)));
    }
    if !parts.is_empty() && parts_match_etag(&parts, etag) {
        return Ok(TransferOutcome::Checked);
    }
    let stored = stored.clone();
    Ok(match blocking(move || stored.check_parity()).await {
        MinioParity::Agrees => TransferOutcome::OpaqueEtag,
        MinioParity::Missing if may_be_random(etag) => TransferOutcome::OpaqueEtag,
        _ => TransferOutcome::EtagMismatch,
    })
}

/// Whether an ETag may be random. With `--no-compat`, MinIO uses a version 4 UUID or, in older
/// releases, random bytes and `-1`.
fn may_be_random(etag: &str) -> bool {
    part_count(etag) == Some(1) || md5_in(etag).is_some_and(|it| it[6] >> 4 == 4 && it[8] >> 6 == 2)
}

/// Whether these parts make an object with this ETag.
fn parts_match_etag(parts: &[(String, Option<[u8; 16]>)], etag: &str) -> bool {
    let digests: Option<Vec<[u8; 16]>> = parts.iter().map(|(_, md5)| *md5).collect();
    let whole = digests.map(|digests| <[u8; 16]>::from(Md5::digest(digests.concat())));
    whole.is_some() && whole == etag.split_once('-').and_then(|(digest, _)| md5_in(digest))
}

fn are_parts_of(sizes: &[u64], size: u64) -> bool {
    sizes.iter().all(|size| *size <= PART_BYTES_MAX)
        && sizes.iter().rev().skip(1).all(|size| *size >= PART_BYTES_MIN)
        && sizes.iter().sum::<u64>() == size
}

fn ranges(sizes: &[u64]) -> Vec<Range<u64>> {
    let mut end = 0;
    let range = |size: &u64| {
        end += size;
        end - size..end
    };
    sizes.iter().map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_sizes_must_be_valid_parts_of_the_object() {
        assert!(are_parts_of(&[PART_BYTES_MIN, 7], PART_BYTES_MIN + 7));
        assert_eq!(ranges(&[3, 0, 4]), [0..3, 3..3, 3..7]);
        assert!(!are_parts_of(&[PART_BYTES_MIN, 7], PART_BYTES_MIN + 8));
        assert!(!are_parts_of(&[7, PART_BYTES_MIN], PART_BYTES_MIN + 7));
    }

    /// The ETag is the one that MinIO gives these parts.
    #[test]
    fn a_multipart_etag_is_checked_against_the_parts() {
        let part = |size| (String::new(), Some(Md5::digest(vec![b'x'; size]).into()));
        let etag = "f9af03a335fac2d85d50f71e95fc590c-2";
        assert!(parts_match_etag(&[part(5 << 20), part(7)], etag));
        assert!(!parts_match_etag(&[part(5 << 20), part(8)], etag));
        assert!(!parts_match_etag(&[(String::new(), None)], "not-1"));
    }
}
