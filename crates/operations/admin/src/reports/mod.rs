//! Reports of nodes. A *report* is one node's reply to a query about itself, as a stream of JSON
//! documents. The node that gets an operator's request collects the reports of all nodes.
//!
//! | module | holds |
//! |---|---|
//! | [`cluster`] | the reports of all nodes, gathered over the fabric |
//! | [`counters`] | a node's counters of requests and traffic |
//! | [`documents`] | the JSON documents of a report, without secrets |
//! | [`health`] | the state of a node's healing |
//! | [`keys`] | whether a node can open the key ring |
//! | [`links`] | the links that are broken between any two nodes |
//! | [`requests`] | the requests of a node's clients |
//!
//! Reports about a node's process, machine and disks are produced by the daemon.

pub mod cluster;
pub mod counters;
pub mod documents;
pub mod health;
pub mod keys;
pub mod links;
pub mod requests;

use std::time::Duration;

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::admin::AdminBody;
use holdfast_types::view::NodeQuery;
use serde::de::DeserializeOwned;

use crate::response::streamed;

/// An empty line is sent after this time without data. The shortest known idle timeout of proxies
/// is 30 s.
const QUIET_MAX: Duration = Duration::from_secs(5);

/// A stream of JSON documents. An error says why the stream ends early.
pub type ReportStream = BoxStream<'static, Result<Bytes, String>>;

/// The report of one node.
pub struct NodeReport {
    /// The node's URL.
    pub node: String,
    /// The node's documents, or why it has none.
    pub report: Result<ReportStream, String>,
}

impl NodeReport {
    /// The node's URL, and its first document or why there is none.
    pub(crate) async fn first<T: DeserializeOwned>(self) -> (String, Result<T, String>) {
        let view = async {
            let document = self.report?.next().await.ok_or("the node did not respond")??;
            serde_json::from_slice(&document).map_err(|error| error.to_string())
        };
        (self.node, view.await)
    }

    /// One line for each document. An error becomes a last line with the node and the message.
    fn lines(self) -> BoxStream<'static, Bytes> {
        let node = self.node;
        let failed = move |error: String| {
            Bytes::from(serde_json::json!({ "node": node, "error": error }).to_string())
        };
        let documents = match self.report {
            Ok(documents) => documents.map(move |part| part.unwrap_or_else(&failed)).boxed(),
            Err(error) => stream::iter([failed(error)]).boxed(),
        };
        documents.map(|document| [&document[..], b"\n"].concat().into()).boxed()
    }
}

/// Merges the documents of several nodes into one body, in the order of their arrival.
pub(crate) fn body(reports: Vec<NodeReport>) -> AdminBody {
    streamed(stream::select_all(reports.into_iter().map(NodeReport::lines)), QUIET_MAX, b"\n")
}

/// The first document of each node that has one.
pub async fn first_documents(nodes: &dyn NodeReports, query: &NodeQuery) -> Vec<Bytes> {
    let first = |node: NodeReport| async move { node.report.ok()?.next().await?.ok() };
    let said = join_all(nodes.ask_all(query).await.into_iter().map(first)).await;
    said.into_iter().flatten().collect()
}

/// Sends queries to the nodes of the cluster.
#[dyn_async]
pub trait NodeReports: Send + Sync + 'static {
    /// Returns this node's report.
    async fn ask_here(&self, query: &NodeQuery) -> NodeReport;

    /// Returns the report of the peer with this URL or, if there is no such peer, of this node.
    async fn ask(&self, node: &str, query: &NodeQuery) -> NodeReport;

    /// Returns the reports of all nodes that the query concerns, this node's first. The report of
    /// an unreachable node contains the error.
    async fn ask_all(&self, query: &NodeQuery) -> Vec<NodeReport>;
}
