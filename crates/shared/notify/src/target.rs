//! A target with its connection and counters.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_macros::dyn_async;
use holdfast_remote::{Connector, OutboundGuard, TlsSettings};
use holdfast_types::{seam::Clock, view::EventTargetView};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TargetRoute},
    event::{EventSite, ObjectEvent},
    jetstream::JetStreamClient,
    kafka::KafkaClient,
    nats::NatsClient,
    rules::EventFormat,
    settings::{TargetKind, TargetName, TargetSettings},
    webhook::WebhookClient,
};

/// The most *unstored* events that may wait for one target. More are discarded. Unstored events,
/// such as those about reads, bypass the feed and wait only in memory.
const UNSTORED_MAX: usize = 1024;

/// How many unstored events are sent at a time, which leaves most connections to stored events.
const UNSTORED_SENDS_MAX: usize = 6;

/// A delivery error is reported only for this long after the last attempt, because another node may
/// have delivered the events since then.
const ERROR_MICROS: u64 = 30_000_000;

/// What all targets of a node share.
#[derive(Clone)]
pub struct TargetContext {
    /// The addresses that may be used.
    pub guard: OutboundGuard,
    /// Opens the connections to them.
    pub connector: Connector,
    /// What events say about the cluster.
    pub site: EventSite,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

enum TargetClient {
    Webhook(WebhookClient),
    Kafka(KafkaClient),
    Nats(NatsClient),
    JetStream(JetStreamClient),
}

/// A configured target. It connects when it first has an event to send.
pub struct EventTarget {
    /// Its name.
    pub name: TargetName,
    /// Its settings.
    pub settings: TargetSettings,
    /// Its format.
    pub format: EventFormat,
    /// Whether environment variables define it, so that the admin API cannot change it.
    pub is_from_environment: bool,
    /// Its client, or why it cannot have one.
    client: Result<TargetClient, String>,
    context: TargetContext,
    /// The counters and the last error.
    state: Mutex<EventTargetView>,
    /// When the last delivery ended.
    tried_micros: AtomicU64,
    unstored: Arc<Semaphore>,
    unstored_sends: Semaphore,
}

impl EventTarget {
    /// Creates a target, even if its settings are invalid or unreadable. Such a target reports the
    /// reason, and its events wait.
    #[must_use]
    pub fn new(
        name: TargetName,
        settings: Result<TargetSettings, String>,
        is_from_environment: bool,
        context: &TargetContext,
    ) -> Self {
        let client = settings.clone().and_then(|settings| client_of(name.kind, settings, context));
        let settings = settings.unwrap_or_default();
        if client.is_ok() && settings.skips_verification() {
            tracing::warn!("target {name} has tls_skip_verify=on, so it accepts any certificate");
        }
        let servers = settings.servers(name.kind).unwrap_or_default();
        let servers: Vec<_> = servers.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        let state = EventTargetView {
            name: name.to_string(),
            arn: format!("arn:minio:sqs::{name}"),
            address: servers.join(","),
            source: if is_from_environment { "environment" } else { "cluster" }.to_owned(),
            error: client.as_ref().err().cloned().unwrap_or_default(),
            ..EventTargetView::default()
        };
        Self {
            name,
            format: settings.event_format(),
            settings,
            is_from_environment,
            client,
            context: context.clone(),
            state: Mutex::new(state),
            tried_micros: AtomicU64::new(0),
            unstored: Arc::new(Semaphore::new(UNSTORED_MAX)),
            unstored_sends: Semaphore::new(UNSTORED_SENDS_MAX),
        }
    }

    /// Its state at this node, without the backlog.
    #[must_use]
    pub fn view(&self) -> EventTargetView {
        let mut view = self.state.lock().clone();
        let until = self.tried_micros.load(Relaxed) + ERROR_MICROS;
        if self.client.is_ok() && self.context.clock.monotonic_micros() > until {
            view.error.clear();
        }
        view
    }

    /// Tries once to deliver events, and returns for each whether the target has it. If there is no
    /// client or no JetStream connection, the result is a single `false`.
    #[dyn_async]
    pub async fn deliver(&self, events: &[ObjectEvent]) -> Vec<bool> {
        let results = self.send(events).await;
        let delivered: Vec<bool> = results.iter().map(|it| matches!(it, Some(Ok(())))).collect();
        let mut failures = results.iter().flatten().filter_map(|result| result.as_ref().err());
        self.tried_micros.store(self.context.clock.monotonic_micros(), Relaxed);
        let mut state = self.state.lock();
        state.delivered += delivered.iter().filter(|is_delivered| **is_delivered).count() as u64;
        state.failed += failures.clone().count() as u64;
        let error = match failures.next() {
            Some(DeliveryError::Rejected(why) | DeliveryError::Unavailable(why)) => why.clone(),
            None => String::new(),
        };
        match (&*state.error, &*error) {
            ("", "") => {}
            ("", why) => tracing::warn!("cannot deliver events to {}: {why}", self.name),
            (_, "") => tracing::info!("{} accepts events again", self.name),
            _ => {}
        }
        state.error = error;
        delivered
    }

    /// Sends an event that is not stored, in the background and without a retry.
    pub fn offer(self: &Arc<Self>, event: ObjectEvent) {
        let Ok(slot) = self.unstored.clone().try_acquire_owned() else {
            self.state.lock().skipped += 1;
            return;
        };
        let target = self.clone();
        tokio::spawn(async move {
            let _sending = target.unstored_sends.acquire().await;
            if target.deliver(&[event]).await != [true] {
                target.state.lock().skipped += 1;
            }
            drop(slot);
        });
    }

    /// The result of each event; `None` for those that were not tried, or whose failure is reported
    /// for another event. If there is no client or no JetStream connection, the result is a single
    /// error.
    async fn send(&self, events: &[ObjectEvent]) -> Vec<Option<DeliveryResult>> {
        let outgoing = |event: &ObjectEvent| OutgoingEvent {
            path: event.path(),
            json: event.message(self.format, &self.context.site),
            time_micros: event.time_micros,
        };
        let events: Vec<OutgoingEvent> = events.iter().map(outgoing).collect();
        let sent = match &self.client {
            Ok(TargetClient::Webhook(client)) => Ok(client.send(&events).await),
            Ok(TargetClient::Kafka(client)) => {
                Ok(Box::pin(client.send(&events, self.context.clock.monotonic_micros())).await)
            }
            Ok(TargetClient::Nats(client)) => Ok(Box::pin(client.send(&events)).await),
            Ok(TargetClient::JetStream(client)) => Box::pin(client.send(&events)).await,
            Err(why) => Err(why.clone()),
        };
        sent.unwrap_or_else(|why| vec![Some(Err(DeliveryError::Unavailable(why)))])
    }
}

fn client_of(
    kind: TargetKind,
    settings: TargetSettings,
    context: &TargetContext,
) -> Result<TargetClient, String> {
    settings.check(kind, &context.guard)?;
    if settings.switch("enable") == Some(false) {
        return Err("it is paused; set enable=on".to_owned());
    }
    let connector = context.connector.clone().with_guard(context.guard.clone());
    let connector = connector.with_tls(tls_of(&settings));
    let tls = match (settings.requires_tls(), kind) {
        (true, _) => Some(connector.tls_config().map_err(|error| error.to_string())?),
        // A NATS server says in its greeting whether it requires TLS. An error in loading the CAs
        // is ignored here, because a server without TLS needs none.
        (false, TargetKind::Nats) => connector.tls_config().ok(),
        (false, _) => None,
    };
    let servers = settings.servers(kind)?;
    let route = TargetRoute { settings, servers, tls, connector };
    Ok(match kind {
        TargetKind::Webhook => {
            TargetClient::Webhook(WebhookClient::new(route).map_err(|error| error.to_string())?)
        }
        TargetKind::Kafka => TargetClient::Kafka(KafkaClient::new(route)),
        TargetKind::Nats if route.settings.is_on("jetstream") => {
            TargetClient::JetStream(JetStreamClient::new(route))
        }
        TargetKind::Nats => TargetClient::Nats(NatsClient::new(route)),
    })
}

fn tls_of(settings: &TargetSettings) -> TlsSettings {
    let file = |keys: &[&str]| keys.iter().find_map(|key| settings.0.get(*key)).map(PathBuf::from);
    let certificate = file(&["client_cert", "client_tls_cert"]);
    let key = file(&["client_key", "client_tls_key"]).or_else(|| certificate.clone());
    TlsSettings {
        ca_file: file(&["cert_authority"]),
        client_certificate: certificate.zip(key),
        skips_verification: settings.skips_verification(),
        ..TlsSettings::default()
    }
}
