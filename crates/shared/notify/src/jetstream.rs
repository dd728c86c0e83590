//! Publishes events to a NATS subject. An event is delivered when a JetStream stream has stored it.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use async_nats::{Client, ConnectOptions, RequestErrorKind};
use futures::future::join_all;
use serde::Deserialize;
use tokio::{sync::Mutex, task::coop::unconstrained};

use crate::delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TIMEOUT, TargetRoute, within};

/// How many events are published before the client waits for their confirmations.
const WINDOW: usize = 256;

pub(crate) struct JetStreamClient {
    route: TargetRoute,
    session: Mutex<Option<Arc<JetStreamSession>>>,
}

struct JetStreamSession {
    client: Client,
    /// The server's last error, such as a missing permission. It is not part of any reply.
    complaint: Arc<parking_lot::Mutex<Option<String>>>,
}

/// A stream's reply to an event.
#[derive(Deserialize)]
struct StreamReply {
    /// The event's number in the stream, or 0 if it was not stored.
    #[serde(default)]
    seq: u64,
    error: Option<StreamError>,
}

#[derive(Deserialize)]
struct StreamError {
    #[serde(default)]
    description: String,
}

impl JetStreamClient {
    pub(crate) fn new(route: TargetRoute) -> Self {
        Self { route, session: Mutex::default() }
    }

    pub(crate) async fn send(
        &self,
        events: &[OutgoingEvent],
    ) -> Result<Vec<Option<DeliveryResult>>, String> {
        let session = within(TIMEOUT, self.session()).await?;
        let subject = self.route.settings.text("subject");
        let mut results = Vec::new();
        for window in events.chunks(WINDOW) {
            match within(TIMEOUT, session.publish(subject, window)).await {
                Ok(published) => results.extend(published.into_iter().map(Some)),
                Err(why) => {
                    self.session.lock().await.take_if(|current| Arc::ptr_eq(current, &session));
                    let why = session.complaint.lock().clone().unwrap_or(why);
                    results.push(Some(Err(DeliveryError::Unavailable(why))));
                    break;
                }
            }
        }
        results.resize(events.len(), None);
        Ok(results)
    }

    async fn session(&self) -> Result<Arc<JetStreamSession>, String> {
        let mut current = self.session.lock().await;
        current.take_if(|session| !session.is_intact());
        if let Some(session) = &*current {
            return Ok(session.clone());
        }
        let mut failure = String::new();
        for (host, address) in self.route.resolve().await? {
            let complaint = Arc::<parking_lot::Mutex<_>>::default();
            let last = complaint.clone();
            let options = self.options(host).event_callback(move |event| {
                if let async_nats::Event::ServerError(error) = event {
                    *last.lock() = Some(error.to_string());
                }
                std::future::ready(())
            });
            match options.connect(format!("nats://{address}")).await {
                Ok(client) => {
                    let session = JetStreamSession { client, complaint };
                    return Ok(current.insert(Arc::new(session)).clone());
                }
                Err(error) => failure = format!("cannot connect to {address}: {error}"),
            }
        }
        Err(failure)
    }

    fn options(&self, host: &str) -> ConnectOptions {
        let settings = &self.route.settings;
        // The library need not keep reconnecting, because a later delivery connects again, with a
        // new lookup of the host.
        let mut options = ConnectOptions::new()
            .name("holdfast")
            .max_reconnects(1)
            .ignore_discovered_servers()
            .connection_timeout(TIMEOUT / 3)
            .tls_server_name(host);
        if let Some(tls) = &self.route.tls {
            options = options.tls_client_config((**tls).clone());
        }
        options = match settings.requires_tls() {
            true => options.require_tls(true),
            false => options.tls_optional(),
        };
        if settings.is_on("tls_handshake_first") {
            options = options.tls_first();
        }
        match (settings.text("username"), settings.text("token")) {
            ("", "") => options,
            ("", token) => options.token(token.to_owned()),
            (user, _) => options.user_and_password(user.into(), settings.text("password").into()),
        }
    }
}

impl JetStreamSession {
    /// Whether the first connection is still open. Messages may be lost between two connections.
    fn is_intact(&self) -> bool {
        self.client.connection_state() == async_nats::connection::State::Connected
            && self.client.statistics().connects.load(Relaxed) == 1
            && self.complaint.lock().is_none()
    }

    async fn publish(
        &self,
        subject: &str,
        events: &[OutgoingEvent],
    ) -> Result<Vec<DeliveryResult>, String> {
        let too_large = || Err(DeliveryError::Rejected("an event exceeds max_payload".to_owned()));
        let storing =
            events.iter().map(|event| self.client.request(subject.to_owned(), event.json.clone()));
        // A request that yielded to the runtime before it was sent could be overtaken by the next.
        let replies = unconstrained(join_all(storing)).await;
        let outcomes = replies.into_iter().map(|reply| match reply {
            Ok(reply) => Ok(check_reply(&reply.payload)),
            Err(error) => match error.kind() {
                RequestErrorKind::MaxPayloadExceeded => Ok(too_large()),
                RequestErrorKind::NoResponders => {
                    Err(format!("no JetStream stream has the subject {subject}"))
                }
                _ => Err(error.to_string()),
            },
        });
        outcomes.collect()
    }
}

fn check_reply(json: &[u8]) -> DeliveryResult {
    let why = match serde_json::from_slice(json) {
        Ok(StreamReply { error: Some(error), .. }) => error.description,
        Ok(StreamReply { seq: 1.., .. }) => return Ok(()),
        _ => "the reply is not that of a JetStream stream".to_owned(),
    };
    Err(DeliveryError::Rejected(format!("publish failed: {why}")))
}
