//! Reports of nodes: what every node answers for itself when an operator asks one of them.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use holdfast_types::view::{NodeQuestion, RequestFilter, is_status};
use http::{HeaderName, HeaderValue, header};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::{S3Response, S3Result, StdError};

use crate::error::invalid;

/// An empty line comes after this time without any other. The shortest known patience of proxies is 30 s.
const QUIET_MAX: Duration = Duration::from_secs(5);

/// nginx passes a response on as it comes when this says `no`.
const UNBUFFERED: HeaderName = HeaderName::from_static("x-accel-buffering");

/// JSON documents, or why there are no more.
pub type ReportStream = BoxStream<'static, Result<Bytes, String>>;

/// What one node answers.
pub struct NodeReport {
    /// Its URL.
    pub node: String,
    /// Its documents, or why it has none.
    pub report: Result<ReportStream, String>,
}

impl NodeReport {
    /// A JSON document a line. When there are no more for a reason, the last line names it.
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

/// The documents of several nodes as one body, each as soon as it is there.
pub(super) fn body(reports: Vec<NodeReport>) -> s3s::Body {
    streamed(stream::select_all(reports.into_iter().map(NodeReport::lines)), QUIET_MAX, b"\n")
}

/// Lines as a body, each as soon as it is there. While there are none, `filler` comes every `quiet`: proxies end connections on
/// which nothing moves.
pub(crate) fn streamed(
    lines: impl Stream<Item = Bytes> + Send + Unpin + 'static,
    quiet: Duration,
    filler: &'static [u8],
) -> s3s::Body {
    let frames = stream::unfold(lines, move |mut lines| async move {
        let line = tokio::time::timeout(quiet, lines.next()).await;
        let line = line.unwrap_or(Some(Bytes::from_static(filler)))?;
        Some((Ok::<_, StdError>(Frame::data(line)), lines))
    });
    s3s::Body::http_body_unsync(StreamBody::new(frames))
}

/// Answers with the requests of all nodes' clients as they end. `filter` is a [`RequestFilter`] as JSON.
pub(crate) async fn requests(
    nodes: &dyn NodeReports,
    filter: Option<String>,
) -> S3Result<S3Response<s3s::Body>> {
    let filter =
        filter.map_or_else(|| Ok(RequestFilter::default()), |text| serde_json::from_str(&text));
    let filter =
        filter.map_err(|error| invalid("InvalidArgument", format!("invalid filter: {error}")))?;
    if let Some(wrong) = filter.statuses.iter().find(|status| !is_status(status)) {
        return Err(invalid(
            "InvalidArgument",
            format!("{wrong} is not a status code such as 404 or 5xx"),
        ));
    }
    let node = filter.node.clone();
    let answered = nodes.ask_all(&NodeQuestion::Requests(filter)).await;
    if answered.is_empty() {
        return Err(invalid("InvalidArgument", format!("there is no node named {node}")));
    }
    let mut answer = S3Response::new(body(answered));
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (UNBUFFERED, "no")];
    for (name, value) in headers {
        answer.headers.insert(name, HeaderValue::from_static(value));
    }
    Ok(answer)
}

/// The first document of each node that has one.
pub(crate) async fn first_documents(
    nodes: &dyn NodeReports,
    question: &NodeQuestion,
) -> Vec<Bytes> {
    let first = |node: NodeReport| async move { node.report.ok()?.next().await?.ok() };
    let said = join_all(nodes.ask_all(question).await.into_iter().map(first)).await;
    said.into_iter().flatten().collect()
}

/// Asks the nodes of the cluster. The daemon implements it.
#[async_trait]
pub trait NodeReports: Send + Sync + 'static {
    /// What this node answers.
    async fn ask_here(&self, question: &NodeQuestion) -> NodeReport;

    /// What one node answers, by its URL.
    async fn ask(&self, node: &str, question: &NodeQuestion) -> NodeReport;

    /// What all nodes answer, this one first. Nodes that are away answer with the reason.
    async fn ask_all(&self, question: &NodeQuestion) -> Vec<NodeReport>;
}
