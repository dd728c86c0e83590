//! The facts that each node's daemon reports. They are used to compare the nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::gather::MachineFacts;

/// A node and its machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeFacts {
    /// The node's URL.
    pub node: String,
    /// The release that it runs.
    pub release: String,
    /// The user that it runs as.
    pub owner: String,
    /// Its settings by environment variable, without secrets.
    pub settings: BTreeMap<String, String>,
    /// A message for each other node that differs in a secret, or in a setting that must be equal
    /// on all nodes.
    pub unlike: Vec<String>,
    /// The facts about its machine.
    pub facts: MachineFacts,
}

/// The network link from one node to another, as measured by the receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLink {
    /// The URL of the node that sent.
    pub from: String,
    /// The URL of the node that received.
    pub to: String,
    /// The measured bandwidth.
    pub bits_per_second: u64,
    /// The median round-trip time of a few small requests.
    pub latency_micros: u64,
    /// How far the sender's clock is ahead of the receiver's, accurate to half the latency.
    pub clock_ahead_micros: i64,
    /// Why the measurement failed; empty if it succeeded.
    pub error: String,
}

/// The median, or the lower of the two middle values; 0 if there are no values.
#[must_use]
pub fn median(values: impl IntoIterator<Item = u64>) -> u64 {
    let mut values: Vec<u64> = values.into_iter().collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

/// The percentage by which `value` is below `other`; 0 if it is not below.
#[must_use]
pub fn percent_below(value: u64, other: u64) -> u64 {
    let other = other.max(1);
    (u128::from(other.saturating_sub(value)) * 100 / u128::from(other)) as u64
}

/// Maps the URLs of nodes to short names: the host, or host and port if any host has several nodes.
#[must_use]
pub fn short_names<'u>(urls: impl IntoIterator<Item = &'u str>) -> BTreeMap<String, String> {
    let authority = |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).to_owned();
    let host = |url: &str| {
        let all = authority(url);
        let end = all.rfind(':').unwrap_or(all.len());
        all[..end].to_owned()
    };
    let urls: BTreeSet<&str> = urls.into_iter().collect();
    let hosts: BTreeSet<String> = urls.iter().map(|url| host(url)).collect();
    let is_unique = hosts.len() == urls.len();
    let name = |url: &&str| if is_unique { host(url) } else { authority(url) };
    urls.iter().map(|url| ((*url).to_owned(), name(url))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_compared() {
        assert_eq!([median([]), median([7]), median([9, 1]), median([3, 1, 2])], [0, 7, 1, 2]);
        assert_eq!([percent_below(80, 100), percent_below(120, 100)], [20, 0]);
        assert_eq!([percent_below(0, 0), percent_below(u64::MAX, 1)], [100, 0]);
    }

    #[test]
    fn names_are_as_short_as_they_may_be() {
        let names = short_names(["http://n1:9000", "http://n2:9000"]);
        assert_eq!(names["http://n1:9000"], "n1");
        let names = short_names(["http://[::1]:1", "http://[::1]:2"]);
        assert_eq!(names["http://[::1]:2"], "[::1]:2");
    }
}
