//! Sends spans over HTTP (`http/protobuf`), and logs a warning when the collector does not accept
//! them.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_remote::{Connector, HttpClient};
use http::{HeaderValue, Request, StatusCode, header};
use opentelemetry_proto::{
    tonic::collector::trace::v1::ExportTraceServiceRequest,
    transform::{
        common::tonic::ResourceAttributesWithSchema,
        trace::tonic::group_spans_by_resource_and_scope,
    },
};
use opentelemetry_sdk::{
    Resource,
    error::{OTelSdkError, OTelSdkResult},
    trace::{SpanData, SpanExporter},
};
use prost::Message as _;
use tokio::runtime::Handle;

use crate::observe::collector::Collector;

/// The pauses before retries. There are few retries, because spans queue up meanwhile.
const RETRY_MILLIS: [u64; 2] = [250, 500];

/// The statuses that the OTLP specification calls retryable.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];

/// Sends spans as protobuf in POST requests.
pub(super) struct HttpExporter {
    target: Arc<HttpTarget>,
    resource: ResourceAttributesWithSchema,
    /// The runtime that sends the requests. It is needed because the SDK exports on a thread of its
    /// own, which cannot drive sockets or timers.
    runtime: Handle,
}

struct HttpTarget {
    collector: Collector,
    http: HttpClient,
}

impl HttpExporter {
    /// Must be called within a tokio runtime.
    pub(super) fn new(collector: &Collector, connector: Connector) -> Self {
        let http = HttpClient::new(connector);
        Self {
            target: Arc::new(HttpTarget { collector: collector.clone(), http }),
            resource: ResourceAttributesWithSchema::default(),
            runtime: Handle::current(),
        }
    }
}

impl fmt::Debug for HttpExporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HttpExporter({})", self.target.collector.place())
    }
}

impl SpanExporter for HttpExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let body = Bytes::from(ExportTraceServiceRequest { resource_spans }.encode_to_vec());
        let target = self.target.clone();
        let sending = self.runtime.spawn(async move {
            let timeout = target.collector.timeout;
            let sent = tokio::time::timeout(timeout, target.deliver(body)).await;
            sent.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
        });
        let sent = sending.await.unwrap_or_else(|error| Err(error.to_string()));
        sent.map_err(OTelSdkError::InternalFailure)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}

impl HttpTarget {
    async fn deliver(&self, body: Bytes) -> Result<(), String> {
        let mut outcome = self.post(body.clone()).await;
        for pause in RETRY_MILLIS {
            if outcome.as_ref().is_ok_and(|status| !RETRYABLE.contains(&status.as_u16())) {
                break;
            }
            // The size of the batch serves as jitter, so that nodes do not retry in step.
            tokio::time::sleep(Duration::from_millis(pause + body.len() as u64 % pause)).await;
            outcome = self.post(body.clone()).await;
        }
        match outcome? {
            status if status.is_success() => Ok(()),
            status => Err(format!("it returned {status}")),
        }
    }

    async fn post(&self, body: Bytes) -> Result<StatusCode, String> {
        let request = Request::post(self.collector.endpoint.clone()).body(body);
        let mut request = request.map_err(|error| error.to_string())?;
        *request.headers_mut() = self.collector.headers.clone();
        let content_type = HeaderValue::from_static("application/x-protobuf");
        request.headers_mut().insert(header::CONTENT_TYPE, content_type);
        Ok(self.http.send(request).await?.into_status().await)
    }
}

/// Logs when exports begin to fail and when they succeed again. The SDK itself silently drops the
/// spans of a failed export.
#[derive(Debug)]
pub(super) struct LoggingExporter<E> {
    inner: E,
    place: String,
    is_failing: AtomicBool,
}

impl<E> LoggingExporter<E> {
    pub(super) fn new(inner: E, collector: &Collector) -> Self {
        Self { inner, place: collector.place(), is_failing: AtomicBool::new(false) }
    }
}

impl<E: SpanExporter> SpanExporter for LoggingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let outcome = self.inner.export(batch).await;
        let place = &self.place;
        match (&outcome, self.is_failing.swap(outcome.is_err(), Relaxed)) {
            (Err(error), false) => tracing::warn!(
                "traces: cannot send spans to the OTLP collector at {place}, so they are dropped: \
                 {error}; check the collector, and the endpoint's scheme, port and protocol"
            ),
            (Ok(()), true) => {
                tracing::info!("traces: the collector at {place} accepts spans again");
            }
            _ => {}
        }
        outcome
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn shutdown(&self) -> OTelSdkResult {
        self.inner.shutdown()
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
