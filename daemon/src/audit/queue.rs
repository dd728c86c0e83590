//! The documents that wait for a receiver. Their total size is limited, so that a receiver that is
//! offline for a long time cannot use up the node's memory.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_admin::reports::documents::document;
use holdfast_types::view::RequestStreamNotice;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The queue's limit: about 20,000 requests with typical keys.
const BYTES_MAX: usize = 16 << 20;

/// The limits of one delivery, in documents and in bytes. Web servers accept a request body of this
/// size by default.
const DELIVERY_MAX: usize = 1000;
const DELIVERY_BYTES_MAX: usize = 512 << 10;

/// The documents for one receiver.
pub(super) struct AuditQueue {
    /// The node's URL.
    node: String,
    /// The receiver's name in this process's log.
    place: String,
    waiting: Mutex<AuditBacklog>,
    news: Notify,
}

#[derive(Default)]
struct AuditBacklog {
    documents: VecDeque<Bytes>,
    bytes: usize,
    /// The number of requests that were dropped since the last document was queued.
    gap: u64,
    /// The number of requests that were dropped since the receiver last caught up.
    missing: u64,
    is_closed: bool,
}

impl AuditQueue {
    pub(super) fn new(node: &str, place: &str) -> Self {
        let (waiting, news) = Default::default();
        Self { node: node.to_owned(), place: place.to_owned(), waiting, news }
    }

    /// Appends a document, or drops and counts it if the queue is full.
    pub(super) fn offer(&self, document: Bytes) {
        let mut waiting = self.waiting.lock();
        if waiting.bytes + document.len() > BYTES_MAX {
            drop(waiting);
            return self.miss(1);
        }
        waiting.push_gap_notice(self);
        waiting.push(document);
        drop(waiting);
        self.news.notify_one();
    }

    /// Records that `count` requests were dropped.
    pub(super) fn miss(&self, count: u64) {
        let mut waiting = self.waiting.lock();
        if waiting.missing == 0 {
            tracing::warn!(
                "{} cannot keep up: audit entries are being dropped, and the audit log records \
                 how many",
                self.place
            );
        }
        waiting.gap += count;
        waiting.missing += count;
        drop(waiting);
        self.news.notify_one();
    }

    /// The record which reports that `missed` requests are missing.
    pub(super) fn gap_notice(&self, missed: u64) -> Bytes {
        let notice = RequestStreamNotice {
            node: self.node.clone(),
            missed,
            ..RequestStreamNotice::default()
        };
        document(&notice).expect("the notice serializes to JSON")
    }

    /// Marks the end of the documents.
    pub(super) fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.news.notify_one();
    }

    /// Waits for the next batch of documents. Returns `None` once the queue is closed and empty.
    pub(super) async fn take(&self) -> Option<Vec<Bytes>> {
        loop {
            {
                let mut waiting = self.waiting.lock();
                if waiting.documents.is_empty() {
                    waiting.push_gap_notice(self);
                }
                let documents = waiting.take();
                if !documents.is_empty() {
                    return Some(documents);
                }
                let missing = std::mem::take(&mut waiting.missing);
                if missing > 0 {
                    tracing::warn!(
                        "{} has caught up; {missing} requests are missing from its audit log",
                        self.place
                    );
                }
                if waiting.is_closed {
                    return None;
                }
            }
            self.news.notified().await;
        }
    }
}

impl AuditBacklog {
    fn push(&mut self, document: Bytes) {
        self.bytes += document.len();
        self.documents.push_back(document);
    }

    /// Appends a notice with the number of requests that were dropped at this point, if any were.
    fn push_gap_notice(&mut self, queue: &AuditQueue) {
        let missed = std::mem::take(&mut self.gap);
        if missed > 0 {
            self.push(queue.gap_notice(missed));
        }
    }

    /// Removes as many of the oldest documents as fit into one delivery, but at least one.
    fn take(&mut self) -> Vec<Bytes> {
        let mut bytes = 0;
        let fitting = self.documents.iter().take(DELIVERY_MAX).take_while(|document| {
            let is_first = bytes == 0;
            bytes += document.len();
            is_first || bytes <= DELIVERY_BYTES_MAX
        });
        let count = fitting.count();
        let documents: Vec<Bytes> = self.documents.drain(..count).collect();
        self.bytes -= documents.iter().map(Bytes::len).sum::<usize>();
        documents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document_of(kib: usize) -> Bytes {
        vec![b'x'; kib << 10].into()
    }

    /// The queue of an offline receiver is limited. A notice at the position of the dropped
    /// requests gives their number.
    #[tokio::test]
    async fn what_does_not_fit_is_counted_where_it_is_missing() {
        let queue = AuditQueue::new("n1", "a test");
        let fitting = BYTES_MAX / (128 << 10);
        (0..fitting + 3).for_each(|_| queue.offer(document_of(128)));
        assert_eq!(queue.waiting.lock().bytes, BYTES_MAX);
        let first = queue.take().await.expect("documents");
        assert_eq!(first.len(), DELIVERY_BYTES_MAX / (128 << 10));
        queue.offer("last".into());
        queue.close();
        let mut rest = Vec::new();
        while let Some(more) = queue.take().await {
            rest.extend(more);
        }
        assert_eq!(rest.len(), fitting - first.len() + 2);
        assert_eq!(rest[rest.len() - 2], r#"{"node":"n1","missed":3}"#);
        assert_eq!(rest[rest.len() - 1], "last");
        assert_eq!(queue.waiting.lock().bytes, 0);
    }

    /// Deliveries are limited in size, and a document that exceeds the limit is delivered alone.
    #[tokio::test]
    async fn deliveries_are_bounded() {
        let queue = AuditQueue::new("n1", "a test");
        (0..DELIVERY_MAX + 1).for_each(|_| queue.offer("x".into()));
        assert_eq!(queue.take().await.expect("documents").len(), DELIVERY_MAX);
        assert_eq!(queue.take().await.expect("documents").len(), 1);
        [1 << 10, 1].into_iter().for_each(|kib| queue.offer(document_of(kib)));
        assert_eq!(queue.take().await.expect("the large one").len(), 1);
        assert_eq!(queue.take().await.expect("the small one").len(), 1);
        queue.miss(2);
        assert_eq!(queue.take().await.expect("a notice"), [r#"{"node":"n1","missed":2}"#]);
        queue.close();
        assert_eq!(queue.take().await, None);
    }
}
