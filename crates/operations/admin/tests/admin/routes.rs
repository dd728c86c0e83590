//! `/_admin/v1/...` returns JSON to clients that sign like S3 clients, and refuses all others. The
//! tests use the whole service with a mock cluster view.

use std::sync::Arc;

use crate::support::{Call, Harness, get};
use holdfast_admin::{AdminAction, AdminView};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    DriveState, VersionId,
    view::{ClusterView, DriveView, ObjectView, TicketView},
};

struct OneDrive;

#[dyn_async]
impl AdminView for OneDrive {
    async fn cluster(&self) -> ClusterView {
        let drive = DriveView {
            node: "http://n1:9000".to_owned(),
            drive: "d1".to_owned(),
            path: "/mnt/a".to_owned(),
            state: DriveState::Reindexing,
            set: 0,
            capacity_bytes: 10,
            used_bytes: 1,
            free_bytes: 9,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        };
        ClusterView { cluster: "c1".to_owned(), drives: vec![drive], ..ClusterView::default() }
    }

    async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        _: Option<VersionId>,
    ) -> Result<ObjectView, StoreError> {
        if bucket == "none" {
            return Err(StoreError::NoSuchBucket { bucket: bucket.to_owned() });
        }
        if key == b"unavailable" {
            let set = holdfast_types::SetIndex(0);
            return Err(StoreError::BelowQuorum { set, need: 2, have: 1, detail: String::new() });
        }
        let key = String::from_utf8_lossy(key).into_owned();
        Ok(ObjectView { bucket: bucket.to_owned(), key, ..ObjectView::default() })
    }

    async fn act(&self, action: AdminAction) -> Result<String, StoreError> {
        Ok(format!("{action:?}"))
    }
}

fn harness() -> Harness {
    Harness::with_admin(|_| {}, |config| config.view = Some(Arc::new(OneDrive)))
}

#[tokio::test]
async fn views_are_json() {
    let harness = harness();
    let cluster = get(&harness, "/_admin/v1/cluster").await;
    assert_eq!(cluster.ok().header("content-type"), "application/json");
    let view: ClusterView = serde_json::from_slice(&cluster.body).unwrap();
    assert_eq!(view.drives[0].state, DriveState::Reindexing);
    assert_eq!(cluster.text().matches("reindexing").count(), 1, "states are values of state alone");
    let drives = get(&harness, "/_admin/v1/drives").await;
    let drives: Vec<DriveView> = serde_json::from_slice(&drives.ok().body).unwrap();
    assert_eq!(drives[0].path, "/mnt/a");
}

#[tokio::test]
async fn objects_are_located_by_any_key() {
    let harness = harness();
    let mut call = Call::new("GET", "/_admin/v1/object?bucket=bkt");
    call.query.push(("key".to_owned(), "a//../b c&d=\u{e9}+".to_owned()));
    let found = call.send(&harness).await;
    let view: ObjectView = serde_json::from_slice(&found.ok().body).unwrap();
    assert_eq!(view.key, "a//../b c&d=\u{e9}+");
    get(&harness, "/_admin/v1/object?bucket=none&key=k").await.refused(404, "NoSuchBucket");
    get(&harness, "/_admin/v1/object?bucket=bkt").await.refused(400, "InvalidArgument");
}

#[tokio::test]
async fn an_error_with_an_ambiguous_code_names_its_cause() {
    let response = get(&harness(), "/_admin/v1/object?bucket=bkt&key=unavailable").await;
    assert!(response.text().contains("<Cause>NoQuorum</Cause>"), "{}", response.text());
    response.refused(503, "ServiceUnavailable");
}

/// Each route is translated into the right `AdminAction`, and malformed requests are refused.
#[tokio::test]
async fn actions_arrive() {
    let harness = harness();
    let post = |path: &'static str, query: &'static [(&'static str, &'static str)]| {
        let mut call = Call::new("POST", path);
        call.query.extend(query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())));
        call.send(&harness)
    };
    let id = "000000000000000000000000000000ff";
    for (path, query, expected) in [
        ("/_admin/v1/heal/start", &[][..], "HealStart"),
        ("/_admin/v1/heal/pause", &[], "HealPause(true)"),
        ("/_admin/v1/heal/resume", &[], "HealPause(false)"),
        ("/_admin/v1/heal/rate", &[("bytes", "5000")], "HealRate(5000)"),
        ("/_admin/v1/scrub/start", &[], "Scrub(Start)"),
        ("/_admin/v1/scrub/pause", &[], "Scrub(Pause)"),
        ("/_admin/v1/scrub/resume", &[], "Scrub(Resume)"),
        ("/_admin/v1/scrub/rate", &[("bytes", "5000")], "Scrub(Rate(5000))"),
        (
            "/_admin/v1/drive/replace",
            &[("drive", "000000000000000000000000000000ff")],
            "DriveReplace(",
        ),
        (
            "/_admin/v1/set/recover",
            &[
                ("dead", "0000000000000000000000000000000a,0000000000000000000000000000000b"),
                ("set", "3"),
            ],
            "SetRecover { set: SetIndex(3)",
        ),
    ] {
        let answer = post(path, query).await;
        assert!(answer.ok().text().starts_with(expected), "{path}: {}", answer.text());
    }
    assert!(
        post("/_admin/v1/drive/offline", &[("drive", "000000000000000000000000000000ff")])
            .await
            .text()
            .contains(id)
    );
    post("/_admin/v1/heal/rate", &[("bytes", "fast")]).await.refused(400, "InvalidArgument");
    post("/_admin/v1/drive/offline", &[("drive", "d1")]).await.refused(400, "InvalidArgument");
    post("/_admin/v1/set/recover", &[("set", "3")]).await.refused(400, "InvalidArgument");
    post("/_admin/v1/cluster", &[]).await.refused(501, "NotImplemented");
    let scrub = get(&harness, "/_admin/v1/scrub").await;
    assert!(scrub.ok().text().contains("drives"));
    let healing = get(&harness, "/_admin/v1/heal").await;
    assert!(healing.ok().text().contains("rebuilds"));
}

/// An admin request is carried out only once, with or without a ticket. Regression test: a captured
/// request could be replayed for 15 minutes.
#[tokio::test]
async fn orders_are_carried_out_once() {
    let harness = harness();
    let order = Call::new("POST", "/_admin/v1/heal/pause");
    order.clone().send(&harness).await.ok();
    order.send(&harness).await.refused(403, "AccessDenied");
    let given = get(&harness, "/_admin/v1/ticket").await;
    let TicketView { ticket } = serde_json::from_slice(&given.ok().body).unwrap();
    let order = Call::new("POST", &format!("/_admin/v1/heal/pause?ticket={ticket}"));
    order.clone().send(&harness).await.ok();
    order.send(&harness).await.refused(403, "StaleTicket");
}

#[tokio::test]
async fn anonymous_clients_and_writers_are_refused() {
    let harness = harness();
    let mut forged = Call::new("GET", "/_admin/v1/cluster");
    forged.secret_key = "guessed-wrong".to_owned();
    forged.send(&harness).await.refused(403, "SignatureDoesNotMatch");
    let anonymous = http::Request::get("/_admin/v1/cluster").header("host", "gateway.test");
    let anonymous = harness.exchange(anonymous.body(Default::default()).unwrap()).await;
    anonymous.refused(403, "AccessDenied");
    for (method, path) in [("PUT", "/_admin/v1/cluster"), ("GET", "/_admin/v2/cluster")] {
        Call::new(method, path).send(&harness).await.refused(501, "NotImplemented");
    }
    Call::new("PUT", "/_admin").send(&harness).await.refused(400, "InvalidBucketName");
}

/// Each route, including those of MinIO's API, requires its own policy action, and `admin:*` allows
/// all of them.
#[tokio::test]
async fn every_path_has_its_right() {
    let harness = harness();
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    let allow = |actions: &str| format!(r#"{{"Effect": "Allow", "Action": {actions}}}"#);
    harness.user("all", &allow(r#""admin:*""#)).await;
    harness.user("viewer", &allow(r#""admin:ServerInfo""#)).await;
    harness.user("healer", &allow(r#""admin:Heal""#)).await;
    let call = |user: &str, method: &str, path: &str| {
        let call = Call::new(method, path).by(user);
        async { call.send(&harness).await.status }
    };
    // Only 403 counts as denied. An authorized call may still fail because a parameter is missing
    // or the mock cannot serve it.
    let may = async |user: &str, method: &str, path: &str| call(user, method, path).await != 403;
    let (all, viewer, healer) = ([true, false, false], [true, true, false], [true, false, true]);
    for (method, path, expected) in [
        ("GET", "cluster", viewer),
        ("GET", "drives", viewer),
        ("GET", "sizes", viewer),
        ("GET", "nodes", viewer),
        ("GET", "nodes/counters", viewer),
        ("GET", "nodes/machine", viewer),
        ("GET", "nodes/log", all),
        ("GET", "nodes/requests", all),
        ("GET", "requests", all),
        ("GET", "object", all),
        ("GET", "heal", healer),
        ("POST", "heal/start", healer),
        ("GET", "scrub", healer),
        ("POST", "scrub/rate", healer),
        ("GET", "quarantine", healer),
        ("POST", "quarantine/restore", healer),
        ("POST", "drive/offline", all),
        ("POST", "drive/online", all),
        ("POST", "drive/replace", all),
        ("POST", "drive/clear-faults", all),
        ("POST", "set/recover", all),
        ("POST", "perf/drive", all),
        ("POST", "perf/net", all),
        ("POST", "perf/object", all),
    ] {
        let path = format!("/_admin/v1/{path}");
        let mut allowed = Vec::new();
        for user in ["all", "viewer", "healer"] {
            allowed.push(may(user, method, &path).await);
        }
        assert_eq!(allowed, expected, "{path}");
    }
    for (method, path, status) in [
        ("PUT", "set-config-kv", 400),
        ("GET", "list-remote-targets?bucket=bkt", 200),
        ("POST", "speedtest/drive", 501),
        ("POST", "service?action=none", 400),
    ] {
        let path = format!("/minio/admin/v3/{path}");
        assert_eq!(call("all", method, &path).await, status, "{path}");
        assert_eq!(call("healer", method, &path).await, 403, "{path}");
    }
    // A path without a policy action does not exist, even for root.
    for path in ["/_admin/v1/nodes/new", "/minio/admin/v3/new"] {
        assert_eq!(get(&harness, path).await.status, 501, "{path}");
    }
}
