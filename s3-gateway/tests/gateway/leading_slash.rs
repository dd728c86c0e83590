//! Buckets that drop the leading slash of keys (INV-GATE-5). `test_leading_slash.py` compares their
//! responses with MinIO's.

use crate::support::{Answer, Call, Harness, begun_in_parts, get, put};

async fn set(harness: &Harness, mode: &str) -> Answer {
    // The request is unique, because a repeated one would be refused as a replay.
    static SENT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let number = SENT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let path = format!("/_admin/v1/leading-slash?bucket=bkt&mode={mode}&id={number}");
    Call::new("POST", &path).send(harness).await
}

#[tokio::test]
async fn a_slash_does_not_bypass_a_deny() {
    let harness = Harness::with_bucket().await;
    set(&harness, "drop").await.ok();
    put(&harness, "/bkt/secret/a", b"precious").await.ok();
    let statements = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/secret/*"}"#;
    harness.user("anna", statements).await;
    let anna = |method, path: &str| Call::new(method, path).by("anna");
    anna("PUT", "/bkt//open").send(&harness).await.ok();
    for key in ["/secret/a", "///secret//a"] {
        let path = format!("/bkt/{key}");
        for call in [
            anna("GET", &path),
            anna("PUT", &path),
            anna("DELETE", &path),
            anna("POST", &format!("{path}?uploads")),
            anna("PUT", "/bkt/copy").header("x-amz-copy-source", &path),
        ] {
            call.send(&harness).await.refused(403, "AccessDenied");
        }
        let xml = format!("<Delete><Object><Key>{key}</Key></Object></Delete>");
        let deleted = anna("POST", "/bkt?delete").body(xml).send(&harness).await;
        assert_eq!(deleted.tag("Code"), "AccessDenied");
    }
    for path in ["/bkt//", "/bkt//open/../secret/a"] {
        anna("DELETE", path).send(&harness).await.refused(400, "InvalidArgument");
    }
    assert_eq!(get(&harness, "/bkt").await.tags("Key"), ["open", "secret/a"]);
    assert_eq!(get(&harness, "/bkt//secret/a").await.text(), "precious");
}

#[tokio::test]
async fn the_setting_is_refused_while_it_would_hide_a_key() {
    let harness = Harness::with_bucket().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    Call::new("PUT", "/bkt?versioning").body(versioning).send(&harness).await.ok();
    let complete = begun_in_parts(&harness, Call::new("POST", "/bkt//a?uploads")).await;
    set(&harness, "drop").await.refused(409, "InvalidBucketState");
    let written = complete.send(&harness).await;
    let marker = Call::new("DELETE", "/bkt//a").send(&harness).await;
    for version in [written, marker] {
        set(&harness, "drop").await.refused(409, "InvalidBucketState");
        let path = format!("/bkt//a?versionId={}", version.ok().header("x-amz-version-id"));
        Call::new("DELETE", &path).send(&harness).await.ok();
    }
    set(&harness, "drop").await.ok();
    let replica = Call::new("PUT", "/bkt//a?versionId=null");
    let replica = replica.header("x-minio-source-replication-request", "true").send(&harness).await;
    assert!(replica.text().contains("leading-slash bkt keep"), "{}", replica.text());
    put(&harness, "/bkt//a", b"v").await.ok();
    set(&harness, "keep").await.ok();
    get(&harness, "/bkt//a").await.refused(404, "NoSuchKey");
    get(&harness, "/bkt/a").await.ok();
}
