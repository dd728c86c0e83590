//! Early responses for copies and multipart completions, which may take minutes. SDKs time out and
//! retry if they receive nothing for a minute.
//!
//! S3 sends `200` and its headers when it starts on such a request, then white space at intervals,
//! and finally the result or error in the body, where SDKs look for it (S3 API: CopyObject,
//! UploadPartCopy and CompleteMultipartUpload). This gateway does so only if an operation takes
//! longer than [`QUIET`]. All other responses have the status of their outcome.
//!
//! An object's version ID is sent in a header, but is known only once the version is written. In a
//! versioned bucket, the headers are therefore held back for as long as clients allow.

use std::time::Duration;

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{self, BoxFuture, Either},
    stream,
};
use http::{Method, Response, header, request::Parts};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use s3s::StdError;

use crate::response::GatewayBody;

/// The wait before an early response in an unversioned bucket, and the interval between the spaces
/// of any early response. It is well below the 30 s after which some clients and proxies
/// disconnect.
const QUIET: Duration = Duration::from_secs(10);

/// The longest wait for a version ID. A multipart completion has 20 s to write its object. The wait
/// is longer than that, but still below the 30 s after which some clients and proxies disconnect.
const QUIET_FOR_VERSION: Duration = Duration::from_secs(25);

/// The XML declaration, which must come first in a document. It is therefore sent before the white
/// space, and removed from the XML that follows.
const DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// Whether a request is a copy or a multipart completion.
pub(crate) fn may_take_long(parts: &Parts) -> bool {
    let query = parts.uri.query().unwrap_or_default();
    (parts.method == Method::PUT && parts.headers.contains_key("x-amz-copy-source"))
        || (parts.method == Method::POST && query.split('&').any(|p| p.starts_with("uploadId=")))
}

/// Returns the operation's response if it is ready in time. `has_versions` is polled only after
/// [`QUIET`].
///
/// # Errors
/// If the operation is not ready in time, `Err` holds the early response, which is not a failure.
/// Its body is completed when the operation ends.
pub(crate) async fn respond_in_time(
    mut answering: BoxFuture<'static, Response<GatewayBody>>,
    has_versions: BoxFuture<'_, bool>,
) -> Result<Response<GatewayBody>, Response<s3s::Body>> {
    let timeout = async {
        tokio::time::sleep(QUIET).await;
        if has_versions.await {
            future::pending::<()>().await;
        }
    };
    let timeout = Box::pin(tokio::time::timeout(QUIET_FOR_VERSION, timeout));
    if let Either::Left((answer, _)) = future::select(&mut answering, timeout).await {
        return Ok(answer);
    }
    // The body is not polled while the client reads nothing, and the operation may hold locks that
    // other requests need. So a task runs it, until the body is dropped.
    let (task, answering) = answering.remote_handle();
    tokio::spawn(task);
    let waiting = stream::unfold(Some(answering), |answering| async {
        let mut answering = answering?;
        match tokio::time::timeout(QUIET, &mut answering).await {
            Ok(answer) => Some((rest_of(answer).await, None)),
            Err(_) => Some((Ok(Bytes::from_static(b" ")), Some(answering))),
        }
    });
    let begun = stream::iter([Ok::<_, StdError>(Bytes::from_static(DECLARATION))]);
    let body = StreamBody::new(begun.chain(waiting).map(|bytes| bytes.map(Frame::data)));
    let answer = Response::builder().header(header::CONTENT_TYPE, "application/xml");
    Err(answer.body(s3s::Body::http_body_unsync(body)).expect("the constant header is valid"))
}

/// The body of `answer` without its XML declaration.
async fn rest_of(answer: Response<GatewayBody>) -> Result<Bytes, StdError> {
    let body = answer.into_body().collect().await?.to_bytes();
    Ok(if body.starts_with(DECLARATION) { body.slice(DECLARATION.len()..) } else { body })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &str = "<CopyObjectResult/>";

    async fn after(seconds: u64) -> Response<GatewayBody> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let xml = [DECLARATION, ANSWER.as_bytes()].concat();
        Response::new(GatewayBody::new(xml.into(), None))
    }

    async fn respond(seconds: u64, has_versions: bool) -> Option<Response<s3s::Body>> {
        respond_in_time(Box::pin(after(seconds)), Box::pin(future::ready(has_versions))).await.err()
    }

    #[tokio::test(start_paused = true)]
    async fn the_headers_wait_longer_for_a_version_id() {
        for (seconds, has_versions, is_early) in
            [(11, false, true), (24, true, false), (26, true, true)]
        {
            assert_eq!(respond(seconds, has_versions).await.is_some(), is_early, "{seconds} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_operation_continues_while_the_client_reads_nothing() {
        let (done, mut is_done) = tokio::sync::oneshot::channel();
        let operation = async {
            let response = after(15).await;
            done.send(()).unwrap();
            response
        };
        let _unread = respond_in_time(Box::pin(operation), Box::pin(future::ready(false))).await;
        tokio::time::sleep(QUIET).await;
        assert_eq!(is_done.try_recv(), Ok(()));
    }

    /// Goal: in an unversioned bucket, a slow response is never silent for longer than [`QUIET`],
    /// and its body is one XML document. Clients would otherwise time out on copies of some
    /// gigabytes, and retry them forever. Method: operations that finish after 9 s and after 35 s.
    #[tokio::test(start_paused = true)]
    async fn late_answers_begin_in_time() {
        assert!(respond(9, false).await.is_none(), "in time, with its own status");
        let begun = respond(35, false).await.expect("it should have begun");
        assert_eq!(begun.status(), 200);
        let mut body = begun.into_body();
        let mut text = Vec::new();
        let mut last = tokio::time::Instant::now();
        while let Some(frame) = body.frame().await {
            text.extend_from_slice(&frame.unwrap().into_data().unwrap());
            assert!(last.elapsed() <= QUIET);
            last = tokio::time::Instant::now();
        }
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text, format!("{}  {ANSWER}", str::from_utf8(DECLARATION).unwrap()));
    }
}
