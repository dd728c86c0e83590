//! Authorization by identity and bucket policies, tested over HTTP as root, as users and
//! anonymously.

use crate::support::{Answer, Call, Harness, get, put};

/// A statement that allows `actions` on `resource`, which follows `arn:aws:s3:::`.
fn allow(actions: &str, resource: &str) -> String {
    format!(r#"{{"Effect": "Allow", "Action": {actions}, "Resource": "arn:aws:s3:::{resource}"}}"#)
}

/// A bucket policy with one statement for all principals.
fn public(effect: &str, actions: &str, resource: &str) -> String {
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [{{"Effect": "{effect}", "Principal": "*", "Action": {actions},
            "Resource": "arn:aws:s3:::{resource}"}}]}}"#
    )
}

async fn set_policy(harness: &Harness, policy: &str) -> Answer {
    Call::new("PUT", "/bkt?policy").body(policy.to_owned()).send(harness).await
}

/// A bucket policy is returned byte for byte, including its line endings. An invalid one gets
/// `MalformedPolicy` and changes nothing.
#[tokio::test]
async fn policies_are_kept_as_they_were_written() {
    let harness = Harness::with_bucket().await;
    get(&harness, "/bkt?policy").await.refused(404, "NoSuchBucketPolicy");
    assert_eq!(get(&harness, "/bkt?policyStatus").await.ok().tag("IsPublic"), "false");
    let policy = public("Allow", r#""s3:GetObject""#, "bkt/*").replace('\n', "\r\n");
    assert_eq!(set_policy(&harness, &policy).await.status, 204);
    let kept = get(&harness, "/bkt?policy").await;
    assert_eq!(
        (kept.text().as_str(), kept.header("content-type")),
        (&policy[..], "application/json")
    );
    assert_eq!(get(&harness, "/bkt?policyStatus").await.tag("IsPublic"), "true");
    let large = policy.replace("2012-10-17\"", &format!("2012-10-17\"{}", " ".repeat(20 << 10)));
    for bad in [
        "{",
        "",
        &policy.replace("bkt", "other"),
        &policy.replace("GetObject", "GetObjekt"),
        &large,
    ] {
        set_policy(&harness, bad).await.refused(400, "MalformedPolicy");
    }
    assert_eq!(
        get(&harness, "/bkt?policy").await.text(),
        policy,
        "what is refused changes nothing"
    );
    for _ in 0..2 {
        assert_eq!(Call::new("DELETE", "/bkt?policy").send(&harness).await.status, 204);
    }
    get(&harness, "/bkt?policy").await.refused(404, "NoSuchBucketPolicy");
    get(&harness, "/none?policy").await.refused(404, "NoSuchBucket");
}

/// A public access block can refuse new public policies, and keep anonymous clients out of a bucket
/// that already has one.
#[tokio::test]
async fn public_access_can_be_blocked() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let read = || Call::new("GET", "/bkt/k").send_unsigned(&harness);
    let block = |switches: &str| {
        let xml =
            format!("<PublicAccessBlockConfiguration>{switches}</PublicAccessBlockConfiguration>");
        Call::new("PUT", "/bkt?publicAccessBlock").body(xml).send(&harness)
    };
    let policy = public("Allow", r#""s3:GetObject""#, "bkt/*");
    get(&harness, "/bkt?publicAccessBlock")
        .await
        .refused(404, "NoSuchPublicAccessBlockConfiguration");
    read().await.refused(403, "AccessDenied");
    block("<BlockPublicPolicy>true</BlockPublicPolicy>").await.ok();
    set_policy(&harness, &policy).await.refused(403, "AccessDenied");
    let reported = get(&harness, "/bkt?publicAccessBlock").await;
    assert_eq!(
        (reported.tag("BlockPublicPolicy"), reported.tag("IgnorePublicAcls")),
        ("true".into(), "false".into())
    );
    assert_eq!(Call::new("DELETE", "/bkt?publicAccessBlock").send(&harness).await.status, 204);
    set_policy(&harness, &policy).await.ok();
    assert_eq!(read().await.ok().text(), "v");
    block("<RestrictPublicBuckets>true</RestrictPublicBuckets>").await.ok();
    read().await.refused(403, "AccessDenied");
    assert_eq!(get(&harness, "/bkt/k").await.text(), "v");
    let closed = Harness::with(|config| config.allows_public = false);
    Call::new("PUT", "/bkt").send(&closed).await.ok();
    set_policy(&closed, &policy).await.refused(403, "AccessDenied");
}

/// `CopyObject` and `UploadPartCopy` need permission to read the source, however the source is
/// spelled.
#[tokio::test]
async fn copies_need_the_right_to_their_source() {
    let harness = Harness::with_bucket().await;
    for key in ["secret", "open/k", "open/../secret"] {
        put(&harness, &format!("/bkt/{}", key.replace("..", "%2E%2E")), b"secret").await.ok();
    }
    let rights = [allow(r#""s3:*""#, "own*"), allow(r#""s3:GetObject""#, "bkt/open/*")];
    harness.user("alice", &rights.join(",")).await;
    Call::new("PUT", "/own").by("alice").send(&harness).await.ok();
    let copy = |source: &str| {
        Call::new("PUT", "/own/copy").header("x-amz-copy-source", source).by("alice").send(&harness)
    };
    copy("/bkt/open/k").await.ok();
    for source in
        ["/bkt/secret", "bkt/secret", "//bkt/secret", "bkt%2Fsecret", "/bkt/secret?versionId=null"]
    {
        let refused = copy(source).await;
        assert!(refused.status == 403 || refused.status == 400, "{source}: {refused:?}");
    }
    let upload = Call::new("POST", "/own/copy?uploads").by("alice").send(&harness).await;
    let part = format!("/own/copy?partNumber=1&uploadId={}", upload.ok().tag("UploadId"));
    let part = |source| {
        Call::new("PUT", &part).header("x-amz-copy-source", source).by("alice").send(&harness)
    };
    part("/bkt/open/k").await.ok();
    part("/bkt/secret").await.refused(403, "AccessDenied");
    Call::new("GET", "/bkt/secret").by("alice").send(&harness).await.refused(403, "AccessDenied");
}

/// Keys are not normalised like paths, so `..` and escaped slashes cannot extend a permission on
/// `open/` to other keys.
#[tokio::test]
async fn keys_that_look_like_paths_lead_nowhere_else() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/secret", b"secret").await.ok();
    harness.user("alice", &allow(r#""s3:GetObject""#, "bkt/open/*")).await;
    set_policy(&harness, &public("Allow", r#""s3:GetObject""#, "bkt/open/*")).await.ok();
    for path in [
        "open/../secret",
        "open/%2e%2e/secret",
        "open/%2E%2E%2Fsecret",
        "open//../../secret",
        "./secret",
        "open/..;/secret",
    ] {
        let call = Call::new("GET", &format!("/bkt/{path}"));
        for answer in
            [call.clone().by("alice").send(&harness).await, call.send_unsigned(&harness).await]
        {
            assert_eq!(answer.status, 403, "{path}: {answer:?}");
        }
    }
}

/// A condition key, and the start of its value.
const PRINCIPAL: &str = r#""aws:PrincipalArn": "arn:aws:iam::123456789012"#;

/// Deny statements from AWS's guides take effect, such as the one that restricts source addresses
/// but exempts calls through AWS services, and the one that limits users to their own buckets.
#[tokio::test]
async fn conditions_of_awss_guides_hold() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let deny = |condition: &str| {
        let all = allow(r#""s3:*""#, "*");
        format!(
            r#"{all}, {{"Effect": "Deny", "Action": "s3:*", "Resource": "*", "Condition": {condition}}}"#
        )
    };
    let elsewhere = r#""NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}"#;
    for (user, condition, status) in [
        ("alice", format!(r#"{{{elsewhere}, "Bool": {{"aws:ViaAWSService": "false"}}}}"#), 403),
        ("bob", format!(r#"{{{elsewhere}, "Bool": {{"aws:ViaAWSService": "true"}}}}"#), 200),
        (
            "carl",
            r#"{"StringNotEquals": {"aws:ResourceAccount": "${aws:PrincipalAccount}"}}"#.into(),
            403,
        ),
        // ARNs of users with an AWS account ID, which Holdfast does not have.
        ("dora", format!(r#"{{"StringNotLike": {{{PRINCIPAL}:user/do*"}}}}"#), 200),
        ("emil", format!(r#"{{"StringEquals": {{{PRINCIPAL}:user/emil"}}}}"#), 403),
    ] {
        harness.user(user, &deny(&condition)).await;
        let read = Call::new("GET", "/bkt/k").by(user).send(&harness).await;
        assert_eq!(read.status, status, "{condition}");
    }
    Call::new("PUT", "/of-carl").by("carl").send(&harness).await.ok();
    Call::new("GET", "/of-carl").by("carl").send(&harness).await.ok();
}

/// `ListBuckets` shows a bucket to a user who may list only some prefixes with a delimiter, as in
/// AWS's example policy for home directories.
#[tokio::test]
async fn buckets_are_shown_to_who_may_list_their_prefixes() {
    let harness = Harness::with_bucket().await;
    let prefixes =
        r#""Condition": {"StringEquals": {"s3:prefix": ["", "home/"], "s3:delimiter": "/"}}"#;
    harness
        .user("hugo", &allow(r#""s3:ListBucket""#, "bkt").replace('}', &format!(", {prefixes}}}")))
        .await;
    let shown = Call::new("GET", "/").by("hugo").send(&harness).await;
    assert_eq!(shown.ok().tag("Name"), "bkt");
    for (list, status) in [("prefix=home/&delimiter=/", 200), ("prefix=home/", 403)] {
        let listed = Call::new("GET", &format!("/bkt?{list}")).by("hugo").send(&harness).await;
        assert_eq!(listed.status, status, "{list}");
    }
}

/// `aws:RequestedRegion` is the cluster's region, whichever region the client signs for.
#[tokio::test]
async fn regions_are_the_clusters() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    for (user, region, status) in [("alice", "us-east-1", 200), ("bob", "eu-west-1", 403)] {
        let condition = format!(
            r#", "Condition": {{"StringEquals": {{"aws:RequestedRegion": "{region}"}}}}}}"#
        );
        harness.user(user, &allow(r#""s3:GetObject""#, "bkt/*").replace('}', &condition)).await;
        for signed_for in ["us-east-1", "eu-west-1"] {
            let mut read = Call::new("GET", "/bkt/k").by(user);
            read.region = signed_for.to_owned();
            assert_eq!(read.send(&harness).await.status, status, "{user} for {signed_for}");
        }
    }
}

/// A denied request that is signed gets the reason beside AWS's message. An anonymous one does not.
#[tokio::test]
async fn refusals_say_why_to_who_signs() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    harness.user("alice", "").await;
    let refused = |answer: Answer| {
        answer.refused(403, "AccessDenied");
        (answer.tag("Message"), answer.tag("Detail"))
    };
    let read = Call::new("GET", "/bkt/k");
    let why = "s3:GetObject on arn:aws:s3:::bkt/k: nothing allows it";
    let reported = refused(read.clone().by("alice").send(&harness).await);
    assert_eq!(reported, ("Access Denied".to_owned(), why.to_owned()));
    let made = refused(Call::new("PUT", "/new").by("alice").send(&harness).await);
    assert_eq!(made.1, "s3:CreateBucket on arn:aws:s3:::new: nothing allows it");
    let reported = refused(read.send_unsigned(&harness).await);
    assert_eq!(reported, ("Access Denied".to_owned(), String::new()));
}

/// Even under a policy that allows everything, anonymous clients cannot override response headers,
/// change bucket settings, or list or create buckets.
#[tokio::test]
async fn anonymous_clients_read_and_change_no_settings() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let everything = public("Allow", r#""s3:*""#, "bkt*");
    set_policy(&harness, &everything).await.ok();
    let anonymous = |method, path| Call::new(method, path).send_unsigned(&harness);
    assert_eq!(anonymous("GET", "/bkt/k").await.ok().text(), "v");
    anonymous("GET", "/bkt/k?response-content-type=text/html").await.refused(400, "InvalidRequest");
    for (path, body) in [
        ("/bkt?policy", everything.as_str()),
        ("/bkt?publicAccessBlock", "<PublicAccessBlockConfiguration/>"),
        ("/bkt?tagging", "<Tagging><TagSet/></Tagging>"),
    ] {
        let call = Call::new("PUT", path).body(body.to_owned());
        call.send_unsigned(&harness).await.refused(403, "AccessDenied");
        anonymous("DELETE", path).await.refused(403, "AccessDenied");
    }
    anonymous("GET", "/").await.refused(403, "AccessDenied");
    anonymous("PUT", "/new").await.refused(403, "AccessDenied");
}

/// An anonymous read of a version needs `s3:GetObjectVersion`, and `s3:GetObject` is not enough (S3
/// API, `GetObject`, "Permissions").
#[tokio::test]
async fn anonymous_clients_need_permission_to_read_versions() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let read = async || {
        let read = |method, path| Call::new(method, path).send_unsigned(&harness);
        let version = "/bkt/k?versionId=null";
        [read("GET", "/bkt/k").await, read("GET", version).await, read("HEAD", version).await]
            .map(|answer| answer.status)
    };
    for (action, expected) in [
        (r#""s3:GetObject""#, [200, 403, 403]),
        (r#""s3:GetObjectVersion""#, [403, 200, 200]),
        (r#"["s3:GetObject", "s3:GetObjectVersion"]"#, [200, 200, 200]),
    ] {
        set_policy(&harness, &public("Allow", action, "bkt/*")).await.ok();
        assert_eq!(read().await, expected, "{action}");
    }
    Call::new("DELETE", "/bkt?policy").send(&harness).await.ok();
    assert_eq!(read().await, [403; 3]);
    // READ in an ACL grants both (S3 user guide, "Mapping of ACL permissions").
    Call::new("PUT", "/bkt/k?acl").header("x-amz-acl", "public-read").send(&harness).await.ok();
    assert_eq!(read().await, [200; 3]);
}

/// `AssumeRole` and `ListBuckets` need no Allow, but an explicit Deny still refuses them, with or
/// without a condition.
#[tokio::test]
async fn what_needs_no_right_can_be_denied() {
    let harness = Harness::with_bucket().await;
    let all = allow(r#""s3:*""#, "*");
    let deny = |action: &str| format!(r#"{{"Effect": "Deny", "Action": "{action}""#);
    let service = r#", "Resource": "arn:aws:s3:::*"}"#;
    let agent = r#", "Condition": {"StringEquals": {"aws:UserAgent": "old"}}}"#;
    harness.user("alice", "").await;
    harness.user("bob", &format!("{all}, {}}}", deny("sts:AssumeRole"))).await;
    harness.user("carl", &format!("{all}, {}{service}", deny("s3:ListAllMyBuckets"))).await;
    harness.user("dora", &format!("{all}, {}{agent}", deny("sts:*"))).await;
    let form = "application/x-www-form-urlencoded";
    let assume = |user: &str, agent: &str| {
        let call = Call::new("POST", "/").header("content-type", form).header("user-agent", agent);
        call.body("Action=AssumeRole&Version=2011-06-15").by(user).send(&harness)
    };
    let list = |user: &str| Call::new("GET", "/").by(user).send(&harness);
    for (user, opened, listed) in
        [("alice", 200, 200), ("bob", 403, 200), ("carl", 200, 403), ("dora", 200, 200)]
    {
        assert_eq!(
            (assume(user, "new").await.status, list(user).await.status),
            (opened, listed),
            "{user}"
        );
    }
    let refused = assume("dora", "old").await;
    refused.refused(403, "AccessDenied");
    assert!(refused.text().contains("of of-dora denies it"), "{}", refused.text());
    list("carl").await.refused(403, "AccessDenied");
}

/// The holder of a presigned PUT cannot add unsigned headers that set an ACL or tags, or that turn
/// it into a copy.
#[tokio::test]
async fn presigned_urls_take_no_further_headers() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/secret", b"secret").await.ok();
    for (name, value) in [
        ("x-amz-acl", "public-read"),
        ("x-amz-grant-read", "id=bob"),
        ("x-amz-tagging", "public=yes"),
        ("x-amz-copy-source", "/bkt/secret"),
    ] {
        let call = Call::new("PUT", "/bkt/k").smuggle(name, value).smuggle("content-length", "0");
        call.send_presigned(&harness, 60).await.refused(403, "AccessDenied");
    }
    get(&harness, "/bkt/k").await.refused(404, "NoSuchKey");
}

/// `DeleteObjects` authorizes each key separately. The test also covers MinIO's forced deletes.
#[tokio::test]
async fn every_key_of_a_bulk_delete_is_asked_for() {
    let harness = Harness::with_bucket().await;
    let keys = ["own/a", "own/locked", "other"];
    for key in keys {
        put(&harness, &format!("/bkt/{key}"), b"v").await.ok();
    }
    harness.user("alice", &allow(r#"["s3:DeleteObject"]"#, "bkt/own/*")).await;
    harness.user("bob", "").await;
    set_policy(&harness, &public("Deny", r#""s3:DeleteObject""#, "bkt/own/locked")).await.ok();
    let objects = keys.map(|key| format!("<Object><Key>{key}</Key></Object>")).concat();
    let delete = |user: &str| {
        let xml = format!("<Delete>{objects}</Delete>");
        Call::new("POST", "/bkt?delete").body(xml).by(user).send(&harness)
    };
    let answer = delete("bob").await;
    assert_eq!(answer.ok().tags("Code"), ["AccessDenied"; 3], "{}", answer.text());
    let answer = delete("alice").await;
    assert_eq!(answer.ok().tags("Key"), ["own/a", "own/locked", "other"], "{}", answer.text());
    assert_eq!(answer.tags("Code"), ["AccessDenied"; 2]);
    assert_eq!(get(&harness, "/bkt").await.tags("Key"), ["other", "own/locked"]);
    let force = |user: &str, path| {
        Call::new("DELETE", path).header("x-minio-force-delete", "true").by(user)
    };
    force("alice", "/bkt/own").send(&harness).await.refused(403, "AccessDenied");
    harness.user("alice", &allow(r#"["s3:*"]"#, "*")).await;
    force("alice", "/bkt/own").send(&harness).await.refused(403, "AccessDenied");
    force("alice", "/bkt").send(&harness).await.refused(403, "AccessDenied");
    assert_eq!(get(&harness, "/bkt/own/locked").await.text(), "v");
}

/// A conditional delete also needs permission to read, because its result reveals the ETag.
/// Policies see `s3:if-match` for each key, in single and bulk deletes.
#[tokio::test]
async fn deletes_on_condition_are_reads() {
    let harness = Harness::with_bucket().await;
    let condition = r#", "Condition": {"Null": {"s3:if-match": "false"}}}"#;
    let delete = allow(r#""s3:DeleteObject""#, "bkt/*").replace('}', condition);
    let read = allow(r#""s3:GetObject""#, "bkt/*");
    harness.user("alice", &format!("{delete}, {read}")).await;
    harness.user("bob", &delete).await;
    let tag = put(&harness, "/bkt/a", b"v").await.ok().header("etag").to_owned();
    put(&harness, "/bkt/b", b"v").await.ok();
    let one = |user: &str, tag: &str| {
        Call::new("DELETE", "/bkt/a").header("if-match", tag).by(user).send(&harness)
    };
    one("bob", "\"other\"").await.refused(403, "AccessDenied");
    one("bob", &tag).await.refused(403, "AccessDenied");
    one("alice", "\"other\"").await.refused(412, "PreconditionFailed");
    let bulk = |user: &str, tag: &str| {
        let named = format!("<Object><Key>a</Key><ETag>{tag}</ETag></Object>");
        let xml = format!("<Delete>{named}<Object><Key>b</Key></Object></Delete>");
        Call::new("POST", "/bkt?delete").body(xml).by(user).send(&harness)
    };
    assert_eq!(bulk("bob", &tag).await.ok().tags("Code"), ["AccessDenied"; 2]);
    let wrong = bulk("alice", "\"other\"").await;
    assert_eq!(wrong.ok().tags("Code"), ["PreconditionFailed", "AccessDenied"]);
    assert_eq!(bulk("alice", &tag).await.ok().tags("Code"), ["AccessDenied"]);
    assert_eq!(get(&harness, "/bkt").await.tags("Key"), ["b"]);
}

/// A missing key returns 404 only to a user who may list a prefix of that key, and 403 otherwise.
#[tokio::test]
async fn absent_keys_are_told_to_who_may_list_them() {
    let harness = Harness::with_bucket().await;
    let condition = r#""Condition": {"StringLike": {"s3:prefix": ["", "open/*"]}}"#;
    let list = allow(r#""s3:ListBucket""#, "bkt").replace('}', &format!(", {condition}}}"));
    harness.user("alice", &[list, allow(r#""s3:GetObject""#, "bkt/*")].join(",")).await;
    for (path, status) in [("open/k", 404), ("secret", 403)] {
        let call = Call::new("HEAD", &format!("/bkt/{path}")).by("alice");
        assert_eq!(call.send(&harness).await.status, status, "{path}");
    }
    let seen = Call::new("GET", "/?prefix=b").by("alice").send(&harness).await;
    assert_eq!(
        seen.ok().tags("Name"),
        ["bkt"],
        "the beginning of a bucket's name is none of a key's"
    );
}

/// Users own the buckets that they create, and cannot create one that another user owns.
/// `ListBuckets` shows each user only the buckets that they may use, also across pages.
#[tokio::test]
async fn buckets_have_owners_and_are_shown_to_whom_they_concern() {
    let harness = Harness::with_bucket().await;
    harness.user("alice", &allow(r#"["s3:*"]"#, "a-*")).await;
    harness.user("bob", "").await;
    for name in ["a-1", "a-2"] {
        Call::new("PUT", &format!("/{name}")).by("alice").send(&harness).await.ok();
    }
    Call::new("PUT", "/a-1").by("alice").send(&harness).await.ok();
    Call::new("PUT", "/a-1").send(&harness).await.refused(409, "BucketAlreadyExists");
    Call::new("PUT", "/bkt").by("alice").send(&harness).await.refused(403, "AccessDenied");
    let list =
        |user: &str, query: &str| Call::new("GET", &format!("/{query}")).by(user).send(&harness);
    let seen = list("alice", "").await;
    assert_eq!(
        (seen.ok().tags("Name"), seen.tag("ID")),
        (vec!["a-1".to_owned(), "a-2".to_owned()], "alice".into())
    );
    assert_eq!(list("bob", "").await.ok().tags("Name"), [""; 0]);
    harness.user("rona", &allow(r#"["s3:GetBucketLocation", "s3:GetObject"]"#, "*")).await;
    assert_eq!(list("rona", "").await.ok().tags("Name"), ["a-1", "a-2", "bkt"], "as at MinIO");
    assert_eq!(get(&harness, "/").await.tags("Name"), ["a-1", "a-2", "bkt"]);
    let first = list("alice", "?max-buckets=1").await;
    assert_eq!(
        (first.tags("Name"), first.tag("ContinuationToken")),
        (vec!["a-1".to_owned()], "a-1".into())
    );
    let last = list("alice", "?max-buckets=1&continuation-token=a-1").await;
    assert_eq!(
        (last.tags("Name"), last.tags("ContinuationToken").len()),
        (vec!["a-2".to_owned()], 0)
    );
    Call::new("PUT", "/a-1/k").by("alice").body("v").send(&harness).await.ok();
    for path in ["/a-1", "/a-1?versions", "/a-1?acl", "/a-1/k?acl"] {
        assert_eq!(get(&harness, path).await.ok().tag("DisplayName"), "alice", "{path}");
    }
    let upload = Call::new("POST", "/a-1/u?uploads").send(&harness).await.ok().tag("UploadId");
    let parts = format!("/a-1/u?uploadId={upload}");
    for path in ["/a-1?uploads", &parts] {
        assert_eq!(get(&harness, path).await.ok().tag("DisplayName"), "alice", "{path}");
    }
}

/// A listing with MinIO's `metadata=true` omits the metadata of objects that the user may not read.
#[tokio::test]
async fn lists_show_no_metadata_of_what_may_not_be_read() {
    let harness = Harness::with_bucket().await;
    for key in ["open/k", "secret"] {
        let call = Call::new("PUT", &format!("/bkt/{key}")).header("x-amz-meta-said", "hidden");
        call.header("x-amz-tagging", "a=b").send(&harness).await.ok();
    }
    let rights = [allow(r#""s3:ListBucket""#, "bkt"), allow(r#""s3:GetObject""#, "bkt/open/*")];
    harness.user("alice", &rights.join(",")).await;
    let list = Call::new("GET", "/bkt?list-type=2&metadata=true");
    let seen = list.clone().by("alice").send(&harness).await;
    assert_eq!(
        (seen.ok().tags("Key").len(), seen.tags("UserMetadata").len()),
        (2, 1),
        "{}",
        seen.text()
    );
    let all = list.send(&harness).await;
    assert_eq!(all.ok().tags("UserMetadata").len(), 2);
    assert!(!all.text().contains("tagging"), "{}", all.text());
}

/// Goal: with RestrictPublicBuckets a public policy grants nothing to other tenants, not even to
/// one that it names. Method: the same requests before and after the block, by the owner, a tenant,
/// and a user whose own policy allows them.
#[tokio::test]
async fn restricted_public_policy_keeps_other_tenants_out() {
    let harness = Harness::new();
    let allow = |action: &str| {
        format!(r#"{{"Effect": "Allow", "Action": {action}, "Resource": "arn:aws:s3:::*"}}"#)
    };
    harness.user("owner", &allow(r#"["s3:CreateBucket", "s3:PutBucket*"]"#)).await;
    harness.user("auditor", &allow(r#""s3:GetObject""#)).await;
    harness.user("tenant", "").await;
    let policy = r#"{"Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
         "Resource": "arn:aws:s3:::bkt/*"},
        {"Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam::tenant:root", "owner"]},
         "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/*"}]}"#;
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true\
                 </RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    Call::new("PUT", "/bkt").by("owner").send(&harness).await.ok();
    for (setting, text, of_tenant) in [("policy", policy, 200), ("publicAccessBlock", block, 403)] {
        let set = Call::new("PUT", &format!("/bkt?{setting}")).body(text);
        set.by("owner").send(&harness).await.ok();
        for (user, method, path, status) in [
            ("owner", "PUT", "/bkt/k", 200),
            ("owner", "GET", "/bkt/k", 200),
            ("auditor", "GET", "/bkt/k", 200),
            ("tenant", "GET", "/bkt/k", of_tenant),
            ("tenant", "PUT", "/bkt/other", of_tenant),
        ] {
            let answer = Call::new(method, path).by(user).send(&harness).await;
            assert_eq!(answer.status, status, "{setting}: {user} {method} {}", answer.text());
        }
    }
    assert_eq!(Call::new("GET", "/bkt?policy").send(&harness).await.text(), policy);
}

/// Goal: the keys of a bulk delete share one budget. Method: a policy and a header that are
/// affordable for one key, and too expensive for a hundred.
#[tokio::test]
async fn bulk_delete_shares_one_budget() {
    let harness = Harness::with_bucket().await;
    let statement = serde_json::json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*",
        "Condition": {"StringNotLike": {"aws:Referer": vec!["*b*"; 50]}}});
    harness.user("ann", &statement.to_string()).await;
    let keys: String = (0..100).map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    for (referer_bytes, refused) in [(10, 0..1), (20_000, 70..100)] {
        let call = Call::new("POST", "/bkt?delete").body(format!("<Delete>{keys}</Delete>"));
        let call = call.header("referer", &"a".repeat(referer_bytes)).by("ann");
        let errors = call.send(&harness).await.ok().tags("Error");
        assert!(refused.contains(&errors.len()), "{} were refused", errors.len());
    }
}
