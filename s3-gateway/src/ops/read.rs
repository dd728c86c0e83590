//! GetObject and HeadObject.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{self, ByteStream, ObjectRead, Wanted},
    attributes::encode_tags,
    meta::{Checksum, ObjectMeta, REDIRECT},
};
use holdfast_remote::s3::{CONTENT_ID_HEADER, TICKET_HEADER};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use s3s::{Body, S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::{self, checksum_type, etag, set_checksum, version},
    dates::timestamp,
    error::{invalid, s3_error},
    headers::{
        conditions::{self, Validator},
        minio_extensions,
        original_headers::{AskedExpires, OriginalHeaders},
    },
    ops::{
        Gateway, content_id, encryption::Encrypting, object_lock, object_metadata, replica_record,
        restore,
    },
};

/// Builds the store's request from the input of a GET or HEAD, whose fields have the same names.
macro_rules! asked {
    ($input:ident, $conditions:ident, $key_access:ident) => {
        api::GetObject {
            bucket: $input.bucket,
            key: Bytes::from($input.key),
            version: version($input.version_id.as_deref())?,
            conditions: $conditions,
            key_access: Some($key_access),
            wanted: wanted($input.range, $input.part_number)?,
        }
    };
}

/// Fills most of the output fields that GET and HEAD have in common.
macro_rules! described {
    ($output:ident, $read:ident, $wanted:ident, $checksum:expr) => {{
        let meta = &$read.info.meta;
        $output.accept_ranges = Some("bytes".to_owned());
        $output.content_length = i64::try_from($read.range.end - $read.range.start).ok();
        $output.content_range = content_range($wanted, &$read);
        $output.e_tag = Some(etag(&meta.etag));
        $output.last_modified = Some(timestamp(meta.modified_micros));
        $output.metadata = object_metadata::user(meta);
        $output.parts_count = parts_count($wanted, meta);
        $output.website_redirect_location = object_metadata::header(meta, REDIRECT);
        if $checksum {
            let (checksum, kind) = shown_checksum($wanted, meta);
            set_checksum!($output, checksum);
            $output.checksum_type = kind;
        }
    }};
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetObjectInput>,
) -> S3Result<S3Response<GetObjectOutput>> {
    if request.headers.contains_key(replica_record::RECORD_HEADER) {
        return Box::pin(replica_record::get(gateway, request.input)).await;
    }
    let original = OriginalHeaders::of(&request);
    let (conditions, validator) =
        (conditions::of_read(&original)?, conditions::if_range(&original));
    let asked_expires = request.extensions.get().cloned();
    let input = request.input;
    let key_access = Encrypting(gateway).read(&input.bucket, input.checksum_mode.is_some()).await?;
    let get = asked!(input, conditions, key_access);
    let cached = request.headers.get(CONTENT_ID_HEADER);
    let last_found = &Mutex::new(None);
    let read = |get| async move {
        let (read, found) = content_id::read(gateway, get, cached).await?;
        *last_found.lock() = found;
        Ok(read)
    };
    let (read, wanted) = read_validated(gateway, get, validator, read).await?;
    let length = read.range.end - read.range.start;
    let meta = &read.info.meta;
    let headers = headers(gateway, asked_expires, meta).await?;
    let mut output = GetObjectOutput {
        cache_control: object_metadata::header(meta, "cache-control"),
        content_disposition: object_metadata::header(meta, "content-disposition"),
        content_encoding: object_metadata::header(meta, "content-encoding"),
        content_language: object_metadata::header(meta, "content-language"),
        content_type: Some(object_metadata::content_type(meta)),
        ..Default::default()
    };
    output.version_id = gateway.read_version(read.info.version).await;
    described!(output, read, wanted, input.checksum_mode.is_some());
    let mut response = S3Response::with_headers(output, headers);
    let found = last_found.lock().take();
    if let Some(found) = found {
        if request.headers.contains_key(TICKET_HEADER)
            && !matches!(wanted, Wanted::Part(_))
            && !gateway.authority.facts.has_fixed_range()
            && let Some(ticket) = found.ticket(gateway, &read.info)
        {
            response.headers.insert(TICKET_HEADER, ticket);
        }
        response.headers.insert(CONTENT_ID_HEADER, found.id.clone());
        if cached == Some(&found.id) {
            response.extensions.insert(StatusCode::NOT_MODIFIED);
            return Ok(response);
        }
    }
    response.output.body =
        Some(Body::http_body_unsync(OutgoingBody { source: read.body, left: length }).into());
    Ok(response)
}

pub(crate) async fn head(
    gateway: &Gateway,
    request: S3Request<HeadObjectInput>,
) -> S3Result<S3Response<HeadObjectOutput>> {
    let original = OriginalHeaders::of(&request);
    let (conditions, validator) =
        (conditions::of_read(&original)?, conditions::if_range(&original));
    let asked_expires = request.extensions.get().cloned();
    let input = request.input;
    let key_access = Encrypting(gateway).read(&input.bucket, input.checksum_mode.is_some()).await?;
    let get = asked!(input, conditions, key_access);
    let read = |get| gateway.store.head_object(get);
    let (read, wanted) = read_validated(gateway, get, validator, read).await?;
    let meta = &read.info.meta;
    let shown =
        |given: Option<String>, name: &str| given.or_else(|| object_metadata::header(meta, name));
    let kind = input.response_content_type.unwrap_or_else(|| object_metadata::content_type(meta));
    let headers = headers(gateway, asked_expires, meta).await?;
    let mut output = HeadObjectOutput {
        cache_control: shown(input.response_cache_control, "cache-control"),
        content_disposition: shown(input.response_content_disposition, "content-disposition"),
        content_encoding: shown(input.response_content_encoding, "content-encoding"),
        content_language: shown(input.response_content_language, "content-language"),
        content_type: Some(kind),
        ..Default::default()
    };
    output.version_id = gateway.read_version(read.info.version).await;
    described!(output, read, wanted, input.checksum_mode.is_some());
    Ok(S3Response::with_headers(output, headers))
}

/// Calls [`read_with_if_range`], then authorizes the request for the object that was actually
/// found, and emits the read's notification event.
async fn read_validated<R>(
    gateway: &Gateway,
    get: api::GetObject,
    validator: Option<Validator>,
    read: impl Fn(api::GetObject) -> R,
) -> S3Result<(ObjectRead, Wanted)>
where
    R: Future<Output = Result<ObjectRead, StoreError>>,
{
    let get = gateway.resolve(get).await.map_err(s3_error)?;
    match read_with_if_range(gateway, get, validator, read).await {
        Ok(found) => {
            gateway.authority.check_read(&found.0.info.meta).await.map_err(s3_error)?;
            let bytes = found.0.range.end - found.0.range.start;
            gateway.events.announce(&gateway.authority, &found.0.info, Some(bytes)).await;
            Ok(found)
        }
        Err(error) => {
            let error = read_error(Box::pin(gateway.authority.absent(error)).await);
            Err(minio_extensions::with_readiness(error, &gateway.authority.facts.headers))
        }
    }
}

/// Reads the requested range, or the whole object if `If-Range` does not match the stored object.
/// The client would otherwise combine bytes of two different objects (RFC 9110, 13.1.5). The
/// validator is compared with the metadata from the read itself, so a concurrent overwrite cannot
/// slip between the check and the read.
async fn read_with_if_range<R>(
    gateway: &Gateway,
    get: api::GetObject,
    validator: Option<Validator>,
    read: impl Fn(api::GetObject) -> R,
) -> Result<(ObjectRead, Wanted), StoreError>
where
    R: Future<Output = Result<ObjectRead, StoreError>>,
{
    let wanted = get.wanted;
    let is_range = matches!(wanted, Wanted::Range { .. } | Wanted::Suffix(_));
    let Some(validator) = validator.filter(|_| is_range) else {
        return Ok((read(get).await?, wanted));
    };
    let whole = api::GetObject { wanted: Wanted::Whole, ..get.clone() };
    let outcome = read(get).await;
    let holds = match &outcome {
        Ok(read) => validator.holds(&read.info.meta),
        // The range may be invalid only because the object was replaced by a shorter one, so the
        // validator must still be checked.
        Err(StoreError::InvalidRange { .. }) => {
            validator.holds(&gateway.store.head_object(whole.clone()).await?.info.meta)
        }
        Err(_) => true,
    };
    if holds {
        return Ok((outcome?, wanted));
    }
    Ok((read(whole).await?, Wanted::Whole))
}

/// Converts the error of a read. For a part that does not exist, S3 returns 416
/// `InvalidPartNumber`. This returns 400 `InvalidPart`, which ceph/s3-tests expect
/// (`test_non_multipart_get_part`), because clients are also tested against that suite.
fn read_error(error: StoreError) -> s3s::S3Error {
    match error {
        StoreError::InvalidPart { number } => {
            let message = format!("the object has no part {number}");
            invalid("InvalidPart", message)
        }
        error => s3_error(error),
    }
}

/// The response headers that are not set through s3s: `Expires`, lifecycle expiration, encryption,
/// object lock, replication status, tier and tags. `Expires` is the stored value unless the request
/// overrides it. The tag count requires the permission to read tags (S3 API, GetObject,
/// `x-amz-tagging-count`).
async fn headers(
    gateway: &Gateway,
    asked: Option<AskedExpires>,
    meta: &ObjectMeta,
) -> S3Result<HeaderMap> {
    let mut headers = match asked {
        Some(AskedExpires(value)) => HeaderMap::from_iter([(http::header::EXPIRES, value)]),
        None => object_metadata::expires(meta),
    };
    if let Some(Ok(expiration)) = gateway.expiration(meta).await.map(HeaderValue::try_from) {
        headers.insert("x-amz-expiration", expiration);
    }
    Encrypting(gateway).headers().echo(meta.envelope(), &mut headers);
    if !meta.lock.is_empty() {
        Box::pin(object_lock::headers::show(gateway, meta.lock, &mut headers)).await?;
    }
    if let Some(status) = meta.replication_status() {
        headers.insert("x-amz-replication-status", HeaderValue::from_static(status));
    }
    if let Some(remote) = &meta.remote {
        restore::show(remote, &mut headers);
    }
    let count = meta.tags.len();
    let object = gateway.authority.asked.first().filter(|_| count > 0);
    if let Some(object) = object
        && Box::pin(gateway.is_also_allowed("s3:GetObjectTagging", object)).await?
    {
        headers.insert("x-amz-tagging-count", count.into());
        if minio_extensions::wants_tags(&gateway.authority.facts.headers) {
            let tags =
                encode_tags(&meta.tags).try_into().expect("encoded tags are printable ASCII");
            headers.insert("x-amz-tagging", tags);
        }
    }
    Ok(headers)
}

fn wanted(range: Option<Range>, part: Option<i32>) -> S3Result<Wanted> {
    match (range, part) {
        (None, None) => Ok(Wanted::Whole),
        (Some(Range::Int { first, last }), None) => Ok(Wanted::Range { first, last }),
        (Some(Range::Suffix { length }), None) => Ok(Wanted::Suffix(length)),
        (None, Some(number)) => convert::part_number(number).map(Wanted::Part),
        (Some(_), Some(_)) => Err(invalid(
            "InvalidRequest",
            "cannot specify both Range header and partNumber query parameter",
        )),
    }
}

/// The `Content-Range` header. An empty part gets none, because it has no first byte.
fn content_range(wanted: Wanted, read: &ObjectRead) -> Option<String> {
    let some = wanted != Wanted::Whole && !read.range.is_empty();
    let last = || read.range.end - 1;
    some.then(|| format!("bytes {}-{}/{}", read.range.start, last(), read.info.meta.size))
}

fn parts_count(wanted: Wanted, meta: &ObjectMeta) -> Option<i32> {
    let asked = matches!(wanted, Wanted::Part(_)) && !meta.parts.is_empty();
    asked.then(|| i32::try_from(meta.parts.len()).ok()).flatten()
}

/// The checksum of the returned bytes. Whole objects and parts can have a checksum, but ranges
/// cannot.
fn shown_checksum(wanted: Wanted, meta: &ObjectMeta) -> (Option<&Checksum>, Option<ChecksumType>) {
    let whole = meta.checksum.as_ref();
    let kind = whole.map(|checksum| checksum_type(checksum.composite));
    match wanted {
        Wanted::Whole => (whole, kind),
        Wanted::Part(_) if meta.parts.is_empty() => (whole, kind),
        Wanted::Part(number) => {
            let part = meta.part_index(number).map(|index| &meta.parts[index]);
            (part.and_then(|part| part.checksum.as_ref()), kind)
        }
        Wanted::Range { .. } | Wanted::Suffix(_) => (None, None),
    }
}

/// Adapts the store's byte stream to a hyper body of known length.
struct OutgoingBody {
    source: ByteStream,
    left: u64,
}

impl http_body::Body for OutgoingBody {
    type Data = Bytes;
    type Error = StoreError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StoreError>>> {
        let item = ready!(self.source.as_mut().poll_next(context));
        if let Some(Ok(bytes)) = &item {
            self.left = self.left.saturating_sub(bytes.len() as u64);
        }
        if let Some(Err(error)) = &item {
            // The status line has been sent, so hyper can signal the error only by closing the
            // connection.
            tracing::warn!(%error, "reading an object failed after the response had started");
        }
        Poll::Ready(item.map(|item| item.map(Frame::data)))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
