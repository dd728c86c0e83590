//! Clients of MinIO's admin API get the response that they expect, or a one-sentence reason why
//! not. The tests use a small mock cluster.

use std::sync::Arc;

use crate::support::{Answer, Call, Harness, put};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_admin::{
    AdminView,
    reports::{NodeReport, NodeReports},
};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    DriveState, VersionId,
    view::{
        ClusterView, DriveView, LogView, NodeQuery, NodeView, ObjectView, PoolView, ProcessView,
        SetView, ShardState, ShardView,
    },
};
use serde_json::Value;

const NODES: [&str; 2] = ["http://n1:9000", "http://n2:9000"];

/// Two nodes with two drives each. The last one is being rebuilt.
struct FourDrives;

fn drive(index: usize) -> DriveView {
    DriveView {
        node: NODES[index / 2].to_owned(),
        drive: format!("drive{index}"),
        path: format!("/d{index}"),
        state: if index == 3 { DriveState::Rebuilding } else { DriveState::Healthy },
        set: 0,
        capacity_bytes: 10,
        used_bytes: 1,
        free_bytes: 9,
        detail: String::new(),
        cause: None,
        moved_from: String::new(),
        share: None,
        io: Default::default(),
    }
}

#[dyn_async]
impl AdminView for FourDrives {
    async fn cluster(&self) -> ClusterView {
        let node = |index: usize| NodeView {
            index: index as u32,
            node: NODES[index].to_owned(),
            answers: true,
            drives: 2,
            ..NodeView::default()
        };
        let set = SetView {
            drives: 4,
            drives_serving: 4,
            drives_rebuilding: 1,
            write_failures_left: Some(0),
            ..SetView::default()
        };
        ClusterView {
            cluster: "00112233445566778899aabbccddeeff".to_owned(),
            nodes: vec![node(0), node(1)],
            pools: vec![PoolView { sets: 1, drives: 4, ..PoolView::default() }],
            sets: vec![set],
            drives: (0..4).map(drive).collect(),
            ..ClusterView::default()
        }
    }

    /// Every object lacks its shard on the last drive.
    async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        _: Option<VersionId>,
    ) -> Result<ObjectView, StoreError> {
        let shard = |index: usize| ShardView {
            shard: index as u32,
            part: None,
            node: drive(index).node,
            drive: drive(index).drive,
            path: drive(index).path,
            place: String::new(),
            state: if index == 3 { ShardState::Missing } else { ShardState::Present },
        };
        Ok(ObjectView {
            bucket: bucket.to_owned(),
            key: String::from_utf8_lossy(key).into_owned(),
            shards: (0..4).map(shard).collect(),
            ..ObjectView::default()
        })
    }
}

/// The first node reports its process and its log, and the second is offline.
struct OneAnswers;

#[dyn_async]
impl NodeReports for OneAnswers {
    async fn ask_here(&self, query: &NodeQuery) -> NodeReport {
        let (node, version) = (NODES[0].to_owned(), "7.1".to_owned());
        if *query == NodeQuery::LogFeed {
            let view = |lines: &[&str]| {
                let lines = lines.iter().map(|line| (*line).to_owned()).collect();
                let view = LogView { node: NODES[0].to_owned(), lines, ..LogView::default() };
                Ok(Bytes::from(serde_json::to_vec(&view).unwrap()))
            };
            let parts = [view(&LOG[..2]), view(&LOG[2..])];
            return NodeReport { node, report: Ok(stream::iter(parts).boxed()) };
        }
        let view = ProcessView {
            node: node.clone(),
            version,
            uptime_seconds: 5,
            ..ProcessView::default()
        };
        let document = Bytes::from(serde_json::to_vec(&view).unwrap());
        NodeReport { node, report: Ok(stream::iter([Ok(document)]).boxed()) }
    }

    async fn ask(&self, _: &str, query: &NodeQuery) -> NodeReport {
        self.ask_here(query).await
    }

    async fn ask_all(&self, query: &NodeQuery) -> Vec<NodeReport> {
        let away = NodeReport { node: NODES[1].to_owned(), report: Err("away".to_owned()) };
        vec![self.ask_here(query).await, away]
    }
}

/// Log lines in each format, and one in no known format.
const LOG: [&str; 4] = [
    "2026-01-02T03:04:05.000001Z  INFO holdfast: ready",
    "2026-01-02T03:04:05.000002Z  WARN holdfast: slow path=/d1",
    r#"{"timestamp":"2026-01-02T03:04:05.000003Z","level":"ERROR","message":"gone"}"#,
    "what a library wrote",
];

async fn harness() -> Harness {
    let harness = Harness::with_admin(
        |_| {},
        |config| {
            config.view = Some(Arc::new(FourDrives));
            config.reports = Some(Arc::new(OneAnswers));
        },
    );
    put(&harness, "/bkt", b"").await.ok();
    put(&harness, "/bkt/a", b"1234").await.ok();
    put(&harness, "/bkt/b", b"567").await.ok();
    harness
}

/// A call that is signed for an empty region, as MinIO's clients do.
fn admin(method: &str, path: &str) -> Call {
    let mut call = Call::new(method, &format!("/minio/admin/{path}"));
    call.region = String::new();
    call
}

fn json(answer: &Answer) -> Value {
    assert_eq!(answer.header("content-type"), "application/json", "{}", answer.text());
    serde_json::from_slice(&answer.body).expect("JSON")
}

#[tokio::test]
async fn the_cluster_in_minios_words() {
    let harness = harness().await;
    for version in ["v3", "v4"] {
        let answer = admin("GET", &format!("{version}/info?metrics=false")).send(&harness).await;
        let info = json(answer.ok());
        assert_eq!(info["deploymentID"], "00112233-4455-6677-8899-aabbccddeeff");
        assert_eq!((&info["objects"]["count"], &info["usage"]["size"]), (&2.into(), &7.into()));
        let (first, second) = (&info["servers"][0], &info["servers"][1]);
        assert_eq!((&first["endpoint"], &first["uptime"]), (&"n1:9000".into(), &5.into()));
        assert_eq!(second["version"], Value::Null, "a node that says nothing has no version");
        assert_eq!(second["drives"][1]["healing"], true);
        assert_eq!(second["drives"][1]["disk_index"], 3);
        assert_eq!(info["backend"]["standardSCParity"], 2);
        assert_eq!(info["pools"]["0"]["0"]["rawCapacity"], 40);
    }
    let storage = json(admin("GET", "v3/storageinfo").send(&harness).await.ok());
    assert_eq!((&storage["Disks"][3]["path"], &storage["Disks"][4]), (&"/d3".into(), &Value::Null));
    assert_eq!(storage["Backend"]["StandardSCData"], serde_json::json!([2]));
    let pools = json(admin("GET", "v3/pools/list").send(&harness).await.ok());
    assert_eq!(pools[0]["cmdline"], "http://n1:9000/d0 ... http://n2:9000/d3");
    assert_eq!(pools[0]["decommissionInfo"]["complete"], false);
}

/// A heal request cannot be replayed, but a dry run can. Polling returns the state of each object's
/// shards.
#[tokio::test]
async fn heals_are_orders() {
    let harness = harness().await;
    let order = |body: &'static str| admin("POST", "v3/heal/bkt").body(body);
    let heal = order(r#"{"recursive":true}"#);
    let begun = heal.clone().send(&harness).await;
    let again = heal.send(&harness).await;
    assert_eq!((again.status, &json(&again)["Code"]), (403, &"AccessDenied".into()));
    let token = json(begun.ok())["clientToken"].as_str().unwrap().to_owned();
    let (mut items, mut summary) = (Vec::new(), Value::Null);
    while summary != "finished" {
        let poll = admin("POST", &format!("v3/heal/bkt?clientToken={token}")).send(&harness).await;
        let reported = json(poll.ok());
        items.extend(reported["items"].as_array().unwrap().clone());
        summary = reported["summary"].clone();
        tokio::task::yield_now().await;
    }
    assert_eq!(items.len(), 2);
    assert_eq!(items[1]["object"], "b");
    assert_eq!(items[1]["after"]["drives"][3]["state"], "missing");
    for _ in 0..2 {
        order(r#"{"recursive":true,"dryRun":true}"#).send(&harness).await.ok();
    }
    // This request stops the heal in progress, so it cannot be replayed either.
    let at = crate::support::now();
    let restart = || admin("POST", "v3/heal/bkt?forceStart=true").body(r#"{"dryRun":true}"#).at(at);
    restart().send(&harness).await.ok();
    assert_eq!(restart().send(&harness).await.status, 403);
    order(r#"{"remove":true}"#).send(&harness).await;
    let unknown = admin("POST", "v3/heal/bkt?clientToken=none").send(&harness).await;
    assert_eq!(json(&unknown)["Code"], "XMinioHealNoSuchProcess");
}

/// A trace ends when the nodes' streams end. Regression test: it lasted as long as its client
/// stayed connected, which kept a node from stopping.
#[tokio::test]
async fn traces_end_with_their_nodes() {
    let harness = harness().await;
    let trace = admin("GET", "v3/trace?s3=true&threshold=0s").send(&harness).await;
    assert_eq!(trace.ok().text(), "");
}

/// `mc admin logs` gets the requested number of past lines, followed by new ones. An unknown node
/// is an error.
#[tokio::test]
async fn logs_are_told_line_by_line() {
    let harness = harness().await;
    let log = admin("GET", "v3/log?node=n1&limit=1&logType=all").send(&harness).await;
    let entries: Vec<Value> =
        log.ok().text().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let reported = |name: &str| entries.iter().map(|entry| entry[name].clone()).collect::<Vec<_>>();
    assert_eq!(reported("message"), ["WARN holdfast: slow path=/d1", LOG[2], LOG[3]]);
    assert_eq!(reported("level"), ["WARN", "ERROR", "INFO"]);
    assert_eq!(
        reported("time")[..2],
        ["2026-01-02T03:04:05.000002Z", "2026-01-02T03:04:05.000003Z"]
    );
    assert_eq!(reported("node"), ["n1:9000"; 3]);
    assert_eq!(entries[0]["deploymentid"], "00112233-4455-6677-8899-aabbccddeeff");
    let unknown = admin("GET", "v3/log?node=n9&limit=0").send(&harness).await;
    assert_eq!((unknown.status, &json(&unknown)["Code"]), (400, &"InvalidArgument".into()));
}

/// Goal: scrapes show each write at once. Method: the usage after each of two objects.
#[tokio::test]
async fn usage_is_current() {
    let harness = Harness::new();
    put(&harness, "/bkt", b"").await.ok();
    for (path, objects) in [("/bkt/a", 1), ("/bkt/b", 2)] {
        put(&harness, path, b"1234").await.ok();
        let total =
            harness.service.services().usage.current_or_last().await.expect("known").total();
        assert_eq!((total.objects, total.bytes), (objects, 4 * objects));
    }
}

/// Goal: polling `mc admin info` does not read many buckets each time, and with few buckets it is
/// current. Method: the number of buckets that it shows after each new one.
#[tokio::test]
async fn info_reuses_the_totals_of_many_buckets_for_a_minute() {
    let harness = harness().await;
    let (store, clock) = harness.parts();
    let shown = async || {
        let info = json(admin("GET", "v3/info").send(&harness).await.ok());
        info["buckets"]["count"].as_u64().expect("a count")
    };
    let create = async |number: u64| {
        let name = format!("bucket-{number}");
        store.create_bucket_with(&name, "", Default::default()).await.expect("created");
    };
    for number in shown().await..1_001 {
        create(number).await;
    }
    assert_eq!(shown().await, 1_001);
    create(1_001).await;
    assert_eq!(shown().await, 1_001);
    clock.advance_micros(60_000_000);
    assert_eq!(shown().await, 1_002);
}

/// Goal: a quota is set and shown as MinIO's clients expect, and enforced with MinIO's error.
#[tokio::test]
async fn quota_is_set_shown_and_enforced() {
    let harness = Harness::new();
    put(&harness, "/bkt", b"").await.ok();
    let set = |body| admin("PUT", "v3/set-bucket-quota?bucket=bkt").body(body);
    let get =
        async || json(admin("GET", "v3/get-bucket-quota?bucket=bkt").send(&harness).await.ok());
    set(r#"{"quota":0,"size":5,"quotatype":"hard"}"#).send(&harness).await.ok();
    for (bad, status) in
        [(r#"{"size":-1}"#, 400), (r#"{"size":1,"quotatype":"fifo"}"#, 400), (r#"{"rate":1}"#, 501)]
    {
        assert_eq!(set(bad).send(&harness).await.status, status, "{bad}");
    }
    let shown = get().await;
    assert_eq!((&shown["quota"], &shown["size"]), (&5.into(), &5.into()));
    put(&harness, "/bkt/a", b"12345").await.ok();
    put(&harness, "/bkt/b", b"6").await.refused(400, "XMinioAdminBucketQuotaExceeded");
    set(r#"{"quota":0}"#).send(&harness).await.ok();
    assert_eq!(get().await["size"], 0);
    put(&harness, "/bkt/b", b"6").await.ok();
}

/// Every error is JSON whose message alone says what to do, for example for unsupported calls and
/// for a body that is not encrypted.
#[tokio::test]
async fn refusals_are_one_sentence() {
    let harness = harness().await;
    let rows = [
        ("GET", "v3/idp/ldap/policy-entities", 501, "NotImplemented", "LDAP"),
        ("POST", "v3/service?action=freeze&type=2", 501, "NotImplemented", "service stop"),
        ("POST", "v3/site-replication/add", 501, "NotImplemented", "adminctl site"),
        ("GET", "v3/get-config-kv?key=subnet", 501, "NotImplemented", "support bundle"),
        ("GET", "v3/get-config-kv?key=api", 501, "NotImplemented", "\"api\""),
        ("GET", "v3/generate-job?jobType=expire", 501, "NotImplemented", "mc mirror"),
        ("GET", "v2/info", 426, "XMinioAdminVersionMismatch", "3 and 4"),
        ("PUT", "v3/set-config-kv", 400, "XMinioAdminConfigBadJSON", "secret key"),
        ("PUT", "v3/set-bucket-quota?bucket=none", 404, "NoSuchBucket", "bucket"),
    ];
    for (method, path, status, code, reported) in rows {
        let answer = admin(method, path).send(&harness).await;
        let error = json(&answer);
        assert_eq!((answer.status, &error["Code"]), (status, &code.into()), "{path}: {error}");
        assert!(error["Message"].as_str().unwrap().contains(reported), "{path}: {error}");
    }
    let trace = json(admin("GET", "v3/trace?s3=false&storage=true").send(&harness).await.ok());
    assert!(trace["error"].as_str().unwrap().contains("OpenTelemetry"), "{trace}");
    let mut forged = admin("GET", "v3/info");
    forged.secret_key = "guessed-wrong".to_owned();
    assert_eq!(json(&forged.send(&harness).await)["Code"], "SignatureDoesNotMatch");
}
