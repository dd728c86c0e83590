//! `api/overview`: the cluster, its problems as `adminctl status` finds them, and its traffic.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_diagnosis::Diagnosis;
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
/// counters need `admin:ServerInfo`, and so does the admin request made here.
pub(crate) async fn describe(client: &UserClient, history: &TrafficHistory) -> ConsoleResult {
    let request = StoreRequest::new(Method::GET, "/_admin/v1/problems", &[]);
    let Diagnosis { problems, cluster, nodes, .. } =
        parse(&client.fetch(request, Bytes::new()).await?)?;
    let releases = nodes.iter().map(|node| &node.release).filter(|release| !release.is_empty());
    Ok(json_response(&json!({
        "cluster": cluster,
        "releases": releases.collect::<BTreeSet<_>>(),
        "builds": nodes.iter().filter_map(NodeConditionView::build).collect::<BTreeSet<_>>(),
        "problems": problems,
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
