//! CORS, tested by sending the requests of a browser to the whole service over HTTP.

use crate::support::{Answer, Call, Harness, get, put};

const RULES: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>https://*.example</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod><AllowedHeader>x-amz-*</AllowedHeader>\
    <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule></CORSConfiguration>";

async fn harness() -> Harness {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    Call::new("PUT", "/bkt?cors").body(RULES).send(&harness).await.ok();
    harness
}

fn allowed(answer: &Answer) -> &str {
    answer.header("access-control-allow-origin")
}

/// CORS rules are stored, returned and deleted as in S3. Invalid rules leave the old ones in place.
#[tokio::test]
async fn rules_are_kept() {
    let harness = harness().await;
    let kept = get(&harness, "/bkt?cors").await;
    assert_eq!(
        (kept.ok().tag("AllowedOrigin"), kept.tags("AllowedMethod").len()),
        ("https://*.example".into(), 2)
    );
    let set = |xml: String| Call::new("PUT", "/bkt?cors").body(xml).send(&harness);
    set(RULES.replace("GET", "PATCH")).await.refused(400, "InvalidRequest");
    set("<CORSConfiguration/>".to_owned()).await.refused(400, "MalformedXML");
    assert_eq!(get(&harness, "/bkt?cors").await.tags("AllowedMethod"), ["GET", "PUT"]);
    for _ in 0..2 {
        assert_eq!(Call::new("DELETE", "/bkt?cors").send(&harness).await.status, 204);
    }
    get(&harness, "/bkt?cors").await.refused(404, "NoSuchCORSConfiguration");
}

/// A preflight request needs no signature and is evaluated only against the CORS rules, also for a
/// presigned URL, a bucket without rules and a bucket that does not exist.
#[tokio::test]
async fn browsers_ask_beforehand() {
    let harness = harness().await;
    let ask = |path: &str, said: &[(&str, &str)]| {
        let names = ["origin", "access-control-request-method", "access-control-request-headers"];
        let call = Call::new("OPTIONS", path);
        let said = said.iter().filter(|(name, _)| names.contains(name));
        said.fold(call, |call, (name, value)| call.header(name, value)).send_unsigned(&harness)
    };
    let (origin, method) =
        (("origin", "https://a.example"), ("access-control-request-method", "PUT"));
    let answer =
        ask("/bkt/k", &[origin, method, ("access-control-request-headers", "x-amz-acl")]).await;
    assert_eq!((answer.status, allowed(&answer)), (200, origin.1), "{answer:?}");
    assert_eq!((answer.header("access-control-max-age"), answer.body.len()), ("60", 0));
    let presigned = "/bkt/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=c&X-Amz-Signature=s";
    assert_eq!(ask(presigned, &[origin, method]).await.status, 200);
    // Scripts from any origin may request temporary credentials, but nothing else at the service
    // level.
    let post = ("access-control-request-method", "POST");
    let header = ("access-control-request-headers", "amz-sdk-request,content-type");
    let answer = ask("/", &[origin, post, header]).await;
    assert_eq!((answer.status, allowed(&answer)), (200, "*"), "{answer:?}");
    for (path, said, (status, code)) in [
        ("/bkt/k", vec![method], (400, "BadRequest")),
        ("/bkt/k", vec![origin], (400, "BadRequest")),
        ("/bkt/k", vec![("origin", "https://evil.test"), method], (403, "AccessForbidden")),
        (
            "/bkt/k",
            vec![("origin", "https://a.example.evil.test"), method],
            (403, "AccessForbidden"),
        ),
        (
            "/bkt/k",
            vec![origin, ("access-control-request-method", "DELETE")],
            (403, "AccessForbidden"),
        ),
        (
            "/bkt",
            vec![origin, method, ("access-control-request-headers", "x-other")],
            (403, "AccessForbidden"),
        ),
        ("/none/k", vec![origin, method], (404, "NoSuchBucket")),
        ("/", vec![origin, method], (403, "AccessForbidden")),
        ("/_admin/v1/cluster", vec![origin, method], (403, "AccessForbidden")),
        ("/minio/admin/v3/info", vec![origin, method], (403, "")),
    ] {
        let answer = ask(path, &said).await;
        assert_eq!(
            (answer.status, answer.tag("Code").as_str(), allowed(&answer)),
            (status, code, ""),
            "{path} {said:?}"
        );
    }
}

/// Responses, including errors, allow only the origins that the rules name, instead of echoing any
/// origin. They have `Vary: Origin`, so that caches keep them apart.
#[tokio::test]
async fn scripts_see_what_the_rules_let_them_see() {
    let harness = harness().await;
    let from =
        |method: &str, path: &str, origin: &str| Call::new(method, path).header("origin", origin);
    for (origin, reported) in
        [("https://a.example", "https://a.example"), ("https://evil.test", ""), ("null", "")]
    {
        let read = from("GET", "/bkt/k", origin).send(&harness).await;
        assert_eq!((read.status, allowed(&read)), (200, reported));
        assert!(read.header("vary").contains("Origin"), "{read:?}");
        let absent = from("GET", "/bkt/none", origin).send(&harness).await;
        assert_eq!((absent.status, allowed(&absent)), (404, reported));
        let anonymous = from("PUT", "/bkt/k", origin).body("x").send_unsigned(&harness).await;
        assert_eq!((anonymous.status, allowed(&anonymous)), (403, reported));
        let mut call = from("GET", "/bkt/k", origin);
        call.secret_key.push('x');
        let unknown = call.send(&harness).await;
        assert_eq!((unknown.status, allowed(&unknown)), (403, reported));
        let deleted = from("DELETE", "/bkt/gone", origin).send(&harness).await;
        assert_eq!((deleted.status, allowed(&deleted)), (204, ""), "no rule names the method");
    }
    let plain = get(&harness, "/bkt/k").await;
    assert!(plain.header("vary").contains("Origin") && allowed(&plain).is_empty(), "{plain:?}");
    Call::new("DELETE", "/bkt?cors").send(&harness).await.ok();
    let silent = from("GET", "/bkt/k", "https://a.example").send(&harness).await;
    assert_eq!((silent.status, allowed(&silent), silent.header("vary")), (200, "", ""));
}

/// A misspelled element used to be skipped, so the rule was stored without it.
#[tokio::test]
async fn a_misspelled_element_is_refused_by_name() {
    let harness = Harness::with_bucket().await;
    for (right, wrong) in [("ExposeHeader", "ExposedHeader"), ("MaxAgeSeconds", "MaxAge")] {
        let call = Call::new("PUT", "/bkt?cors").body(RULES.replace(right, wrong));
        let answer = call.send(&harness).await;
        answer.refused(400, "MalformedXML");
        assert!(answer.text().contains(wrong) && answer.text().contains(right), "{answer:?}");
    }
    get(&harness, "/bkt?cors").await.refused(404, "NoSuchCORSConfiguration");
}
