//! Bodies that must be buffered before their request is handled stay within a memory budget and do
//! not block other clients. The tests start many such bodies that then stall, in virtual time.

use std::{net::IpAddr, time::Duration};

use crate::support::{Answer, Call, Harness, sign};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_s3_gateway::activity::ClientAddress;
use http::Request;
use tokio::{task::JoinHandle, time::Instant};

const FORM: &str = "multipart/form-data; boundary=xx";
const KEYS: &str = "application/x-www-form-urlencoded";

/// A body that sends `begins` and then stalls.
fn silent(begins: Vec<u8>) -> s3s::Body {
    let begins = stream::iter([Ok::<_, std::io::Error>(Bytes::from(begins))]);
    s3s::dto::StreamingBlob::wrap(begins.chain(stream::pending())).into()
}

/// Sends a request in the background. The task returns the status once the request is refused.
fn hold(harness: &Harness, request: Request<s3s::Body>) -> JoinHandle<u16> {
    let service = harness.service.clone();
    tokio::spawn(async move { service.handle(request).await.status().as_u16() })
}

/// Lets the requests run until they block, and returns how many are still pending.
async fn settle(held: &[JoinHandle<u16>]) -> usize {
    for _ in 0..50 {
        tokio::task::yield_now().await;
    }
    held.iter().filter(|request| !request.is_finished()).count()
}

/// Uploads a POST form that root has signed.
async fn post_form(harness: &Harness) -> Answer {
    let signer = sign::PolicySigner::new(&Call::new("POST", "/bkt"));
    let sign::PolicySigner { credential, date, .. } = &signer;
    let algorithm = "AWS4-HMAC-SHA256";
    let policy = BASE64_STANDARD.encode(format!(
        r#"{{"expiration": "2099-01-01T00:00:00Z", "conditions": [{{"bucket": "bkt"}}, {{"key": "k"}},
            {{"x-amz-algorithm": "{algorithm}"}}, {{"x-amz-credential": "{credential}"}}, {{"x-amz-date": "{date}"}}]}}"#
    ));
    let signature = signer.sign(&policy);
    let fields: [(&str, &str); 7] = [
        ("key", "k"),
        ("x-amz-algorithm", algorithm),
        ("x-amz-credential", credential),
        ("x-amz-date", date),
        ("x-amz-signature", &signature),
        ("policy", &policy),
        ("file", "content"),
    ];
    let part = |(name, value): (&str, &str)| {
        format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let body: String = fields.map(part).concat() + "--xx--\r\n";
    Call::new("POST", "/bkt").header("content-type", FORM).body(body).send_unsigned(harness).await
}

/// Stalled forms are evicted to make room for new requests, even from the same address. Regression
/// test: 64 unauthenticated connections with half a form each blocked all STS requests, form
/// uploads and admin requests.
#[tokio::test(start_paused = true)]
async fn forms_that_do_not_come_keep_nobody_out() {
    let harness = Harness::with_bucket().await;
    let held: Vec<_> = (0..300_u16)
        .map(|n| {
            let (path, kind, begins) =
                if n % 2 == 0 { ("/nobodys", FORM, "--xx\r\n") } else { ("/", KEYS, "Action=") };
            let request = Request::post(path).header("host", "gateway.test");
            let request = request.header("content-type", kind).header("content-length", "1000");
            let address = ClientAddress(IpAddr::from([10, 0, 0, (n % 5) as u8]));
            let request = request.extension(address).body(silent(begins.into()));
            hold(&harness, request.expect("a request"))
        })
        .collect();
    assert_eq!(settle(&held).await, 64);
    let began = Instant::now();
    let keys = Call::new("POST", "/").header("content-type", KEYS);
    let keys = keys.body("Action=GetCallerIdentity&Version=2011-06-15");
    keys.send(&harness).await.ok();
    assert_eq!(post_form(&harness).await.status, 204);
    let put = Call::new("PUT", "/bkt/k").payload("UNSIGNED-PAYLOAD");
    let (head, _) = sign::signed(put).request.into_parts();
    let chunks = stream::iter(["in ", "chunks"].map(|text| Ok::<_, std::io::Error>(text.into())));
    let body: s3s::Body = s3s::dto::StreamingBlob::wrap(chunks).into();
    assert_eq!(harness.service.handle(Request::from_parts(head, body)).await.status(), 200);
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(crate::support::get(&harness, "/bkt/k").await.ok().text(), "in chunks");
}

/// Only bytes that have arrived count towards the budget, one user cannot take all of it, and
/// requests beyond the user's share are refused. Regression test: a user without permissions
/// blocked root's deletes by sending only the headers of 60 large `DeleteObjects` requests, and
/// could use unlimited memory with admin requests.
#[tokio::test(start_paused = true)]
async fn one_user_leaves_memory_for_the_others() {
    let harness = Harness::with(|config| config.held_bytes_max = 1 << 20);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    harness.user("ann", "").await;
    Call::new("GET", "/").by("ann").send(&harness).await.ok();
    let begin = |method: &str, path: &str, bytes: usize| {
        let call = Call::new(method, path).by("ann").payload("UNSIGNED-PAYLOAD");
        let (head, _) = sign::signed(call.header("content-length", "200000")).request.into_parts();
        hold(&harness, Request::from_parts(head, silent(vec![b' '; bytes])))
    };
    let deletes = async || {
        let xml = "<Delete><Object><Key>k</Key></Object></Delete>";
        let began = Instant::now();
        Call::new("POST", "/bkt?delete").body(xml).send(&harness).await.ok();
        assert_eq!(began.elapsed(), Duration::ZERO);
    };
    let heads: Vec<_> = (0..100).map(|_| begin("POST", "/bkt?delete", 0)).collect();
    assert_eq!(settle(&heads).await, 100);
    deletes().await;
    for (method, path) in [("POST", "/bkt?delete"), ("PUT", "/minio/admin/v3/add-service-account")]
    {
        let held: Vec<_> = (0..100).map(|_| begin(method, path, 20_000)).collect();
        let count = settle(&held).await;
        assert!((5..20).contains(&count), "{path}: {count}");
        deletes().await;
        for request in held {
            request.abort();
            let _ = request.await;
        }
    }
}
