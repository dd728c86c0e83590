//! Versioning as clients see it, tested through the whole service over HTTP on the real engine.

use crate::support::{Answer, Call, Harness, begun_in_parts, get, put};

const ID: &str = "x-amz-version-id";
const MARKER: &str = "x-amz-delete-marker";
const SOURCE_ID: &str = "x-amz-copy-source-version-id";

async fn configure(harness: &Harness, content: &str) -> Answer {
    let xml = format!("<VersioningConfiguration>{content}</VersioningConfiguration>");
    Call::new("PUT", "/bkt?versioning").body(xml).send(harness).await
}

pub async fn set_status(harness: &Harness, status: &str) {
    configure(harness, &format!("<Status>{status}</Status>")).await.ok();
}

pub async fn versioned() -> Harness {
    let harness = Harness::with_bucket().await;
    set_status(&harness, "Enabled").await;
    harness
}

/// Writes a version, and returns its ID.
pub async fn write(harness: &Harness, path: &str, body: &'static [u8]) -> String {
    put(harness, path, body).await.ok().header(ID).to_owned()
}

pub async fn delete(harness: &Harness, path: &str) -> Answer {
    let answer = Call::new("DELETE", path).send(harness).await;
    assert_eq!(answer.status, 204, "{answer:?}");
    answer
}

/// The IDs of all versions and delete markers.
pub async fn listed(harness: &Harness) -> Vec<String> {
    get(harness, "/bkt?versions").await.ok().tags("VersionId")
}

fn copy_of(source: &str, target: &str) -> Call {
    Call::new("PUT", target).header("x-amz-copy-source", source)
}

#[tokio::test]
async fn bad_configurations_get_s3s_codes_and_change_nothing() {
    let harness = Harness::with_bucket().await;
    let enabled = "<Status>Enabled</Status>";
    for (content, status, code) in [
        (String::new(), 400, "IllegalVersioningConfigurationException"),
        ("<Status>enabled</Status>".to_owned(), 400, "MalformedXML"),
        ("<Status>Disabled</Status>".to_owned(), 400, "MalformedXML"),
        (format!("{enabled}<MfaDelete>On</MfaDelete>"), 400, "MalformedXML"),
        (format!("{enabled}<MfaDelete>Enabled</MfaDelete>"), 501, "NotImplemented"),
        (format!("{enabled}<ExcludeFolders>true</ExcludeFolders>"), 501, "NotImplemented"),
        (
            format!("{enabled}<ExcludedPrefixes><Prefix>t/</Prefix></ExcludedPrefixes>"),
            501,
            "NotImplemented",
        ),
    ] {
        configure(&harness, &content).await.refused(status, code);
    }
    assert_eq!(get(&harness, "/bkt?versioning").await.ok().tags("Status").len(), 0);
    configure(&harness, &format!("{enabled}<MfaDelete>Disabled</MfaDelete>")).await.ok();
    assert_eq!(get(&harness, "/bkt?versioning").await.ok().tag("Status"), "Enabled");
}

/// Goal: `null` is shown exactly where S3 shows it. Method: one key through all three states.
#[tokio::test]
async fn the_null_version_is_named_once_versioning_was_enabled() {
    let harness = Harness::with_bucket().await;
    assert_eq!(write(&harness, "/bkt/k", b"before").await, "");
    assert_eq!(get(&harness, "/bkt/k").await.ok().header(ID), "");
    set_status(&harness, "Enabled").await;
    assert_eq!(get(&harness, "/bkt/k").await.ok().header(ID), "null");
    let kept = write(&harness, "/bkt/k", b"kept").await;
    assert_eq!(get(&harness, "/bkt/k?versionId=null").await.ok().text(), "before");

    set_status(&harness, "Suspended").await;
    assert_eq!(write(&harness, "/bkt/k", b"after").await, "");
    assert_eq!(listed(&harness).await, ["null", &kept]);
    for _ in 0..2 {
        let marker = delete(&harness, "/bkt/k").await;
        assert_eq!((marker.header(ID), marker.header(MARKER)), ("null", "true"));
    }
    assert_eq!(listed(&harness).await, ["null", &kept]);
    let removed = delete(&harness, "/bkt/k?versionId=null").await;
    assert_eq!((removed.header(ID), removed.header(MARKER)), ("null", "true"));
    assert_eq!(get(&harness, "/bkt/k").await.ok().text(), "kept");
}

#[tokio::test]
async fn delete_markers_give_404_when_current_and_405_by_id() {
    let harness = versioned().await;
    let version = write(&harness, "/bkt/k", b"v").await;
    let marker = delete(&harness, "/bkt/k").await.header(ID).to_owned();
    for (method, query) in [("GET", ""), ("HEAD", ""), ("GET", "attributes&")] {
        let read = |id: &str| {
            let call = Call::new(method, &format!("/bkt/k?{query}{id}"));
            call.header("x-amz-object-attributes", "ETag").send(&harness)
        };
        let current = read("").await;
        assert_eq!(
            (current.status, current.header(MARKER), current.header(ID)),
            (404, "true", &marker[..])
        );
        let named = read(&format!("versionId={marker}")).await;
        assert_eq!(
            (named.status, named.header(MARKER), named.header(ID)),
            (405, "true", &marker[..])
        );
        assert_eq!(named.header("allow"), "DELETE");
        assert!(named.header("last-modified").ends_with("GMT"), "{named:?}");
        assert_eq!(read(&format!("versionId={version}")).await.ok().header(ID), version);
        assert_eq!(read("versionId=nonsense").await.status, 400);
    }
    assert_eq!(get(&harness, "/bkt/never").await.header(MARKER), "false");
    copy_of("/bkt/k", "/bkt/c").send(&harness).await.refused(404, "NoSuchKey");
    let by_id = copy_of(&format!("/bkt/k?versionId={marker}"), "/bkt/c");
    by_id.send(&harness).await.refused(400, "InvalidRequest");

    for expected in ["true", ""] {
        let removed = delete(&harness, &format!("/bkt/k?versionId={marker}")).await;
        assert_eq!((removed.header(MARKER), removed.header(ID)), (expected, &marker[..]));
    }
    get(&harness, &format!("/bkt/k?versionId={marker}")).await.refused(404, "NoSuchVersion");
    assert_eq!(get(&harness, "/bkt/k").await.ok().text(), "v");
}

#[tokio::test]
async fn copies_and_uploads_name_their_versions() {
    let harness = versioned().await;
    let old = write(&harness, "/bkt/k", b"old").await;
    let new = write(&harness, "/bkt/k", b"new").await;
    assert_eq!(copy_of("/bkt/k", "/bkt/c").send(&harness).await.ok().header(SOURCE_ID), new);
    copy_of("/bkt/k", "/bkt/k").send(&harness).await.refused(400, "InvalidRequest");

    let source = format!("/bkt/k?versionId={old}");
    let restored = copy_of(&source, "/bkt/k").send(&harness).await;
    assert_eq!(restored.ok().header(SOURCE_ID), old);
    let current = get(&harness, "/bkt/k").await;
    assert_eq!((&current.text()[..], current.header(ID)), ("old", restored.header(ID)));
    assert_ne!(current.header(ID), old);

    let upload = Call::new("POST", "/bkt/p?uploads").send(&harness).await.ok().tag("UploadId");
    let part = copy_of(&source, &format!("/bkt/p?partNumber=1&uploadId={upload}"));
    assert_eq!(part.send(&harness).await.ok().header(SOURCE_ID), old);
    let complete = begun_in_parts(&harness, Call::new("POST", "/bkt/k?uploads")).await;
    let completed = complete.send(&harness).await.ok().header(ID).to_owned();
    assert_eq!(get(&harness, &format!("/bkt/k?versionId={completed}")).await.ok().text(), "v");
}

#[tokio::test]
async fn bulk_deletes_report_markers_and_versions() {
    let harness = versioned().await;
    let version = write(&harness, "/bkt/a", b"v").await;
    let marker = delete(&harness, "/bkt/b").await.header(ID).to_owned();
    let object = |key, id| format!("<Object><Key>{key}</Key><VersionId>{id}</VersionId></Object>");
    let objects = [object("a", &version[..]), object("b", &marker), object("d", "nonsense")];
    let xml = format!("<Delete>{}<Object><Key>c</Key></Object></Delete>", objects.concat());
    let answer = Call::new("POST", "/bkt?delete").body(xml).send(&harness).await;
    let [made] = &listed(&harness).await[..] else { panic!("one marker should be left") };
    let of_marker = |id| {
        format!(
            "<DeleteMarker>true</DeleteMarker><DeleteMarkerVersionId>{id}</DeleteMarkerVersionId>"
        )
    };
    let expected = [
        format!("<Key>a</Key><VersionId>{version}</VersionId>"),
        format!("{}<Key>b</Key><VersionId>{marker}</VersionId>", of_marker(&marker)),
        format!("{}<Key>c</Key>", of_marker(made)),
    ];
    assert_eq!(answer.ok().tags("Deleted"), expected);
    assert_eq!(answer.tags("Code"), ["NoSuchVersion"]);
}

/// Goal: pages of any size give each version once and in order. Method: `null` between two other
/// versions, a delete marker, and a common prefix.
#[tokio::test]
async fn version_lists_come_in_pages() {
    let harness = versioned().await;
    let first = write(&harness, "/bkt/a", b"1").await;
    set_status(&harness, "Suspended").await;
    write(&harness, "/bkt/a", b"2").await;
    set_status(&harness, "Enabled").await;
    let marker = delete(&harness, "/bkt/a").await.header(ID).to_owned();
    write(&harness, "/bkt/b/1", b"").await;
    let tagged = Call::new("PUT", "/bkt/c").header("x-amz-meta-colour", "red");
    let last = tagged.send(&harness).await.ok().header(ID).to_owned();
    for size in 1..=5 {
        let mut pages = Vec::new();
        let mut markers = String::new();
        loop {
            let page =
                get(&harness, &format!("/bkt?versions&delimiter=/&max-keys={size}{markers}")).await;
            let key = page.ok().tag("NextKeyMarker");
            markers =
                format!("&key-marker={key}&version-id-marker={}", page.tag("NextVersionIdMarker"));
            assert_eq!(page.tag("IsTruncated") == "true", !key.is_empty());
            pages.push(page);
            if key.is_empty() {
                break;
            }
        }
        let all = |name| pages.iter().flat_map(|page| page.tags(name)).collect::<Vec<_>>();
        assert_eq!(all("VersionId"), [&marker, "null", &first, &last], "{size}");
        assert_eq!(all("IsLatest"), ["true", "false", "false", "true"], "{size}");
        assert_eq!(all("CommonPrefixes"), ["<Prefix>b/</Prefix>"], "{size}");
        assert_eq!((all("DeleteMarker").len(), all("ETag").len()), (1, 3));
    }
    let with_metadata = get(&harness, "/bkt?versions&metadata=true").await;
    assert_eq!(with_metadata.ok().tags("X-Amz-Meta-Colour"), ["red"]);
}

/// Goal: a policy is evaluated for the version that is named. Method: two versions with different
/// tags, and a user who may read by tag and delete by ID.
#[tokio::test]
async fn policies_see_the_named_version() {
    let harness = versioned().await;
    let mut ids = Vec::new();
    for tags in ["class=secret", "class=open", "class=secret"] {
        let call = Call::new("PUT", "/bkt/k").header("x-amz-tagging", tags).body(tags);
        ids.push(call.send(&harness).await.ok().header(ID).to_owned());
    }
    let statement = |effect: &str, action: &str, key: &str, value: &str| {
        format!(
            r#"{{"Effect": "{effect}", "Action": "s3:{action}", "Resource": "arn:aws:s3:::bkt/*",
                "Condition": {{"StringLike": {{"s3:{key}": "{value}"}}}}}}"#
        )
    };
    let statements = [
        statement("Allow", "GetObjectVersion*", "ExistingObjectTag/class", "open"),
        statement("Allow", "DeleteObjectVersion", "VersionId", "*"),
        statement("Deny", "DeleteObjectVersion", "VersionId", &ids[0]),
        r#"{"Effect": "Allow", "Action": "s3:PutObject*", "Resource": "arn:aws:s3:::bkt/c"}"#
            .to_owned(),
    ];
    harness.user("ann", &statements.join(",")).await;
    let status = async |method: &str, query: String| {
        Call::new(method, &format!("/bkt/k?{query}")).by("ann").send(&harness).await.status
    };
    for (id, expected) in ids.iter().zip([403, 200, 403]) {
        assert_eq!(status("GET", format!("versionId={id}")).await, expected);
        assert_eq!(status("GET", format!("tagging&versionId={id}")).await, expected);
        let copy = copy_of(&format!("/bkt/k?versionId={id}"), "/bkt/c").by("ann");
        assert_eq!(copy.send(&harness).await.status, expected);
    }
    assert_eq!(status("DELETE", String::new()).await, 403);
    assert_eq!(status("DELETE", format!("versionId={}", ids[0])).await, 403);
    assert_ne!(status("DELETE", format!("versionId={}", ids[0].to_uppercase())).await, 204);
    assert_eq!(status("DELETE", format!("versionId={}", ids[2])).await, 204);
    assert_eq!(status("GET", String::new()).await, 403, "that needs s3:GetObject");
}

#[tokio::test]
async fn a_forced_delete_removes_all_versions() {
    let harness = versioned().await;
    for key in ["d", "d", "d/1", "d/1", "d/2"] {
        write(&harness, &format!("/bkt/{key}"), b"v").await;
    }
    delete(&harness, "/bkt/d/2").await;
    let kept = write(&harness, "/bkt/d2", b"v").await;
    let forced = |path| Call::new("DELETE", path).header("x-minio-force-delete", "true");
    assert_eq!(forced("/bkt/d").send(&harness).await.status, 204);
    assert_eq!(listed(&harness).await, [kept]);
    delete(&harness, "/bkt/d2").await;
    Call::new("DELETE", "/bkt").send(&harness).await.refused(409, "BucketNotEmpty");
    assert_eq!(forced("/bkt").send(&harness).await.status, 204);
}
