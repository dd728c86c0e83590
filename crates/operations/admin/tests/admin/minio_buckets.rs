//! Export and import of bucket settings through MinIO's admin API, with archives from Holdfast and
//! from MinIO.

use crate::support::{Answer, Call, Harness, get};
use serde_json::{Value, json};

/// A call that is signed for an empty region, as MinIO's clients do.
fn admin(method: &str, call: &str) -> Call {
    let mut call = Call::new(method, &format!("/minio/admin/v3/{call}"));
    call.region = String::new();
    call
}

fn report(answer: &Answer) -> Value {
    let mut report: Value = serde_json::from_slice(&answer.ok().body).expect("JSON");
    report["buckets"].take()
}

/// An archive that looks as if MinIO had written it.
fn packed(files: &[(&str, &str)]) -> Vec<u8> {
    let files = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
    holdfast_archive::write_foreign(&files.collect::<Vec<_>>())
}

const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*",
    "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bkt/public/*"}]}"#;
const TAGS: &str =
    "<Tagging><TagSet><Tag><Key>team</Key><Value>red &amp; blue</Value></Tag></TagSet></Tagging>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>https://a.example</AllowedOrigin>\
                    <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
                     </PublicAccessBlockConfiguration>";
const OWNERSHIP: &str = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";

/// Each kind of setting survives an export and an import into a cluster that does not have the
/// buckets yet. A bucket without settings is created too.
#[tokio::test]
async fn settings_go_there_and_back() {
    let (old, new) = (Harness::with_bucket().await, Harness::new());
    Call::new("PUT", "/plain").send(&old).await.ok();
    Call::new("PUT", "/listed").header("x-amz-acl", "public-read").send(&old).await.ok();
    let tags = TAGS.replace("red &amp; blue", "red + blue");
    let settings = [
        ("policy", POLICY),
        ("tagging", &tags),
        ("cors", CORS),
        ("publicAccessBlock", BLOCK),
        ("ownershipControls", OWNERSHIP),
    ];
    for (setting, text) in settings {
        Call::new("PUT", &format!("/bkt?{setting}")).body(text.to_owned()).send(&old).await.ok();
    }
    let archive = admin("GET", "export-bucket-metadata?bucket=").send(&old).await;
    assert_eq!(archive.ok().header("content-type"), "application/zip");
    let import = admin("PUT", "import-bucket-metadata?bucket=").body(archive.body.clone());
    let reported = report(&import.clone().send(&new).await);
    let is_set = json!({ "isSet": true });
    let expected = json!({
        "bkt": { "policy": is_set, "tagging": is_set, "cors": is_set }, "plain": {}, "listed": {},
    });
    assert_eq!(reported, expected);
    for (setting, _) in settings {
        let path = format!("/bkt?{setting}");
        assert_eq!(get(&new, &path).await.ok().text(), get(&old, &path).await.text());
    }
    assert_eq!(get(&new, "/listed?acl").await.text(), get(&old, "/listed?acl").await.text());
    get(&new, "/plain?tagging").await.refused(404, "NoSuchTagSet");
    // An import changes state, so a captured request cannot be replayed.
    assert_eq!(import.send(&new).await.status, 403);
    let one = admin("GET", "export-bucket-metadata?bucket=plain").send(&old).await;
    assert!(one.ok().body.len() < 400, "one bucket alone");
    let none = admin("GET", "export-bucket-metadata?bucket=none").send(&old).await;
    assert_eq!(none.status, 404);
}

/// The import's report names every setting in a MinIO archive that is unsupported or invalid.
#[tokio::test]
async fn what_is_not_kept_is_named() {
    let harness = Harness::with_bucket().await;
    let nothing = "<NotificationConfiguration xmlns=\"x\"></NotificationConfiguration>";
    let files = [
        ("bkt/notification.xml", nothing),
        (
            "bkt/versioning.xml",
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
        ),
        ("bkt/quota.json", r#"{"quota":5,"quotatype":"hard"}"#),
        ("bkt/replication.xml", "<ReplicationConfiguration><Rule/></ReplicationConfiguration>"),
        ("bkt/later.xml", "<Later><Rule/></Later>"),
        ("bkt/policy.json", POLICY),
        ("bkt/tagging.xml", TAGS),
        ("other/notification.xml", nothing),
        ("other/quota.json", r#"{"quota":0,"quotatype":""}"#),
        ("other/policy.json", POLICY),
    ];
    let import = |bucket: &str| {
        admin("PUT", &format!("import-bucket-metadata?bucket={bucket}")).body(packed(&files))
    };
    let reported = report(&import("").send(&harness).await);
    let error = |bucket: &str, field: &str| {
        assert_eq!(reported[bucket][field]["isSet"], true, "{reported}");
        reported[bucket][field]["error"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(error("bkt", "policy"), "");
    assert_eq!(error("bkt", "versioning"), "");
    assert_eq!(get(&harness, "/bkt?versioning").await.ok().tag("Status"), "Enabled");
    assert_eq!(error("bkt", "quota"), "");
    assert!(error("bkt", "tagging").contains("TagValue"), "& stands in no tag");
    assert_ne!(error("other", "policy"), "", "it is for another bucket");
    let others = reported["bkt"]["error"].as_str().unwrap_or_default();
    assert!(others.contains("replication.xml: ") && others.contains("later.xml: "), "{others}");
    assert_eq!(reported["other"].as_object().map(serde_json::Map::len), Some(1), "{reported}");
    assert_eq!(get(&harness, "/bkt?policy").await.ok().text(), POLICY);
    get(&harness, "/other?policy").await.refused(404, "NoSuchBucketPolicy");

    assert!(report(&import("bkt").send(&harness).await).get("other").is_none());
    assert_eq!(import("none").send(&harness).await.status, 400);
    let outside =
        admin("PUT", "import-bucket-metadata").body(packed(&[("../policy.json", POLICY)]));
    assert_eq!(outside.send(&harness).await.status, 400);
}

/// Export and import need the S3 permissions for the settings, in addition to the admin action.
#[tokio::test]
async fn archives_need_the_rights_to_their_settings() {
    let harness = Harness::with_bucket().await;
    Call::new("PUT", "/bkt?policy").body(POLICY).send(&harness).await.ok();
    let both = r#"{"Effect": "Allow", "Action": ["admin:ImportBucketMetadata", "admin:ExportBucketMetadata"]}"#;
    let all = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}"#;
    harness.user("clerk", both).await;
    harness.user("chief", &format!("{both},{all}")).await;
    harness.user("guest", all).await;
    let export = |user| admin("GET", "export-bucket-metadata").by(user).send(&harness);
    assert_eq!((export("guest").await.status, export("clerk").await.status), (403, 403));
    let archive = export("chief").await.ok().body.clone();
    let import = |user: &str| {
        admin("PUT", "import-bucket-metadata").body(archive.clone()).by(user).send(&harness)
    };
    assert_eq!(import("guest").await.status, 403);
    let refused = report(&import("clerk").await);
    assert!(refused["bkt"]["policy"]["error"].is_string(), "{refused}");
    assert_eq!(report(&import("chief").await)["bkt"]["policy"], json!({ "isSet": true }));
}

/// Goal: a bucket policy keeps the meaning that it had where it was exported. Method: reads with a
/// version, which only MinIO's `s3:GetObject` allows, after an import from MinIO, after S3 set the
/// same text, and after each of those was exported and imported again.
#[tokio::test]
async fn bucket_policy_keeps_its_dialect() {
    let import = |archive: Vec<u8>| admin("PUT", "import-bucket-metadata?bucket=").body(archive);
    for (is_of_minio, status) in [(true, 200), (false, 403)] {
        let first = Harness::with_bucket().await;
        let set = match is_of_minio {
            true => import(packed(&[("bkt/policy.json", POLICY)])),
            false => Call::new("PUT", "/bkt?policy").body(POLICY),
        };
        set.send(&first).await.ok();
        let archive = admin("GET", "export-bucket-metadata?bucket=").send(&first).await;
        let second = Harness::new();
        import(archive.ok().body.to_vec()).send(&second).await.ok();
        for harness in [first, second] {
            assert_eq!(get(&harness, "/bkt?policy").await.text(), POLICY);
            Call::new("PUT", "/bkt/public/k").send(&harness).await.ok();
            let read = Call::new("GET", "/bkt/public/k?versionId=null");
            assert_eq!(read.send_unsigned(&harness).await.status, status, "{is_of_minio}");
        }
    }
}
