//! The MD5 or multipart ETag that a body from MinIO or a mirror must have.

use std::collections::VecDeque;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_hashes::Md5;
use holdfast_jobs::JobError;
use holdfast_remote::s3::{is_opaque, part_count};
use holdfast_services::destinations::DestinationKind;
use http::{HeaderMap, Method};

use super::{
    headers::{etag_of, header_text, md5_of, stored_size},
    pair::remote_error,
    remote_version::{RemoteCopy, RemoteVersion},
};
use crate::mirror_state::{is_altered, records_md5};

const HEADS_AT_ONCE: usize = 8;

/// Hashes a body as it arrives.
pub(super) struct BodyHash {
    /// The destination's response to the HEAD of the object.
    found: HeaderMap,
    /// The bytes that each unfinished part still lacks; `None` for a hash of the whole body.
    parts: Option<VecDeque<u64>>,
    current: Md5,
    finished: Vec<[u8; 16]>,
}

impl BodyHash {
    /// Prepares the hash of a version's body. Returns `None` if the destination's headers have
    /// nothing to compare a hash with.
    pub(super) async fn of(
        copy: &RemoteCopy<'_>,
        version: &RemoteVersion,
    ) -> Result<Option<Self>, JobError> {
        let Some(found) = &version.headers else { return Ok(None) };
        let is_mirror = copy.pair.is(DestinationKind::Mirror);
        let encryption = header_text(found, "x-amz-server-side-encryption");
        let has_md5 = md5_of(found).is_some() && (is_mirror || encryption.is_empty());
        if has_md5 || (is_mirror && records_md5(found)) {
            return Ok(Some(Self::new(found.clone(), None)));
        }
        // MinIO may compute the ETag of an encrypted object from the ciphertext.
        let is_minio = !is_mirror || header_text(found, "server").starts_with("MinIO");
        if !(encryption.is_empty() || (encryption == "AES256" && !is_minio)) {
            return Ok(None);
        }
        let sizes = part_sizes(copy, version).await?;
        Ok(sizes.map(|sizes| Self::new(found.clone(), Some(sizes))))
    }

    pub(super) fn new(found: HeaderMap, parts: Option<VecDeque<u64>>) -> Self {
        Self { found, parts, current: Md5::new(), finished: Vec::new() }
    }

    pub(super) fn update(&mut self, mut chunk: &[u8]) {
        let Some(parts) = &mut self.parts else { return self.current.update(chunk) };
        while let Some(lacking) = parts.front_mut() {
            let (own, rest) = chunk.split_at((*lacking).min(chunk.len() as u64) as usize);
            self.current.update(own);
            *lacking -= own.len() as u64;
            if *lacking > 0 {
                return;
            }
            self.finished.push(std::mem::take(&mut self.current).finish());
            parts.pop_front();
            chunk = rest;
        }
    }

    /// Returns whether the bytes are those that the destination has received.
    pub(super) fn verify(self) -> bool {
        if self.parts.is_none() {
            let md5 = hex::encode(self.current.finish());
            return match md5_of(&self.found) {
                Some(etag) => etag.eq_ignore_ascii_case(&md5),
                None => !is_altered(&self.found, None, Some(&md5)),
            };
        }
        let digests = self.finished.concat();
        let matches = |hashed: &[u8]| {
            let etag = format!("{}-{}", hex::encode(Md5::digest(hashed)), self.finished.len());
            etag.eq_ignore_ascii_case(etag_of(&self.found))
        };
        // Garage hashes the parts' digests in hex.
        matches(&digests) || matches(hex::encode(&digests).as_bytes())
    }
}

/// Asks the destination for the size of each part of a multipart object. Returns `None` unless it
/// reports parts that add up to the object's size, and the ETag can be computed from them.
async fn part_sizes(
    copy: &RemoteCopy<'_>,
    version: &RemoteVersion,
) -> Result<Option<VecDeque<u64>>, JobError> {
    let etag = &version.meta.etag;
    let Some(count) = part_count(etag).filter(|_| !is_opaque(etag)) else { return Ok(None) };
    let size_of = |number: usize| {
        let call = copy.call(Method::HEAD).accepting_gzip(version.is_gzip());
        let call = call.query("partNumber", number.to_string());
        async move {
            match copy.pair.client.probe(&call, &[501]).await {
                Ok(part)
                    if header_text(&part.headers, "x-amz-mp-parts-count").parse() == Ok(count) =>
                {
                    stored_size(&part.headers).ok_or(None)
                }
                Err(error) if error.is_transient() => Err(Some(error)),
                _ => Err(None),
            }
        }
        .boxed()
    };
    let heads: Vec<_> = (1..=count).map(size_of).collect();
    let sizes = stream::iter(heads).buffered(HEADS_AT_ONCE).try_collect::<VecDeque<u64>>().await;
    match sizes {
        Ok(sizes) => {
            let total = sizes.iter().copied().try_fold(0, u64::checked_add);
            Ok((total == Some(version.meta.size)).then_some(sizes))
        }
        Err(None) => Ok(None),
        Err(Some(error)) => Err(remote_error(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"abcdefg";

    fn is_intact(etag: &str, body: &[u8], chunk_bytes: usize) -> bool {
        let found = HeaderMap::from_iter([(http::header::ETAG, etag.parse().unwrap())]);
        let mut hash = BodyHash::new(found, Some([3, 4, 0].into()));
        body.chunks(chunk_bytes).for_each(|chunk| hash.update(chunk));
        hash.verify()
    }

    #[test]
    fn a_multipart_etag_detects_any_changed_byte_whatever_the_chunks() {
        let digests = [&BODY[..3], &BODY[3..], &[]].map(Md5::digest).concat();
        for hashed in [hex::encode(&digests).into_bytes(), digests] {
            let etag = format!("{}-3", hex::encode(Md5::digest(&hashed)));
            for chunk_bytes in 1..=BODY.len() {
                assert!(is_intact(&etag, BODY, chunk_bytes));
                let mut changed = BODY.to_vec();
                changed[chunk_bytes - 1] ^= 1;
                assert!(!is_intact(&etag, &changed, chunk_bytes));
            }
        }
    }
}
