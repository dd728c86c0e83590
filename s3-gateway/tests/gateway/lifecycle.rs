//! Lifecycle rules, tested through the whole service over HTTP. Expiration runs on the same store
//! with a manual clock.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    support::{Call, Harness, get, put},
    versioning::{set_status, versioned, write},
};
use bytes::Bytes;
use holdfast_engine_api::api::{
    CopyObject, GetObject, ListObjects, ListUploads, ListVersions, ListedVersion,
};
use holdfast_s3_gateway::{
    activity::Activity,
    lifecycle::{BucketAssignment, start_lifecycle},
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn rules(rules: &str) -> String {
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

/// As Budibase sends it.
const ALL_AFTER_A_DAY: &str = "<Rule><ID>tmp-ExpireAfter1days</ID><Prefix/><Status>Enabled</Status>\
    <Expiration><Days>1</Days></Expiration></Rule>";

async fn set(harness: &Harness, xml: String) -> crate::support::Answer {
    Call::new("PUT", "/bkt?lifecycle").body(xml).send(harness).await
}

/// Rules are stored, returned as they were sent, and deleted as in S3. Invalid rules leave the old
/// ones in place.
#[tokio::test]
async fn rules_are_kept() {
    let harness = Harness::with_bucket().await;
    get(&harness, "/bkt?lifecycle").await.refused(404, "NoSuchLifecycleConfiguration");
    let of_tags = "<Rule><Filter><And><Prefix>t/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag></And></Filter>\
        <Status>Disabled</Status><Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration></Rule>";
    let header = "x-amz-transition-default-minimum-object-size";
    let answer = set(&harness, rules(&format!("{ALL_AFTER_A_DAY}{of_tags}"))).await;
    assert_eq!(answer.ok().header(header), "all_storage_classes_128K");
    let kept = get(&harness, "/bkt?lifecycle").await;
    assert_eq!(kept.ok().tags("ID"), ["tmp-ExpireAfter1days", "rule-1"]);
    assert_eq!(kept.tags("Status"), ["Enabled", "Disabled"]);
    assert_eq!((kept.tags("Prefix").len(), kept.tags("Filter").len()), (2, 1));
    assert!(kept.tag("Date").starts_with("2030-01-01T00:00:00"), "{}", kept.text());
    set(&harness, rules("")).await.refused(400, "MalformedXML");
    let transition = "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>";
    let moved = ALL_AFTER_A_DAY.replace("<Expiration><Days>1</Days></Expiration>", transition);
    set(&harness, rules(&moved)).await.refused(400, "InvalidStorageClass");
    assert_eq!(get(&harness, "/bkt?lifecycle").await.tags("ID").len(), 2);
    for _ in 0..2 {
        assert_eq!(Call::new("DELETE", "/bkt?lifecycle").send(&harness).await.status, 204);
    }
    get(&harness, "/bkt?lifecycle").await.refused(404, "NoSuchLifecycleConfiguration");
}

/// Expired objects and uploads are deleted in the background, and others stay. An object that is
/// overwritten in time is kept, and deleting the rules stops expiration.
#[tokio::test]
async fn what_is_old_goes() {
    let harness = Harness::with_bucket().await;
    let rule = |id: &str, prefix: &str, action: &str| {
        format!(
            "<Rule><ID>{id}</ID><Filter><Prefix>{prefix}</Prefix></Filter><Status>Enabled</Status>{action}</Rule>"
        )
    };
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let objects = rule("o", "tmp/", "<Expiration><Days>2</Days></Expiration>");
    set(&harness, rules(&[objects, rule("u", "up/", abort)].concat())).await.ok();
    for key in ["tmp/old", "tmp/renewed", "kept"] {
        put(&harness, &format!("/bkt/{key}"), b"v").await.ok();
    }
    for key in ["up/old", "tmp/upload"] {
        Call::new("POST", &format!("/bkt/{key}?uploads")).send(&harness).await.ok();
    }

    let (store, clock) = harness.parts();
    let activity = Activity::new(Arc::new(clock.clone()), String::new());
    let turns = BucketAssignment::new("node1:9000", &[]);
    let services = harness.service.services();
    start_lifecycle(services, activity, DAY, turns, None);
    tokio::time::pause();
    let (bucket, limit) = ("bkt".to_owned(), 100);
    let keys = async || {
        let list = ListObjects { bucket: bucket.clone(), limit, ..ListObjects::default() };
        let found = store.list_objects(list).await.expect("a list").objects;
        found.into_iter().map(|found| found.key).collect::<Vec<_>>()
    };
    let a_day_later = async || {
        // The scheduler checks the clock every minute.
        tokio::time::sleep(Duration::from_secs(100)).await;
        clock.advance_micros(DAY.as_micros() as u64);
        tokio::time::sleep(Duration::from_secs(100)).await;
    };
    a_day_later().await;
    let key = Bytes::from_static(b"tmp/renewed");
    let source = GetObject { bucket: bucket.clone(), key: key.clone(), ..GetObject::default() };
    let copy = CopyObject { source, bucket: bucket.clone(), key, ..CopyObject::default() };
    store.copy_object(copy).await.expect("it is there");
    assert_eq!(keys().await, ["kept", "tmp/old", "tmp/renewed"]);
    a_day_later().await;
    let list = ListUploads { bucket: bucket.clone(), limit, ..ListUploads::default() };
    let uploads = store.list_uploads(list).await.expect("a list").uploads;
    assert_eq!(uploads.iter().map(|upload| &upload.key[..]).collect::<Vec<_>>(), [b"tmp/upload"]);
    a_day_later().await;
    assert_eq!(keys().await, ["kept", "tmp/renewed"]);
    let none = |settings: &mut BTreeMap<String, String>| {
        settings.clear();
        Ok(())
    };
    store.configure("bkt", &none).await.expect("it is there");
    for _ in 0..3 {
        a_day_later().await;
    }
    assert_eq!(keys().await, ["kept", "tmp/renewed"]);
}

/// Responses to reads and writes have `x-amz-expiration` with the earliest date and its rule. The
/// test also covers objects that no rule selects, and a rule that is changed.
#[tokio::test]
async fn responses_say_when_an_object_goes() {
    let harness = Harness::with_bucket().await;
    let rule = |id: &str, filter: &str, action: &str| {
        format!(
            "<Rule><ID>{id}</ID><Filter>{filter}</Filter><Status>Enabled</Status><Expiration>{action}</Expiration></Rule>"
        )
    };
    let (tag, date) =
        ("<Tag><Key>a</Key><Value>1</Value></Tag>", "<Date>2040-01-01T00:00:00Z</Date>");
    let late = rule("late", "<Prefix>t/</Prefix>", "<Days>99999</Days>");
    let never = rule("never", "<Prefix>n/</Prefix>", "<Days>2147483647</Days>");
    set(&harness, rules(&[late.clone(), never, rule("a \"b\"", tag, date)].concat())).await.ok();

    let of = |answer: crate::support::Answer| answer.ok().header("x-amz-expiration").to_owned();
    let soon = "expiry-date=\"Sun, 01 Jan 2040 00:00:00 GMT\", rule-id=\"a%20%22b%22\"";
    let tagged = Call::new("PUT", "/bkt/t/k").header("x-amz-tagging", "a=1").body("v");
    assert_eq!(of(tagged.send(&harness).await), soon);
    assert_eq!(of(get(&harness, "/bkt/t/k").await), soon);
    assert_eq!(of(Call::new("HEAD", "/bkt/t/k").send(&harness).await), soon);
    let copy = Call::new("PUT", "/bkt/copy").header("x-amz-copy-source", "/bkt/t/k");
    assert_eq!(of(copy.send(&harness).await), soon);
    assert!(of(put(&harness, "/bkt/t/other", b"v").await).ends_with("rule-id=\"late\""));
    for kept in ["kept", "n/k"] {
        assert_eq!(of(put(&harness, &format!("/bkt/{kept}"), b"v").await), "");
    }

    set(&harness, rules(&late)).await.ok();
    assert_eq!(of(get(&harness, "/bkt/copy").await), "");
}

fn rule_for(prefix: &str, actions: &str) -> String {
    format!(
        "<Rule><ID>{prefix}</ID><Filter><Prefix>{prefix}</Prefix></Filter>\
         <Status>Enabled</Status>{actions}</Rule>"
    )
}

/// Starts the scheduler, advances the clock by whole days, and returns the keys and rules of the
/// audit records. The harness's signatures are too old afterwards.
async fn run_for_days(harness: &Harness, days: u32) -> Vec<(String, String)> {
    let (_, clock) = harness.parts();
    let activity = Activity::new(Arc::new(clock.clone()), String::new());
    let mut records = activity.listen();
    tokio::time::pause();
    let turns = BucketAssignment::new("node1:9000", &[]);
    let services = harness.service.services();
    start_lifecycle(services, activity, DAY, turns, None);
    for day in 0..=days {
        clock.advance_micros(if day == 0 { 0 } else { DAY.as_micros() as u64 });
        // The scheduler checks the clock every minute.
        tokio::time::sleep(Duration::from_secs(100)).await;
    }
    let records = std::iter::from_fn(|| records.try_recv().ok());
    records.map(|record| (record.key.clone(), record.why.clone())).collect()
}

async fn versions_left(harness: &Harness) -> Vec<ListedVersion> {
    let list = ListObjects { bucket: "bkt".to_owned(), limit: 100, ..ListObjects::default() };
    let page = harness.parts().0.list_versions(ListVersions { list, after_version: None }).await;
    page.expect("a list").versions
}

/// Each key's versions, newest first: `v` for an object and `m` for a delete marker.
async fn histories(harness: &Harness) -> BTreeMap<String, String> {
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    for version in versions_left(harness).await {
        let key = String::from_utf8_lossy(&version.object.key).into_owned();
        found.entry(key).or_default().push(if version.is_delete_marker { 'm' } else { 'v' });
    }
    found
}

/// Goal: each action for versions deletes what it should and is audited. Method: one key for each,
/// with its history before and after three days.
#[tokio::test]
async fn versions_expire_by_each_action() {
    let harness = versioned().await;
    let noncurrent =
        |inner: &str| format!("<NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration>");
    let expiration = |inner: &str| format!("<Expiration>{inner}</Expiration>");
    let old = noncurrent("<NoncurrentDays>1</NoncurrentDays>");
    let markers = expiration("<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>");
    let all = "<Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>";
    let deleted = "<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>";
    let two =
        "<NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>2</NewerNoncurrentVersions>";
    let cases = [
        ("all", expiration(all), "vmv", ""),
        ("current", expiration("<Days>1</Days>"), "vv", "mvv"),
        ("deleted", deleted.to_owned(), "mvv", ""),
        ("gone", old.clone() + &markers, "mvv", ""),
        ("hiding", markers, "mv", "mv"),
        ("live", deleted.to_owned(), "vmv", "vmv"),
        ("old", old, "vvmv", "v"),
        ("two", noncurrent(two), "vvvvv", "vvv"),
        ("young", noncurrent("<NoncurrentDays>4</NoncurrentDays>"), "vv", "vv"),
    ];
    let xml: String = cases.iter().map(|(key, actions, ..)| rule_for(key, actions)).collect();
    set(&harness, rules(&xml)).await.ok();
    let stored = get(&harness, "/bkt?lifecycle").await;
    assert_eq!(stored.ok().tags("ExpiredObjectAllVersions"), ["true"]);
    assert_eq!(stored.tags("DelMarkerExpiration"), ["<Days>1</Days>"; 2]);
    for (key, _, before, _) in &cases {
        for kind in before.chars().rev() {
            let method = if kind == 'm' { "DELETE" } else { "PUT" };
            assert!(Call::new(method, &format!("/bkt/{key}")).send(&harness).await.status < 300);
        }
    }
    let records = run_for_days(&harness, 3).await;
    let left = histories(&harness).await;
    for (key, _, before, after) in cases {
        assert_eq!(left.get(key).map_or("", String::as_str), after, "{key}");
        let record = (key.to_owned(), format!("lifecycle rule {key:?}"));
        let count = records.iter().filter(|found| **found == record).count();
        assert_eq!(count, before.len().abs_diff(after.len()), "{key}: {records:?}");
    }
}

/// Goal: in a suspended bucket expiry leaves one `null` marker and the older versions.
#[tokio::test]
async fn expiry_replaces_null_while_versioning_is_suspended() {
    let harness = versioned().await;
    write(&harness, "/bkt/k", b"kept").await;
    set_status(&harness, "Suspended").await;
    write(&harness, "/bkt/k", b"null").await;
    set(&harness, rules(ALL_AFTER_A_DAY)).await.ok();
    assert_eq!(run_for_days(&harness, 5).await.len(), 1);
    assert_eq!(histories(&harness).await["k"], "mv");
}

/// Goal: no rule deletes a locked version, and it does not become current either. Method: a legal
/// hold on the middle one of three versions, under both actions that would delete it.
#[tokio::test]
async fn locked_versions_are_spared() {
    let harness = Harness::new();
    let create = Call::new("PUT", "/bkt").header("x-amz-bucket-object-lock-enabled", "true");
    create.send(&harness).await.ok();
    let old = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
        </NoncurrentVersionExpiration>";
    let all = "<Expiration><Days>1</Days>\
        <ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>";
    set(&harness, rules(&(rule_for("old", old) + &rule_for("all", all)))).await.ok();
    let mut kept = Vec::new();
    for path in ["/bkt/all", "/bkt/old"] {
        write(&harness, path, b"oldest").await;
        let held = Call::new("PUT", path).header("x-amz-object-lock-legal-hold", "ON");
        let held = held.header("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==").send(&harness).await;
        kept.push(write(&harness, path, b"current").await);
        kept.push(held.ok().header("x-amz-version-id").to_owned());
    }
    assert_eq!(run_for_days(&harness, 3).await.len(), 2);
    let left = versions_left(&harness).await.into_iter().map(|row| row.object.version.to_string());
    assert_eq!(left.collect::<Vec<_>>(), kept);
}
