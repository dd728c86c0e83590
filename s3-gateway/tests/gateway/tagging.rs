//! Bucket and object tags, tested through the whole service over HTTP.

use crate::support::{Answer, Call, Harness, get, put, put_in_parts};

fn xml(tags: &[(&str, &str)]) -> String {
    let tag =
        |(key, value): &(&str, &str)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
    format!("<Tagging><TagSet>{}</TagSet></Tagging>", tags.iter().map(tag).collect::<String>())
}

async fn tags(harness: &Harness, path: &str) -> String {
    let answer = get(harness, &format!("{path}?tagging")).await;
    let pairs = answer.ok().tags("Key").into_iter().zip(answer.tags("Value"));
    pairs.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

/// Bucket tags are stored, returned and deleted. More than 50 tags, a duplicate key or an invalid
/// character is refused.
#[tokio::test]
async fn buckets_have_tags() {
    let harness = Harness::with_bucket().await;
    let set = |xml: String| Call::new("PUT", "/bkt?tagging").body(xml).send(&harness);
    get(&harness, "/bkt?tagging").await.refused(404, "NoSuchTagSet");
    let names: Vec<String> = (0..51).map(|at| format!("k{at}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "v")).collect();
    set(xml(&many)).await.refused(400, "InvalidTag");
    set(xml(&many[..50])).await.ok();
    set(xml(&[("a", "1"), ("a", "2")])).await.refused(400, "InvalidTag");
    assert_eq!(get(&harness, "/bkt?tagging").await.tags("Key").len(), 50);
    set(xml(&[("team", "a &amp; b")])).await.refused(400, "InvalidTag");
    set(xml(&[("team", "storage"), ("cost", "")])).await.ok();
    assert_eq!(tags(&harness, "/bkt").await, "cost= team=storage");
    assert_eq!(Call::new("DELETE", "/bkt?tagging").send(&harness).await.status, 204);
    get(&harness, "/bkt?tagging").await.refused(404, "NoSuchTagSet");
}

/// A misspelled or misplaced element used to be skipped, which stored fewer tags than were sent.
#[tokio::test]
async fn a_misspelled_element_is_refused_and_keeps_the_tags() {
    let harness = Harness::with_bucket().await;
    put(&harness, "/bkt/k", b"v").await.ok();
    for path in ["/bkt", "/bkt/k"] {
        let set =
            |xml: String| Call::new("PUT", &format!("{path}?tagging")).body(xml).send(&harness);
        set(xml(&[("old", "1")])).await.ok();
        for (before, wrong) in [
            ("</Tag>", "<Valeu>2</Valeu>"),
            ("</TagSet>", "<Tags><Name>b</Name></Tags>"),
            ("</TagSet>", "<Key>b</Key>"),
            ("</Tagging>", "<TagsSet/>"),
        ] {
            let xml = xml(&[("a", "1")]).replace(before, &format!("{wrong}{before}"));
            set(xml).await.refused(400, "MalformedXML");
        }
        assert_eq!(tags(&harness, path).await, "old=1");
    }
    let body = "<CreateBucketConfiguration><Tags><Tagg/></Tags></CreateBucketConfiguration>";
    Call::new("PUT", "/new").body(body).send(&harness).await.refused(400, "MalformedXML");
}

/// Object tags can be set at upload or later, and are copied as in S3. Changing them leaves the
/// ETag and modification time unchanged.
#[tokio::test]
async fn objects_have_tags() {
    let harness = Harness::with_bucket().await;
    let tagged =
        |method: &str, path: &str| Call::new(method, path).header("x-amz-tagging", "foo=bar&bar");
    tagged("PUT", "/bkt/k").body("v").send(&harness).await.ok();
    assert_eq!(tags(&harness, "/bkt/k").await, "bar= foo=bar");
    let before = get(&harness, "/bkt/k").await;
    assert_eq!((before.header("x-amz-tagging-count"), before.header("x-amz-tagging")), ("2", ""));
    let set =
        |tags: &[(&str, &str)]| Call::new("PUT", "/bkt/k?tagging").body(xml(tags)).send(&harness);
    set(&[("new", "1")]).await.ok();
    let after = get(&harness, "/bkt/k").await;
    let same = |answer: &Answer| {
        ["etag", "last-modified", "content-type"].map(|name| answer.header(name).to_owned())
    };
    assert_eq!((same(&after), after.header("x-amz-tagging-count")), (same(&before), "1"));
    let eleven: Vec<String> = (0..11).map(|at| at.to_string()).collect();
    set(&eleven.iter().map(|name| (name.as_str(), "v")).collect::<Vec<_>>())
        .await
        .refused(400, "InvalidTag");

    let copy = |path: &str| tagged("PUT", path).header("x-amz-copy-source", "/bkt/k");
    copy("/bkt/copied").send(&harness).await.ok();
    let replaced = copy("/bkt/described").header("x-amz-metadata-directive", "REPLACE");
    replaced.send(&harness).await.ok();
    copy("/bkt/replaced").header("x-amz-tagging-directive", "REPLACE").send(&harness).await.ok();
    for (path, expected) in
        [("/bkt/copied", "new=1"), ("/bkt/described", "new=1"), ("/bkt/replaced", "bar= foo=bar")]
    {
        assert_eq!(tags(&harness, path).await, expected, "{path}");
    }

    put_in_parts(&harness, tagged("POST", "/bkt/parts?uploads")).await;
    assert_eq!(tags(&harness, "/bkt/parts").await, "bar= foo=bar");
    assert_eq!(Call::new("DELETE", "/bkt/parts?tagging").send(&harness).await.status, 204);
    assert_eq!(tags(&harness, "/bkt/parts").await, "");
    assert_eq!(
        Call::new("HEAD", "/bkt/parts").send(&harness).await.header("x-amz-tagging-count"),
        ""
    );
    put(&harness, "/bkt/k", b"w").await.ok();
    assert_eq!(tags(&harness, "/bkt/k").await, "", "a new object has its own");
    get(&harness, "/bkt/none?tagging").await.refused(404, "NoSuchKey");
}

/// A copy that would inherit tags is denied if a condition on those tags denies
/// `s3:GetObjectTagging`. The same copy succeeds if it replaces the tags.
#[tokio::test]
async fn copies_go_by_the_tags_that_are_there() {
    let harness = Harness::with_bucket().await;
    let rights = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*"},
        {"Effect": "Deny", "Action": "s3:GetObjectTagging", "Resource": "arn:aws:s3:::bkt/*",
         "Condition": {"StringEquals": {"s3:ExistingObjectTag/team": "red"}}}"#;
    harness.user("alice", rights).await;
    for (team, status) in [("red", 403), ("blue", 200)] {
        let path = format!("/bkt/{team}");
        let tagged = Call::new("PUT", &path).header("x-amz-tagging", &format!("team={team}"));
        tagged.body("v").send(&harness).await.ok();
        let copy = Call::new("PUT", "/bkt/copy").header("x-amz-copy-source", &path).by("alice");
        assert_eq!(copy.clone().send(&harness).await.status, status, "{team}");
        copy.header("x-amz-tagging-directive", "REPLACE").send(&harness).await.ok();
        let read = Call::new("GET", &path).by("alice").send(&harness).await;
        let count = if status == 200 { "1" } else { "" };
        assert_eq!(read.ok().header("x-amz-tagging-count"), count, "{team}");
    }
}

/// Policy conditions see an object's existing tags and those in the request. A user without the
/// tagging permissions can neither copy tags nor see them.
#[tokio::test]
async fn policies_go_by_tags() {
    let harness = Harness::with_bucket().await;
    for (key, value) in [("open", "yes"), ("closed", "no")] {
        let call = Call::new("PUT", &format!("/bkt/{key}"))
            .header("x-amz-tagging", &format!("open={value}"));
        call.body("v").send(&harness).await.ok();
    }
    let rights = r#"
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObjectTagging"], "Resource": "arn:aws:s3:::bkt/*",
         "Condition": {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}},
        {"Effect": "Deny", "Action": "s3:PutObjectTagging", "Resource": "arn:aws:s3:::bkt/*",
         "Condition": {"StringEquals": {"s3:RequestObjectTag/class": "secret"}}},
        {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/own/*"}"#;
    harness.user("alice", rights).await;
    let by_alice = |method: &str, path: &str| Call::new(method, path).by("alice");
    let read = by_alice("GET", "/bkt/open").send(&harness).await;
    assert_eq!((read.ok().text().as_str(), read.header("x-amz-tagging-count")), ("v", ""));
    by_alice("GET", "/bkt/closed").send(&harness).await.refused(403, "AccessDenied");
    let tag = |key: &str, tags| {
        by_alice("PUT", &format!("/bkt/{key}?tagging")).body(xml(tags)).send(&harness)
    };
    tag("closed", &[("open", "yes")]).await.refused(403, "AccessDenied");
    tag("open", &[("open", "yes"), ("class", "secret")]).await.refused(403, "AccessDenied");
    tag("open", &[("open", "yes"), ("class", "plain")]).await.ok();
    let copy = by_alice("PUT", "/bkt/own/k").header("x-amz-copy-source", "/bkt/open");
    copy.clone().send(&harness).await.refused(403, "AccessDenied");
    Call::new("DELETE", "/bkt/open?tagging").send(&harness).await.ok();
    copy.send(&harness).await.refused(403, "AccessDenied");
}
