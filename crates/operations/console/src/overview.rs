//! `api/overview`: the cluster, its problems as `adminctl status` finds them, and its traffic.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::TryFutureExt as _;
use holdfast_diagnosis::{BackgroundReports, ReportError};
use holdfast_types::view::{ClusterView, NodeConditionView};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::{
    client::{StoreRequest, UserClient},
    history::TrafficHistory,
    message::{ConsoleError, ConsoleResult, json_response},
};

/// Responds to `api/overview`. The traffic history needs no permission check of its own: its
/// counters need `admin:ServerInfo`, and so do the first two admin requests made here.
pub(crate) async fn describe(client: &UserClient, history: &TrafficHistory) -> ConsoleResult {
    let get = |path| client.fetch(StoreRequest::new(Method::GET, path, &[]), Bytes::new());
    let (cluster, nodes) = tokio::try_join!(get("/_admin/v1/cluster"), get("/_admin/v1/nodes"))?;
    let cluster: ClusterView = parse(&cluster)?;
    let lines = nodes.lines().filter(|line| !line.is_empty());
    let nodes = lines.map(parse).collect::<ConsoleResult<Vec<NodeConditionView>>>()?;
    let failed = |error: ConsoleError| ReportError { code: error.code, message: error.message };
    let work = BackgroundReports::read(&cluster, |path| get(path).map_err(failed)).await;
    let releases = nodes.iter().map(|node| &node.release).filter(|release| !release.is_empty());
    Ok(json_response(&json!({
        "cluster": cluster,
        "releases": releases.collect::<BTreeSet<_>>(),
        "builds": nodes.iter().filter_map(NodeConditionView::build).collect::<BTreeSet<_>>(),
        "problems": holdfast_diagnosis::find(&cluster, &nodes, &work),
        "history": history.to_json(),
    })))
}

/// `api/health`: the outage or the unreachable nodes that every page shows, or `null`.
pub(crate) async fn headline(client: &UserClient) -> ConsoleResult {
    let request = StoreRequest::new(Method::GET, "/_admin/v1/cluster", &[]);
    let cluster: ClusterView = parse(&client.fetch(request, Bytes::new()).await?)?;
    Ok(json_response(&json!(holdfast_diagnosis::headline(&cluster))))
}

fn parse<T: DeserializeOwned>(document: &str) -> ConsoleResult<T> {
    serde_json::from_str(document)
        .map_err(|error| ConsoleError::unavailable(format!("read the cluster's state: {error}")))
}
