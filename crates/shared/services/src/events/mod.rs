//! Bucket notifications (`docs/notifications.md`).
//!
//! ```text
//! write --rules--> note --> the engine's feed --> Notifier::deliver --> target
//! read  --rules--> target, from memory
//! both  --> listeners (`mc watch`), from memory
//! ```

pub mod targets;

use std::sync::Arc;

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use holdfast_engine_api::{
    api::Deleted,
    events::{Event, EventNote, EventRecipient, EventSink, event_headers, sequencer_at},
    meta::ObjectMeta,
    remote_body::VersionName,
    settings::{BucketSettings, NOTIFICATION, Versioning},
};
use holdfast_macros::dyn_async;
use holdfast_notify::{
    event::{EventOrigin, EventSite, ObjectEvent},
    rules::NotificationRule,
};
use tokio::sync::broadcast::{self, error::RecvError};

pub use self::targets::TargetRegistry;
use crate::settings_cache::SettingsCache;

/// A listener that falls behind by more events than this is disconnected.
const BACKLOG_MAX: usize = 8192;

/// The name of the event that marks a listener as having fallen too far behind. The gateway then
/// ends the listener's response.
pub const OVERRUN: &str = "overrun";

/// What S3 reports for an object that was stored without a content type.
pub const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";

/// Matches events with rules, and passes them to targets and listeners.
pub struct Notifier {
    /// The cluster's targets.
    pub targets: TargetRegistry,
    rules: SettingsCache<Vec<NotificationRule>>,
    listeners: broadcast::Sender<Arc<ObjectEvent>>,
    /// Each listener holds a clone, so requests can count the listeners without taking a lock.
    listening: Arc<()>,
}

impl Notifier {
    pub(crate) fn new(targets: TargetRegistry) -> Arc<Self> {
        let listeners = broadcast::Sender::new(BACKLOG_MAX);
        let rules = SettingsCache::default();
        Arc::new(Self { targets, rules, listeners, listening: Arc::default() })
    }

    /// The targets whose rules select the event `name` for `key`. Each target appears once, with
    /// the first of its rules that matches.
    pub fn recipients(
        &self,
        settings: &BucketSettings,
        name: &str,
        key: &[u8],
    ) -> Vec<EventRecipient> {
        let Some(text) = settings.get(NOTIFICATION) else { return Vec::new() };
        let rules = self.rules.of(settings, || serde_json::from_str(text).unwrap_or_default());
        let mut recipients: Vec<EventRecipient> = Vec::new();
        for NotificationRule { id, target, filter, .. } in &*rules {
            // Events are also stored for a target that this node does not know.
            let format = self.targets.get(target).map(|known| known.format).unwrap_or_default();
            let is_new = || recipients.iter().all(|other| other.target != *target);
            if filter.selects(format, name, key) && is_new() {
                recipients.push(EventRecipient { target: target.clone(), rule: id.clone() });
            }
        }
        recipients
    }

    /// The note that makes the engine store the event of a write.
    pub fn note(
        &self,
        settings: &BucketSettings,
        name: &str,
        key: &[u8],
        origin: impl FnOnce() -> EventOrigin,
    ) -> Option<EventNote> {
        let recipients = self.recipients(settings, name, key);
        let is_wanted = !recipients.is_empty();
        is_wanted.then(|| EventNote { name: name.into(), recipients, context: origin().encode() })
    }

    /// The details of the cluster that each event includes.
    pub const fn site(&self) -> &EventSite {
        &self.targets.context.site
    }

    /// Whether a client listens to the events of this node.
    #[inline]
    pub fn has_listeners(&self) -> bool {
        Arc::strong_count(&self.listening) > 1
    }

    /// Passes an event to listeners, and to `recipients` without storing it.
    pub fn announce(&self, mut event: ObjectEvent, recipients: Vec<EventRecipient>) {
        event.time_micros = self.targets.context.clock.wall_micros();
        if event.sequencer.is_empty() {
            event.sequencer = sequencer_at(event.time_micros);
        }
        for EventRecipient { target, rule } in recipients {
            if let Some(target) = self.targets.get(&target) {
                target.offer(ObjectEvent { rule, ..event.clone() });
            }
        }
        if self.has_listeners() {
            drop(self.listeners.send(Arc::new(event)));
        }
    }

    /// Passes an event that no write stores, such as a transition, to listeners and to the bucket's
    /// targets.
    pub fn announce_version(
        &self,
        name: &str,
        settings: &BucketSettings,
        version: &VersionName,
        meta: &ObjectMeta,
        origin: impl FnOnce() -> EventOrigin,
    ) {
        let recipients = self.recipients(settings, name, &version.key);
        if !settings.is_paused() && (self.has_listeners() || !recipients.is_empty()) {
            let event = version_event(name, settings, version, meta);
            self.announce(ObjectEvent { origin: origin(), ..event }, recipients);
        }
    }

    /// Passes a finished deletion to listeners.
    pub fn announce_deletion(
        &self,
        name: &str,
        bucket: &str,
        key: &[u8],
        deleted: &Deleted,
        origin: impl FnOnce() -> EventOrigin,
    ) {
        if self.has_listeners() {
            let event = ObjectEvent {
                name: name.to_owned(),
                bucket: bucket.to_owned(),
                key: String::from_utf8_lossy(key).into_owned(),
                version_id: deleted.version.map(|id| id.to_string()).unwrap_or_default(),
                origin: origin(),
                ..ObjectEvent::default()
            };
            self.announce(event, Vec::new());
        }
    }

    /// Streams this node's future events in `bucket` as JSON. An empty name selects all buckets.
    #[must_use]
    pub fn listen(&self, bucket: &str) -> BoxStream<'static, Bytes> {
        let state = (self.listeners.subscribe(), self.listening.clone());
        let events = stream::unfold(state, |(mut events, listening)| async move {
            let event = match events.recv().await {
                Ok(event) => event,
                Err(RecvError::Lagged(_)) => {
                    Arc::new(ObjectEvent { name: OVERRUN.to_owned(), ..ObjectEvent::default() })
                }
                Err(RecvError::Closed) => return None,
            };
            Some((event, (events, listening)))
        });
        let bucket = bucket.to_owned();
        let document = move |event: Arc<ObjectEvent>| {
            let is_wanted = bucket.is_empty() || event.bucket == bucket || event.name == OVERRUN;
            let json = is_wanted.then(|| serde_json::to_vec(&*event).ok()).flatten();
            std::future::ready(json.map(Bytes::from))
        };
        events.filter_map(document).boxed()
    }
}

#[dyn_async]
impl EventSink for Notifier {
    async fn deliver(&self, target: &str, events: &[Event]) -> Vec<bool> {
        let Some(target) = self.targets.get(target) else { return Vec::new() };
        target.deliver(&events.iter().map(from_feed).collect::<Vec<_>>()).await
    }
}

/// The event `name` of a stored version, without an origin.
#[must_use]
pub fn version_event(
    name: &str,
    settings: &BucketSettings,
    version: &VersionName,
    meta: &ObjectMeta,
) -> ObjectEvent {
    let has_versions = settings.versioning() != Versioning::Unversioned;
    let content_type = meta.headers.get("content-type").map_or(DEFAULT_CONTENT_TYPE, |it| it);
    ObjectEvent {
        name: name.to_owned(),
        bucket: version.bucket.clone(),
        key: String::from_utf8_lossy(&version.key).into_owned(),
        version_id: if has_versions { version.version.to_string() } else { String::new() },
        size: meta.size,
        etag: meta.etag.clone(),
        content_type: content_type.to_owned(),
        metadata: meta.user.clone().into_iter().collect(),
        headers: event_headers(meta),
        sequencer: sequencer_at(meta.modified_micros),
        ..ObjectEvent::default()
    }
}

fn from_feed(event: &Event) -> ObjectEvent {
    let content_type = match &*event.content_type {
        "" if !event.etag.is_empty() => DEFAULT_CONTENT_TYPE,
        stored => stored,
    };
    ObjectEvent {
        name: event.name.clone(),
        rule: event.rule.clone(),
        time_micros: event.time_micros,
        bucket: event.bucket.clone(),
        key: String::from_utf8_lossy(&event.key).into_owned(),
        version_id: event.version.map(|version| version.to_string()).unwrap_or_default(),
        sequencer: event.sequencer.clone(),
        size: event.size,
        etag: event.etag.clone(),
        content_type: content_type.to_owned(),
        metadata: event.user_metadata.clone(),
        headers: event.headers.clone(),
        origin: EventOrigin::decode(&event.context),
        ..ObjectEvent::default()
    }
}
