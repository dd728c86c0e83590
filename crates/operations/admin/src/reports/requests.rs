//! Reports on the requests of this node's clients: a live stream of them, and the recent slow or
//! failed ones. Also follows the live streams of other nodes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_drive_api::{DriveError, node::Node as _};
use holdfast_fabric::RemoteNode;
use holdfast_s3_gateway::activity::Activity;
use holdfast_types::view::{RequestFilter, RequestStreamNotice, RequestView};
use serde::Serialize;
use tokio::sync::{
    broadcast::{self, error::RecvError},
    mpsc,
};

use crate::reports::{ReportStream, documents};

/// The most requests that are queued for one reader. A full queue takes a few megabytes. A reader
/// that falls further behind misses requests.
const WAITING_MAX: usize = 4096;

/// The pause before reconnecting to an unreachable node.
const AGAIN: Duration = Duration::from_secs(1);

/// Streams every request of this node that begins from now on and passes the filter. A reader that
/// is too slow misses some, and gets a notice that says how many.
pub fn follow(activity: &Activity, node: &str, filter: RequestFilter) -> ReportStream {
    let (reader, documents) = mpsc::channel(WAITING_MAX);
    tokio::spawn(forward_requests(activity.listen(), node.to_owned(), filter, reader));
    let next = |mut documents: mpsc::Receiver<Bytes>| async move {
        Some((Ok(documents.recv().await?), documents))
    };
    stream::unfold(documents, next).boxed()
}

/// Queues the requests that pass the filter, and counts them as missed if the queue is full. It
/// never waits for the reader, because unfiltered requests would be lost meanwhile. Ends when the
/// reader is dropped.
async fn forward_requests(
    mut requests: broadcast::Receiver<Arc<RequestView>>,
    node: String,
    filter: RequestFilter,
    reader: mpsc::Sender<Bytes>,
) {
    let mut missed = 0;
    loop {
        let request = tokio::select! {
            biased;
            () = reader.closed() => return,
            place = reader.reserve(), if missed > 0 => {
                let Ok(place) = place else { return };
                let notice =
                    RequestStreamNotice { node: node.clone(), missed, ..Default::default() };
                place.send(document(&notice));
                missed = 0;
                continue;
            }
            request = requests.recv() => request,
        };
        match request {
            Ok(request) if filter.takes(&request) => match reader.try_reserve() {
                Ok(place) => place.send(document(&*request)),
                Err(_) => missed += 1,
            },
            Ok(_) => {}
            Err(RecvError::Lagged(unseen)) => missed += unseen,
            Err(RecvError::Closed) => return,
        }
    }
}

fn document(view: &impl Serialize) -> Bytes {
    documents::document(view).expect("the view serializes to JSON")
}

/// The slow and failed requests of the last minutes, or only the one with this ID.
pub fn remembered(activity: &Activity, id: Option<&str>) -> ReportStream {
    let mut requests = activity.memory.all();
    requests.retain(|request| id.is_none_or(|id| request.request_id.eq_ignore_ascii_case(id)));
    stream::iter(requests).map(|request| documents::document(&*request)).boxed()
}

/// Streams a live report of another node: its requests, log lines or events. The reader gets one
/// notice when the node becomes unreachable, and another when it is back.
pub(crate) fn follow_peer(peer: Arc<RemoteNode>, query: String) -> ReportStream {
    let feed = PeerFeed { peer, query, documents: None, is_away: false };
    stream::unfold(feed, |mut feed| async move { Some((Ok(feed.next().await), feed)) }).boxed()
}

/// A live report of another node, which reconnects after the node was unreachable.
struct PeerFeed {
    peer: Arc<RemoteNode>,
    query: String,
    /// The open stream; `None` while there is no connection.
    documents: Option<ReportStream>,
    is_away: bool,
}

impl PeerFeed {
    async fn next(&mut self) -> Bytes {
        loop {
            if let Some(documents) = &mut self.documents {
                let ended = match documents.next().await {
                    Some(Ok(document)) => return document,
                    Some(Err(error)) => error,
                    None => "the node is shutting down".to_owned(),
                };
                self.documents = None;
                self.is_away = true;
                return self.notice(ended, false);
            }
            // Pause even if the last attempt connected, because a node that is stopping ends each
            // report at once.
            if self.is_away {
                tokio::time::sleep(AGAIN).await;
            }
            match self.peer.report(self.query.clone()).await {
                Ok(documents) => {
                    let documents = documents.map(|part| part.map_err(DriveError::into_message));
                    self.documents = Some(documents.boxed());
                    if std::mem::take(&mut self.is_away) {
                        return self.notice(String::new(), true);
                    }
                }
                Err(error) if !self.is_away => {
                    self.is_away = true;
                    return self.notice(error.into_message(), false);
                }
                Err(_) => {}
            }
        }
    }

    fn notice(&self, error: String, is_back: bool) -> Bytes {
        let node = self.peer.name().to_owned();
        document(&RequestStreamNotice { node, error, is_back, missed: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(path: &str, status: u16) -> Arc<RequestView> {
        let path = path.to_owned();
        Arc::new(RequestView { path, status, is_complete: true, ..RequestView::default() })
    }

    /// A slow reader misses the requests that do not fit its queue, and is told how many. Requests
    /// that its filter excludes are not counted.
    #[tokio::test]
    async fn a_slow_reader_is_told_what_it_missed() {
        let all = broadcast::Sender::new(4 * WAITING_MAX);
        let (reader, mut documents) = mpsc::channel(WAITING_MAX);
        let filter = RequestFilter { errors_only: true, ..RequestFilter::default() };
        let telling =
            tokio::spawn(forward_requests(all.subscribe(), "n1".to_owned(), filter, reader));
        for _ in 0..WAITING_MAX + 7 {
            all.send(request("/bad", 404)).expect("heard");
            all.send(request("/good", 200)).expect("heard");
        }
        while !all.is_empty() {
            tokio::task::yield_now().await;
        }
        for _ in 0..WAITING_MAX {
            let reported = documents.recv().await.expect("an error");
            assert!(String::from_utf8_lossy(&reported).contains("/bad"));
        }
        let reported = documents.recv().await.expect("a notice");
        assert_eq!(reported, r#"{"node":"n1","missed":7}"#);
        all.send(request("/last", 500)).expect("heard");
        let reported = documents.recv().await.expect("the next one");
        assert!(String::from_utf8_lossy(&reported).contains("/last"));
        drop(documents);
        telling.await.expect("nobody reads any more");
    }
}
