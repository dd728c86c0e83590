//! Metric families, and their encoding in Prometheus' text format.
//!
//! The usual crates append `_total` to every counter's name, but MinIO's dashboards read counters
//! without that suffix. The format takes only a few lines, so it is implemented here.

use std::{borrow::Cow, collections::BTreeMap, fmt::Write as _};

use serde::{Deserialize, Serialize};

/// The content type of [`text`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The maximum number of samples in one message between nodes. A larger family, such as one with
/// samples for a thousand buckets, is split over several messages.
const SAMPLES_MAX: usize = 2_000;

/// The Prometheus type of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// A value that only grows until it is reset, for example by a restart of the process.
    Counter,
    /// A value that can rise and fall.
    Gauge,
    /// Cumulative counts of observations, one for each upper bound.
    Histogram,
}

/// The label names and values that distinguish the samples of a family.
pub type Labels = Vec<(Cow<'static, str>, String)>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Sample {
    /// The text after the family's name, such as a histogram's `_bucket` or `_sum`.
    #[serde(default)]
    suffix: Cow<'static, str>,
    #[serde(default)]
    labels: Labels,
    value: f64,
}

/// The samples that share a metric name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MetricFamily {
    /// The name.
    pub name: Cow<'static, str>,
    help: Cow<'static, str>,
    kind: MetricKind,
    samples: Vec<Sample>,
}

/// A type that can be a sample's value. Integers above 2^53 lose precision, as in Prometheus.
pub trait Number {
    /// The value.
    fn number(self) -> f64;
}

impl Number for f64 {
    fn number(self) -> f64 {
        self
    }
}

impl Number for u64 {
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for u32 {
    fn number(self) -> f64 {
        self.into()
    }
}

impl Number for usize {
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for bool {
    fn number(self) -> f64 {
        f64::from(u8::from(self))
    }
}

/// Builds labels from pairs of name and value.
#[must_use]
pub fn labels<const N: usize>(pairs: [(&'static str, &str); N]) -> Labels {
    pairs.into_iter().map(|(name, value)| (name.into(), value.to_owned())).collect()
}

/// A histogram of durations.
pub struct Histogram<'a> {
    /// The upper bounds in seconds, in ascending order.
    pub seconds_max: &'a [f64],
    /// The number of durations up to each bound, followed by the total number.
    pub cumulative: &'a [u64],
    /// The sum of all durations, in seconds.
    pub seconds: f64,
}

impl MetricFamily {
    fn new(name: &'static str, kind: MetricKind, help: &'static str) -> Self {
        Self { name: name.into(), help: help.into(), kind, samples: Vec::new() }
    }

    /// A family of counters.
    #[must_use]
    pub fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(name, MetricKind::Counter, help)
    }

    /// A family of gauges.
    #[must_use]
    pub(crate) fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, MetricKind::Gauge, help)
    }

    /// A family of histograms.
    #[must_use]
    pub fn histogram(name: &'static str, help: &'static str) -> Self {
        Self::new(name, MetricKind::Histogram, help)
    }

    /// Adds a single sample without labels.
    #[must_use]
    pub fn alone(self, value: impl Number) -> Self {
        self.with([(Vec::new(), value)])
    }

    /// Adds samples.
    #[must_use]
    pub fn with<N: Number>(mut self, samples: impl IntoIterator<Item = (Labels, N)>) -> Self {
        let sample = |(labels, value): (Labels, N)| Sample {
            suffix: "".into(),
            labels,
            value: value.number(),
        };
        self.samples.extend(samples.into_iter().map(sample));
        self
    }

    /// Adds the samples of one histogram.
    pub(crate) fn add_histogram(&mut self, labels: &Labels, times: &Histogram<'_>) {
        assert_eq!(
            times.cumulative.len(),
            times.seconds_max.len() + 1,
            "a histogram ends with the +Inf bucket"
        );
        let all = times.cumulative.last().copied().unwrap_or_default();
        let bounds = times.seconds_max.iter().map(ToString::to_string).chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(times.cumulative) {
            let mut labels = labels.clone();
            labels.push(("le".into(), bound));
            self.push("_bucket", labels, count.number());
        }
        self.push("_sum", labels.clone(), times.seconds);
        self.push("_count", labels.clone(), all.number());
    }

    fn push(&mut self, suffix: &'static str, labels: Labels, value: f64) {
        self.samples.push(Sample { suffix: suffix.into(), labels, value });
    }

    /// Adds a label to every sample.
    #[must_use]
    pub fn labelled(mut self, name: &'static str, value: &str) -> Self {
        for sample in &mut self.samples {
            sample.labels.insert(0, (name.into(), value.to_owned()));
        }
        self
    }

    /// Returns a copy with `disk` instead of `drive` in its name and labels. Users still copy alert
    /// rules with MinIO's older names, and a rule on a missing metric never fires.
    #[must_use]
    pub(crate) fn with_disk_names(&self) -> Self {
        let mut older = self.clone();
        older.name = older.name.replace("drive", "disk").into();
        let labels = older.samples.iter_mut().flat_map(|sample| &mut sample.labels);
        for (name, _) in labels.filter(|(name, _)| name == "drive") {
            *name = "disk".into();
        }
        older
    }

    /// Splits the family into parts that are small enough for one message.
    pub fn parts(&self) -> impl Iterator<Item = Self> {
        let parts = self.samples.chunks(SAMPLES_MAX);
        parts.map(|samples| Self { samples: samples.to_vec(), ..self.clone() })
    }
}

/// Merges the families of several nodes, so that each name appears once.
#[must_use]
pub fn merged(families: impl IntoIterator<Item = MetricFamily>) -> Vec<MetricFamily> {
    let mut all: Vec<MetricFamily> = Vec::new();
    let mut places: BTreeMap<Cow<'static, str>, usize> = BTreeMap::new();
    for family in families {
        match places.get(&family.name) {
            Some(place) => all[*place].samples.extend(family.samples),
            None => {
                places.insert(family.name.clone(), all.len());
                all.push(family);
            }
        }
    }
    all
}

/// Encodes families in Prometheus' text format. Families without samples are included, to show
/// which metrics exist.
#[must_use]
pub fn text(families: &[MetricFamily]) -> String {
    let mut out = String::new();
    for MetricFamily { name, help, kind, samples } in families {
        let kind = match kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        };
        // Writing to a string does not fail.
        let _ = writeln!(out, "# HELP {name} {}\n# TYPE {name} {kind}", escaped(help, false));
        for Sample { suffix, labels, value } in samples {
            let _ = write!(out, "{name}{suffix}");
            for (at, (label, text)) in labels.iter().enumerate() {
                let open = if at == 0 { '{' } else { ',' };
                let _ = write!(out, "{open}{label}=\"{}\"", escaped(text, true));
            }
            let close = if labels.is_empty() { "" } else { "}" };
            let _ = writeln!(out, "{close} {value}");
        }
    }
    out
}

/// Escapes backslashes and newlines, and in a label's value also quotes.
fn escaped(text: &str, is_value: bool) -> Cow<'_, str> {
    if !text.contains(['\\', '\n', '"']) {
        return text.into();
    }
    let text = text.replace('\\', r"\\").replace('\n', r"\n");
    if is_value { text.replace('"', "\\\"").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Quotes, newlines and backslashes in labels and help are escaped, so they cannot forge a
    /// sample.
    #[test]
    fn no_value_ends_its_line() {
        let path = "/mnt/a\"} 1\nholdfast_forged{x=\"\\";
        let family = MetricFamily::gauge("drives", "in C:\\ \"here\"")
            .with([(labels([("path", path)]), 2_u64)]);
        let expected = "# HELP drives in C:\\\\ \"here\"\n# TYPE drives gauge\n\
                        drives{path=\"/mnt/a\\\"} 1\\nholdfast_forged{x=\\\"\\\\\"} 2\n";
        assert_eq!(text(&[family]), expected);
    }

    /// A histogram has the cumulative buckets, the sum and the count that Prometheus expects.
    #[test]
    fn histograms_are_cumulative_and_end_with_all() {
        let mut family = MetricFamily::histogram("t_seconds", "Times.");
        let times = Histogram { seconds_max: &[0.001, 1.0], cumulative: &[1, 2, 3], seconds: 60.5 };
        family.add_histogram(&labels([("operation", "GetObject")]), &times);
        let written = text(&[family]);
        let lines: Vec<&str> = written.lines().skip(2).collect();
        let expected = [
            r#"t_seconds_bucket{operation="GetObject",le="0.001"} 1"#,
            r#"t_seconds_bucket{operation="GetObject",le="1"} 2"#,
            r#"t_seconds_bucket{operation="GetObject",le="+Inf"} 3"#,
            r#"t_seconds_sum{operation="GetObject"} 60.5"#,
            r#"t_seconds_count{operation="GetObject"} 3"#,
        ];
        assert_eq!(lines, expected);
    }

    /// The families of two nodes merge into one for each name, with all samples, even if they were
    /// sent as JSON in several parts.
    #[test]
    fn nodes_are_told_apart_and_brought_together() {
        let count = 2 * SAMPLES_MAX + 1;
        let many = (0..count).map(|at| (labels([("bucket", &at.to_string())]), at));
        let here =
            MetricFamily::counter("requests", "Requests.").with(many).labelled("server", "n1:9000");
        let there = MetricFamily::counter("requests", "Requests.").alone(1_u64 << 53);
        let there = there.labelled("server", "n2:9000");
        let sent = here.parts().chain(there.parts()).map(|part| serde_json::to_string(&part));
        let sent: Vec<String> = sent.map(|part| part.expect("plain values")).collect();
        assert_eq!(sent.len(), 4);
        let came =
            sent.iter().map(|part| serde_json::from_str::<MetricFamily>(part).expect("a family"));
        let all = merged(came);
        assert_eq!((all.len(), all[0].samples.len()), (1, count + 1));
        assert!(text(&all).ends_with("requests{server=\"n2:9000\"} 9007199254740992\n"));
    }
}
