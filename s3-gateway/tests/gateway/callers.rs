//! The gateway identifies a request's caller correctly with revoked keys, temporary credentials, a
//! new cluster secret and proxies.

use std::{net::IpAddr, sync::Arc};

use crate::support::{ACCESS_KEY, Answer, Call, Harness, Running, SECRET_KEY, get, now, put, sign};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_iam::directory::{Change, Directory, Secret};
use holdfast_memory_cluster::memory_store;
use holdfast_s3_gateway::{
    ClusterSecrets, RootCredentials, TrustedProxies,
    activity::{Activity, ClientAddress},
    identity::Users,
};
use holdfast_types::{
    ClusterLevel,
    seam::{ManualClock, SeededRandom},
};
use http::Request;
use http_body_util::{BodyExt as _, Full};
use tokio::sync::oneshot;

const READ_AND_WRITE: &str =
    r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*"}"#;

async fn enable(harness: &Harness, user: &str, is_enabled: bool) {
    let change = |directory: &mut Directory, now| {
        let user = user.to_owned();
        let change = Change::PutUser { user, secret: None, is_enabled: Some(is_enabled) };
        let changed = directory.change(change, now)?;
        Ok(((), changed.removes_permissions))
    };
    harness.service.users().change(change).await.expect("the store answers");
}

/// An upload stores nothing if its user is disabled while the body is in flight. The same upload
/// succeeds if the user stays enabled.
#[tokio::test(start_paused = true)]
async fn who_is_disabled_while_he_uploads_stores_nothing() {
    for (stays, expected) in [(true, (200, 200)), (false, (403, 404))] {
        let harness = Harness::with(|config| config.clock = Arc::new(Running::default()));
        Call::new("PUT", "/bkt").send(&harness).await.ok();
        harness.user("ann", READ_AND_WRITE).await;
        let (in_the_middle, reached) = oneshot::channel();
        let (go_on, reported) = oneshot::channel();
        let rest = stream::once(async move {
            in_the_middle.send(()).expect("somebody waits for it");
            reported.await.expect("it goes on");
            Ok::<_, std::io::Error>(Bytes::from_static(b"yz"))
        });
        let body = stream::iter([Ok(Bytes::from_static(b"x"))]).chain(rest);
        let call = Call::new("PUT", "/bkt/k").by("ann").payload("UNSIGNED-PAYLOAD");
        let (parts, _) = sign::signed(call.header("content-length", "3")).request.into_parts();
        let body: s3s::Body = s3s::dto::StreamingBlob::wrap(body).into();
        let upload = harness.service.handle(Request::from_parts(parts, body));
        let meanwhile = async {
            reached.await.expect("the upload was let in");
            enable(&harness, "ann", stays).await;
            go_on.send(()).expect("the upload is there");
        };
        let (answer, ()) = tokio::join!(upload, meanwhile);
        let found = get(&harness, "/bkt/k").await.status;
        assert_eq!((answer.status().as_u16(), found), expected, "stays: {stays}");
    }
}

/// Signed chunks from temporary credentials are verified with the session's secret. The upload
/// fails if a byte is changed, the user's own secret signs the chunks, or the token is missing.
#[tokio::test]
async fn temporary_keys_sign_chunks() {
    let harness = Harness::with_bucket().await;
    harness.user("ann", READ_AND_WRITE).await;
    let asked = Call::new("POST", "/").by("ann");
    let asked = asked.header("content-type", "application/x-www-form-urlencoded");
    let given = asked.body("Action=AssumeRole&Version=2011-06-15").send(&harness).await;
    let [access_key, secret_key, token] =
        ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| given.ok().tag(name));
    let chunks: [&[u8]; 2] = [&[1; 70_000], &[2; 5]];
    let signed = |token: &str| {
        let mut call = Call::new("PUT", "/bkt/k")
            .header("x-amz-decoded-content-length", "70005")
            .payload("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
        if !token.is_empty() {
            call = call.header("x-amz-security-token", token);
        }
        (call.access_key, call.secret_key) = (access_key.clone(), secret_key.clone());
        sign::signed(call)
    };
    let upload = async |token: &str, secret: Option<&str>, changed: Option<usize>| -> Answer {
        let mut signed = signed(token);
        if let Some(secret) = secret {
            signed.chunks.sign_with(secret, now(), "us-east-1");
        }
        let mut body: Vec<u8> =
            chunks.iter().flat_map(|chunk| signed.chunks.chunk(chunk)).collect();
        body.extend(signed.chunks.chunk(b""));
        if let Some(at) = changed {
            body[at] ^= 1;
        }
        harness.exchange(signed.request.map(|_| Full::new(body.into()))).await
    };
    upload(&token, None, Some(500)).await.refused(403, "SignatureDoesNotMatch");
    upload(&token, Some("secret-of-ann"), None).await.refused(403, "SignatureDoesNotMatch");
    upload("", None, None).await.refused(403, "InvalidAccessKeyId");
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);
    upload(&token, None, None).await.ok();
    assert_eq!(get(&harness, "/bkt/k").await.body, chunks.concat());
}

/// Users survive a rotation of the cluster secret. Reading them needs the old secret beside the new
/// one until the next change, after which only the new one works.
#[tokio::test(start_paused = true)]
async fn users_outlive_a_new_cluster_secret() {
    let (clock, random) = (ManualClock::at(now() * 1_000_000), Arc::new(SeededRandom::new(1)));
    let store = memory_store(Arc::new(clock.clone()), ClusterLevel::NEWEST);
    let started = |current: Option<&str>, old: Option<&str>| {
        clock.advance_micros(1_000_000);
        let [current, old] =
            [current, old].map(|secret| secret.map(|text| text.as_bytes().to_vec()));
        let root = RootCredentials::new(ACCESS_KEY, SECRET_KEY);
        let secrets = ClusterSecrets { current, old };
        Users::new(root, secrets, store.clone(), Arc::new(clock.clone()), random.clone())
    };
    let knows_ann = async |users: &Users| {
        let directory = users.directory().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(directory.caller("ann", 0).is_some())
    };
    let put = async |users: &Users, user: &str| {
        let secret = Some(Secret::new(format!("secret-of-{user}")));
        let change = Change::PutUser { user: user.to_owned(), secret, is_enabled: Some(true) };
        let change = |directory: &mut Directory, now| {
            directory.change(change.clone(), now)?;
            Ok(((), false))
        };
        users.change(change).await.expect("the store answers");
    };
    let (first, second) = ("the first secret", "the second secret");
    put(&started(Some(first), None), "ann").await;
    let refused = knows_ann(&started(Some(second), None)).await.expect_err("sealed by another one");
    assert!(refused.contains("HOLDFAST_CLUSTER_SECRET_OLD"), "{refused}");
    let both = started(Some(second), Some(first));
    assert_eq!(knows_ann(&both).await, Ok(true));
    put(&both, "bob").await;
    assert_eq!(knows_ann(&started(Some(second), None)).await, Ok(true));
    assert!(knows_ann(&started(Some(first), None)).await.is_err());
    // Back to a single node, which generates its own key.
    let alone = started(None, Some(second));
    assert_eq!(knows_ann(&alone).await, Ok(true));
    put(&alone, "bob").await;
    assert_eq!(knows_ann(&started(None, None)).await, Ok(true));
}

/// Behind a trusted proxy, policies and activity reports see the client's address. The forwarding
/// header gains nothing if it comes from any other address.
#[tokio::test]
async fn clients_are_known_behind_proxies() {
    for trusted in ["10.0.0.0/24", ""] {
        let activity = Activity::new(Arc::new(ManualClock::at(1)), String::new());
        let mut reported = activity.listen();
        let harness = Harness::with(|config| {
            config.activity = activity;
            config.trusted_proxies = TrustedProxies::read(trusted).expect("a network");
        });
        put(&harness, "/bkt", b"").await.ok();
        put(&harness, "/bkt/k", b"x").await.ok();
        let policy = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Principal": "*",
            "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bkt/*",
            "Condition": {"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}}}}"#;
        Call::new("PUT", "/bkt?policy").body(policy).send(&harness).await.ok();
        while reported.try_recv().is_ok() {}
        for (connection, status, client) in
            [([10, 0, 0, 7], 200, "203.0.113.9"), ([192, 0, 2, 7], 403, "192.0.2.7")]
        {
            let (status, client) = match trusted {
                "" => (403, IpAddr::from(connection).to_string()),
                _ => (status, client.to_owned()),
            };
            let request = Request::get("/bkt/k").extension(ClientAddress(connection.into()));
            let request = request.header("x-forwarded-for", "203.0.113.1, 203.0.113.9");
            let request = request.body(s3s::Body::empty()).expect("a request");
            let answer = harness.service.handle(request).await;
            assert_eq!(answer.status().as_u16(), status, "{trusted} {connection:?}");
            drop(answer.into_body().collect().await);
            assert_eq!(reported.recv().await.expect("it was told").client, client);
        }
    }
}
