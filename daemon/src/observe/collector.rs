//! Parses OpenTelemetry's variables, which say where to send spans and which requests to trace. The
//! functions do no I/O.
//!
//! These variables are often set for all programs of a machine or cluster at once. An invalid value
//! therefore causes only a warning, and never prevents a node from starting.

use std::time::Duration;

use holdfast_trace::Sampling;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;

/// The specification's default time limit for one export.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The collector's usual port for OTLP over HTTP.
const HTTP_PORT: u16 = 4318;

/// The path that OTLP over HTTP appends to the base URL for traces.
const TRACES_PATH: &str = "/v1/traces";

/// How spans are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtlpProtocol {
    /// `grpc`.
    Grpc,
    /// `http/protobuf`.
    Http,
}

/// A collector of spans.
#[derive(Debug, Clone, PartialEq)]
pub struct Collector {
    /// Its URL.
    pub endpoint: Uri,
    /// How spans are sent.
    pub protocol: OtlpProtocol,
    /// Headers for exports over HTTP. The gRPC exporter reads `OTEL_EXPORTER_OTLP_HEADERS` itself.
    pub headers: HeaderMap,
    /// The time limit for one export, retries included.
    pub timeout: Duration,
    /// The file with the CAs that the collector's certificate is verified against; `None` for the
    /// system's CAs.
    pub authorities: Option<String>,
    /// Which requests are traced.
    pub sampling: Sampling,
}

impl Collector {
    /// Its URL for the log, without a user, path or query, which may be secret.
    #[must_use]
    pub fn place(&self) -> String {
        let authority = self.endpoint.authority().map_or("", |authority| authority.as_str());
        let host = authority.rsplit('@').next().unwrap_or_default();
        format!("{}://{host}", self.endpoint.scheme_str().unwrap_or_default())
    }
}

/// Returns the collector that the variables name, if any, and warnings about them.
pub fn read<'a>(set: &impl Fn(&str) -> Option<&'a str>) -> (Option<Collector>, Vec<String>) {
    let mut notes = Vec::new();
    let collector = find(set, &mut notes);
    (collector, notes)
}

/// Reads the trace-specific form of a variable, or else the form for all signals.
fn either<'a>(set: &impl Fn(&str) -> Option<&'a str>, what: &str) -> Option<&'a str> {
    let traces = set(&format!("OTEL_EXPORTER_OTLP_TRACES_{what}"));
    traces.or_else(|| set(&format!("OTEL_EXPORTER_OTLP_{what}"))).map(str::trim)
}

fn find<'a>(set: &impl Fn(&str) -> Option<&'a str>, notes: &mut Vec<String>) -> Option<Collector> {
    if set("OTEL_SDK_DISABLED").is_some_and(|text| text.trim().eq_ignore_ascii_case("true")) {
        return None;
    }
    let named = either(set, "ENDPOINT");
    // The default endpoints apply only when traces are requested explicitly.
    if named.is_none() && set("OTEL_TRACES_EXPORTER").is_none() {
        return None;
    }
    let exporters = set("OTEL_TRACES_EXPORTER").unwrap_or("otlp");
    let mut exporters = exporters.split(',').map(str::trim);
    if !exporters.clone().any(|name| name == "otlp") {
        if let Some(other) = exporters.find(|name| *name != "none") {
            notes.push(format!(
                "OTEL_TRACES_EXPORTER is {other}, but only otlp is supported; no spans are sent"
            ));
        }
        return None;
    }
    let target = protocol(either(set, "PROTOCOL"), named)
        .and_then(|protocol| Ok((protocol, endpoint(set, protocol)?)));
    let (protocol, endpoint) =
        target.map_err(|cause| notes.push(format!("{cause}; no spans are sent"))).ok()?;
    let millis = either(set, "TIMEOUT").and_then(|text| text.parse::<u32>().ok());
    let timeout =
        millis.filter(|millis| *millis > 0).map(|millis| Duration::from_millis(millis.into()));
    if either(set, "CLIENT_CERTIFICATE").is_some() {
        notes.push(
            "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE is set, but client certificates are not \
             supported"
                .to_owned(),
        );
    }
    Some(Collector {
        endpoint,
        protocol,
        headers: headers(either(set, "HEADERS").unwrap_or_default(), notes),
        timeout: timeout.unwrap_or(TIMEOUT_DEFAULT),
        authorities: either(set, "CERTIFICATE").map(str::to_owned),
        sampling: sampling(set, notes),
    })
}

/// Parses the protocol's name. The default is gRPC, unless the endpoint is clearly for HTTP.
fn protocol(named: Option<&str>, endpoint: Option<&str>) -> Result<OtlpProtocol, String> {
    let url = endpoint.and_then(|text| text.parse::<Uri>().ok());
    let is_for_http = url
        .is_some_and(|url| url.port_u16() == Some(HTTP_PORT) || url.path().ends_with(TRACES_PATH));
    match named.map(str::to_ascii_lowercase).as_deref() {
        Some("http/protobuf") => Ok(OtlpProtocol::Http),
        None if is_for_http => Ok(OtlpProtocol::Http),
        Some("grpc") | None => Ok(OtlpProtocol::Grpc),
        Some(other) => Err(format!(
            "OTEL_EXPORTER_OTLP_PROTOCOL is {other}, but only grpc and http/protobuf are supported"
        )),
    }
}

/// The URL for spans, according to "Configuration Options" in the OTLP exporter specification.
fn endpoint<'a>(
    set: &impl Fn(&str) -> Option<&'a str>,
    protocol: OtlpProtocol,
) -> Result<Uri, String> {
    let is_complete = set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").is_some();
    let is_insecure = either(set, "INSECURE").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let text = match (protocol, either(set, "ENDPOINT")) {
        (OtlpProtocol::Grpc, None) => "http://localhost:4317".to_owned(),
        (OtlpProtocol::Grpc, Some(url)) if url.contains("://") => url.to_owned(),
        (OtlpProtocol::Grpc, Some(address)) if is_insecure => format!("http://{address}"),
        (OtlpProtocol::Grpc, Some(address)) => format!("https://{address}"),
        (OtlpProtocol::Http, None) => format!("http://localhost:{HTTP_PORT}{TRACES_PATH}"),
        (OtlpProtocol::Http, Some(url)) if is_complete => url.to_owned(),
        (OtlpProtocol::Http, Some(base)) => format!("{}{TRACES_PATH}", base.trim_end_matches('/')),
    };
    let url = text.parse::<Uri>().ok();
    url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
        .ok_or_else(|| "the collector's endpoint is not a URL with http:// or https://".to_owned())
}

/// Reads `name=value,name=value`, whose values are percent-encoded.
fn headers(text: &str, notes: &mut Vec<String>) -> HeaderMap {
    let parse = |entry: &str| {
        let (name, value) = entry.split_once('=')?;
        let value: Vec<u8> = percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&value).ok()?;
        value.set_sensitive(true);
        Some((name.trim().parse::<HeaderName>().ok()?, value))
    };
    let entries = text.split(',').filter(|entry| !entry.trim().is_empty());
    let headers: HeaderMap = entries.clone().filter_map(parse).collect();
    if headers.len() < entries.count() {
        notes.push(
            "ignoring entries of OTEL_EXPORTER_OTLP_HEADERS that are not name=value".to_owned(),
        );
    }
    headers
}

/// The configured sampler, or the specification's default if the configuration is invalid.
fn sampling<'a>(set: &impl Fn(&str) -> Option<&'a str>, notes: &mut Vec<String>) -> Sampling {
    let (name, argument) = (set("OTEL_TRACES_SAMPLER"), set("OTEL_TRACES_SAMPLER_ARG"));
    Sampling::read(name, argument).unwrap_or_else(|cause| {
        notes.push(format!(
            "{cause}: every request is traced unless its client made a sampling decision"
        ));
        Sampling::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(variables: &[(&str, &'static str)]) -> (Option<Collector>, Vec<String>) {
        let variables = variables.to_vec();
        read(&|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| *value))
    }

    const NAMED: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://agent:4317");

    /// Variables that turn traces off cause no warning, and every usual form of an endpoint is
    /// read.
    #[test]
    fn usual_variables_are_honoured() {
        assert_eq!(read_all(&[]), (None, vec![]));
        for off in [("OTEL_SDK_DISABLED", "True"), ("OTEL_TRACES_EXPORTER", "none")] {
            assert_eq!(read_all(&[NAMED, off]), (None, vec![]), "{off:?}");
        }
        let endpoint = |variables: &[_]| read_all(variables).0.map(|found| found.place());
        assert_eq!(endpoint(&[NAMED]).as_deref(), Some("http://agent:4317"));
        let bare = ("OTEL_EXPORTER_OTLP_ENDPOINT", "agent:4317");
        assert_eq!(endpoint(&[bare]).as_deref(), Some("https://agent:4317"));
        let insecure = ("OTEL_EXPORTER_OTLP_INSECURE", "TRUE");
        assert_eq!(endpoint(&[bare, insecure]).as_deref(), Some("http://agent:4317"));
        let secure = ("OTEL_EXPORTER_OTLP_INSECURE", "false");
        assert_eq!(endpoint(&[bare, secure]).as_deref(), Some("https://agent:4317"));
        let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://other:4317");
        assert_eq!(endpoint(&[NAMED, own]).as_deref(), Some("https://other:4317"));
    }

    /// An unsupported value causes one warning, and at worst turns traces off.
    #[test]
    fn what_is_not_understood_is_told() {
        let cases = [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", false),
            ("OTEL_EXPORTER_OTLP_HEADERS", "token", true),
            ("OTEL_TRACES_EXPORTER", "console", false),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "unix:///run/agent", false),
            ("OTEL_TRACES_SAMPLER", "jaeger_remote", true),
            ("OTEL_TRACES_SAMPLER_ARG", "half", true),
        ];
        for (name, value, traces) in cases {
            let ratio = ("OTEL_TRACES_SAMPLER", "traceidratio");
            let (collector, notes) = read_all(&[NAMED, (name, value), ratio]);
            assert_eq!((collector.is_some(), notes.len()), (traces, 1), "{name}: {notes:?}");
        }
    }

    #[test]
    fn http_endpoints_follow_the_specification() {
        let http = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
        let url = |variable| read_all(&[http, variable]).0.map(|found| found.endpoint.to_string());
        let base = |text| url(("OTEL_EXPORTER_OTLP_ENDPOINT", text));
        assert_eq!(base("http://agent").as_deref(), Some("http://agent/v1/traces"));
        assert_eq!(base("https://agent:1/a/").as_deref(), Some("https://agent:1/a/v1/traces"));
        assert_eq!(base("agent:4318"), None, "HTTP needs a scheme");
        let complete = url(("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://agent:4318"));
        assert_eq!(complete.as_deref(), Some("http://agent:4318/"));
        let usual_port = read_all(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://agent:4318")]).0;
        assert_eq!(usual_port.map(|found| found.protocol), Some(OtlpProtocol::Http));
    }

    #[test]
    fn default_endpoints_apply_only_on_request() {
        let requested = ("OTEL_TRACES_EXPORTER", "otlp");
        let http = ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
        let url = |variables: &[_]| read_all(variables).0.map(|found| found.endpoint.to_string());
        assert_eq!(url(&[requested]).as_deref(), Some("http://localhost:4317/"));
        assert_eq!(url(&[requested, http]).as_deref(), Some("http://localhost:4318/v1/traces"));
        assert_eq!(url(&[http]), None);
    }
}
