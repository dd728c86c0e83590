//! Sets up the log, and the export of traces if OpenTelemetry's variables name an OTLP collector
//! ([`crate::observe::collector`]).

use std::{
    collections::HashMap,
    io::{self, IsTerminal},
    path::PathBuf,
    time::Duration,
};

use holdfast_node::failure::FatalError;
use holdfast_remote::{Connector, TlsSettings};
use holdfast_tls::{H2, HTTP_1};
use hyper_util::rt::TokioIo;
use opentelemetry::{KeyValue, trace::TracerProvider};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracerProvider},
};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;
use tracing::{Dispatch, Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::{FilterExt, filter_fn},
    fmt::writer::MakeWriterExt,
    layer::{Filter, SubscriberExt},
    registry::LookupSpan,
    util::SubscriberInitExt,
};

use crate::observe::{
    collector::{self, Collector, OtlpProtocol},
    exporter::{HttpExporter, LoggingExporter},
    log_tail::TailWriter,
    output::OutputStream,
    span_filter::{SpanFilter, is_ours},
};

/// The log filter when none is set.
const LOG_DEFAULT: &str = "info";

/// Directives that are added to every log filter. They hide trace spans, and OpenTelemetry's
/// messages below the warning level. They also silence the Kafka and NATS clients, which would log
/// every retry. Notification targets report their own errors.
const LOG_WITHOUT: [&str; 4] =
    ["holdfast_trace=off", "opentelemetry=warn", "rskafka=off", "async_nats=off"];

/// The log target whose events are never written, whatever the filter says. s3s logs the valid
/// signature of a refused request, which any reader of the log could use. It also logs a line for
/// each anonymous request. The gateway logs the important events itself.
const NEVER_LOGGED: &str = "s3s";

/// How long the process waits at shutdown for the last spans to be sent.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The span exporter, if there is one. Call [`Self::end`] before the process exits.
pub struct Telemetry(Option<SdkTracerProvider>);

/// Starts the log and, if a collector is configured, the traces. Call it once, within the runtime
/// that the exporter should use. The listening `port` distinguishes this process from others on its
/// machine.
///
/// # Errors
/// [`FatalError`] for an invalid log filter or log format.
pub fn start(
    env: &HashMap<String, String>,
    port: u16,
    connector: Connector,
) -> Result<Telemetry, FatalError> {
    let set = |name: &str| env.get(name).map(String::as_str).filter(|text| !text.is_empty());
    let (named, mut notes) = collector::read(&set);
    let attributes = set("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let name = set("OTEL_SERVICE_NAME");
    let started = named.map(|it| provider(&it, resource(attributes, name, port), connector));
    let provider = started.and_then(|started| {
        started.map_err(|cause| notes.push(format!("{cause}: no spans are sent"))).ok()
    });
    let filter = set("HOLDFAST_LOG").unwrap_or(LOG_DEFAULT);
    let mut filter = EnvFilter::try_new(filter).map_err(|error| {
        FatalError::new(
            format!("invalid HOLDFAST_LOG={filter}: {error}"),
            "set it to a level, or to levels by target: info,holdfast_engine=debug",
        )
    })?;
    for directive in LOG_WITHOUT {
        filter = filter.add_directive(directive.parse().expect("directives here are constants"));
    }
    let format = match set("HOLDFAST_LOG_FORMAT") {
        None | Some("text") => LogFormat::Text,
        Some("json") => LogFormat::Json,
        Some(other) => {
            let cause = format!("invalid HOLDFAST_LOG_FORMAT={other}: unknown format");
            return Err(FatalError::new(cause, "set it to text or json"));
        }
    };
    // A test that calls this twice keeps the first subscriber.
    let _ = listeners((filter, format), provider.as_ref()).try_init();
    notes.iter().for_each(|note| tracing::warn!("traces: {note}"));
    Ok(Telemetry(provider))
}

/// How events are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogFormat {
    /// One line of text for each event, coloured on a terminal.
    Text,
    /// One JSON object on each line.
    Json,
}

/// Builds the subscriber from the log and, if there is one, the exporter. The exporter is not an
/// `Option` layer, because `None` would enable every span and the registry would create them all.
fn listeners(events: (EnvFilter, LogFormat), provider: Option<&SdkTracerProvider>) -> Dispatch {
    let registry = tracing_subscriber::registry();
    match provider {
        Some(provider) => SpanFilter(registry.with(traces(provider)).with(log(events))).into(),
        None => registry.with(log(events)).into(),
    }
}

/// The layer that writes the log.
fn log<S>((filter, format): (EnvFilter, LogFormat)) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let writer = (|| OutputStream::Stderr).and(|| TailWriter);
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true);
            lines.with_current_span(false).with_span_list(false).boxed()
        }
    };
    lines.with_filter(filter.and(may_be_logged()))
}

/// A filter that excludes the events of the target [`NEVER_LOGGED`] and of its modules.
fn may_be_logged<S>() -> impl Filter<S> {
    let its = |target: &str| {
        target
            .strip_prefix(NEVER_LOGGED)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    filter_fn(move |metadata| !its(metadata.target())).with_max_level_hint(LevelFilter::TRACE)
}

/// The layer that passes the spans of traces to the exporter, and nothing else.
fn traces<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    // Spans of other crates are excluded. If such a span lay between two of ours, our child span
    // would not find its parent. [`SpanFilter`] decides which of our spans are created.
    let ours = filter_fn(is_ours).with_max_level_hint(LevelFilter::INFO);
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("holdfast"))
        // A span's source line and thread are not worth their cost.
        .with_location(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_target(false)
        .with_filter(ours)
}

/// The attributes of this process. Values from `attributes` (`OTEL_RESOURCE_ATTRIBUTES`) take
/// precedence.
fn resource(attributes: &str, name: Option<&str>, port: u16) -> Resource {
    let said = |key: &str| {
        attributes
            .split(',')
            .any(|entry| entry.split_once('=').is_some_and(|it| it.0.trim() == key))
    };
    let mut builder = Resource::builder();
    if name.is_none() && !said("service.name") {
        builder = builder.with_service_name("holdfastd");
    }
    if !said("service.instance.id") {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let instance = format!("{}:{port}", host.trim());
        builder = builder.with_attribute(KeyValue::new("service.instance.id", instance));
    }
    if !said("service.version") {
        let version = env!("CARGO_PKG_VERSION");
        builder = builder.with_attribute(KeyValue::new("service.version", version));
    }
    builder.build()
}

/// Builds the provider that exports spans to `collector`, or returns why it cannot be built.
fn provider(
    collector: &Collector,
    resource: Resource,
    connector: Connector,
) -> Result<SdkTracerProvider, String> {
    let connector = connector.with_tls(TlsSettings {
        ca_file: collector.authorities.as_deref().map(PathBuf::from),
        alpn: if matches!(collector.protocol, OtlpProtocol::Grpc) { &[H2] } else { &[HTTP_1] },
        ..TlsSettings::default()
    });
    if collector.endpoint.scheme_str() == Some("https") {
        connector.tls_config().map_err(|error| error.to_string())?;
    }
    let builder = SdkTracerProvider::builder();
    let builder = match collector.protocol {
        OtlpProtocol::Grpc => builder.with_batch_exporter(LoggingExporter::new(
            grpc_exporter(collector, connector)?,
            collector,
        )),
        OtlpProtocol::Http => builder.with_batch_exporter(LoggingExporter::new(
            HttpExporter::new(collector, connector),
            collector,
        )),
    };
    let provider = builder
        // Requests are sampled when they arrive, so every span that exists is exported.
        .with_sampler(Sampler::AlwaysOn)
        .with_resource(resource)
        .build();
    holdfast_trace::install(collector.sampling);
    Ok(provider)
}

fn grpc_exporter(collector: &Collector, connector: Connector) -> Result<SpanExporter, String> {
    let endpoint = collector.endpoint.to_string();
    let mut exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
    if collector.endpoint.scheme_str() == Some("https") {
        exporter = exporter.with_channel(channel(collector, connector));
    }
    exporter.build().map_err(|error| format!("{}: {error}", collector.place()))
}

/// A TLS channel that verifies the collector's certificate.
fn channel(collector: &Collector, connector: Connector) -> Channel {
    let endpoint = Endpoint::from(collector.endpoint.clone())
        .timeout(collector.timeout)
        .connect_timeout(collector.timeout);
    let connect = move |uri: http::Uri| {
        let connector = connector.clone();
        async move { connector.connect(&uri).await.map(TokioIo::new).map_err(io::Error::other) }
    };
    endpoint.connect_with_connector_lazy(service_fn(connect))
}

impl Telemetry {
    /// Sends the last spans. Blocks for [`FLUSH_TIMEOUT`] at most.
    pub fn end(self) {
        if let Some(provider) = self.0
            && let Err(error) = provider.shutdown_with_timeout(FLUSH_TIMEOUT)
        {
            OutputStream::Stderr.print(&format!("holdfastd: cannot send the last spans: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node of a machine has its own instance ID, and an operator's attributes take
    /// precedence.
    #[test]
    fn resources_are_told_apart() {
        let said = |attributes: &str, name: Option<&str>, port, key: &'static str| {
            let resource = resource(attributes, name, port);
            resource.get(&key.into()).map(|value| value.to_string())
        };
        const INSTANCE: &str = "service.instance.id";
        assert_ne!(said("", None, 1, INSTANCE), said("", None, 2, INSTANCE));
        assert!(said("", None, 9000, INSTANCE).is_some_and(|it| it.ends_with(":9000")));
        assert_eq!(said("", None, 1, "service.name").as_deref(), Some("holdfastd"));
        let own = "service.name=store, service.instance.id = rack1";
        assert_ne!(said(own, None, 1, "service.name").as_deref(), Some("holdfastd"));
        assert!(!said(own, None, 1, INSTANCE).is_some_and(|it| it.ends_with(":1")));
    }

    /// Spans are created only if there is an exporter, and only within a traced request. Events are
    /// logged either way. The cases share one test, because subscribers share a cache of call
    /// sites.
    #[tokio::test]
    async fn spans_are_made_for_traced_requests_alone() {
        let filter = || {
            let without = LOG_WITHOUT.map(|directive| directive.parse().expect("a constant"));
            let all = EnvFilter::new(LOG_DEFAULT);
            (without.into_iter().fold(all, EnvFilter::add_directive), LogFormat::Text)
        };
        tracing::dispatcher::with_default(&listeners(filter(), None), || {
            assert!(holdfast_trace::span!("s3.request").is_none());
            assert!(tracing::info_span!(target: "s3s", "prepare").is_disabled());
            assert!(tracing::enabled!(tracing::Level::INFO));
        });
        let provider = SdkTracerProvider::builder().build();
        tracing::dispatcher::with_default(&listeners(filter(), Some(&provider)), || {
            let within = || holdfast_trace::span!("set.read");
            assert!(within().is_disabled());
            let root = holdfast_trace::span!("s3.request");
            assert!(!root.is_disabled() && !root.in_scope(within).is_disabled());
            assert!(within().is_disabled() && tracing::enabled!(tracing::Level::INFO));
        });
    }
}
