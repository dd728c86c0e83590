//! Clients that stall or send too much do not block other clients. The tests run the whole service
//! in virtual time.

use std::time::Duration;

use crate::support::{Call, Harness, get, sign};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Request;
use http_body_util::BodyExt as _;

/// A body that sends `begins` and then stalls.
fn silent(begins: &'static [u8]) -> s3s::Body {
    let begins = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(begins))]);
    s3s::dto::StreamingBlob::wrap(begins.chain(stream::pending())).into()
}

/// Sends `call` with a body that stalls, and returns the response's status and body.
async fn send(harness: &Harness, call: Call, begins: &'static [u8]) -> (u16, String) {
    let (parts, _) = sign::signed(call).request.into_parts();
    exchange(harness, Request::from_parts(parts, silent(begins))).await
}

async fn exchange(harness: &Harness, request: Request<s3s::Body>) -> (u16, String) {
    let answer = harness.service.handle(request).await;
    let status = answer.status().as_u16();
    let body = answer.into_body().collect().await.map(http_body_util::Collected::to_bytes);
    (status, String::from_utf8_lossy(&body.unwrap_or_default()).into_owned())
}

#[tokio::test(start_paused = true)]
async fn a_client_that_falls_silent_is_not_waited_for() {
    let harness = Harness::with_bucket().await;
    let calls = [
        Call::new("PUT", "/bkt/k").payload("UNSIGNED-PAYLOAD").header("content-length", "1000"),
        Call::new("PUT", "/bkt/k").header("content-length", "1000"),
        Call::new("PUT", "/bkt/k"),
        Call::new("PUT", "/bkt/k")
            .payload("STREAMING-UNSIGNED-PAYLOAD-TRAILER")
            .header("x-amz-decoded-content-length", "1000")
            .header("x-amz-trailer", "x-amz-checksum-crc32"),
        Call::new("POST", "/bkt?delete").header("content-length", "1000"),
    ];
    for (n, call) in calls.into_iter().enumerate() {
        let began = tokio::time::Instant::now();
        let (status, text) = send(&harness, call, b"3e8\r\n<Delete>").await;
        assert!(status == 400 && text.contains("<Code>RequestTimeout<"), "{n}: {status} {text}");
        let waited = began.elapsed();
        assert!((20..=60).contains(&waited.as_secs()), "{n}: {waited:?}");
        assert_eq!(get(&harness, "/bkt/k").await.status, 404);
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_no_key_keeps_nobody_out() {
    let harness = Harness::with(|config| config.requests_max = 1);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    // An unsigned request is refused without reading its body.
    let unsigned = Request::put("/bkt/k").body(silent(b"x")).unwrap();
    let answer = tokio::time::timeout(Duration::from_secs(1), exchange(&harness, unsigned)).await;
    assert_eq!(answer.expect("at once").0, 403);
    // Bodies of unknown length: only a limited number are awaited at once, and none from an
    // anonymous client. Another request is still served meanwhile.
    for (secret, expected) in [("wrong", [0, 0, 200]), (crate::support::SECRET_KEY, [64, 136, 0])] {
        let service = harness.service.clone();
        let slow: Vec<_> = (0..200)
            .map(|_| {
                let call = Call { secret_key: secret.to_owned(), ..Call::new("PUT", "/bkt/k") };
                let (parts, _) = sign::signed(call).request.into_parts();
                let service = service.clone();
                tokio::spawn(async move {
                    let request = Request::from_parts(parts, silent(b"x"));
                    service.handle(request).await.status().as_u16()
                })
            })
            .collect();
        tokio::task::yield_now().await;
        get(&harness, "/").await.ok();
        let mut refused = [0; 3];
        for answer in slow {
            let status = answer.await.unwrap();
            let at = [400, 503, 403].iter().position(|known| *known == status);
            refused[at.unwrap_or_else(|| panic!("{status}"))] += 1;
        }
        assert_eq!(refused, expected);
    }
}

/// Requests beyond the limit wait in a queue. With one permit, five requests wait for an upload
/// that takes ten seconds, and then succeed.
#[tokio::test(start_paused = true)]
async fn who_comes_later_waits_for_his_turn() {
    let harness = Harness::with(|config| config.requests_max = 1);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    let call = Call::new("PUT", "/bkt/k").payload("UNSIGNED-PAYLOAD").header("content-length", "1");
    let (parts, _) = sign::signed(call).request.into_parts();
    let late = stream::once(async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        Ok::<_, std::io::Error>(Bytes::from_static(b"x"))
    });
    let body = s3s::dto::StreamingBlob::wrap(late).into();
    let slow = exchange(&harness, Request::from_parts(parts, body));
    let began = tokio::time::Instant::now();
    let others = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        futures::future::join_all((0..5).map(|_| get(&harness, "/bkt/k"))).await
    };
    let (slow, others) = tokio::join!(slow, others);
    assert_eq!((slow.0, began.elapsed().as_secs()), (200, 10));
    others.iter().for_each(|answer| assert_eq!(answer.ok().text(), "x"));
}

/// An unread response does not keep its request's permit, so the next request is served at once.
#[tokio::test(start_paused = true)]
async fn who_reads_slowly_holds_no_place() {
    let harness = Harness::with(|config| config.requests_max = 1);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    crate::support::put(&harness, "/bkt/k", b"x").await.ok();
    let (parts, _) = sign::signed(Call::new("GET", "/bkt/k")).request.into_parts();
    let unread = harness.service.handle(Request::from_parts(parts, s3s::Body::empty())).await;
    let began = tokio::time::Instant::now();
    get(&harness, "/bkt/k").await.ok();
    assert_eq!((unread.status().as_u16(), began.elapsed()), (200, Duration::ZERO));
}

/// An anonymous request with the given body.
fn unsigned(method: &str, path: &str, body: s3s::Body) -> Request<s3s::Body> {
    let request = Request::builder().method(method).uri(path).header("host", "gateway.test");
    request.body(body).unwrap()
}

async fn publish(harness: &Harness) {
    let public = |path, acl| Call::new("PUT", path).header("x-amz-acl", acl);
    public("/bkt", "public-read-write").send(harness).await.ok();
    public("/bkt/k", "public-read").body("x").send(harness).await.ok();
}

/// Anonymous clients that do not read their responses get only 4 of the 16 response slots.
/// Regression test: slow public downloads could take all slots and block signed requests.
#[tokio::test(start_paused = true)]
async fn slow_anonymous_readers_do_not_block_signed_requests() {
    let harness = Harness::with(|config| config.requests_max = 1);
    publish(&harness).await;
    let read = || harness.service.handle(unsigned("GET", "/bkt/k", s3s::Body::empty()));
    let began = tokio::time::Instant::now();
    let mut unread = Vec::new();
    for _ in 0..17 {
        unread.push(read().await);
    }
    let served = unread.iter().filter(|answer| answer.status() == 200).count();
    get(&harness, "/bkt/k").await.ok();
    assert_eq!((served, began.elapsed()), (4, Duration::ZERO));
    drop(unread);
    assert_eq!(read().await.status(), 200, "their places are free again");
}

/// Anonymous requests queue behind each other, and signed requests do not wait for them. Here, the
/// only anonymous permit is held by an upload that takes ten seconds.
#[tokio::test(start_paused = true)]
async fn anonymous_clients_wait_for_each_other() {
    let harness = Harness::with(|config| config.requests_max = 4);
    publish(&harness).await;
    let late = stream::once(async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        Ok::<_, std::io::Error>(Bytes::from_static(b"x"))
    });
    let mut upload = unsigned("PUT", "/bkt/new", s3s::dto::StreamingBlob::wrap(late).into());
    upload.headers_mut().insert("content-length", 1.into());
    let began = tokio::time::Instant::now();
    let others = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        get(&harness, "/bkt/k").await.ok();
        let of_user = began.elapsed().as_secs();
        let read = exchange(&harness, unsigned("GET", "/bkt/k", s3s::Body::empty())).await;
        (of_user, read, began.elapsed().as_secs())
    };
    let (upload, others) = tokio::join!(exchange(&harness, upload), others);
    assert_eq!(upload.0, 200, "{}", upload.1);
    assert_eq!(others, (1, (200, "x".to_owned()), 10));
}

#[tokio::test]
async fn what_is_wrong_with_one_key_is_said_of_that_key() {
    let harness = Harness::with_bucket().await;
    crate::support::put(&harness, "/bkt/good", b"x").await.ok();
    let long = "k".repeat(1025);
    let xml = format!(
        "<Delete><Object><Key>good</Key></Object><Object><Key>{long}</Key></Object>\
         <Object><Key>odd</Key><VersionId>no-such-form</VersionId></Object></Delete>"
    );
    let answer = Call::new("POST", "/bkt?delete").body(xml).send(&harness).await;
    let text = answer.ok().text();
    assert!(text.contains("<Deleted><Key>good</Key></Deleted>"), "{text}");
    assert_eq!(text.matches("<Error>").count(), 2, "{text}");
    assert!(text.contains("<Code>KeyTooLongError</Code>"), "{text}");
    assert_eq!(get(&harness, "/bkt/good").await.status, 404);
    let none = "<Delete><Object><Key></Key></Object></Delete>";
    Call::new("POST", "/bkt?delete").body(none).send(&harness).await.refused(400, "MalformedXML");
    let endless = vec![b' '; (8 << 20) + 1];
    let answer = Call::new("POST", "/bkt?delete").body(endless).send(&harness).await;
    answer.refused(400, "MaxMessageLengthExceeded");
}

#[tokio::test]
async fn a_payload_hash_that_is_none_is_called_so() {
    let harness = Harness::with_bucket().await;
    for odd in ["zzz", "STREAMING-UNSIGNED-PAYLOAD", "unsigned-payload"] {
        let put = Call::new("PUT", "/bkt/k").payload(odd).body(&b"x"[..]);
        put.send(&harness).await.refused(400, "InvalidArgument");
    }
}
