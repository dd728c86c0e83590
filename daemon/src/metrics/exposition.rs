//! Families of samples, and the text that Prometheus reads.
//!
//! Crates for this name every counter `..._total`. The names that dashboards for MinIO read are counters without it, so
//! that the format, which is a few lines, is written here.

use std::{borrow::Cow, collections::BTreeMap, fmt::Write as _};

use serde::{Deserialize, Serialize};

/// The type of [`text`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Samples in one document between nodes, so that those of a thousand buckets do not make one long message.
const SAMPLES_MAX: usize = 2_000;

/// How the samples of a family change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// They grow, and begin anew with the process.
    Counter,
    /// They come and go.
    Gauge,
    /// They count values up to each of some bounds.
    Histogram,
}

/// Names and values that tell the samples of a family from each other.
pub type Labels = Vec<(Cow<'static, str>, String)>;

/// One number.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Sample {
    /// What follows the family's name: histograms have several.
    #[serde(default)]
    suffix: Cow<'static, str>,
    #[serde(default)]
    labels: Labels,
    value: f64,
}

/// Samples with one name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MetricFamily {
    /// The name.
    pub name: Cow<'static, str>,
    help: Cow<'static, str>,
    kind: MetricKind,
    samples: Vec<Sample>,
}

/// Numbers that can be samples. Those above 2^53 lose their last digits, as they do in Prometheus.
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

/// Labels from names and texts.
#[must_use]
pub fn labels<const N: usize>(pairs: [(&'static str, &str); N]) -> Labels {
    pairs.into_iter().map(|(name, value)| (name.into(), value.to_owned())).collect()
}

/// Times counted up to each bound.
pub struct Histogram<'a> {
    /// The bounds in seconds, rising.
    pub seconds_max: &'a [f64],
    /// How many times are at most as long as each bound, and how many there are in all.
    pub cumulative: &'a [u64],
    /// All times together, in seconds.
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
    pub fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, MetricKind::Gauge, help)
    }

    /// A family of histograms.
    #[must_use]
    pub fn histogram(name: &'static str, help: &'static str) -> Self {
        Self::new(name, MetricKind::Histogram, help)
    }

    /// The family with one sample that needs no labels.
    #[must_use]
    pub fn alone(self, value: impl Number) -> Self {
        self.with([(Vec::new(), value)])
    }

    /// The family with more samples.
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

    /// The family with one more histogram.
    pub(crate) fn add_histogram(&mut self, labels: &Labels, times: &Histogram<'_>) {
        assert_eq!(times.cumulative.len(), times.seconds_max.len() + 1, "the last count is of all");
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

    /// The family with one more label on every sample.
    #[must_use]
    pub fn labelled(mut self, name: &'static str, value: &str) -> Self {
        for sample in &mut self.samples {
            sample.labels.insert(0, (name.into(), value.to_owned()));
        }
        self
    }

    /// The same with `disk` for `drive` in its name and labels. Rules from before MinIO spoke of drives go on to be copied, and one
    /// on a missing name never fires.
    #[must_use]
    pub(crate) fn of_disks(&self) -> Self {
        let mut older = self.clone();
        older.name = older.name.replace("drive", "disk").into();
        let labels = older.samples.iter_mut().flat_map(|sample| &mut sample.labels);
        for (name, _) in labels.filter(|(name, _)| name == "drive") {
            *name = "disk".into();
        }
        older
    }

    /// The same in parts that are short enough for a message.
    pub fn parts(&self) -> impl Iterator<Item = Self> {
        let parts = self.samples.chunks(SAMPLES_MAX);
        parts.map(|samples| Self { samples: samples.to_vec(), ..self.clone() })
    }
}

/// Families of several nodes, each name once.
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

/// The families in Prometheus' text format. Those without samples are there, too: they say what there could be.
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

/// A text that stays on its line and, as a label's value, between its quotes.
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

    /// Goal: users' text stays text. Method: a path with everything that ends a value, and help with a backslash.
    #[test]
    fn no_value_ends_its_line() {
        let path = "/mnt/a\"} 1\nholdfast_forged{x=\"\\";
        let family = MetricFamily::gauge("drives", "in C:\\ \"here\"")
            .with([(labels([("path", path)]), 2_u64)]);
        let expected = "# HELP drives in C:\\\\ \"here\"\n# TYPE drives gauge\n\
                        drives{path=\"/mnt/a\\\"} 1\\nholdfast_forged{x=\\\"\\\\\"} 2\n";
        assert_eq!(text(&[family]), expected);
    }

    /// Goal: a histogram has what Prometheus computes quantiles from. Method: three times.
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

    /// Goal: what nodes tell each other comes to one family a name, with all samples. Method: two nodes, one of which
    /// has so many samples that they come in parts, by way of JSON.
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
