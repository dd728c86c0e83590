//! Everything that a client states about a multipart upload is verified or refused. The tests use
//! the whole service over HTTP.

use crate::support::{Answer, Call, Harness, get, put_in_parts};
use holdfast_engine_api::checksum::{Algorithm, Digester};

const BODY: &[u8] = b"a part that is the last one, too";

fn checksum(algorithm: Algorithm, body: &[u8]) -> String {
    let mut digester = Digester::new(Some(algorithm));
    digester.update(body);
    digester.finish().checksum.unwrap().value
}

/// An upload with one part, and that part as `CompleteMultipartUpload` lists it.
struct Upload {
    id: String,
    etag: String,
}

impl Upload {
    async fn create(harness: &Harness, headers: &[(&str, &str)]) -> String {
        let create = Call::new("POST", "/bkt/k?uploads");
        let create = headers.iter().fold(create, |call, (name, value)| call.header(name, value));
        create.send(harness).await.ok().tag("UploadId")
    }

    async fn part(harness: &Harness, id: &str, headers: &[(&str, &str)]) -> Answer {
        let path = format!("/bkt/k?partNumber=1&uploadId={id}");
        let part = Call::new("PUT", &path).body(BODY);
        headers
            .iter()
            .fold(part, |call, (name, value)| call.header(name, value))
            .send(harness)
            .await
    }

    async fn new(harness: &Harness, headers: &[(&str, &str)]) -> Self {
        let id = Self::create(harness, headers).await;
        let etag = Self::part(harness, &id, &[]).await.ok().header("etag").to_owned();
        Self { id, etag }
    }

    async fn complete(&self, harness: &Harness, headers: &[(&str, &str)], of_part: &str) -> Answer {
        let xml = format!(
            "<CompleteMultipartUpload><Part><ETag>{}</ETag>{of_part}<PartNumber>1</PartNumber></Part>\
             </CompleteMultipartUpload>",
            self.etag
        );
        let call = Call::new("POST", &format!("/bkt/k?uploadId={}", self.id)).body(xml);
        headers
            .iter()
            .fold(call, |call, (name, value)| call.header(name, value))
            .send(harness)
            .await
    }
}

/// Completion refuses checksums, checksum types and sizes that are wrong or cannot be verified, and
/// the upload can still be completed afterwards. Regression test: sizes, and checksums that the
/// upload did not have, were accepted and ignored.
#[tokio::test]
async fn what_complete_announces_is_compared() {
    let harness = Harness::with_bucket().await;
    let (crc, sha) = ("x-amz-checksum-crc32", "x-amz-checksum-sha256");
    let wrong = checksum(Algorithm::Crc32, b"other");
    let right = checksum(Algorithm::Crc32, BODY);
    let wrong_sha = checksum(Algorithm::Sha256, b"other");
    let algorithm = ("x-amz-checksum-algorithm", "CRC32");
    let full = [algorithm, ("x-amz-checksum-type", "FULL_OBJECT")];
    let named = format!("<ChecksumCRC32>{wrong}</ChecksumCRC32>");
    let size = BODY.len().to_string();
    let none: &[(&str, &str)] = &[];
    for (created, announced, of_part, code) in [
        (none, (crc, wrong.as_str()), "", "InvalidRequest"),
        (none, (crc, &right), "", "InvalidRequest"),
        (none, ("x-amz-checksum-type", "COMPOSITE"), "", "InvalidRequest"),
        (none, ("x-amz-request-payer", "requester"), &named, "InvalidPart"),
        (none, ("x-amz-mp-object-size", "5"), "", "InvalidRequest"),
        (none, ("x-amz-mp-object-size", "32 or so"), "", "InvalidArgument"),
        (&full, (crc, &wrong), "", "BadDigest"),
        (&full, (sha, &wrong_sha), "", "InvalidRequest"),
        (&full, ("x-amz-checksum-type", "COMPOSITE"), "", "InvalidRequest"),
        (&full[..1], ("x-amz-checksum-type", "FULL_OBJECT"), "", "InvalidRequest"),
        (&full, ("x-amz-checksum-type", "HALF_OBJECT"), "", "InvalidRequest"),
    ] {
        let upload = Upload::new(&harness, created).await;
        let answer = upload.complete(&harness, &[announced], of_part).await;
        answer.refused(400, code);
        assert_eq!(get(&harness, "/bkt/k").await.status, 404, "{announced:?}");
        let done = upload.complete(&harness, &[("x-amz-mp-object-size", &size)], "").await;
        done.ok();
        Call::new("DELETE", "/bkt/k").send(&harness).await.ok();
    }
    let upload = Upload::new(&harness, &full).await;
    let named = format!("<ChecksumCRC32>{right}</ChecksumCRC32>");
    let both = [(crc, right.as_str()), ("x-amz-checksum-type", "FULL_OBJECT")];
    upload.complete(&harness, &both, &named).await.ok();
}

/// A part with another checksum algorithm than its upload's is refused at once. An upload without
/// an algorithm accepts any.
#[tokio::test]
async fn parts_have_checksums_of_the_uploads_kind() {
    let harness = Harness::with_bucket().await;
    let sha1 = checksum(Algorithm::Sha1, BODY);
    let sha1 = [("x-amz-checksum-sha1", sha1.as_str())];
    let id = Upload::create(&harness, &[("x-amz-checksum-algorithm", "CRC32")]).await;
    let answer = Upload::part(&harness, &id, &sha1).await;
    answer.refused(400, "InvalidRequest");
    assert!(answer.tag("Message").contains("CRC32"), "{}", answer.text());
    let crc = checksum(Algorithm::Crc32, BODY);
    Upload::part(&harness, &id, &[("x-amz-checksum-crc32", crc.as_str())]).await.ok();
    let id = Upload::create(&harness, &[]).await;
    Upload::part(&harness, &id, &sha1).await.ok();
}

/// An upload's initiator may list its parts and abort it without an explicit Allow, unless a policy
/// denies that. Other users may not, including a new user with the same name.
#[tokio::test]
async fn uploads_are_ended_by_who_began_them() {
    let harness = Harness::with_bucket().await;
    let write =
        r#"{"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*"}"#;
    for user in ["anna", "bert"] {
        harness.user(user, write).await;
    }
    let begin = || Call::new("POST", "/bkt/k?uploads").by("anna");
    let id = begin().send(&harness).await.ok().tag("UploadId");
    let path = format!("/bkt/k?uploadId={id}");
    let send = |method: &str, user: &str| Call::new(method, &path).by(user).send(&harness);
    for method in ["GET", "DELETE"] {
        send(method, "bert").await.refused(403, "AccessDenied");
    }
    assert_eq!(send("GET", "anna").await.ok().tags("ID"), ["anna", "root"], "initiator and owner");

    let denied = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*",
        "Action": "s3:AbortMultipartUpload", "Resource": "arn:aws:s3:::bkt/*"}]}"#;
    Call::new("PUT", "/bkt?policy").body(denied).send(&harness).await.ok();
    send("DELETE", "anna").await.refused(403, "AccessDenied");
    Call::new("DELETE", "/bkt?policy").send(&harness).await.ok();
    send("DELETE", "anna").await.ok();
    send("DELETE", "anna").await.refused(404, "NoSuchUpload");

    put_in_parts(&harness, begin()).await;
    let listed = get(&harness, "/bkt?list-type=2&metadata=true").await;
    assert!(!listed.ok().text().contains("initiator"), "{}", listed.text());

    let left = begin().send(&harness).await.ok().tag("UploadId");
    harness.remove_user("anna").await;
    harness.user("anna", write).await;
    let path = format!("/bkt/k?uploadId={left}");
    Call::new("DELETE", &path).by("anna").send(&harness).await.refused(403, "AccessDenied");
}
