//! Selects the requests that an operator wants to trace. Each node filters its own requests, so
//! that a busy cluster does not have to send all of them.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::RequestView;
use crate::node_url::{authority_of, host_of};

/// Conditions that a request must all meet. An empty condition matches every request. The patterns
/// for operations, node, bucket and client ignore case, and `*` matches any characters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestFilter {
    /// Patterns for the operation, one of which must match: `GetObject`, `Put*`.
    pub operations: Vec<String>,
    /// Statuses or classes of them, one of which must match: `404`, `5xx`.
    pub statuses: Vec<String>,
    /// The minimum duration, in microseconds.
    pub duration_micros_min: u64,
    /// The node that served the request: its URL, its host with or without the port, or the first
    /// label of its host name.
    pub node: String,
    /// The bucket.
    pub bucket: String,
    /// The client's address.
    pub client: String,
    /// Whether to match only requests that failed or whose response was not sent completely.
    pub errors_only: bool,
}

impl RequestFilter {
    /// Whether the node with this URL matches.
    #[must_use]
    pub fn matches_node(&self, url: &str) -> bool {
        let host = host_of(url);
        let label = host.split('.').next().unwrap_or(host);
        let is_address = host.parse::<IpAddr>().is_ok() || host.starts_with('[');
        let names = [url, authority_of(url), host, if is_address { host } else { label }];
        self.node.is_empty() || names.iter().any(|name| fits(self.node.trim_end_matches('/'), name))
    }

    /// Whether a request matches. The caller checks its node separately, with
    /// [`Self::matches_node`].
    #[must_use]
    pub fn takes(&self, request: &RequestView) -> bool {
        let (operations, statuses) = (&self.operations, &self.statuses);
        let is_error = || request.status >= 400 || !request.is_complete;
        request.duration_micros >= self.duration_micros_min
            && (!self.errors_only || is_error())
            && (statuses.is_empty() || statuses.iter().any(|one| has_status(one, request.status)))
            && (operations.is_empty() || operations.iter().any(|one| fits(one, &request.operation)))
            && (self.bucket.is_empty() || fits(&self.bucket, &request.bucket))
            && (self.client.is_empty() || fits(&self.client, &request.client))
    }
}

/// Whether `text` is an HTTP status such as `404`, or a class such as `5xx` or `50x`.
#[must_use]
pub fn is_status(text: &str) -> bool {
    let digits = text.trim_end_matches(['x', 'X']);
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    text.len() == 3 && is_number && matches!(digits.as_bytes().first(), Some(b'1'..=b'5'))
}

/// Whether `status` matches `wanted`, which has the form that [`is_status`] accepts.
fn has_status(wanted: &str, status: u16) -> bool {
    let digits = wanted.trim_end_matches(['x', 'X']);
    let shown = status.to_string();
    wanted.len() == shown.len() && shown.starts_with(digits)
}

/// Whether `pattern` matches all of `text`, ignoring ASCII case. `*` matches any characters.
fn fits(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut at, mut seen) = (0, 0);
    // The positions in the pattern and the text after the last `*`. On a mismatch, that `*`
    // consumes one more character.
    let mut retry = None;
    while seen < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                at += 1;
                retry = Some((at, seen));
            }
            Some(byte) if byte.eq_ignore_ascii_case(&text[seen]) => {
                at += 1;
                seen += 1;
            }
            _ => {
                let Some((behind, from)) = retry else { return false };
                retry = Some((behind, from + 1));
                (at, seen) = (behind, from + 1);
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> RequestView {
        RequestView {
            operation: "PutObject".to_owned(),
            status: 503,
            duration_micros: 2_000,
            bucket: "logs".to_owned(),
            client: "10.0.0.7".to_owned(),
            is_complete: true,
            ..RequestView::default()
        }
    }

    #[test]
    fn patterns() {
        for pattern in ["a*", "*", "*c", "a*c", "abc", "ABC", "*b*", "a**c", "*abc*"] {
            assert!(fits(pattern, "abc"), "{pattern}");
        }
        for pattern in ["", "a", "*b", "b*", "abcd", "a*b", "abc*d"] {
            assert!(!fits(pattern, "abc"), "{pattern}");
        }
        assert!(fits("*ab", "aab") && fits("a*a*b", "aaaaab") && !fits("a*a*c", "aaaaab"));
    }

    /// A request matches a filter only if it meets all of the filter's conditions.
    #[test]
    fn all_conditions_must_hold() {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let filter = |text: &str| serde_json::from_str::<RequestFilter>(text).expect("a filter");
        assert!(filter("{}").takes(&request()));
        for fitting in [
            r#"{"operations":["GetObject","put*"]}"#,
            r#"{"statuses":["404","5xx"]}"#,
            r#"{"duration_micros_min":2000,"bucket":"logs","client":"10.0.*","errors_only":true}"#,
        ] {
            assert!(filter(fitting).takes(&request()), "{fitting}");
        }
        for other in [
            r#"{"operations":["GetObject"]}"#,
            r#"{"statuses":["404","50"]}"#,
            r#"{"duration_micros_min":2001}"#,
            r#"{"bucket":"log"}"#,
            r#"{"client":"10.0.0.70"}"#,
            r#"{"statuses":["5xx"],"bucket":"other"}"#,
        ] {
            assert!(!filter(other).takes(&request()), "{other}");
        }
        let errors = RequestFilter { errors_only: true, ..RequestFilter::default() };
        let good = RequestView { status: 200, ..request() };
        assert!(!errors.takes(&good));
        assert!(errors.takes(&RequestView { is_complete: false, ..good }), "it broke off");
        let statuses: Vec<String> = texts(&["5xx", "50x", "404", "4XX"]);
        assert!(statuses.iter().all(|status| is_status(status)));
        assert!(!["", "5", "5x", "x5x", "xxx", "4040", "900", "abc"].iter().any(|s| is_status(s)));
    }

    #[test]
    fn nodes_by_any_of_their_names() {
        let takes = |node: &str, url: &str| {
            RequestFilter { node: node.to_owned(), ..RequestFilter::default() }.matches_node(url)
        };
        let url = "http://node1.rack.example:9000";
        for name in ["", url, "http://node1.rack.example:9000/", "node1", "node1.rack.example"] {
            assert!(takes(name, url), "{name}");
        }
        assert!(takes("*:9000", url) && takes("127.0.0.1:9001", "http://127.0.0.1:9001"));
        assert!(!takes("node", url) && !takes("rack", url) && !takes("127", "http://127.0.0.1:1"));
    }
}
