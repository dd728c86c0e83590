//! Lifecycle rules. Method: the whole service over HTTP, and the walk over the same store by a clock that is set.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::support::{Call, Harness, get, put};
use bytes::Bytes;
use holdfast_engine::{
    ObjectStore,
    api::{CopyObject, GetObject, ListObjects, ListUploads},
};
use holdfast_s3_gateway::lifecycle::{Turns, keep};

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

/// Goal: rules are kept and taken away as S3 does, and clients find in them what they sent. Method: there and back; rules that are
/// refused leave the old ones.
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
    set(&harness, rules(&moved)).await.refused(501, "NotImplemented");
    assert_eq!(get(&harness, "/bkt?lifecycle").await.tags("ID").len(), 2);
    for _ in 0..2 {
        assert_eq!(Call::new("DELETE", "/bkt?lifecycle").send(&harness).await.status, 204);
    }
    get(&harness, "/bkt?lifecycle").await.refused(404, "NoSuchLifecycleConfiguration");
}

/// Goal: what is old goes and what is not stays, with nobody asking for it. Method: objects and uploads, days of a clock that is set;
/// one object is written anew in time, and in the end the rules are taken away.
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
    let store: Arc<dyn ObjectStore> = store;
    keep(&store, Arc::new(clock.clone()), DAY, Turns::new("node1:9000", &[]));
    tokio::time::pause();
    let (bucket, limit) = ("bkt".to_owned(), 100);
    let keys = async || {
        let list = ListObjects { bucket: bucket.clone(), limit, ..ListObjects::default() };
        let found = store.list_objects(list).await.expect("a list").objects;
        found.into_iter().map(|found| found.key).collect::<Vec<_>>()
    };
    let a_day_later = async || {
        // The walk looks at the clock every minute.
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

/// Goal: who writes or reads an object learns when it goes, and by which rule. Method: each operation that says so, with two rules of
/// which the sooner counts; objects that no rule names; a rule that is changed.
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
