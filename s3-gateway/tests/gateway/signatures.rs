//! Signatures in headers, URLs and chunks, and the checks that the gateway adds to those of s3s.
//! The tests use the whole service over HTTP, with an independent signer.

use crate::support::{ACCESS_KEY, Answer, Call, Harness, SECRET_KEY, get, now, put, sign};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_engine_api::checksum::{Algorithm, Digester};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sha1::Sha1;

#[tokio::test]
async fn signed_requests_pass_and_others_do_not() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.ok().body, "v");

    let mut unauthenticated = Call::new("GET", "/bkt/k");
    unauthenticated.access_key = "nobody".to_owned();
    unauthenticated.send(&harness).await.refused(403, "InvalidAccessKeyId");

    let mut forged = Call::new("GET", "/bkt/k");
    forged.secret_key = "guessed-wrong".to_owned();
    let forged = forged.send(&harness).await;
    forged.refused(403, "SignatureDoesNotMatch");
    // These details help operators whose proxy changes the host or the path.
    assert_eq!((forged.tag("Host"), forged.tag("Path")), ("gateway.test".into(), "/bkt/k".into()));

    let anonymous = http::Request::get("/bkt/k").header("host", "gateway.test");
    let anonymous = harness.exchange(anonymous.body(Default::default()).unwrap()).await;
    anonymous.refused(403, "AccessDenied");
}

/// An authentication error stays short even if it quotes long values from the request, and has the
/// request ID. Regression test: 15 KB of `&` in a header produced a 78 KB response, which an
/// anonymous client could leave unread.
#[tokio::test]
async fn refusals_of_unauthenticated_requests_are_short() {
    let harness = Harness::with_bucket().await;
    let long = "&".repeat(15_000);
    let anonymous = |path: &str, name: &str, value: &str| {
        let request = http::Request::get(path).header("host", "gateway.test").header(name, value);
        request.body(Default::default()).unwrap()
    };
    let mut forged = Call::new("GET", &format!("/bkt/{long}")).header("x-amz-meta-a", &long);
    forged.secret_key = "guessed-wrong".to_owned();
    let credential = format!("{}/20260101/us-east-1/s3/aws4_request", "%01".repeat(5_000));
    let answers = [
        harness.exchange(anonymous("/", "authorization", &long)).await,
        harness.exchange(anonymous(&format!("/{long}"), "x-amz-meta-a", "")).await,
        harness.exchange(anonymous(&format!("/?X-Amz-Credential={credential}"), "x-a", "")).await,
        forged.send(&harness).await,
    ];
    for answer in answers {
        let text = answer.text();
        assert!(answer.status >= 400 && text.len() <= 16 << 10, "{}: {text:.300}", text.len());
        assert_eq!(answer.tag("RequestId"), answer.header("x-amz-request-id"));
    }
    // The longest key is whole, however much of it is escaped.
    let key = "&".repeat(1_024);
    let missing = get(&harness, &format!("/bkt/{key}")).await;
    assert_eq!(missing.tag("Key"), key.replace('&', "&amp;"));
}

#[tokio::test]
async fn clocks_must_agree_within_a_quarter_of_an_hour() {
    let harness = Harness::with_bucket().await;
    for at in [now() - 800, now() + 800] {
        Call::new("GET", "/bkt").at(at).send(&harness).await.ok();
    }
    for at in [now() - 1000, now() + 1000] {
        let answer = Call::new("GET", "/bkt").at(at).send(&harness).await;
        answer.refused(403, "RequestTimeTooSkewed");
    }
}

#[tokio::test]
async fn presigned_urls_live_as_long_as_they_say() {
    let harness = Harness::with_bucket().await;
    let url = |at| Call::new("PUT", "/bkt/k").body("v").at(at);
    url(now()).send_presigned(&harness, 60).await.ok();
    url(now() - 120).send_presigned(&harness, 60).await.refused(403, "AccessDenied");
    url(now()).send_presigned(&harness, -1).await.refused(403, "AccessDenied");
    let long = url(now()).send_presigned(&harness, 604_801).await;
    long.refused(403, "AuthorizationQueryParametersError");
}

/// A header that changes a request's meaning must be signed. Otherwise the holder of a presigned
/// PUT could add `x-amz-copy-source` and read another bucket.
#[tokio::test]
async fn unsigned_headers_are_refused() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/secret", b"s").await.ok();
    let put = || Call::new("PUT", "/bkt/k");
    let copied = put().smuggle("x-amz-copy-source", "/bkt/secret");
    copied.clone().send_presigned(&harness, 60).await.refused(403, "AccessDenied");
    copied.send(&harness).await.refused(403, "AccessDenied");
    let described = put().smuggle("x-amz-meta-owner", "mallory");
    described.send_presigned(&harness, 60).await.refused(403, "AccessDenied");
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);

    let harmless = put().body("v").smuggle("x-amz-user-agent", "browser");
    harmless.send_presigned(&harness, 60).await.ok();
    let signed = put().header("x-amz-copy-source", "/bkt/secret");
    signed.send_presigned(&harness, 60).await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.body, "s");
}

/// Metadata and tags that an SDK moved into a presigned URL's query are stored.
#[tokio::test]
async fn hoisted_headers_count() {
    let harness = Harness::with_bucket().await;
    let url = Call::new("PUT", "/bkt/k?x-amz-meta-colour=red").body("v");
    url.send_presigned(&harness, 60).await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.header("x-amz-meta-colour"), "red");
    let url = Call::new("PUT", "/bkt/k?x-amz-tagging=a=b").body("v");
    url.send_presigned(&harness, 60).await.ok();
    assert_eq!(get(&harness, "/bkt/k?tagging").await.tag("Key"), "a");
}

#[tokio::test]
async fn other_ways_in_are_closed() {
    let harness = Harness::with_bucket().await;
    let token = Call::new("GET", "/bkt").header("x-amz-security-token", "t");
    token.send(&harness).await.refused(400, "InvalidToken");
    let token = Call::new("GET", "/bkt?X-Amz-Security-Token=t");
    token.send_presigned(&harness, 60).await.refused(400, "InvalidToken");

    let old = http::Request::get("/bkt").header("authorization", "AWS root-user:c2ln");
    let old = old.header("date", "Tue, 14 Nov 2023 22:13:20 GMT").body(Default::default());
    let old = harness.exchange(old.unwrap()).await;
    old.refused(403, "RequestTimeTooSkewed");
}

/// A chunked PUT of `chunks`, changed by `change` after signing.
fn chunked(
    chunks: &[&[u8]],
    change: impl FnOnce(&mut Vec<u8>),
) -> http::Request<http_body_util::Full<bytes::Bytes>> {
    chunked_to(Call::new("PUT", "/bkt/k"), chunks, change)
}

/// Like `chunked`, for any request.
fn chunked_to(
    call: Call,
    chunks: &[&[u8]],
    change: impl FnOnce(&mut Vec<u8>),
) -> http::Request<http_body_util::Full<bytes::Bytes>> {
    let length: usize = chunks.iter().map(|chunk| chunk.len()).sum();
    let call = call
        .header("x-amz-decoded-content-length", &length.to_string())
        .header("content-encoding", "aws-chunked")
        .payload("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    let mut signed = sign::signed(call);
    let mut body: Vec<u8> = chunks.iter().flat_map(|chunk| signed.chunks.chunk(chunk)).collect();
    body.extend(signed.chunks.chunk(b""));
    change(&mut body);
    signed.request.map(|_| http_body_util::Full::new(body.into()))
}

#[tokio::test]
async fn signed_chunks_are_verified() {
    let harness = Harness::with_bucket().await;
    let chunks: [&[u8]; 3] = [&[1; 70_000], &[2; 1], &[3; 9000]];
    harness.exchange(chunked(&chunks, |_| {})).await.ok();
    let read = get(&harness, "/bkt/k").await;
    assert_eq!(read.body, chunks.concat());
    assert_eq!(read.header("content-encoding"), "", "aws-chunked must not be kept");

    let tampered = harness.exchange(chunked(&chunks, |body| body[200] ^= 1)).await;
    tampered.refused(403, "SignatureDoesNotMatch");
    assert_eq!(get(&harness, "/bkt/k").await.body, chunks.concat(), "the old object stays");
}

/// Chunks of 64 KiB and a short last one, as SDKs split a long body.
fn long_chunks() -> Vec<Vec<u8>> {
    let mut chunks: Vec<Vec<u8>> =
        (0..40_u32).map(|n| (0..65_536_u32).map(|at| (at * 7 + n) as u8).collect()).collect();
    chunks.push(vec![9; 777]);
    chunks
}

/// The chunks of long bodies, which are hashed in batches, are verified like those of short ones,
/// also if the request has a header that s3s would misread. The cases are changed bytes, swapped
/// chunks and a wrong secret.
#[tokio::test]
async fn chunks_of_long_bodies_are_verified() {
    let harness = Harness::with_bucket().await;
    let chunks = long_chunks();
    let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
    let framed = "10000;chunk-signature=".len() + 64 + 4 + 65_536;
    let refused = async |change: &dyn Fn(&mut Vec<u8>)| {
        let tampered = harness.exchange(chunked(&chunks, |body| change(body))).await;
        tampered.refused(403, "SignatureDoesNotMatch");
        assert_eq!(get(&harness, "/bkt/k").await.status, 404);
    };
    for at in [500, 17 * framed + 900, 40 * framed + 300, 3 * framed + 30] {
        refused(&|body| body[at] = if body[at] == b'0' { b'1' } else { b'0' }).await;
    }
    refused(&|body| {
        let (first, second) = body[5 * framed..7 * framed].split_at_mut(framed);
        first.swap_with_slice(second);
    })
    .await;
    let mut unauthenticated = Call::new("PUT", "/bkt/k");
    unauthenticated.secret_key = "another".to_owned();
    let answer = harness.exchange(chunked_to(unauthenticated, &chunks, |_| {})).await;
    answer.refused(403, "SignatureDoesNotMatch");
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);

    for call in [Call::new("PUT", "/bkt/k"), Call::new("PUT", "/bkt/k").header("expires", "soon")] {
        harness.exchange(chunked_to(call, &chunks, |_| {})).await.ok();
        assert_eq!(get(&harness, "/bkt/k").await.body, chunks.concat());
    }
}

/// A single chunk of 17 MiB is accepted, and refused if one of its bytes is changed.
#[tokio::test]
async fn one_long_chunk_is_verified() {
    let harness = Harness::with_bucket().await;
    let long = vec![7; 17 << 20];
    let answer = harness.exchange(chunked(&[&long], |body| body[12 << 20] = 8)).await;
    answer.refused(403, "SignatureDoesNotMatch");
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);
    harness.exchange(chunked(&[&long], |_| {})).await.ok();
    assert!(get(&harness, "/bkt/k").await.body == long);
}

/// A signed chunked body is incomplete without its whole final chunk, even if all data has arrived.
/// Regression test: the end of the connection was accepted instead.
#[tokio::test]
async fn signed_chunks_end_with_the_last_one() {
    let harness = Harness::with_bucket().await;
    let (short, long) = ([vec![1; 70_000], vec![2; 5]], long_chunks());
    let last = "0;chunk-signature=".len() + 64 + "\r\n\r\n".len();
    for chunks in [&short[..], &long] {
        let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        for cut in [last, last - 1, 70, 5] {
            let answer =
                harness.exchange(chunked(&chunks, |body| body.truncate(body.len() - cut))).await;
            answer.refused(400, "IncompleteBody");
        }
    }
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);
}

/// A checksum that an SDK moved into a presigned URL is verified. The checksum of an empty body is
/// ignored, because SDKs add it when they sign without knowing the body.
#[tokio::test]
async fn hoisted_checksums_count() {
    let harness = Harness::with_bucket().await;
    let url = |sum: &str| {
        let mut call = Call::new("PUT", "/bkt/k?x-amz-sdk-checksum-algorithm=CRC32").body("v");
        call.query.push(("x-amz-checksum-crc32".to_owned(), sum.to_owned()));
        call
    };
    let of = |body: &[u8]| {
        let mut digester = Digester::new(Some(Algorithm::Crc32));
        digester.update(body);
        digester.finish().checksum.unwrap().value
    };
    url(&of(b"other")).send_presigned(&harness, 60).await.refused(400, "BadDigest");
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);
    url(&of(b"")).send_presigned(&harness, 60).await.ok();
    let right = url(&of(b"v")).send_presigned(&harness, 60).await;
    assert_eq!(right.ok().header("x-amz-checksum-crc32"), of(b"v"));
}

/// A signed header may be in a presigned URL's query instead, as with version 2 of the JavaScript
/// SDK. Changing its value there invalidates the signature.
#[tokio::test]
async fn headers_that_moved_into_the_url() {
    let harness = Harness::with_bucket().await;
    let url = |acl: &str| {
        let query = format!("/bkt/k?x-amz-acl={acl}&Content-Type=text/x&Content-Length=0");
        let call = Call::new("PUT", &query).header("x-amz-acl", "private").body("v");
        let mut request = sign::presigned(call, 60);
        request.headers_mut().remove("x-amz-acl");
        request
    };
    harness.exchange(url("private")).await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.header("content-type"), "text/x");
    harness.exchange(url("public-read")).await.refused(403, "SignatureDoesNotMatch");
}

/// A presigned URL without a date or with another algorithm gets
/// `AuthorizationQueryParametersError`.
#[tokio::test]
async fn presigned_urls_that_lack_something() {
    let harness = Harness::with_bucket().await;
    let changed = |change: fn(&str) -> String| {
        let request = sign::presigned(Call::new("GET", "/bkt"), 60);
        let (mut parts, body) = request.into_parts();
        parts.uri = change(&parts.uri.to_string()).parse().unwrap();
        http::Request::from_parts(parts, body)
    };
    let undated = harness.exchange(changed(|uri| uri.replace("X-Amz-Date=", "X-Amz-Day="))).await;
    undated.refused(400, "AuthorizationQueryParametersError");
    assert!(undated.tag("Message").contains("X-Amz-Date"), "{}", undated.text());
    let other = harness.exchange(changed(|uri| uri.replace("HMAC-SHA256", "HMAC-SHA1"))).await;
    other.refused(400, "AuthorizationQueryParametersError");
}

/// A Version 2 presigned URL with the signed headers in its query, as boto3 creates it. `signed` is
/// the path with the bucket and the key.
fn old_url(method: &str, signed: &str, headers: &[(&str, &str)], ends: u64) -> String {
    let named = |wanted: &str| {
        let found = headers.iter().find(|(name, _)| *name == wanted);
        found.map_or("", |(_, value)| *value)
    };
    let of_s3 = headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
    let of_s3: String = of_s3.map(|(name, value)| format!("{name}:{value}\n")).collect();
    let text = format!("{method}\n\n{}\n{ends}\n{of_s3}{signed}", named("content-type"));
    let mut mac = Hmac::<Sha1>::new_from_slice(SECRET_KEY.as_bytes()).unwrap();
    mac.update(text.as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    let escaped = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let moved: String =
        headers.iter().map(|(name, value)| format!("&{name}={}", escaped(value))).collect();
    let begins = if signed.contains('?') { '&' } else { '?' };
    let signature = escaped(&signature);
    format!(
        "{signed}{begins}AWSAccessKeyId={ACCESS_KEY}&Signature={signature}&Expires={ends}{moved}"
    )
}

async fn ask(
    harness: &Harness,
    method: &str,
    host: &str,
    url: &str,
    more: &[(&str, &str)],
) -> Answer {
    let request = http::Request::builder().method(method).uri(url).header("host", host);
    let request = more.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let body = if method == "PUT" { "v" } else { "" };
    harness.exchange(request.body(bytes::Bytes::from(body).into()).unwrap()).await
}

/// Version 2 URLs work until they expire, with headers and parameters, and with the bucket in the
/// path or in the host.
#[tokio::test]
async fn urls_of_version_2() {
    let harness = Harness::with_bucket().await;
    let ends = now() + 60;
    let headers = [("content-type", "text/x"), ("x-amz-acl", "private"), ("x-amz-meta-a", "b c")];
    let url = old_url("PUT", "/bkt/a%20b", &headers, ends);
    ask(&harness, "PUT", "store", &url, &[]).await.ok();
    let kept = get(&harness, "/bkt/a%20b").await;
    assert_eq!((kept.header("content-type"), kept.header("x-amz-meta-a")), ("text/x", "b c"));
    let url = old_url("GET", "/bkt/a%20b?response-content-type=text/y&versionId=null", &[], ends);
    let read = ask(&harness, "GET", "store", &url, &[]).await;
    assert_eq!((read.ok().text().as_str(), read.header("content-type")), ("v", "text/y"));
    let in_host = old_url("GET", "/bkt/a%20b", &[], ends).replace("/bkt/", "/");
    ask(&harness, "GET", "bkt.localhost:9000", &in_host, &[]).await.ok();
    let list = old_url("GET", "/bkt/", &[], ends).replace("/bkt/?", "/bkt?") + "&prefix=a";
    ask(&harness, "GET", "store", &list, &[]).await.refused(400, "InvalidRequest");

    let old =
        ask(&harness, "GET", "store", &old_url("GET", "/bkt/a%20b", &[], now() - 2), &[]).await;
    old.refused(403, "AccessDenied");
    assert_eq!(old.tag("Message"), "Request has expired");
}

/// A Version 2 URL cannot be used for another request. Each case adds or changes one thing.
#[tokio::test]
async fn urls_of_version_2_are_for_one_thing() {
    let harness = Harness::with_bucket().await;
    Call::new("PUT", "/open").send(&harness).await.ok();
    for path in ["/bkt/secret", "/open/k", "/open/bkt/secret"] {
        put(&harness, path, b"s").await.ok();
    }
    let ends = now() + 60;
    let (read, write) =
        (old_url("GET", "/open/k", &[], ends), old_url("PUT", "/open/k", &[], ends));
    let mismatch = (403, "SignatureDoesNotMatch");
    let (invalid, denied) = ((400, "InvalidArgument"), (403, "AccessDenied"));
    let copy = [("x-amz-copy-source", "/bkt/secret")];
    let plain: &[(&str, &str)] = &[];
    for (method, url, more, (status, code)) in [
        ("GET", read.replace("/open/k", "/bkt/secret"), plain, mismatch),
        ("DELETE", read.clone(), plain, mismatch),
        ("GET", read.replace("Expires=", "Expires=9"), plain, mismatch),
        ("GET", format!("{read}&acl"), plain, mismatch),
        ("GET", format!("{read}&retention"), plain, mismatch),
        ("GET", old_url("GET", "/open", &[], ends) + "&events=", plain, (400, "InvalidRequest")),
        ("GET", format!("{read}&X-Amz-Meta-A=b"), plain, mismatch),
        ("PUT", write.clone(), &copy, mismatch),
        ("PUT", format!("{write}&x-amz-copy-source=/bkt/secret"), plain, mismatch),
        ("PUT", format!("{write}&tagging"), plain, mismatch),
        ("PUT", write.clone(), &[("content-type", "text/html")], mismatch),
        ("PUT", write.clone(), &[("x-minio-source-mtime", "1")], denied),
        ("PUT", format!("{write}&content-type=a%0Ab"), plain, invalid),
        ("GET", format!("{read}&Expires=9999999999"), plain, invalid),
        ("GET", format!("{read}&X-Amz-Signature=0"), plain, invalid),
        ("GET", read.clone(), &[("authorization", "AWS4-HMAC-SHA256 Credential=a")], invalid),
        ("GET", read.replace("Signature=", "Sign="), plain, denied),
        ("GET", read.replace("Expires=", "Expires=x"), plain, denied),
        ("GET", read.replace(ACCESS_KEY, "nobody"), plain, (403, "InvalidAccessKeyId")),
    ] {
        let answer = ask(&harness, method, "store", &url, more).await;
        assert_eq!(
            (answer.status, &*answer.tag("Code")),
            (status, code),
            "{method} {url} {more:?}"
        );
    }
    // The host is not signed, so it must not be able to turn a key's prefix into a bucket name.
    let prefixed_url = old_url("GET", "/open/bkt/secret", &[], ends);
    ask(&harness, "GET", "store", &prefixed_url, &[]).await.ok();
    let moved = prefixed_url.replace("/open/", "/");
    ask(&harness, "GET", "open.rack.example", &moved, &[]).await.refused(mismatch.0, mismatch.1);
    for path in ["/_admin/v1/cluster", "/minio/admin/v3/info"] {
        let answer = ask(&harness, "GET", "store", &old_url("GET", path, &[], ends), &[]).await;
        assert!(answer.status == 400 && answer.text().contains("AWS4-HMAC-SHA256"), "{path}");
    }
}
