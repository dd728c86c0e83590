//! Finds the keys that a running MinIO serves but never lists, such as `a/b` while an object `a`
//! exists. Its listings and usage counts stop at the directory of an object, whatever their prefix.
//! Only the admin call behind `mc support inspect` shows more: it returns the files that match a
//! pattern on every drive, as an encrypted zip archive.
//!
//! ```text
//! version 1 | 32-byte key | pieces of up to 16 KiB in AES-256-GCM, each plus a 16-byte tag
//! ```

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use holdfast_remote::s3::{CallBody, CallError, PooledClient, S3Call, retrying};
use http::Method;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

/// The most keys of a bucket that is searched. MinIO collects all matches in memory, and reads its
/// drives one after another.
const KEYS_MAX: usize = 100_000;

const HEAD_BYTES: usize = 33;
const PIECE_BYTES: usize = (16 << 10) + 16;

/// The start and the fixed size of a zip archive's file header, which the file's name follows.
const ZIP_SIGNATURE: &[u8] = b"PK\x03\x04";
const ZIP_HEADER_BYTES: usize = 30;
const ZIP_NAME_LENGTH_AT: usize = 26;
/// Enough for a host name and the longest path of Linux.
const NAME_BYTES_MAX: usize = 4_400;

/// The keys that MinIO has listed in one bucket.
#[derive(Default)]
pub(super) struct ListedKeys(BTreeSet<String>);

impl ListedKeys {
    pub(super) fn add(&mut self, key: &str) {
        if self.0.len() <= KEYS_MAX {
            self.0.insert(key.to_owned());
        }
    }

    /// Whether `key` is below a listed object, which explains why it is not listed.
    pub(super) fn hides(&self, key: &str) -> bool {
        key.match_indices('/').any(|(at, _)| self.0.contains(&key[..at]))
    }

    /// The other keys that any drive has. Some may be leftovers that MinIO does not serve.
    pub(super) async fn find_hidden(
        &self,
        http: &PooledClient,
        bucket: &str,
    ) -> Result<BTreeSet<String>, CallError> {
        if self.0.len() > KEYS_MAX {
            return Err(too_many());
        }
        let mut hidden = BTreeSet::new();
        let depths = || self.0.iter().map(|key| key.trim_end_matches('/').split('/').count());
        let Some((mut depth, mut deepest)) = depths().min().zip(depths().max()) else {
            return Ok(hidden);
        };
        // One depth at a time, because `**` silently skips directories with `[` in their names.
        loop {
            depth += 1;
            for path in find_paths(http, bucket, depth, "xl.meta").await? {
                let Some(name) = path.strip_suffix("/xl.meta") else { continue };
                let directory = name.strip_suffix("__XLDIR__").map(|it| format!("{it}/"));
                let key = directory.unwrap_or_else(|| name.to_owned());
                deepest = deepest.max(depth);
                hidden.extend((!self.0.contains(&key)).then_some(key));
            }
            // An object's files are at most two levels below it, so anything deeper is another key.
            if depth > deepest && find_paths(http, bucket, depth + 1, "*").await?.is_empty() {
                return Ok(hidden);
            }
        }
    }
}

/// The paths in a bucket that have `depth` directories, and then an entry that matches `name`.
async fn find_paths(
    http: &PooledClient,
    bucket: &str,
    depth: usize,
    name: &str,
) -> Result<BTreeSet<String>, CallError> {
    let call = S3Call::new(Method::GET, "/minio/admin/v3/inspect-data")
        .query("file", "*/".repeat(depth) + name)
        .query("volume", bucket);
    let attempt = || async {
        let mut body = http.send(&call, CallBody::Whole(Bytes::new())).await?.into_body();
        let mut archive = InspectArchive::default();
        let mut paths = BTreeSet::new();
        loop {
            let chunk = http.read_chunk(&mut body).await?;
            let names = archive.read(chunk.as_deref()).ok_or_else(|| {
                CallError::Invalid("its response to inspect-data is not valid".to_owned())
            })?;
            paths.extend(names.iter().filter_map(|name| path_in(name, bucket, depth)));
            if paths.len() > 2 * KEYS_MAX {
                return Err(too_many());
            }
            if chunk.is_none() {
                return Ok(paths);
            }
        }
    };
    Box::pin(retrying(attempt)).await
}

/// The part after the bucket of a name such as `HOST/DRIVE/BUCKET/KEY/xl.meta`.
fn path_in(name: &str, bucket: &str, depth: usize) -> Option<String> {
    let name = name.trim_end_matches('/');
    let (at, _) = name.rmatch_indices('/').nth(depth)?;
    let is_in_bucket = name[..at].rsplit('/').next() == Some(bucket);
    (is_in_bucket && !name.ends_with("/.minio.sys/format.json")).then(|| name[at + 1..].to_owned())
}

fn too_many() -> CallError {
    CallError::Invalid(format!("the bucket has more than {KEYS_MAX} keys"))
}

/// Decrypts a response while it arrives, and picks out the names of its files.
#[derive(Default)]
struct InspectArchive {
    encrypted: BytesMut,
    /// The key, and the tag of an empty piece 0, which is not sent.
    cipher: Option<(LessSafeKey, Vec<u8>)>,
    piece_count: u32,
    /// The decrypted bytes that were not searched yet.
    plain: Vec<u8>,
}

impl InspectArchive {
    /// Takes the next chunk, or `None` at the end. Returns the new names, or `None` if the response
    /// is malformed or cut short.
    fn read(&mut self, chunk: Option<&[u8]>) -> Option<Vec<String>> {
        self.encrypted.extend_from_slice(chunk.unwrap_or_default());
        if self.cipher.is_none() && self.encrypted.len() >= HEAD_BYTES {
            let head = self.encrypted.split_to(HEAD_BYTES);
            let key = UnboundKey::new(&AES_256_GCM, head.strip_prefix(&[1_u8])?).ok()?;
            let key = LessSafeKey::new(key);
            let tag = key.seal_in_place_separate_tag(nonce(0), Aad::empty(), &mut []).ok()?;
            self.cipher = Some((key, tag.as_ref().to_vec()));
        }
        while self.encrypted.len() > PIECE_BYTES {
            self.decrypt(false)?;
        }
        if chunk.is_some() {
            let complete = self.plain.len().saturating_sub(ZIP_HEADER_BYTES + NAME_BYTES_MAX);
            return Some(self.take_names(complete));
        }
        self.decrypt(true)?;
        Some(self.take_names(self.plain.len()))
    }

    fn decrypt(&mut self, is_last: bool) -> Option<()> {
        let (key, first_tag) = self.cipher.as_ref()?;
        self.piece_count = self.piece_count.checked_add(1)?;
        let mut context = vec![if is_last { 0x80_u8 } else { 0 }];
        context.extend_from_slice(first_tag);
        let mut piece = self.encrypted.split_to(self.encrypted.len().min(PIECE_BYTES));
        let plain = key.open_in_place(nonce(self.piece_count), Aad::from(context), &mut piece);
        self.plain.extend_from_slice(plain.ok()?);
        Some(())
    }

    /// The names whose headers start before `end`. A file's content can look like a header, which
    /// only costs a lookup of a key that does not exist.
    fn take_names(&mut self, end: usize) -> Vec<String> {
        let name_at = |at: usize| {
            let header = Some(&self.plain[at..]).filter(|it| it.starts_with(ZIP_SIGNATURE))?;
            let length = u16::from_le_bytes(*header.get(ZIP_NAME_LENGTH_AT..)?.first_chunk()?);
            let name = header.get(ZIP_HEADER_BYTES..)?.get(..usize::from(length))?;
            str::from_utf8(name).ok().map(str::to_owned)
        };
        let names = (0..end).filter_map(name_at).collect();
        self.plain.drain(..end);
        names
    }
}

fn nonce(piece: u32) -> Nonce {
    let mut bytes = [0; 12];
    bytes[8..].copy_from_slice(&piece.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}
