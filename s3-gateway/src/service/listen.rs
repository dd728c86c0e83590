//! MinIO's ListenNotification and ListenBucketNotification, which `mc watch` sends: an endless
//! response with one line for each matching event at any node.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use holdfast_engine_api::StoreError;
use holdfast_notify::{
    event::ObjectEvent,
    rules::{EventFilter, EventFormat, is_event_name},
};
use holdfast_services::events::OVERRUN;
use http::{HeaderValue, Method, Response, header, request::Parts};
use s3s::S3Result;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Interval, MissedTickBehavior},
};

use super::GatewayParts;
use crate::{
    activity::judgement::DecisionRecorder,
    admin::AdminBody,
    context::{RequestInfo, Resource},
    error::{invalid, s3_error},
    identity::{Caller, RequestAuthorizer, asks::RequiredAction, facts::RequestFacts},
    query::{Pair, value},
    request::authentication::VerifiedRequest,
};

/// The most listeners that one node serves at a time. Each listener has a stream from every node.
pub(super) const LISTENERS_MAX: usize = 128;

pub(super) fn is_asked(parts: &Parts, resource: &Resource, query: &[Pair<'_>]) -> bool {
    resource.key().is_none() && parts.method == Method::GET && value(query, "events").is_some()
}

pub(super) async fn answer(
    gateway: &Arc<GatewayParts>,
    parts: Parts,
    query: &[Pair<'_>],
    identity: VerifiedRequest,
    request: &Arc<RequestInfo>,
) -> S3Result<Response<s3s::Body>> {
    let bucket = request.resource.get().and_then(Resource::bucket).unwrap_or_default();
    let (operation, asked) = match bucket {
        "" => ("ListenNotification", RequiredAction::new("s3:ListenNotification", "*", "")),
        _ => {
            let asked = RequiredAction::new("s3:ListenBucketNotification", bucket, "");
            ("ListenBucketNotification", asked)
        }
    };
    request.activity.name(operation);
    let gateway = gateway.clone();
    let caller = identity.caller;
    let permission = ListenPermission { gateway, parts, caller, asked, request: request.clone() };
    permission.check(request.activity.witness()).await.map_err(s3_error)?;
    let gateway = &permission.gateway;
    let filter = filter_of(query)?;
    let slot = gateway.listeners.clone().try_acquire_owned().map_err(|_| {
        let message = format!("this node has {LISTENERS_MAX} listeners already");
        s3_error(StoreError::Overloaded { message })
    })?;
    let of_all_nodes = match gateway.admin.get() {
        Some(admin) => admin.events_of_all_nodes(bucket).await,
        None => None,
    };
    let events = of_all_nodes.unwrap_or_else(|| gateway.services.notifier.listen(bucket));
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let ping_seconds = value(query, "ping").and_then(|text| text.parse().ok());
    let listener =
        EventListener { permission, filter, events, ticks, ping_seconds, seconds: 0, _slot: slot };
    let lines =
        stream::unfold(
            listener,
            |mut listener| async move { Some((listener.next().await?, listener)) },
        );
    let mut response = Response::new(AdminBody::streamed(lines.boxed()).0);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    // nginx would otherwise buffer the response.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

fn filter_of(query: &[Pair<'_>]) -> S3Result<EventFilter> {
    let events = query.iter().filter(|(name, _)| name == "events");
    let events: Vec<String> = events.map(|(_, event)| event.to_string()).collect();
    if let Some(unknown) = events.iter().find(|name| !is_event_name(name)) {
        let message = format!("{unknown:?} is not an event name such as s3:ObjectCreated:*");
        return Err(invalid("InvalidArgument", message));
    }
    let text = |name| value(query, name).unwrap_or_default().to_owned();
    Ok(EventFilter { events, prefix: text("prefix"), suffix: text("suffix") })
}

/// Everything needed to authorize the request again, with the current time and policies.
struct ListenPermission {
    gateway: Arc<GatewayParts>,
    parts: Parts,
    caller: Caller,
    asked: RequiredAction,
    request: Arc<RequestInfo>,
}

impl ListenPermission {
    async fn check(&self, witness: DecisionRecorder) -> Result<(), StoreError> {
        let authorizer = self.gateway.authorizer.clone();
        authorizer.users.site.admit(self.caller.is_root()).await?;
        let settings = match &*self.asked.bucket {
            "*" => Arc::default(),
            bucket => authorizer.store.recent_settings(bucket).await?,
        };
        let now = (self.gateway.clock.wall_micros() / 1_000_000) as i64;
        let origin = self.request.origin.clone();
        let region = authorizer.region.clone();
        let facts = RequestFacts::of(&self.parts, origin, now, region).into();
        let authority =
            RequestAuthorizer::new(authorizer, self.caller.clone(), Vec::new(), facts, witness);
        authority.judge(&self.asked, &settings).await
    }
}

struct EventListener {
    permission: ListenPermission,
    filter: EventFilter,
    events: BoxStream<'static, Bytes>,
    ticks: Interval,
    ping_seconds: Option<u64>,
    seconds: u64,
    _slot: OwnedSemaphorePermit,
}

impl EventListener {
    /// The next chunk of the response; `None` when the permission check fails, the client has
    /// fallen behind, or the node stops.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let document = tokio::select! {
                biased;
                _ = self.ticks.tick() => None,
                document = self.events.next() => Some(document?),
            };
            let Some(document) = document else {
                self.permission.check(DecisionRecorder::default()).await.ok()?;
                self.seconds += 1;
                match self.ping_seconds {
                    None => return Some(Bytes::from_static(b" ")),
                    Some(every) if (self.seconds - 1).is_multiple_of(every.clamp(1, 30)) => {
                        return Some(Bytes::from_static(b"{\"Records\":null}\n"));
                    }
                    Some(_) => continue,
                }
            };
            // A notice about a node that is offline has no name, so no filter selects it.
            let event: ObjectEvent = serde_json::from_slice(&document).unwrap_or_default();
            if event.name == OVERRUN {
                return None;
            }
            if self.filter.selects(EventFormat::Minio, &event.name, event.key.as_bytes()) {
                return Some(event.listener_line(self.permission.gateway.services.notifier.site()));
            }
        }
    }
}
