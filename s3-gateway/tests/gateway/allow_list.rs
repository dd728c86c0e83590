//! A request for a feature that its operation does not implement is refused, and leaves the object
//! and the bucket unchanged. The tests use the whole service over HTTP.

use crate::support::{Call, Harness, begun_in_parts, get, put};

/// A request with an unknown, misplaced or incomplete subresource is never applied to the object
/// itself. Regression test: s3s predates S3's annotations, so boto3's `put_object_annotation` was
/// routed as `PutObject` and replaced the object with the annotation.
#[tokio::test]
async fn subresources_are_not_the_object() {
    let harness = Harness::with_bucket().await;
    let (unknown, misplaced) = ((501, "NotImplemented"), (400, "InvalidArgument"));
    let calls = [
        ("PUT", "/bkt/k?annotation&annotationName=n", unknown),
        ("PUT", "/bkt/k?encryption", unknown),
        ("PUT", "/bkt/k?restore", misplaced),
        ("PUT", "/bkt/k?renameObject", unknown),
        ("PUT", "/bkt/k?append&position=0", unknown),
        ("PUT", "/bkt/k?ifGenerationMatch=0", unknown),
        ("PUT", "/bkt/k?%66oo", unknown),
        ("PUT", "/bkt/k?acl", (400, "MalformedXML")),
        ("PUT", "/bkt/k?tagging", (400, "MalformedXML")),
        ("PUT", "/bkt/k?partNumber=1", misplaced),
        ("PUT", "/bkt/k?uploadId=x", misplaced),
        ("PUT", "/bkt/k?uploads", misplaced),
        ("PUT", "/bkt/k?versionId=null", misplaced),
        ("PUT", "/bkt/k?x-id=PutObjectAnnotation", unknown),
        ("POST", "/bkt/k?uploads&annotation", unknown),
        ("DELETE", "/bkt/k?annotation&annotationName=n", unknown),
        ("DELETE", "/bkt/k?acl", misplaced),
        ("DELETE", "/bkt/k?legal-hold", misplaced),
        ("DELETE", "/bkt/k?partNumber=1", misplaced),
        ("DELETE", "/bkt/k?UploadId=1", unknown),
        // There are none to delete.
        ("DELETE", "/bkt/k?tagging", (204, "")),
        ("GET", "/bkt/k?annotation&annotationName=n", unknown),
        ("GET", "/bkt/k?annotation=", unknown),
        ("GET", "/bkt/k?uploads", misplaced),
        ("HEAD", "/bkt/k?annotation", (501, "")),
        ("GET", "/bkt?metadataAnnotationTable", unknown),
        ("GET", "/bkt?list-type=3", misplaced),
        ("PUT", "/bkt?metadataAnnotationTable", unknown),
        ("PUT", "/new?metadataAnnotationTable", (404, "NoSuchBucket")),
        ("PUT", "/bkt?abac", unknown),
        ("PUT", "/new?abac", (404, "NoSuchBucket")),
    ];
    for (method, path, (status, code)) in calls {
        put(&harness, "/bkt/k", b"precious").await.ok();
        let answer = Call::new(method, path).body("<X/>").send(&harness).await;
        assert_eq!(
            (answer.status, answer.tag("Code").as_str()),
            (status, code),
            "{method} {path} {}",
            answer.text()
        );
        assert_eq!(get(&harness, "/bkt/k").await.text(), "precious", "{method} {path}");
    }
    assert_eq!(get(&harness, "/new").await.status, 404);
    let listed = get(&harness, "/bkt?uploads").await;
    assert_eq!(listed.ok().tags("UploadId").len(), 0);
}

/// A DELETE with a subresource never deletes the bucket itself, even if the bucket is empty.
#[tokio::test]
async fn subresources_are_not_the_bucket() {
    let harness = Harness::with_bucket().await;
    let (unknown, misplaced) = ((501, "NotImplemented"), (400, "InvalidArgument"));
    for (name, (status, code)) in [
        ("metadataAnnotationTable", unknown),
        ("foo", unknown),
        ("acl", misplaced),
        ("versioning", misplaced),
        ("logging", misplaced),
        ("notification", misplaced),
        ("x-id=DeleteBucketAnnotations", unknown),
    ] {
        let path = format!("/bkt?{name}");
        Call::new("DELETE", &path).send(&harness).await.refused(status, code);
        assert_eq!(get(&harness, "/bkt").await.status, 200, "{name}");
    }
    for unset in ["policy", "tagging", "cors", "lifecycle", "encryption", "publicAccessBlock"] {
        Call::new("DELETE", &format!("/bkt?{unset}")).send(&harness).await.ok();
        assert_eq!(get(&harness, "/bkt").await.status, 200, "{unset}");
    }
    Call::new("DELETE", "/bkt?x-id=DeleteBucket").send(&harness).await.ok();
    Call::new("DELETE", "/bkt?policy").send(&harness).await.refused(404, "NoSuchBucket");
}

/// Harmless parameters, such as cache busters and the SDKs' `x-id`, are accepted. A request with an
/// invalid `Range`, which is hidden from s3s, is checked like any other.
#[tokio::test]
async fn parameters_that_change_nothing_pass() {
    let harness = Harness::with_bucket().await;
    Call::new("PUT", "/bkt/k?x-id=PutObject").body("v").send(&harness).await.ok();
    let extras = Call::new("PUT", "/bkt/k?foo=bar&1723456789").header("x-amz-invented", "yes");
    extras.header("x-amz-storage-class", "").body("v").send(&harness).await.ok();
    for path in ["/bkt/k?v=2", "/bkt/k?utm_source=a&utm_medium=b", "/bkt/k?x-id=GetObject"] {
        assert_eq!(get(&harness, path).await.ok().text(), "v", "{path}");
        let presigned = Call::new("GET", path).send_presigned(&harness, 60).await;
        assert_eq!(presigned.ok().text(), "v", "{path}");
    }
    let odd = |path| Call::new("GET", path).header("range", "rubbish");
    assert_eq!(odd("/bkt/k?v=2").send(&harness).await.ok().text(), "v");
    odd("/bkt/k?annotation").send(&harness).await.refused(501, "NotImplemented");
}

/// Headers that request an unsupported feature or a condition that the operation does not evaluate
/// are refused, including invented ones that S3 may add later.
#[tokio::test]
async fn headers_are_not_passed_over() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"precious").await.ok();
    let past = "Sat, 29 Oct 1994 19:43:31 GMT";
    for (method, path, name, value, (status, code)) in [
        ("PUT", "/bkt/k", "x-amz-if-invented", "yes", (501, "NotImplemented")),
        ("PUT", "/bkt/k", "x-amz-object-lock-invented", "yes", (501, "NotImplemented")),
        ("PUT", "/bkt/k", "x-amz-append", "true", (501, "NotImplemented")),
        ("PUT", "/bkt/k", "x-minio-invented", "yes", (501, "NotImplemented")),
        ("PUT", "/bkt/k", "x-amz-mp-object-size", "4", (400, "InvalidArgument")),
        ("PUT", "/bkt/k", "if-unmodified-since", past, (501, "NotImplemented")),
        ("PUT", "/bkt/k", "content-range", "bytes 0-3/8", (501, "NotImplemented")),
        ("DELETE", "/bkt/k", "if-none-match", "*", (501, "NotImplemented")),
        ("DELETE", "/bkt/k", "x-amz-copy-source", "/bkt/o", (400, "InvalidArgument")),
        ("POST", "/bkt/k?uploads", "if-none-match", "*", (412, "PreconditionFailed")),
        ("PUT", "/new", "x-amz-bucket-namespace", "account-regional", (501, "NotImplemented")),
    ] {
        let call = Call::new(method, path).header(name, value).body("note");
        call.send(&harness).await.refused(status, code);
        assert_eq!(get(&harness, "/bkt/k").await.text(), "precious", "{method} {path} {name}");
    }
    assert_eq!(get(&harness, "/new").await.status, 404);
    let usual = Call::new("PUT", "/bkt/k").header("x-amz-acl", "private").body("v");
    let usual = usual.header("x-amz-storage-class", "STANDARD").header("x-amz-meta-a", "b");
    usual.header("x-amz-request-payer", "requester").send(&harness).await.ok();
}

/// An XML element that s3s does not know is refused, and nothing is created, deleted or completed.
#[tokio::test]
async fn elements_are_not_passed_over() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"precious").await.ok();
    let calls = [
        ("PUT", "/new", "<CreateBucketConfiguration><Zone/></CreateBucketConfiguration>"),
        ("POST", "/bkt?delete", "<Delete><Object><Key>k</Key><OnlyIfCold/></Object></Delete>"),
    ];
    for (method, path, xml) in calls {
        let answer = Call::new(method, path).body(xml).send(&harness).await;
        answer.refused(501, "NotImplemented");
    }
    let created = Call::new("POST", "/bkt/u?uploads").send(&harness).await;
    let path = format!("/bkt/u?uploadId={}", created.ok().tag("UploadId"));
    let part = Call::new("PUT", &format!("{path}&partNumber=1")).body("v").send(&harness).await;
    let part = format!("<PartNumber>1</PartNumber><ETag>{}</ETag>", part.ok().header("etag"));
    let complete = |sum: &str| {
        let xml =
            format!("<CompleteMultipartUpload><Part>{part}{sum}</Part></CompleteMultipartUpload>");
        Call::new("POST", &path).body(xml)
    };
    let unknown = complete("<ChecksumBLAKE3>AAAA</ChecksumBLAKE3>").send(&harness).await;
    unknown.refused(501, "NotImplemented");
    complete("<Size>1</Size><LastModified>now</LastModified>").send(&harness).await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.text(), "precious");
    assert_eq!(get(&harness, "/new").await.status, 404);
}

/// minio-go states a condition only when it creates an upload. The completion must not replace an
/// object that was written meanwhile, however often it is retried.
#[tokio::test]
async fn the_conditions_of_a_new_upload_hold_at_its_completion() {
    let harness = Harness::with_bucket().await;
    let create = |name, value: &str| Call::new("POST", "/bkt/k?uploads").header(name, value);
    let late = begun_in_parts(&harness, create("if-none-match", "*")).await;
    let etag = put(&harness, "/bkt/k", b"first").await.ok().header("etag").to_owned();
    for _ in 0..2 {
        late.clone().send(&harness).await.refused(412, "PreconditionFailed");
    }
    let outdated = begun_in_parts(&harness, create("if-match", &format!("\"a\", {etag}"))).await;
    put(&harness, "/bkt/k", b"second").await.ok();
    outdated.send(&harness).await.refused(412, "PreconditionFailed");
    assert_eq!(get(&harness, "/bkt/k").await.text(), "second");

    Call::new("DELETE", "/bkt/k").send(&harness).await.ok();
    for _ in 0..2 {
        late.clone().send(&harness).await.ok();
    }
    let head = holdfast_engine_api::api::GetObject {
        bucket: "bkt".to_owned(),
        key: "k".into(),
        ..Default::default()
    };
    let stored = harness.parts().0.head_object(head).await.expect("the object");
    assert!(!stored.info.meta.headers.contains_key("if-none-match"));
}

/// A delete succeeds with the headers of an upload, and they do not satisfy a policy's condition.
/// Regression test: ClickHouse sends them with every request, and never freed any space.
#[tokio::test]
async fn deletes_ignore_the_headers_of_uploads() {
    let harness = Harness::with_bucket().await;
    let statement = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*",
        "Condition": {"StringEquals": {"s3:x-amz-acl": "private"}}}"#;
    harness.user("anna", statement).await;
    let with_acl = |method| Call::new(method, "/bkt/k").header("x-amz-acl", "private");
    with_acl("PUT").by("anna").send(&harness).await.ok();
    with_acl("DELETE").by("anna").send(&harness).await.refused(403, "AccessDenied");
    with_acl("DELETE").send(&harness).await.ok();
    get(&harness, "/bkt/k").await.refused(404, "NoSuchKey");
}

/// A header that an operation ignores does not satisfy the condition of a policy.
#[tokio::test]
async fn ignored_tags_grant_nothing() {
    let harness = Harness::with_bucket().await;
    let statement = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*",
        "Condition": {"StringEquals": {"s3:RequestObjectTag/team": "a"}}}"#;
    harness.user("anna", statement).await;
    let tagged = |method| Call::new(method, "/bkt/k").header("x-amz-tagging", "team=a");
    tagged("PUT").by("anna").send(&harness).await.ok();
    let copy = Call::new("PUT", "/bkt/copy").header("x-amz-copy-source", "/bkt/k");
    let copy = copy.header("x-amz-tagging", "team=a").by("anna");
    copy.clone().send(&harness).await.refused(403, "AccessDenied");
    copy.header("x-amz-tagging-directive", "REPLACE").send(&harness).await.ok();
    tagged("DELETE").by("anna").send(&harness).await.refused(403, "AccessDenied");
    tagged("DELETE").send(&harness).await.ok();
}
