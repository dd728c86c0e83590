//! `--events`: the objects' bucket notifies a webhook inside the testbed, which refuses everything
//! for a part of the run. Its events are then checked against the writes (INV-FEED-1 to 3).

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_fabric::Connection;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;
use tokio::net::TcpListener;

use super::{
    book::{KeyLog, key_name},
    checker::key::{KeyOp, Value, WriteResult},
    client::Shared,
};
use crate::{bench::client::Client, machines::Listener};

const RULES: &str = "<NotificationConfiguration><QueueConfiguration>\
    <Queue>arn:minio:sqs::TORTURE:webhook</Queue>\
    <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>\
    </QueueConfiguration></NotificationConfiguration>";

/// The part of the run in which the webhook responds with 503, in percent.
const OUTAGE_PERCENT: Range<u32> = 30..70;

/// A missing event is lost when none has arrived for this long: more than one node's turn at the
/// backlog, after a request has timed out.
const QUIET: Duration = Duration::from_secs(120);

/// The events of one key by sequencer: the size that was written, or `None` for a delete.
type KeyEvents = BTreeMap<String, Option<u64>>;

/// What the webhook received.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Notifications {
    /// Distinct events.
    pub delivered: u64,
    /// Events that it had already.
    pub duplicates: u64,
    /// Requests that it refused during its outage.
    pub refused: u64,
}

#[derive(Default)]
struct Inbox {
    keys: BTreeMap<String, KeyEvents>,
    counts: Notifications,
    violations: Vec<String>,
}

/// The connections to a real port.
pub(super) fn accept_from(listener: TcpListener) -> Listener {
    Box::pin(futures::stream::poll_fn(move |context| {
        let accepted = listener.poll_accept(context);
        accepted.map_ok(|(stream, _)| Box::new(stream) as Box<dyn Connection>).map(Some)
    }))
}

/// The webhook.
#[derive(Default)]
pub(crate) struct Webhook {
    outage: OnceLock<Range<Instant>>,
    inbox: Mutex<Inbox>,
}

impl Webhook {
    /// The variables that make it a target of the nodes.
    pub(crate) fn env(address: &str) -> [(String, String); 2] {
        let name = |key: &str| format!("MINIO_NOTIFY_WEBHOOK_{key}_TORTURE");
        let endpoint = format!("http://{address}/");
        [(name("ENABLE"), "on".to_owned()), (name("ENDPOINT"), endpoint)]
    }

    /// Serves until the runtime ends, and gives the bucket its rule.
    pub(crate) async fn subscribe(mut listener: Listener, shared: &Shared) -> Result<Arc<Self>> {
        let subscribed = Arc::new(Self::default());
        let webhook = subscribed.clone();
        tokio::spawn(async move {
            while let Some(accepted) = listener.next().await {
                let Ok(stream) = accepted else { continue };
                let webhook = webhook.clone();
                let service = service_fn(move |request| webhook.clone().respond(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        let mut client = Client::new(shared.targets[0].clone());
        client
            .configure("notification", RULES.to_owned())
            .await
            .context("add the bucket's rule")?;
        Ok(subscribed)
    }

    /// Plans the outage within a run that begins now.
    pub(crate) fn plan_outage(&self, end: Instant) {
        let begin = Instant::now();
        let at = |percent: u32| begin + (end - begin) * percent / 100;
        self.outage.get_or_init(|| at(OUTAGE_PERCENT.start)..at(OUTAGE_PERCENT.end));
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Empty<Bytes>>, Infallible> {
        let body = request.into_body().collect().await;
        let is_down = self.outage.get().is_some_and(|outage| outage.contains(&Instant::now()));
        let mut response = Response::new(Empty::new());
        match body {
            Ok(body) if !is_down => self.inbox().receive(&body.to_bytes()),
            _ => {
                self.inbox().counts.refused += 1;
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            }
        }
        Ok(response)
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the events explain all histories, or none arrives any more. Every key must have
    /// been read after its last write.
    pub(crate) async fn check(&self, shared: &Shared) -> Notifications {
        let mut delivered = 0;
        let mut last_arrival = Instant::now();
        loop {
            let (problems, counts) = self.problems(shared);
            if counts.delivered > delivered {
                delivered = counts.delivered;
                last_arrival = Instant::now();
            }
            if problems.is_empty() || last_arrival.elapsed() > QUIET {
                problems.into_iter().for_each(|what| shared.book.violation(what));
                return counts;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    fn problems(&self, shared: &Shared) -> (Vec<String>, Notifications) {
        let inbox = self.inbox();
        let mut problems = inbox.violations.clone();
        shared.book.with_histories(|histories| {
            for ((group, key), log) in histories {
                let name = key_name(*group, *key);
                let problem = check_key(log, inbox.keys.get(&name).unwrap_or(&KeyEvents::new()));
                problems.extend(problem.map(|what| format!("{name}: {what}")));
            }
        });
        (problems, inbox.counts)
    }
}

impl Inbox {
    /// Takes in a request's body. One without records is a check of the connection.
    fn receive(&mut self, body: &[u8]) {
        let json: Json = serde_json::from_slice(body).unwrap_or_default();
        for record in json["Records"].as_array().into_iter().flatten() {
            let object = &record["s3"]["object"];
            let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
            let key = percent_decode_str(&text(&object["key"])).decode_utf8_lossy().into_owned();
            let is_created = text(&record["eventName"]).contains("ObjectCreated");
            let size = is_created.then(|| object["size"].as_u64().unwrap_or(0));
            match self.keys.entry(key).or_default().insert(text(&object["sequencer"]), size) {
                None => self.counts.delivered += 1,
                Some(earlier) if earlier == size => self.counts.duplicates += 1,
                Some(_) => self.violations.push(format!("two writes have one sequencer: {record}")),
            }
        }
    }
}

/// What is wrong with the events of one key.
fn check_key(log: &KeyLog, events: &KeyEvents) -> Option<String> {
    // By value, or `None` for deletes: the writes that were acknowledged, and all that were not
    // refused.
    let mut writes: BTreeMap<Option<Value>, (usize, usize)> = BTreeMap::new();
    for event in &log.events {
        let value = match event.op {
            KeyOp::Put(value)
            | KeyOp::Create(value, WriteResult::Done | WriteResult::Unknown)
            | KeyOp::Replace(_, value, WriteResult::Done | WriteResult::Unknown) => Some(value),
            KeyOp::Delete => None,
            KeyOp::Create(..) | KeyOp::Replace(..) | KeyOp::Seen(_) => continue,
        };
        let (acknowledged, possible) = writes.entry(value).or_default();
        *acknowledged += usize::from(event.returned.is_some());
        *possible += 1;
    }
    let size_of = |value: Option<Value>| value.map(|value| log.sizes[value as usize]);
    let sizes: BTreeSet<Option<u64>> = writes.keys().copied().map(size_of).collect();
    if let Some(size) = events.values().find(|size| !sizes.contains(*size)) {
        return Some(format!("an event of size {size:?}, whose write was refused or never sent"));
    }
    for (value, (acknowledged, possible)) in writes {
        let count = events.values().filter(|size| **size == size_of(value)).count();
        // An overwritten write can have one sequencer from its writer and another from a resolver.
        let possible = 2 * possible;
        if !(acknowledged..=possible).contains(&count) {
            let what = value.map_or("deletes".to_owned(), |value| format!("value {value}"));
            return Some(format!("{count} events for {what}, not {acknowledged} to {possible}"));
        }
    }
    let state = log.events.iter().rev().find_map(|event| match event.op {
        KeyOp::Seen(value) => Some(size_of(value)),
        _ => None,
    })?;
    let named = events.values().next_back().copied().flatten();
    (named != state).then(|| format!("its size is {state:?}, but its last event has {named:?}"))
}

#[cfg(test)]
mod tests {
    use super::{super::checker::Event, *};

    #[test]
    fn missing_surplus_and_misordered_events_are_found() {
        let done = |op| Event { called: 0, returned: Some(1), op };
        let events = vec![
            done(KeyOp::Put(0)),
            done(KeyOp::Create(1, WriteResult::Refused)),
            Event { called: 0, returned: None, op: KeyOp::Put(2) },
            done(KeyOp::Delete),
            done(KeyOp::Put(3)),
            done(KeyOp::Seen(Some(3))),
        ];
        let log = KeyLog { events, sizes: vec![10, 11, 12, 13], ..KeyLog::default() };
        let check = |sizes: &[Option<u64>]| {
            let numbered = sizes.iter().enumerate().map(|(at, size)| (at.to_string(), *size));
            check_key(&log, &numbered.collect()).unwrap_or_default()
        };
        assert_eq!(check(&[Some(10), None, Some(13)]), "");
        assert_eq!(check(&[Some(10), Some(12), None, Some(13)]), "");
        assert!(check(&[None, Some(13)]).starts_with("0 events for value 0"));
        assert!(check(&[Some(10), Some(13)]).starts_with("0 events for deletes"));
        assert!(check(&[Some(10), Some(10), Some(10), None, Some(13)]).starts_with("3 events"));
        assert!(check(&[Some(10), Some(11), None, Some(13)]).contains("was refused"));
        assert!(check(&[Some(10), Some(13), None]).contains("its last event has None"));
    }
}
