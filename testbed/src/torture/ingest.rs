//! A client that writes each key once, and reads it back shortly afterwards.
//!
//! The other clients compete for a few keys, so one of the manual's exceptions explains most of
//! their failures. Here a read may fail only if a fault disturbed the key's one write.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use bytes::Bytes;
use http::{Method, StatusCode};
use rand::Rng as _;

use super::{
    client::{Shared, Worker},
    outcome::Outcome,
};
use crate::bench::client::Payload;

/// An object is read after this many later writes, so that every fault finds some unread ones.
const READ_LAG: usize = 3;

/// Writes and reads until `end`.
pub(crate) async fn run(shared: Arc<Shared>, seed: u64, end: Instant) {
    let mut worker = Worker::new(shared.clone(), seed, 10_000);
    let mut unread = VecDeque::new();
    let mut number = 0;
    while shared.pace.admit(end).await {
        if unread.len() > READ_LAG {
            read_back(&mut worker, unread.pop_front().expect("the queue is not empty")).await;
        } else {
            number += 1;
            unread.extend(write(&mut worker, format!("ingest/{number:06}")).await);
        }
    }
    for object in unread {
        read_back(&mut worker, object).await;
    }
}

/// Returns the key and the body, if the write was acknowledged.
async fn write(worker: &mut Worker, key: String) -> Option<(String, Bytes)> {
    let size = worker.size();
    let body = worker.shared.bytes(&key, 0, size);
    let mut headers = worker.encryption();
    if worker.random.random() {
        headers.push(("if-none-match", "*".to_owned()));
    }
    let payload = Payload::Whole(Some(body.clone()));
    let outcome = worker.ask(None, Method::PUT, &key, &[], &headers, payload).await;
    let Outcome::Answered { answer, .. } = outcome else { return None };
    if answer.status != StatusCode::OK {
        worker.shared.book.violation(format!("{key}: its only PUT returned {}", answer.code));
        return None;
    }
    Some((key, body))
}

async fn read_back(worker: &mut Worker, (key, body): (String, Bytes)) {
    let outcome = worker.ask(None, Method::GET, &key, &[], &[], Payload::EMPTY).await;
    if let Outcome::Answered { answer, .. } = outcome
        && (answer.status != StatusCode::OK || answer.body != body)
    {
        let what = format!("{key}: GET returned {} without the written bytes", answer.status);
        worker.shared.book.violation(what);
    }
}
