//! Object lock, through the whole service over HTTP.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::support::{Answer, Call, Harness, get, now, put, put_in_parts};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
const BYPASS: &str = "x-amz-bypass-governance-retention";
const FUTURE: &str = "2140-01-01T00:00:00.000Z";

fn create_bucket() -> Call {
    Call::new("PUT", "/bkt").header("x-amz-bucket-object-lock-enabled", "true")
}

async fn with_lock() -> Harness {
    let harness = Harness::new();
    create_bucket().send(&harness).await.ok();
    harness
}

fn configure(default: &str) -> Call {
    let rule = format!("<Rule><DefaultRetention>{default}</DefaultRetention></Rule>");
    let rule = if default.is_empty() { "" } else { &rule };
    let content = format!("<ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}");
    let xml = format!("<ObjectLockConfiguration>{content}</ObjectLockConfiguration>");
    Call::new("PUT", "/bkt?object-lock").body(xml)
}

fn retain(mode: &str, until: &str) -> Call {
    let content = format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>");
    Call::new("PUT", "/bkt/k?retention").body(format!("<Retention>{content}</Retention>"))
}

fn hold(query: &str, status: &str) -> Call {
    let xml = format!("<LegalHold><Status>{status}</Status></LegalHold>");
    Call::new("PUT", &format!("/bkt/k?legal-hold{query}")).body(xml)
}

fn governed(call: Call) -> Call {
    call.header(MODE, "GOVERNANCE").header(UNTIL, FUTURE)
}

fn in_days(days: u64) -> String {
    let until = OffsetDateTime::from_unix_timestamp((now() + days * 86_400 - 600) as i64).unwrap();
    until.format(&Rfc3339).unwrap()
}

fn shown(answer: &Answer) -> [&str; 3] {
    [MODE, UNTIL, HOLD].map(|name| answer.ok().header(name))
}

fn allow(actions: &str) -> String {
    let actions: Vec<String> = actions.split(' ').map(|name| format!("\"s3:{name}\"")).collect();
    format!(r#"{{"Effect": "Allow", "Action": [{}], "Resource": "*"}}"#, actions.join(","))
}

#[tokio::test]
async fn bucket_configuration_is_validated_and_needs_versioning() {
    let harness = Harness::with_bucket().await;
    let versioning = |status: &str| {
        let xml =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        Call::new("PUT", "/bkt?versioning").body(xml).send(&harness)
    };
    configure("").send(&harness).await.refused(409, "InvalidBucketState");
    create_bucket().send(&harness).await.refused(409, "BucketAlreadyExists");
    get(&harness, "/bkt?object-lock").await.refused(404, "ObjectLockConfigurationNotFoundError");
    versioning("Enabled").await.ok();
    configure("<Mode>COMPLIANCE</Mode><Years>7</Years>").send(&harness).await.ok();
    versioning("Suspended").await.refused(409, "InvalidBucketState");
    for (default, code) in [
        ("<Mode>governance</Mode><Days>1</Days>", "MalformedXML"),
        ("<Mode>GOVERNANCE</Mode>", "MalformedXML"),
        ("<Mode>GOVERNANCE</Mode><Days>1</Days><Years>1</Years>", "MalformedXML"),
        ("<Mode>GOVERNANCE</Mode><Years>1.5</Years>", "MalformedXML"),
        ("<Mode>GOVERNANCE</Mode><Days>0</Days>", "InvalidRetentionPeriod"),
        ("<Mode>GOVERNANCE</Mode><Days>36501</Days>", "InvalidArgument"),
        ("<Mode>GOVERNANCE</Mode><Years>101</Years>", "InvalidArgument"),
    ] {
        configure(default).send(&harness).await.refused(400, code);
    }
    let read = get(&harness, "/bkt?object-lock").await;
    let values = ["ObjectLockEnabled", "Mode", "Years"].map(|name| read.tag(name));
    assert_eq!(values, ["Enabled", "COMPLIANCE", "7"]);
    configure("").send(&harness).await.ok();
    assert_eq!(get(&harness, "/bkt?object-lock").await.ok().tag("Mode"), "");
}

#[tokio::test]
async fn a_bucket_without_object_lock_refuses_locks() {
    let harness = Harness::with_bucket().await;
    Call::new("PUT", "/bkt/k").header(HOLD, "OFF").body("v").send(&harness).await.ok();
    for call in [
        governed(Call::new("PUT", "/bkt/k")),
        Call::new("POST", "/bkt/k?uploads").header(HOLD, "ON"),
        retain("GOVERNANCE", FUTURE),
        hold("", "OFF"),
        Call::new("GET", "/bkt/k?retention"),
        Call::new("GET", "/bkt/k?legal-hold"),
    ] {
        call.clone().send(&harness).await.refused(400, "InvalidRequest");
        call.send_unsigned(&harness).await.refused(403, "AccessDenied");
    }
    let read = get(&harness, "/bkt/k").await;
    assert_eq!((shown(&read), read.text().as_str()), ([""; 3], "v"));
}

#[tokio::test]
async fn new_objects_get_the_lock_of_their_request_or_the_default() {
    let harness = with_lock().await;
    configure("<Mode>COMPLIANCE</Mode><Days>1</Days>").send(&harness).await.ok();
    let locked = |method, path| governed(Call::new(method, path)).header(HOLD, "ON");
    locked("PUT", "/bkt/k").body("v").send(&harness).await.ok();
    locked("PUT", "/bkt/copy").header("x-amz-copy-source", "/bkt/k").send(&harness).await.ok();
    put_in_parts(&harness, locked("POST", "/bkt/parts?uploads")).await;
    for path in ["/bkt/k", "/bkt/copy", "/bkt/parts"] {
        let head = Call::new("HEAD", path).send(&harness).await;
        assert_eq!(shown(&head), ["GOVERNANCE", FUTURE, "ON"], "{path}");
    }
    // A copy never inherits the lock of its source.
    Call::new("PUT", "/bkt/plain").header("x-amz-copy-source", "/bkt/k").send(&harness).await.ok();
    let read = get(&harness, "/bkt/plain").await;
    let [mode, until, hold] = shown(&read);
    assert_eq!((mode, hold), ("COMPLIANCE", ""));
    assert!((in_days(1).as_str()..in_days(2).as_str()).contains(&until), "{until}");
}

#[tokio::test]
async fn invalid_locks_change_nothing() {
    let harness = with_lock().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    let upload = || Call::new("PUT", "/bkt/k").body("other");
    for (call, code) in [
        (upload().header(MODE, "GOVERNANCE"), "InvalidArgument"),
        (upload().header(UNTIL, FUTURE), "InvalidArgument"),
        (upload().header(MODE, "forever").header(UNTIL, FUTURE), "InvalidArgument"),
        (upload().header(MODE, "GOVERNANCE").header(UNTIL, "tomorrow"), "InvalidArgument"),
        (upload().header(MODE, "GOVERNANCE").header(UNTIL, &in_days(0)), "InvalidArgument"),
        (upload().header(HOLD, "yes"), "InvalidArgument"),
        (retain("GOVERNANCE", "1969-01-01T00:00:00Z"), "InvalidArgument"),
        (retain("GOVERNANCE", "9999-12-31T23:59:59-10:00"), "InvalidArgument"),
        (retain("governance", FUTURE), "MalformedXML"),
        (hold("", "on"), "MalformedXML"),
    ] {
        call.send(&harness).await.refused(400, code);
    }
    assert_eq!(get(&harness, "/bkt/k").await.text(), "v");
    for path in ["/bkt/k?retention", "/bkt/k?legal-hold"] {
        get(&harness, path).await.refused(404, "NoSuchObjectLockConfiguration");
    }
    get(&harness, "/bkt/none?retention").await.refused(404, "NoSuchKey");
}

#[tokio::test]
async fn bypassing_governance_needs_the_header_and_the_permission() {
    let harness = with_lock().await;
    let actions = "DeleteObject DeleteObjectVersion PutObjectRetention";
    harness.user("clerk", &allow(actions)).await;
    harness.user("chief", &allow(&format!("{actions} BypassGovernanceRetention"))).await;
    for way in ["delete", "bulk", "shorten", "remove", "empty mode"] {
        let written = governed(Call::new("PUT", "/bkt/k")).send(&harness).await;
        let id = written.ok().header("x-amz-version-id");
        let object = format!("<Object><Key>k</Key><VersionId>{id}</VersionId></Object>");
        let call = match way {
            "delete" => Call::new("DELETE", &format!("/bkt/k?versionId={id}")),
            "bulk" => Call::new("POST", "/bkt?delete").body(format!("<Delete>{object}</Delete>")),
            "shorten" => retain("GOVERNANCE", &in_days(1)),
            "remove" => Call::new("PUT", "/bkt/k?retention").body("<Retention></Retention>"),
            _ => Call::new("PUT", "/bkt/k?retention").body("<Retention><Mode></Mode></Retention>"),
        };
        let path = format!("/bkt/k?versionId={id}");
        for refused in [call.clone().by("chief"), call.clone().header(BYPASS, "true").by("clerk")] {
            assert_eq!(refused.send(&harness).await.tag("Code"), "AccessDenied", "{way}");
            assert_eq!(get(&harness, &path).await.header(UNTIL), FUTURE, "{way}");
        }
        let answer = call.header(BYPASS, "true").by("chief").send(&harness).await;
        assert_eq!(answer.ok().tag("Code"), "", "{way}");
        assert_ne!(get(&harness, &path).await.header(UNTIL), FUTURE, "{way}");
    }
}

#[tokio::test]
async fn a_minimum_retention_also_prevents_its_removal() {
    let harness = with_lock().await;
    let minimum = r#"{"Effect": "Deny", "Action": "s3:PutObjectRetention", "Resource": "*",
        "Condition": {"NumericLessThan": {"s3:object-lock-remaining-retention-days": 30}}}"#;
    let allowed = allow("PutObjectRetention BypassGovernanceRetention");
    harness.user("chief", &format!("{allowed}, {minimum}")).await;
    governed(Call::new("PUT", "/bkt/k")).send(&harness).await.ok();
    let removal = Call::new("PUT", "/bkt/k?retention").body("<Retention></Retention>");
    removal.header(BYPASS, "true").by("chief").send(&harness).await.refused(403, "AccessDenied");
    let shorter = retain("GOVERNANCE", &in_days(40));
    shorter.header(BYPASS, "true").by("chief").send(&harness).await.ok();
}

#[tokio::test]
async fn lock_headers_are_shown_only_with_their_permissions() {
    let harness = with_lock().await;
    governed(Call::new("PUT", "/bkt/k")).header(HOLD, "ON").send(&harness).await.ok();
    for (user, actions, expected) in [
        ("reader", "GetObject", ["", "", ""]),
        ("lawyer", "GetObject GetObjectLegalHold", ["", "", "ON"]),
        ("auditor", "GetObject GetObjectRetention", ["GOVERNANCE", FUTURE, ""]),
    ] {
        harness.user(user, &allow(actions)).await;
        assert_eq!(shown(&Call::new("GET", "/bkt/k").by(user).send(&harness).await), expected);
    }
}

#[tokio::test]
async fn policies_see_the_lock_in_headers_and_in_bodies() {
    let harness = with_lock().await;
    let deny = |condition: &str| {
        format!(
            r#"{{"Effect": "Deny", "Action": "s3:*", "Resource": "*", "Condition": {condition}}}"#
        )
    };
    let statements = [
        allow("PutObject PutObjectRetention PutObjectLegalHold"),
        deny(r#"{"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}}"#),
        deny(r#"{"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}}"#),
        deny(r#"{"StringEquals": {"s3:object-lock-legal-hold": "OFF"}}"#),
    ];
    harness.user("writer", &statements.join(",")).await;
    let upload =
        |days| Call::new("PUT", "/bkt/k").header(MODE, "GOVERNANCE").header(UNTIL, &in_days(days));
    for (call, status) in [
        (upload(11), 403),
        (upload(5), 200),
        (retain("GOVERNANCE", &in_days(11)), 403),
        (retain("GOVERNANCE", &in_days(10)), 200),
        (Call::new("PUT", "/bkt/k"), 200),
        (retain("COMPLIANCE", &in_days(1)), 403),
        (hold("", "ON"), 200),
        (hold("", "OFF"), 403),
    ] {
        let answer = call.clone().by("writer").send(&harness).await;
        assert_eq!(answer.status, status, "{:?} {:?}", call.headers, call.body);
    }
}

#[tokio::test]
async fn forced_deletes_are_refused() {
    let harness = with_lock().await;
    put(&harness, "/bkt/a/k", b"v").await.ok();
    for path in ["/bkt", "/bkt/a"] {
        let forced = Call::new("DELETE", path).header("x-minio-force-delete", "true");
        forced.send(&harness).await.refused(400, "InvalidRequest");
    }
    assert_eq!(get(&harness, "/bkt/a/k").await.text(), "v");
}

#[tokio::test]
async fn hold_tags_and_acl_apply_to_the_named_version() {
    let harness = with_lock().await;
    let id = put(&harness, "/bkt/k", b"old").await.ok().header("x-amz-version-id").to_owned();
    put(&harness, "/bkt/k", b"new").await.ok();
    let path = format!("/bkt/k?versionId={id}");
    let before = get(&harness, &path).await;
    hold(&format!("&versionId={id}"), "ON").send(&harness).await.ok();
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
    let tagged = Call::new("PUT", &format!("{path}&tagging")).body(tags).send(&harness).await;
    assert_eq!(tagged.ok().header("x-amz-version-id"), id);
    let public = Call::new("PUT", &format!("{path}&acl")).header("x-amz-acl", "public-read");
    public.send(&harness).await.ok();
    let after = get(&harness, &path).await;
    for name in ["etag", "last-modified", "x-amz-version-id"] {
        assert_eq!(after.header(name), before.header(name));
    }
    assert_eq!([after.header(HOLD), after.header("x-amz-tagging-count")], ["ON", "1"]);
    assert_eq!(get(&harness, &format!("{path}&acl")).await.tags("Grant").len(), 2);
    let latest = get(&harness, "/bkt/k").await;
    assert_eq!(latest.text(), "new");
    assert_eq!([latest.header(HOLD), latest.header("x-amz-tagging-count")], ["", ""]);
    Call::new("DELETE", &path).send(&harness).await.refused(403, "AccessDenied");
    let marker = Call::new("DELETE", "/bkt/k").send(&harness).await;
    let marker = format!("&versionId={}", marker.ok().header("x-amz-version-id"));
    hold(&marker, "ON").send(&harness).await.refused(405, "MethodNotAllowed");
}
