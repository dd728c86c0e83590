//! Multipart uploads: their requests and documents, and the size of their parts.
//!
//! The caller decides where the bytes of a part come from and how many parts are in flight. Its
//! [`S3Sender`] decides about retries.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use holdfast_types::limits::PARTS_MAX;
use http::{HeaderMap, Method, StatusCode};
use quick_xml::escape::escape;

use super::{CallError, ErrorDocument, S3Call, S3Sender, ServerRole, XmlElement, expect_root};

/// The size and ETag of each part that the server has, by number.
pub type ReceivedParts = BTreeMap<u32, (u64, String)>;

/// An open multipart upload. Dropping it leaves the upload open, so that it can be resumed.
pub struct MultipartUpload<'a> {
    sender: &'a dyn S3Sender,
    object: S3Call,
    id: String,
}

impl<'a> MultipartUpload<'a> {
    /// Starts an upload with a POST that has the object's metadata. Returns the upload's ID, and
    /// the headers of the response.
    pub async fn create(
        sender: &dyn S3Sender,
        post: S3Call,
    ) -> Result<(String, HeaderMap), CallError> {
        let response = sender.send_call(&post.query("uploads", ""), Bytes::new()).await?;
        let id = XmlElement::parse(response.body())?.text_of("UploadId").to_owned();
        if id.is_empty() {
            let message = "the destination returned no upload ID; check the URL";
            return Err(CallError::Invalid(message.to_owned()));
        }
        Ok((id, response.into_parts().0.headers))
    }

    /// The upload with this ID. Its parts, listings and abort get the path and headers of `object`.
    pub fn new(sender: &'a dyn S3Sender, object: S3Call, id: &str) -> Self {
        Self { sender, object, id: id.to_owned() }
    }

    /// The request for a part, to which the caller adds a body or the source of a copy. Parts are
    /// numbered from 1.
    pub fn part_call(&self, number: u32) -> S3Call {
        self.call(Method::PUT).query("partNumber", number.to_string())
    }

    /// The parts that the server has. The listing ends at a page that adds none.
    pub async fn list_parts(&self) -> Result<ReceivedParts, CallError> {
        let mut parts = ReceivedParts::new();
        loop {
            let known = parts.len();
            let after = parts.keys().next_back().map(u32::to_string).unwrap_or_default();
            let call = self.call(Method::GET).optional("part-number-marker", &after);
            let response = self.sender.send_call(&call, Bytes::new()).await?;
            let page = expect_root(response.body(), "ListPartsResult")?;
            parts.extend(page.children.iter().filter_map(read_part));
            let may_have_more = (known + 1..PARTS_MAX).contains(&parts.len());
            if page.text_of("IsTruncated") != "true" || !may_have_more {
                return Ok(parts);
            }
        }
    }

    /// Completes the upload with a POST that has any conditions, and returns the object's ETag.
    /// If the sender passes on an error in the body of a 200 response, that error counts as a 503.
    pub async fn complete(
        &self,
        post: S3Call,
        parts: &[UploadedPart],
    ) -> Result<String, CallError> {
        let call = post.query("uploadId", &self.id);
        let body = self.sender.send_call(&call, completion_document(parts)).await?.into_body();
        if ErrorDocument::is_in(&body) {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            let error = ErrorDocument::read(status, &body);
            return Err(error.into_error(ServerRole::Destination, status));
        }
        Ok(expect_root(&body, "CompleteMultipartUploadResult")?.text_of("ETag").to_owned())
    }

    /// Frees the parts. It is not an error if the upload has already ended.
    pub async fn abort(&self) -> Result<(), CallError> {
        match self.sender.send_call(&self.call(Method::DELETE), Bytes::new()).await {
            Err(error) if !error.has_code("NoSuchUpload") => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns `outcome`, after aborting the upload if it is an error for which `is_final` holds.
    /// A failure of the abort is ignored, so the caller must clean up old uploads later.
    pub async fn abort_on<T>(
        &self,
        is_final: fn(&CallError) -> bool,
        outcome: Result<T, CallError>,
    ) -> Result<T, CallError> {
        if outcome.as_ref().is_err_and(is_final) {
            let _ = self.abort().await;
        }
        outcome
    }

    fn call(&self, method: Method) -> S3Call {
        let mut call = self.object.clone();
        call.method = method;
        call.query("uploadId", &self.id)
    }
}

/// A part that the server has stored.
pub struct UploadedPart {
    /// The part number, from 1.
    pub number: u32,
    /// The part's ETag, with or without its quotes.
    pub etag: String,
    /// The algorithm, such as `SHA256`, and the value in Base64.
    pub checksum: Option<(String, String)>,
}

impl UploadedPart {
    /// Parts without checksums, numbered from 1.
    pub fn numbered(etags: impl IntoIterator<Item = String>) -> Vec<Self> {
        (1..).zip(etags).map(|(number, etag)| Self { number, etag, checksum: None }).collect()
    }

    fn to_xml(&self) -> String {
        let checksum = self.checksum.as_ref().map(|(algorithm, value)| {
            format!("<Checksum{algorithm}>{}</Checksum{algorithm}>", escape(value))
        });
        format!(
            "<Part><PartNumber>{}</PartNumber><ETag>{}</ETag>{}</Part>",
            self.number,
            escape(&self.etag),
            checksum.unwrap_or_default()
        )
    }
}

/// The part size for a body of `size` bytes: `preferred`, unless that would need too many parts.
#[must_use]
pub fn part_bytes(size: u64, preferred: u64) -> u64 {
    preferred.max(size.div_ceil(PARTS_MAX as u64))
}

/// Divides a body into parts of [`part_bytes`], of which the last may be shorter. An empty body has
/// one empty part.
pub fn part_ranges(size: u64, preferred: u64) -> impl Iterator<Item = Range<u64>> {
    let bytes = part_bytes(size, preferred);
    (0..size.div_ceil(bytes).max(1)).map(move |index| index * bytes..size.min((index + 1) * bytes))
}

/// The number, size and ETag of a listed part.
#[must_use]
pub fn read_part(part: &XmlElement) -> Option<(u32, (u64, String))> {
    let number = part.text_of("PartNumber").parse().ok()?;
    Some((number, (part.text_of("Size").parse().ok()?, part.text_of("ETag").to_owned())))
}

fn completion_document(parts: &[UploadedPart]) -> Bytes {
    let root = "CompleteMultipartUpload";
    let parts: String = parts.iter().map(UploadedPart::to_xml).collect();
    format!(r#"<{root} xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{parts}</{root}>"#).into()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use holdfast_macros::dyn_async;
    use holdfast_sigv4::text;
    use http::Response;
    use parking_lot::Mutex;

    use super::*;

    type Reply = (u16, &'static str);

    const CREATED: Reply = (200, "<R><UploadId>u</UploadId></R>");
    const EMPTY: Reply = (200, "");
    const COMPLETED: Reply =
        (200, "<CompleteMultipartUploadResult><ETag>whole</ETag></CompleteMultipartUploadResult>");
    const DENIED: Reply = (403, "<Error><Code>AccessDenied</Code></Error>");
    const BUSY: Reply = (503, "<Error><Code>SlowDown</Code></Error>");
    const ABORT: &str = "DELETE /b/k?uploadId=u [all]";

    /// Gives its replies in order, and records each request with the names of its headers.
    struct FakeSender {
        replies: Mutex<VecDeque<Reply>>,
        requests: Mutex<Vec<String>>,
    }

    #[dyn_async]
    impl S3Sender for FakeSender {
        async fn send_call(
            &self,
            call: &S3Call,
            body: Bytes,
        ) -> Result<Response<Bytes>, CallError> {
            let names: Vec<&str> = call.headers.iter().map(|(name, _)| &**name).collect();
            let head = format!("{} {}?{}", call.method, call.path, text::query(&call.query));
            let body = String::from_utf8_lossy(&body);
            self.requests.lock().push(format!("{head} [{}]{body}", names.join(" ")));
            let (status, xml) = self.replies.lock().pop_front().expect("a reply for each request");
            let status = StatusCode::from_u16(status).unwrap();
            if status.is_success() {
                return Ok(Response::builder().header("etag", "\"e\"").body(xml.into()).unwrap());
            }
            let error = ErrorDocument::read(status, xml.as_bytes());
            Err(error.into_error(ServerRole::Destination, status))
        }
    }

    impl FakeSender {
        fn new(replies: &[Reply]) -> Self {
            let replies = Mutex::new(replies.iter().copied().collect());
            Self { replies, requests: Mutex::default() }
        }

        fn upload(&self, id: &str) -> MultipartUpload<'_> {
            MultipartUpload::new(self, S3Call::new(Method::PUT, "/b/k").header("all", "1"), id)
        }

        /// Uploads one part, and aborts after a failure that is not transient.
        async fn write(&self) -> Result<String, CallError> {
            let post = |header| S3Call::new(Method::POST, "/b/k").header(header, "1");
            let (id, _) = MultipartUpload::create(self, post("x-amz-meta-a")).await?;
            let upload = self.upload(&id);
            let completing = async {
                let etag = self.put(&upload.part_call(1), "data".into()).await?;
                upload.complete(post("if-match"), &UploadedPart::numbered([etag])).await
            };
            upload.abort_on(|error| !error.is_transient(), completing.await).await
        }
    }

    #[tokio::test]
    async fn each_step_gets_its_own_headers() {
        let sender = FakeSender::new(&[CREATED, EMPTY, COMPLETED]);
        assert_eq!(sender.write().await.unwrap(), "whole");
        let expected = [
            "POST /b/k?uploads= [x-amz-meta-a]",
            "PUT /b/k?partNumber=1&uploadId=u [all]data",
            "POST /b/k?uploadId=u [if-match]<CompleteMultipartUpload \
             xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Part><PartNumber>1</PartNumber>\
             <ETag>&quot;e&quot;</ETag></Part></CompleteMultipartUpload>",
        ];
        assert_eq!(*sender.requests.lock(), expected);
    }

    /// The error is that of the failed step, even if the abort fails too.
    #[tokio::test]
    async fn a_final_failure_after_the_creation_aborts_the_upload() {
        let cases: [(&[Reply], &str, bool); 7] = [
            (&[DENIED], "AccessDenied", false),
            (&[(200, "<html/>")], "no upload ID", false),
            (&[CREATED, DENIED, EMPTY], "AccessDenied", true),
            (&[CREATED, BUSY], "SlowDown", false),
            (&[CREATED, EMPTY, DENIED, BUSY], "AccessDenied", true),
            (&[CREATED, EMPTY, BUSY], "SlowDown", false),
            (&[CREATED, EMPTY, (200, "<html/>"), EMPTY], "html instead of", true),
        ];
        for (replies, message, is_aborted) in cases {
            let sender = FakeSender::new(replies);
            let error = sender.write().await.unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
            assert_eq!(sender.requests.lock().last().unwrap() == ABORT, is_aborted, "{replies:?}");
        }
    }

    #[tokio::test]
    async fn an_error_in_a_200_response_fails_the_completion() {
        let late = (200, "  <Error><Code>InvalidPart</Code></Error>\n");
        let error = FakeSender::new(&[CREATED, EMPTY, late]).write().await.unwrap_err();
        assert!(error.has_code("InvalidPart") && error.is_transient(), "{error}");
    }

    #[tokio::test]
    async fn aborting_an_upload_that_has_ended_succeeds() {
        let sender = FakeSender::new(&[(404, "<Error><Code>NoSuchUpload</Code></Error>"), DENIED]);
        sender.upload("u").abort().await.unwrap();
        assert!(sender.upload("u").abort().await.unwrap_err().has_code("AccessDenied"));
    }

    #[tokio::test]
    async fn a_listing_of_parts_continues_until_it_stops_advancing() {
        let page = "<ListPartsResult><IsTruncated>true</IsTruncated>\
            <Part><PartNumber>3</PartNumber><Size>7</Size><ETag>e</ETag></Part></ListPartsResult>";
        let sender = FakeSender::new(&[(200, page), (200, page), (200, page), DENIED]);
        let parts = sender.upload("u").list_parts().await.unwrap();
        assert_eq!(parts, [(3, (7, "e".to_owned()))].into());
        assert_eq!(sender.requests.lock()[1], "GET /b/k?part-number-marker=3&uploadId=u [all]");
        assert!(sender.upload("u").list_parts().await.unwrap_err().has_code("AccessDenied"));
    }

    #[test]
    fn parts_grow_only_if_there_would_be_too_many() {
        let ends = |size| part_ranges(size, 10).map(|range| range.end).collect::<Vec<_>>();
        assert_eq!([0, 10, 21].map(ends), [vec![0], vec![10], vec![10, 20, 21]]);
        assert_eq!([100_000, 100_001].map(|size| part_bytes(size, 10)), [10, 11]);
        assert_eq!(part_ranges(100_001, 10).last(), Some(99_990..100_001));
    }
}
