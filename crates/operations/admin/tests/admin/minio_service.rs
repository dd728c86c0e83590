//! `mc admin service` restarts and stops nodes, and keeps the cluster writable where possible. The
//! tests use a mock cluster of three nodes that records what happens.

use std::sync::{Arc, Mutex};

use crate::support::{Answer, Call, Harness};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_admin::{
    AdminView,
    reports::{NodeReport, NodeReports},
};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::view::{
    ClusterView, DriveView, NodeQuery, NodeView, ObjectView, ProcessCommand, ProcessView,
    RedundancyView, SetView,
};
use serde_json::{Value, json};

const NODES: [&str; 3] = ["http://n1:9000", "http://n2:9000", "http://n3:9000"];

/// Three nodes with a drive each.
#[derive(Default)]
struct Three {
    /// How many of the drives may fail.
    failures_left: u32,
    /// The node that does not come back after its restart.
    lost: Option<usize>,
    /// For each node, its number of starts and the number of polls until it is ready.
    nodes: Mutex<[(u64, u32); 3]>,
    happened: Mutex<Vec<String>>,
    /// The nodes that objects with reduced redundancy need.
    needed: Mutex<Vec<String>>,
    /// The node that exits before it replies to a restart.
    silent: Mutex<Option<usize>>,
}

impl Three {
    fn note(&self, what: &str, node: usize) {
        self.happened.lock().unwrap().push(format!("{what} n{}", node + 1));
    }

    fn carry_out(&self, node: usize, query: &NodeQuery) -> Result<ProcessView, String> {
        let mut nodes = self.nodes.lock().unwrap();
        let (starts, waits) = &mut nodes[node];
        if *waits > 0 && self.lost != Some(node) {
            *waits -= 1;
            if *waits == 0 {
                self.note("ready", node);
            }
        }
        let (began_at, is_ready) = (*starts, *waits == 0);
        match query {
            NodeQuery::Order(ProcessCommand::Restart) => {
                self.note("restart", node);
                (*starts, *waits) = (*starts + 1, 3);
                if *self.silent.lock().unwrap() == Some(node) {
                    return Err("the connection was closed".to_owned());
                }
            }
            NodeQuery::Order(ProcessCommand::Stop) => self.note("stop", node),
            NodeQuery::Order(ProcessCommand::CheckRestart) if node == 2 => {
                return Err("its settings are gone".to_owned());
            }
            _ => {}
        }
        Ok(ProcessView { began_at, is_ready, ..ProcessView::default() })
    }
}

#[dyn_async]
impl NodeReports for Three {
    async fn ask_here(&self, query: &NodeQuery) -> NodeReport {
        self.ask(NODES[0], query).await
    }

    async fn ask(&self, node: &str, query: &NodeQuery) -> NodeReport {
        let index = NODES.iter().position(|known| *known == node).expect("a node");
        let said = self.carry_out(index, query);
        let said = said.map(|view| Bytes::from(serde_json::to_vec(&view).unwrap()));
        NodeReport { node: node.to_owned(), report: Ok(stream::iter([said]).boxed()) }
    }

    async fn ask_all(&self, query: &NodeQuery) -> Vec<NodeReport> {
        let mut all = Vec::new();
        for node in NODES {
            all.push(self.ask(node, query).await);
        }
        all
    }
}

#[dyn_async]
impl AdminView for Three {
    async fn cluster(&self) -> ClusterView {
        let drive = |node: &str| DriveView {
            node: node.to_owned(),
            drive: String::new(),
            path: String::new(),
            state: holdfast_types::DriveState::Healthy,
            set: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        };
        let node = |node: &str| NodeView { node: node.to_owned(), ..NodeView::default() };
        let write_failures_left = Some(self.failures_left);
        let needed_nodes = self.needed.lock().unwrap().clone();
        let redundancy = RedundancyView { needed_nodes, ..RedundancyView::default() };
        ClusterView {
            nodes: NODES.map(node).into(),
            drives: NODES.map(drive).into(),
            sets: vec![SetView { write_failures_left, redundancy, ..SetView::default() }],
            ..ClusterView::default()
        }
    }

    async fn locate(
        &self,
        _: &str,
        _: &[u8],
        _: Option<holdfast_types::VersionId>,
    ) -> Result<ObjectView, StoreError> {
        Ok(ObjectView::default())
    }
}

fn cluster(failures_left: u32, lost: Option<usize>) -> (Harness, Arc<Three>) {
    let three = Arc::new(Three { failures_left, lost, ..Three::default() });
    let harness = Harness::with_admin(
        |_| {},
        |config| {
            config.view = Some(three.clone());
            config.reports = Some(three.clone());
        },
    );
    (harness, three)
}

fn service(parameters: &str) -> Call {
    minio_call("POST", &format!("service?type=2&{parameters}"))
}

fn minio_call(method: &str, path: &str) -> Call {
    let mut call = Call::new(method, &format!("/minio/admin/v3/{path}"));
    call.region = String::new();
    call
}

/// The errors of the nodes by their hosts.
fn results(answer: &Answer) -> Vec<(String, String)> {
    let reported: Value = serde_json::from_slice(&answer.ok().body).expect("JSON");
    let text = |row: &Value, name: &str| row[name].as_str().expect("a text").to_owned();
    let rows = reported["results"].as_array().expect("rows").iter();
    rows.map(|row| (text(row, "host"), text(row, "err"))).collect()
}

fn happened(three: &Three) -> String {
    three.happened.lock().unwrap().join(", ")
}

/// If the set can lose a drive, each node is ready before the next one restarts. Otherwise all
/// restart at once, to keep the outage short.
#[tokio::test(start_paused = true)]
async fn nodes_restart_one_after_the_other() {
    let (harness, three) = cluster(1, None);
    let answer = service("action=restart&dry-run=false").send(&harness).await;
    let all = [("n2:9000", ""), ("n3:9000", ""), ("n1:9000", "")];
    assert_eq!(results(&answer), all.map(|(host, error)| (host.to_owned(), error.to_owned())));
    assert_eq!(happened(&three), "restart n2, ready n2, restart n3, ready n3, restart n1");
    let (harness, three) = cluster(0, None);
    service("action=restart").send(&harness).await.ok();
    assert_eq!(happened(&three), "restart n2, restart n3, restart n1");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_exits_before_it_replies_is_waited_for() {
    let (harness, three) = cluster(1, None);
    *three.silent.lock().unwrap() = Some(1);
    let answer = service("action=restart").send(&harness).await;
    assert!(results(&answer).iter().all(|(_, error)| error.is_empty()), "{answer:?}");
    assert_eq!(happened(&three), "restart n2, ready n2, restart n3, ready n3, restart n1");
}

/// If a node does not come back, the remaining nodes are not restarted.
#[tokio::test(start_paused = true)]
async fn the_others_stay_when_one_is_lost() {
    let (harness, three) = cluster(1, Some(1));
    let answer = service("action=restart").send(&harness).await;
    assert_eq!(happened(&three), "restart n2");
    let errors: Vec<_> = results(&answer).into_iter().map(|(_, error)| error).collect();
    assert!(errors[0].starts_with("not back after"), "{errors:?}");
    assert_eq!(errors[1..], ["not restarted because n2:9000 is not back"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reduced_redundancy_needs_is_not_restarted() {
    let (harness, three) = cluster(1, None);
    three.needed.lock().unwrap().push(NODES[1].to_owned());
    let answer = service("action=restart").send(&harness).await;
    assert_eq!(happened(&three), "restart n3, ready n3, restart n1");
    assert!(results(&answer)[0].1.contains("reduced redundancy"), "{answer:?}");
}

/// Restart and stop need separate permissions, a dry run changes nothing, and a stop cannot be
/// replayed.
#[tokio::test(start_paused = true)]
async fn orders_need_their_rights() {
    let (harness, three) = cluster(1, None);
    let dry = service("action=restart&dry-run=true").send(&harness).await;
    let reported: Value = serde_json::from_slice(&dry.ok().body).expect("JSON");
    assert_eq!((&reported["action"], &reported["dryRun"]), (&json!("restart"), &json!(true)));
    assert_eq!(results(&dry)[2], ("n3:9000".to_owned(), "its settings are gone".to_owned()));
    harness.user("anna", r#"{"Effect": "Allow", "Action": "admin:ServiceRestart"}"#).await;
    let refused = service("action=stop").by("anna").send(&harness).await;
    assert!(refused.status == 403 && refused.text().contains("admin:ServiceStop"), "{refused:?}");
    let escaped = minio_call("POST", "service%3Faction%3Drestart?action=stop");
    assert_eq!(escaped.by("anna").send(&harness).await.status, 501);
    assert_eq!(happened(&three), "");
    service("action=restart&dry-run=true").by("anna").send(&harness).await.ok();
    let stop = service("action=stop");
    stop.clone().send(&harness).await.ok();
    assert_eq!(happened(&three), "stop n2, stop n3, stop n1");
    let again = stop.send(&harness).await;
    assert_eq!((again.status, happened(&three).matches("stop").count()), (403, 3));
    assert_eq!(service("action=none").send(&harness).await.status, 400);
}

/// `mc` retries within the same second, and therefore with the same signature.
#[tokio::test(start_paused = true)]
async fn a_rejected_request_takes_no_slot_of_the_replay_guard() {
    let (harness, _) = cluster(1, None);
    harness.user("anna", r#"{"Effect": "Deny", "Action": "admin:*"}"#).await;
    for (call, status) in [
        (Call::new("POST", "/minio/kms/v1/key/create?key-id=k").by("anna"), 403),
        (minio_call("DELETE", "delete-service-account?accessKey=other").by("anna"), 404),
        (minio_call("PUT", "set-bucket-quota?bucket=missing"), 404),
        (Call::new("POST", "/_admin/v1/heal/rate?bytes=many"), 400),
    ] {
        for _ in 0..2 {
            let answer = call.clone().send(&harness).await;
            assert!(
                answer.status == status && !answer.text().contains("already received"),
                "{answer:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_some_paths_may_end_with_a_slash() {
    let (harness, _) = cluster(1, None);
    for (path, status) in
        [("tier/", 200), ("groups", 200), ("groups/", 501), ("site-replication/info/", 501)]
    {
        assert_eq!(minio_call("GET", path).send(&harness).await.status, status, "{path}");
    }
}
