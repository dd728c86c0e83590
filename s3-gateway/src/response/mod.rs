//! Completes every response: adds the request ID, writes errors in S3's or MinIO's format, corrects
//! the XML of s3s, and removes the body where HTTP allows none.

pub(crate) mod early_response;

use std::{
    fmt::Write as _,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use quick_xml::escape::unescape;
use s3s::{S3Error, StdError};
use tracing::Span;

use crate::{
    activity::RequestEnd,
    admission::AdmissionPermit,
    context::RequestInfo,
    error::{ErrorElements, messages},
    extra_checksums,
    xml::{document::RawXml, list_xml::ListXml},
};

/// The beginning of every XML document.
const DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// The maximum total size of the values in an S3 XML error. Without a limit, an anonymous client
/// could tie up memory by sending long values and reading the response slowly. The limit is large
/// enough for all values of a request whose key is valid.
const ERROR_BYTES_MAX: usize = 14 << 10;

/// The body of a response. It holds the request's admission permit until its last byte is sent.
pub struct GatewayBody {
    inner: s3s::Body,
    place: Option<AdmissionPermit>,
    /// The request's span, which also covers reading the response's data.
    span: Span,
    completion: Option<RequestEnd>,
}

impl GatewayBody {
    pub(crate) fn new(inner: s3s::Body, place: Option<AdmissionPermit>) -> Self {
        Self { inner, place, span: Span::none(), completion: None }
    }

    pub(crate) fn traced(self, span: Span) -> Self {
        Self { span, ..self }
    }

    /// Makes the body count its bytes and report the end of the request.
    pub(crate) fn counted(mut self, mut completion: RequestEnd) -> Self {
        completion.send(0, self.inner.is_end_stream());
        self.completion = Some(completion);
        self
    }
}

impl Body for GatewayBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let this = &mut *self;
        let frame = this.span.in_scope(|| Pin::new(&mut this.inner).poll_frame(context));
        if let Some(completion) = &mut this.completion {
            completion.read(&frame);
        }
        let frame = ready!(frame);
        if let (Some(Ok(frame)), Some(completion)) = (&frame, &mut this.completion) {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            completion.send(bytes as u64, this.inner.is_end_stream());
        }
        if !matches!(frame, Some(Ok(_))) {
            if let Some(mut completion) = this.completion.take() {
                completion.send(0, frame.is_none());
            }
            this.place = None;
            this.span = Span::none();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        Body::size_hint(&self.inner)
    }
}

/// Marks the response of GetObjectAttributes, the only one whose XML has an ETag without quotes.
#[derive(Clone, Copy)]
pub(crate) struct UnquotedEtag;

/// The response for an error.
pub(crate) fn of_error(mut error: S3Error) -> Response<s3s::Body> {
    let elements = error.source().and_then(|source| source.downcast_ref::<ErrorElements>());
    let elements = elements.map(|ErrorElements(elements)| ErrorElements(elements.clone()));
    error.set_source(Box::new(ErrorElements(Vec::new())));
    let mut answer = error.to_http_response().unwrap_or_else(|error| {
        tracing::error!(%error, "cannot serialize an error as XML");
        let mut answer = Response::new(s3s::Body::empty());
        *answer.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        answer
    });
    if let Some(ErrorElements(elements)) = elements {
        answer.extensions_mut().insert(ExtraElements(elements));
    }
    answer
}

/// Elements of an error's XML that follow code and message.
#[derive(Clone)]
struct ExtraElements(Vec<(&'static str, String)>);

/// Completes a response.
pub(crate) fn finish(
    request_info: &RequestInfo,
    mut answer: Response<s3s::Body>,
) -> Response<s3s::Body> {
    if let Ok(id) = HeaderValue::from_str(&request_info.request_id) {
        answer.headers_mut().insert(const { HeaderName::from_static("x-amz-id-2") }, id.clone());
        answer.headers_mut().insert(const { HeaderName::from_static("x-amz-request-id") }, id);
    }
    // Browsers must not guess the type of an object from its bytes: they might run it as a script.
    let nosniff = HeaderValue::from_static("nosniff");
    answer.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    if request_info.is_left_waiting() {
        answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    extra_checksums::restore_headers(answer.headers_mut());
    // s3s ignores the status that most operations return.
    if let Some(status) = answer.extensions_mut().remove::<StatusCode>() {
        *answer.status_mut() = status;
    }
    let status = answer.status();
    if request_info.method == Method::HEAD {
        return finish_head(answer);
    }
    if request_info.is_minio_api() {
        if status.is_client_error() || status.is_server_error() {
            rewrite_error_body(request_info, &mut answer);
        }
        return answer;
    }
    if status == StatusCode::NOT_MODIFIED || status == StatusCode::NO_CONTENT {
        drop_body(&mut answer);
    } else if status.is_client_error() || status.is_server_error() {
        rewrite_error_body(request_info, &mut answer);
    } else if let Some(rows) = answer.extensions_mut().remove::<ListXml>() {
        rows.put_into(&mut answer);
    } else if let Some(RawXml(xml)) = answer.extensions_mut().remove() {
        answer.headers_mut().remove(header::CONTENT_LENGTH);
        *answer.body_mut() = xml.into();
    } else {
        let is_plain = answer.extensions_mut().remove::<UnquotedEtag>().is_some();
        rewrite(&mut answer, is_plain);
    }
    escape_controls(&mut answer);
    answer
}

/// Whether a byte is invalid in XML, or would be read as another byte (`\r` becomes `\n`).
const fn is_control(byte: u8) -> bool {
    byte < 0x20 && byte != b'\n' && byte != b'\t'
}

/// Escapes the control characters of keys as character references (`&#x1;`), as S3 does. XML 1.0
/// forbids such references too, but most parsers accept them, and other clients can use
/// `encoding-type=url`. Object data is not affected: it is streamed, and this function changes only
/// a body that is one buffer and starts with `<`.
fn escape_controls(answer: &mut Response<s3s::Body>) {
    let Some(body) = answer.body().bytes().filter(|body| body.starts_with(b"<")) else { return };
    // Each chunk is scanned without an early exit, so that the loop is vectorized.
    let has_controls = |piece: &[u8]| piece.iter().fold(false, |has, byte| has | is_control(*byte));
    if !body.chunks(1024).any(has_controls) {
        return;
    }
    let mut escaped = Vec::with_capacity(body.len() + 64);
    for byte in &body {
        if is_control(*byte) {
            escaped.extend_from_slice(format!("&#x{byte:X};").as_bytes());
        } else {
            escaped.push(*byte);
        }
    }
    answer.headers_mut().remove(header::CONTENT_LENGTH);
    *answer.body_mut() = escaped.into();
}

/// Removes the body of a HEAD response, even if the response is an error. Also sets status 206 if
/// the response has a `Content-Range`, because s3s returns 200 in that case.
fn finish_head(mut answer: Response<s3s::Body>) -> Response<s3s::Body> {
    if answer.status().is_success() {
        if answer.headers().contains_key(header::CONTENT_RANGE) {
            *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        *answer.body_mut() = s3s::Body::empty();
    } else {
        drop_body(&mut answer);
    }
    answer
}

fn drop_body(answer: &mut Response<s3s::Body>) {
    *answer.body_mut() = s3s::Body::empty();
    answer.headers_mut().remove(header::CONTENT_TYPE);
    answer.headers_mut().remove(header::CONTENT_LENGTH);
}

/// Corrects XML in which s3s differs from S3: s3s knows only five checksum algorithms, and always
/// quotes ETags. With `is_plain`, those quotes are removed.
fn rewrite(answer: &mut Response<s3s::Body>, is_plain: bool) {
    let Some(body) = answer.body().bytes().filter(|body| body.starts_with(b"<")) else { return };
    let Ok(text) = str::from_utf8(&body) else { return };
    let mut changed = extra_checksums::restore_xml(text);
    if is_plain {
        let text = changed.as_deref().unwrap_or(text);
        changed = Some(text.replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>"));
    }
    if let Some(changed) = changed {
        answer.headers_mut().remove(header::CONTENT_LENGTH);
        *answer.body_mut() = changed.into();
    }
}

/// Whether `NoSuchBucket` must replace this error response if the bucket does not exist. That
/// applies to errors in the request's arguments or features, which S3 checks only after it has
/// found the bucket.
pub(crate) fn yields_to_no_such_bucket(response: &Response<s3s::Body>) -> bool {
    let code = || {
        let body = response.body().bytes()?;
        element(str::from_utf8(&body).ok()?, "Code").map(str::to_owned)
    };
    match response.status().as_u16() {
        400 => {
            code().is_some_and(|code| code != "InvalidBucketName" && code != "InvalidHostHeader")
        }
        404 => code().is_some_and(|code| code == "NoSuchUpload" || code == "NoSuchVersion"),
        405 | 411 | 501 => true,
        _ => false,
    }
}

/// The content of an element, still escaped.
fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    let (_, behind) = xml.split_once(&format!("<{name}>"))?;
    Some(behind.split_once(&format!("</{name}>"))?.0)
}

/// Escapes `text` for XML and truncates the result to `bytes_max`, marking a cut with an ellipsis.
fn escape_beginning(text: &str, bytes_max: usize) -> String {
    const CUT: char = '\u{2026}';
    let mut escaped = String::new();
    for character in text.chars() {
        let before = escaped.len();
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\r' => escaped.push_str("&#xD;"),
            // XML 1.0 has no way to write these, and a client that cannot parse the document does
            // not see its error code. They are percent-encoded, as in a URL.
            '\0'..='\x08' | '\x0b'..='\x1f' | '\u{fffe}' | '\u{ffff}' => {
                for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(escaped, "%{byte:02X}");
                }
            }
            _ => escaped.push(character),
        }
        if escaped.len() + CUT.len_utf8() > bytes_max {
            escaped.truncate(before);
            escaped.push(CUT);
            break;
        }
    }
    escaped
}

/// Rewrites an error as S3 writes it, with AWS's message, our detail and the request's ID. Some
/// errors from s3s have only a code.
fn rewrite_error_body(request_info: &RequestInfo, answer: &mut Response<s3s::Body>) {
    let Some(body) = answer.body_mut().take_bytes() else { return };
    let xml = String::from_utf8_lossy(&body);
    let Some(code) = element(&xml, "Code") else {
        *answer.body_mut() = body.into();
        return;
    };
    request_info.activity.fail(code);
    // STS errors have their own format.
    if xml.contains("<ErrorResponse") {
        *answer.body_mut() = body.into();
        return;
    }
    let text = element(&xml, "Message").unwrap_or_default();
    let text = unescape(text).unwrap_or_else(|_| text.into());
    let (message, detail) = messages::message_and_detail(code, &text);
    let more = answer
        .extensions_mut()
        .remove::<ExtraElements>()
        .map(|ExtraElements(more)| more)
        .unwrap_or_default();
    answer.headers_mut().remove(header::CONTENT_LENGTH);
    if request_info.is_minio_api() {
        let field = |wanted| more.iter().find(|(name, _)| *name == wanted).map(|(_, it)| &it[..]);
        let detail = detail.or(field("Detail"));
        write_minio_error(request_info, answer, (code, message, detail), field("Cause"));
        return;
    }
    let mut written = format!("{DECLARATION}\n<Error><Code>{code}</Code>");
    let mut left = ERROR_BYTES_MAX;
    let mut write = |name: &str, value: &str| {
        // Each value gets at most half of the remaining space, so that later values have some.
        let value = escape_beginning(value, left / 2);
        left -= value.len();
        let _ = write!(written, "<{name}>{value}</{name}>");
    };
    write("Message", message);
    detail.iter().for_each(|detail| write("Detail", detail));
    more.iter().for_each(|(name, value)| write(name, value));
    match (code, request_info.resource.get()) {
        ("NoSuchBucket" | "BucketNotEmpty", Some(resource)) => {
            write("BucketName", resource.bucket().unwrap_or_default());
        }
        ("NoSuchKey", Some(resource)) => write("Key", resource.key().unwrap_or_default()),
        _ => {}
    }
    write("Resource", &request_info.path);
    write("RequestId", &request_info.request_id);
    write("HostId", &request_info.request_id);
    written.push_str("</Error>");
    *answer.body_mut() = written.into();
}

/// Writes an error as JSON, as MinIO does. The detail is appended to the message, because clients
/// show only the message.
fn write_minio_error(
    request_info: &RequestInfo,
    answer: &mut Response<s3s::Body>,
    (code, message, detail): (&str, &str, Option<&str>),
    cause: Option<&str>,
) {
    let message = match detail {
        Some(detail) => format!("{}: {detail}", message.trim_end_matches('.')),
        None => message.to_owned(),
    };
    let mut error = serde_json::json!({
        "Code": code,
        "Message": message,
        "Resource": request_info.path,
        "RequestId": request_info.request_id,
        "HostId": request_info.request_id,
    });
    if let Some(cause) = cause {
        error["Cause"] = cause.into();
    }
    *answer.body_mut() = error.to_string().into();
    let kind = HeaderValue::from_static("application/json");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
}
