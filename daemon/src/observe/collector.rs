//! Reads OpenTelemetry's variables: where spans go, and which requests are traced. The functions are pure.
//!
//! The variables are set for every program of a machine or cluster at once. A value that is not understood is therefore
//! reported, and never keeps a node from starting.

use holdfast_trace::Sampling;

/// A collector of spans.
#[derive(Debug, Clone, PartialEq)]
pub struct Collector {
    /// Its URL.
    pub endpoint: String,
    /// A file with the authorities that its certificate is checked against; `None` for the system's.
    pub authorities: Option<String>,
    /// Which requests are traced.
    pub sampling: Sampling,
}

/// The collector that the variables name, if any, and notes about them.
pub fn read<'a>(set: &impl Fn(&str) -> Option<&'a str>) -> (Option<Collector>, Vec<String>) {
    let mut notes = Vec::new();
    let collector = find(set, &mut notes);
    (collector, notes)
}

/// The variable for traces, or the one for all signals.
fn either<'a>(set: &impl Fn(&str) -> Option<&'a str>, what: &str) -> Option<&'a str> {
    let traces = set(&format!("OTEL_EXPORTER_OTLP_TRACES_{what}"));
    traces.or_else(|| set(&format!("OTEL_EXPORTER_OTLP_{what}"))).map(str::trim)
}

fn find<'a>(set: &impl Fn(&str) -> Option<&'a str>, notes: &mut Vec<String>) -> Option<Collector> {
    if set("OTEL_SDK_DISABLED").is_some_and(|text| text.trim().eq_ignore_ascii_case("true")) {
        return None;
    }
    let named = either(set, "ENDPOINT")?;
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
    if let Some(other) = either(set, "PROTOCOL").filter(|name| *name != "grpc") {
        notes.push(format!(
            "OTEL_EXPORTER_OTLP_PROTOCOL is {other}, but only gRPC is supported, so no spans are \
             sent; set it to grpc and use the collector's gRPC port (4317)"
        ));
        return None;
    }
    let endpoint = url(named, either(set, "INSECURE"));
    if !["http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme)) {
        notes.push(format!("the collector {named} is not an http or https URL; no spans are sent"));
        return None;
    }
    if either(set, "CLIENT_CERTIFICATE").is_some() {
        notes.push(
            "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE is set, but client certificates are not \
             supported"
                .to_owned(),
        );
    }
    Some(Collector {
        endpoint,
        authorities: either(set, "CERTIFICATE").map(str::to_owned),
        sampling: sampling(set, notes),
    })
}

/// The endpoint with a scheme. gRPC's form without a scheme is an address.
fn url(named: &str, insecure: Option<&str>) -> String {
    let secure = insecure.is_some_and(|text| text.eq_ignore_ascii_case("false"));
    match (named.contains("://"), secure) {
        (true, _) => named.to_owned(),
        (false, true) => format!("https://{named}"),
        (false, false) => format!("http://{named}"),
    }
}

/// The sampler, or the specification's default when it is not known.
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

    /// Goal: variables that turn traces off cause no note, and spellings of one endpoint are one. Method: each.
    #[test]
    fn usual_variables_are_honoured() {
        assert_eq!(read_all(&[]), (None, vec![]));
        for off in [("OTEL_SDK_DISABLED", "True"), ("OTEL_TRACES_EXPORTER", "none")] {
            assert_eq!(read_all(&[NAMED, off]), (None, vec![]), "{off:?}");
        }
        let endpoint = |variables: &[_]| read_all(variables).0.map(|found| found.endpoint);
        assert_eq!(endpoint(&[NAMED]).as_deref(), Some("http://agent:4317"));
        let bare = ("OTEL_EXPORTER_OTLP_ENDPOINT", "agent:4317");
        assert_eq!(endpoint(&[bare]).as_deref(), Some("http://agent:4317"));
        let secure = ("OTEL_EXPORTER_OTLP_INSECURE", "false");
        assert_eq!(endpoint(&[bare, secure]).as_deref(), Some("https://agent:4317"));
        let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://other:4317");
        assert_eq!(endpoint(&[NAMED, own]).as_deref(), Some("https://other:4317"));
    }

    /// Goal: no variable keeps a node from starting. Method: values that are not understood, and what is left of each.
    #[test]
    fn what_is_not_understood_is_told() {
        let cases = [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf", false),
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
}
