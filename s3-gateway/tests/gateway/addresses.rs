//! Which bucket and key a request addresses, however it is written. The tests also create the
//! buckets and objects that a misreading would hit.

use crate::support::{Answer, Call, Harness, get, put};
use holdfast_engine_api::checksum::{Algorithm, Digester};

async fn harness(domain: &str) -> Harness {
    let harness = Harness::with(|config| config.domains = vec![domain.to_owned()]);
    for bucket in ["/data", "/logs", "/scratch"] {
        put(&harness, bucket, b"").await.ok();
    }
    put(&harness, "/logs/app.log", b"precious").await.ok();
    harness
}

/// Virtual-hosted-style requests, the default of the JavaScript, Go, Java and Rust SDKs, are served
/// below a configured domain and below `localhost`. Regression test: the bucket in the host was
/// ignored, so a PUT wrote to another bucket, deleting an object deleted a bucket, and an empty
/// listing made sync tools empty their copies.
#[tokio::test]
async fn buckets_in_the_host() {
    let harness = harness("store.example").await;
    for (host, presigned) in [
        ("data.store.example", false),
        ("data.store.example:9000", true),
        ("data.localhost:9000", false),
    ] {
        let send = async |method, path: &str, body: &'static [u8]| -> Answer {
            let mut call = Call::new(method, path).host(host).body(body);
            if presigned {
                let hash = holdfast_sigv4::sign::sha256_hex(body);
                call.query.push(("X-Amz-Content-Sha256".to_owned(), hash));
                call.send_presigned(&harness, 60).await
            } else {
                call.send(&harness).await
            }
        };
        send("PUT", "/logs/app.log", b"mine").await.ok();
        send("PUT", "/scratch", b"").await.ok();
        assert_eq!(send("GET", "/logs/app.log", b"").await.ok().text(), "mine", "{host}");
        let keys = send("GET", "/?list-type=2", b"").await.ok().tags("Key");
        assert_eq!(keys, ["logs/app.log", "scratch"], "{host}");
        let xml = b"<Delete><Object><Key>logs/app.log</Key></Object></Delete>";
        assert_eq!(send("POST", "/?delete", xml).await.ok().tags("Key"), ["logs/app.log"]);
        send("DELETE", "/scratch", b"").await.ok();
        assert_eq!(get(&harness, "/data").await.tags("Key").len(), 0);
        assert_eq!(get(&harness, "/logs/app.log").await.ok().text(), "precious");
        get(&harness, "/scratch").await.ok();
    }
    let create = Call::new("PUT", "/").host("new.store.example");
    create.send(&harness).await.ok();
    Call::new("HEAD", "/").host("new.localhost").send(&harness).await.ok();
    get(&harness, "/new").await.ok();
}

/// Without a matching domain, a host that may begin with a bucket name is refused instead of being
/// read as path-style. Ordinary host names of a store keep working.
#[tokio::test]
async fn hosts_that_nobody_named() {
    let harness = harness("other.example").await;
    for (method, path) in
        [("PUT", "/logs/app.log"), ("DELETE", "/scratch"), ("GET", "/?list-type=2"), ("PUT", "/")]
    {
        let call = Call::new(method, path).host("data.store.example");
        let refused = call.send(&harness).await;
        refused.refused(400, "InvalidHostHeader");
        assert!(refused.tag("Detail").contains("--domain"), "{}", refused.text());
    }
    assert_eq!(get(&harness, "/logs/app.log").await.ok().text(), "precious");
    get(&harness, "/scratch").await.ok();
    let names = [
        "storage-node1:9000",
        "s3.example.com",
        "10.0.0.1:9000",
        "[::1]:9000",
        "holdfast.default.svc.cluster.local",
        "other.example",
    ];
    for host in names {
        let read = Call::new("GET", "/logs/app.log").host(host).send(&harness).await;
        assert_eq!(read.ok().text(), "precious", "{host}");
    }
    // Creates a bucket whose name would make the host ambiguous: through that host, and through
    // another one while the host is in use.
    let taking = Call::new("PUT", "/holdfast").host("holdfast.default.svc.cluster.local");
    taking.send(&harness).await.refused(400, "InvalidHostHeader");
    put(&harness, "/holdfast", b"").await.ok();
    let read = Call::new("GET", "/logs/app.log").host("holdfast.default.svc.cluster.local");
    read.send(&harness).await.refused(400, "InvalidHostHeader");
}

/// A trailing slash after the bucket changes nothing. Regression test: it disabled the verification
/// of XML bodies, so a `DeleteObjects` with a wrong checksum was carried out.
#[tokio::test]
async fn a_slash_behind_the_bucket() {
    let harness = harness("store.example").await;
    let mut digester = Digester::new(Some(Algorithm::Crc32));
    digester.update(b"other");
    let wrong = digester.finish().checksum.unwrap().value;
    let xml = "<Delete><Object><Key>app.log</Key></Object></Delete>";
    for path in ["/logs?delete", "/logs/?delete="] {
        let delete = Call::new("POST", path).body(xml).header("x-amz-checksum-crc32", &wrong);
        delete.send(&harness).await.refused(400, "BadDigest");
    }
    for path in ["/new", "/new/"] {
        let xml = "<CreateBucketConfiguration><Zone/></CreateBucketConfiguration>";
        let create = Call::new("PUT", path).body(xml).send(&harness).await;
        create.refused(501, "NotImplemented");
    }
    assert_eq!(get(&harness, "/logs/?list-type=2").await.ok().tags("Key"), ["app.log"]);
}

/// `+` and spaces in URLs and headers are decoded as at AWS. Regression test: s5cmd encodes spaces
/// in a copy source as `+`, so a move copied the wrong object and deleted the right one.
#[tokio::test]
async fn pluses_and_spaces() {
    let harness = harness("store.example").await;
    put(&harness, "/data/run%207/m", b"spaced").await.ok();
    put(&harness, "/data/run%2B7/m", b"plus").await.ok();
    for (source, expected) in [
        ("data/run+7/m", "spaced"),
        ("/data/run%207/m", "spaced"),
        ("data%2Frun%2B7%2Fm", "plus"),
        ("data/run+7/m?versionId=null", "spaced"),
    ] {
        let copy = Call::new("PUT", "/data/best").header("x-amz-copy-source", source);
        copy.send(&harness).await.ok();
        assert_eq!(get(&harness, "/data/best").await.text(), expected, "{source}");
    }
    // The signer escapes spaces as `%20`, but this request must be sent with `+`.
    let send = async |query: &str| {
        let request =
            crate::support::sign::signed(Call::new("GET", &format!("/data{query}"))).request;
        let (mut parts, body) = request.into_parts();
        parts.uri = parts.uri.to_string().replace("%20", "+").parse().unwrap();
        harness.exchange(http::Request::from_parts(parts, body)).await
    };
    assert_eq!(send("?prefix=run 7").await.ok().tags("Key"), ["run 7/m"]);
    assert_eq!(send("?marker=run 7/m").await.ok().tags("Key"), ["run+7/m"]);
    let named = send("/best?response-content-disposition=a b").await;
    assert_eq!(named.ok().header("content-disposition"), "a b");
}

/// Signed headers may contain non-ASCII spaces. Regression test: the names of macOS screenshots
/// contain U+202F, and signatures over them were refused.
#[tokio::test]
async fn spaces_of_other_scripts() {
    let harness = harness("store.example").await;
    for space in ["\u{202f}", "\u{3000}", "\u{a0}"] {
        let name = format!("attachment; filename=\"9.41{space}AM.png\"");
        let put = Call::new("PUT", "/data/k").header("content-disposition", &name).body("v");
        put.header("x-amz-meta-name", &name).send(&harness).await.ok();
        let read = get(&harness, "/data/k").await;
        assert_eq!(read.headers["content-disposition"].as_bytes(), name.as_bytes());
    }
}

/// The endpoint may be below the domain, or begin with a bucket's name.
#[tokio::test]
async fn the_endpoint_is_not_taken_for_a_bucket() {
    let below = Harness::with(|config| {
        config.domains = vec!["example.com".to_owned()];
        config.public_host = Some("data.example.com".to_owned());
    });
    let for_minio = Harness::with(|config| config.is_for_minio = true);
    let imported = Harness::new();
    for harness in [&below, &for_minio, &imported] {
        for path in ["/data", "/logs", "/logs/a"] {
            put(harness, path, b"").await.ok();
        }
    }
    let read = |host, path| Call::new("GET", path).host(host);
    read("data.example.com", "/logs/a").send(&imported).await.refused(400, "InvalidHostHeader");
    let start = "/_admin/v1/import/start?bucket=data&source=old";
    Call::new("POST", start).send(&imported).await.ok();
    for harness in [&below, &for_minio, &imported] {
        read("data.example.com", "/logs/a").send(harness).await.ok();
        assert_eq!(read("data.example.com", "/").send(harness).await.tags("Name").len(), 2);
    }
    for host in ["s3.example.com", "minio.example.com"] {
        read(host, "/logs/a").send(&below).await.ok();
    }
    for host in ["logs.example.com", "logs.s3.example.com", "logs.data.example.com"] {
        read(host, "/a").send(&below).await.ok();
    }
    put(&below, "/logs.s3", b"").await.ok();
    read("logs.s3.example.com", "/a").send(&below).await.refused(400, "InvalidHostHeader");
}
