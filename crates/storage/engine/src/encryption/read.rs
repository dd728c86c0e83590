//! Reads a range of an encrypted object. The range is widened to whole *segments*, the 64 KiB units
//! of encryption, which are authenticated, decrypted and trimmed. No byte is returned before its
//! segment is authenticated (INV-CRYPT-2).

use std::{collections::VecDeque, ops::Range, sync::OnceLock};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_crypt::{
    CryptError, Key, Mode,
    segments::{HEADER_BYTES, stored_len, stored_range},
    stream::Decryptor,
};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{ByteStream, GetObject},
    keys::KeyRing,
    meta::PartMeta,
};
use holdfast_types::{BucketId, PartList};

use super::{
    checksums::reveal_cached,
    object_key::{ObjectKey, WHOLE_OBJECT, body_binding, undecryptable},
};

/// Checks the request's customer key, and decrypts the checksums in `meta`. Returns the object's
/// encryption key if the request needed it.
///
/// If the key ring's key for the object is unavailable, a HEAD succeeds without the checksums,
/// because clients such as `mc rm` request them before they delete an object.
pub(crate) async fn unlock(
    keys: &KeyRing,
    bucket: BucketId,
    get: &GetObject,
    meta: &mut ObjectMeta,
    revealed_parts: Option<&OnceLock<PartList<PartMeta>>>,
    wants_body: bool,
) -> Result<Option<Box<ObjectKey>>, StoreError> {
    let envelope = meta.envelope();
    let customer_key = get.key_access.as_ref().and_then(|access| access.customer_key.as_ref());
    let is_customers = envelope.is_some_and(|envelope| envelope.mode() == Mode::Customer);
    let needs_key = get.key_access.as_ref().is_some_and(|it| it.wants_checksums || is_customers);
    if !wants_body && !needs_key && customer_key.is_none() {
        return Ok(None);
    }
    let key = match ObjectKey::open(keys, envelope, customer_key, (bucket, &get.key)).await {
        Err(StoreError::KeyUnavailable { .. } | StoreError::AccessDenied { .. }) if !wants_body => {
            meta.checksum = None;
            return Ok(None);
        }
        key => key?,
    };
    match &key {
        Some(key) => reveal_cached(key, meta, revealed_parts)?,
        None if meta.encryption.is_some() => return Err(undecryptable(CryptError::Header)),
        None => {}
    }
    Ok(key)
}

/// The plaintext `range` of an object. `open` reads a range of its stored body. The first segment
/// is verified when this returns, so that a failure in that segment can still be reported in the
/// response's HTTP status.
pub(crate) async fn read<F>(
    key: &ObjectKey,
    meta: &ObjectMeta,
    range: Range<u64>,
    open: impl FnOnce(Range<u64>) -> F,
) -> Result<ByteStream, StoreError>
where
    F: Future<Output = Result<ByteStream, StoreError>>,
{
    let spans = spans(meta, &range).map_err(undecryptable)?;
    let (Some(first), Some(last)) = (spans.front(), spans.back()) else {
        return Ok(stream::empty().boxed());
    };
    let stored = open(first.stored.start..last.stored.end).await?;
    let key = key.key.clone();
    let mut reader = SpanReader { key, spans, decryptor: None, stored, chunk: Bytes::new() };
    let first = reader.next().await?;
    let rest = stream::try_unfold(Box::new(reader), |mut reader| async move {
        Ok(reader.next().await?.map(|plain| (plain, reader)))
    });
    Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
}

/// The portion of a requested range that is in one encrypted stream. Each part of a multipart
/// object is one stream, and any other object is a single stream.
struct Span {
    part: u32,
    header: Bytes,
    /// The length of the stream's plaintext.
    size: u64,
    /// The wanted range of that plaintext.
    range: Range<u64>,
    /// The segments that contain `range`, as a range of the object's stored body.
    stored: Range<u64>,
}

/// The spans of `range`. They are derived from `meta` alone, because the register's entry may store
/// the parts either as separate bodies or joined into one.
fn spans(meta: &ObjectMeta, range: &Range<u64>) -> Result<VecDeque<Span>, CryptError> {
    let headers = &meta.encryption.as_ref().ok_or(CryptError::Header)?.headers;
    if headers.len() != meta.parts.len().max(1) * HEADER_BYTES {
        return Err(CryptError::Header);
    }
    let whole = meta.parts.is_empty().then_some((WHOLE_OBJECT, meta.size));
    let first = meta.parts.within(range.clone()).next().map_or(0, |(index, _)| index);
    let (before, parts) = meta.parts.split_at(first);
    let streams = whole.into_iter().chain(parts.iter().map(|part| (part.number, part.size)));
    let mut spans = VecDeque::new();
    let mut start = meta.parts.offset_of(first);
    let mut stored_start: u64 = before.iter().map(|part| stored_len(part.size)).sum();
    for ((part, size), header) in streams.zip(headers.chunks(HEADER_BYTES).skip(first)) {
        if start >= range.end {
            break;
        }
        let within = |offset: u64| offset.saturating_sub(start).min(size);
        let range = within(range.start)..within(range.end);
        if !range.is_empty() {
            let stored = stored_range(size, &range);
            let stored = stored_start + stored.start..stored_start + stored.end;
            spans.push_back(Span { part, header: headers.slice_ref(header), size, range, stored });
        }
        start += size;
        stored_start += stored_len(size);
    }
    Ok(spans)
}

/// Decrypts spans one after the other.
struct SpanReader {
    key: Key,
    spans: VecDeque<Span>,
    decryptor: Option<Decryptor>,
    stored: ByteStream,
    /// What is left of the last chunk of `stored`.
    chunk: Bytes,
}

impl SpanReader {
    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        loop {
            let Some(decryptor) = self.decryptor.as_mut().filter(|it| !it.is_done()) else {
                let Some(span) = self.spans.pop_front() else { return Ok(None) };
                let binding = body_binding(span.part);
                let next = Decryptor::new(&self.key, &binding, &span.header, span.size, span.range);
                self.decryptor = Some(next.map_err(undecryptable)?);
                continue;
            };
            if let Some(plain) = decryptor.push(&mut self.chunk).map_err(undecryptable)? {
                return Ok(Some(plain));
            }
            let chunk = self.stored.next().await;
            self.chunk = chunk.ok_or_else(|| undecryptable(CryptError::Length))??;
        }
    }
}
