//! Limits the audit entries for refused anonymous requests, because anyone can send any number of
//! them. In each one-minute window, only the first few from each address get their own entries. The
//! rest are counted, and reported in a summary when the window ends.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use holdfast_types::view::{RefusalSummary, RequestView};

/// The length of a window.
pub(super) const WINDOW: Duration = Duration::from_secs(60);

/// The number of entries that one address gets in a window: enough to see what the client is
/// trying.
const LINES_MAX: u64 = 10;

/// The number of addresses that are counted separately. All further addresses share one limit.
const ADDRESSES_MAX: usize = 100;

/// The refused anonymous requests of the current window.
pub(super) struct AnonymousRefusals {
    /// This node's URL.
    node: String,
    /// The counts by client address. Addresses beyond [`ADDRESSES_MAX`] share the empty key.
    addresses: HashMap<String, RefusalSummary>,
}

impl AnonymousRefusals {
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), addresses: HashMap::new() }
    }

    /// Whether no request was refused since the last window ended.
    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Counts a request if it is anonymous and was refused, and returns whether it gets its own
    /// entry.
    pub(super) fn admit(&mut self, request: &RequestView) -> bool {
        if !is_anonymous_refusal(request) {
            return true;
        }
        let mut client = network_of(&request.client);
        if self.addresses.len() >= ADDRESSES_MAX && !self.addresses.contains_key(&client) {
            client = String::new();
        }
        let seen = self.addresses.entry(client).or_default();
        seen.refused += 1;
        if seen.refused <= LINES_MAX {
            return true;
        }
        if seen.refused == LINES_MAX + 1 {
            seen.began_at = request.began_at;
        }
        seen.ended_at = request.began_at;
        false
    }

    /// Ends the window, and returns summaries of the requests that got no entries of their own.
    pub(super) fn end(&mut self) -> Vec<RefusalSummary> {
        let counted = std::mem::take(&mut self.addresses).into_iter();
        let counted = counted.filter(|(_, seen)| seen.refused > LINES_MAX);
        let summary = |(client, seen): (String, RefusalSummary)| RefusalSummary {
            node: self.node.clone(),
            client,
            refused: seen.refused - LINES_MAX,
            ..seen
        };
        counted.map(summary).collect()
    }
}

/// Whether a request has no known sender and failed without having been authorized.
fn is_anonymous_refusal(request: &RequestView) -> bool {
    let is_known = !request.access_key.is_empty() || !request.user.is_empty();
    !is_known && request.status >= 400 && request.decision != "allowed"
}

/// The key for per-client limits: the IPv4 address, or the IPv6 /64 prefix.
fn network_of(client: &str) -> String {
    match client.parse() {
        Ok(IpAddr::V6(address)) => {
            let network = u128::from(address) >> 64 << 64;
            format!("{}/64", Ipv6Addr::from(network))
        }
        _ => client.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(client: &str, began_at: u64) -> RequestView {
        let (client, decision) = (client.to_owned(), "refused".to_owned());
        RequestView { client, began_at, status: 403, decision, ..RequestView::default() }
    }

    /// An address or IPv6 network that sends many refused anonymous requests gets few entries.
    /// Requests of users, and anonymous requests that were allowed, all get entries.
    #[test]
    fn anonymous_clients_are_counted_and_users_are_not() {
        let mut anonymous_refusals = AnonymousRefusals::new("n1");
        let of_v6 = |at: u64| refused(&format!("2001:db8:0:7::{at:x}"), at);
        let lines =
            (0..25).filter(|at| anonymous_refusals.admit(&refused("10.0.0.9", *at))).count();
        let lines_v6 = (0..12).filter(|at| anonymous_refusals.admit(&of_v6(*at))).count();
        assert_eq!((lines, lines_v6), (10, 10));
        let known = RequestView { access_key: "alice".to_owned(), ..refused("10.0.0.9", 30) };
        let let_in = RequestView { decision: "allowed".to_owned(), ..refused("10.0.0.9", 30) };
        let good = RequestView { status: 200, ..refused("10.0.0.9", 30) };
        for reported in [known, let_in, good] {
            assert!((0..100).all(|_| anonymous_refusals.admit(&reported)), "{reported:?}");
        }
        let summary = |client: &str, refused, began_at, ended_at| {
            let (node, client) = ("n1".to_owned(), client.to_owned());
            RefusalSummary { node, client, refused, began_at, ended_at }
        };
        let mut reported = anonymous_refusals.end();
        reported.sort_by(|one, other| one.client.cmp(&other.client));
        assert_eq!(
            reported,
            [summary("10.0.0.9", 15, 10, 24), summary("2001:db8:0:7::/64", 2, 10, 11)]
        );
        assert!(
            anonymous_refusals.admit(&refused("10.0.0.9", 70))
                && anonymous_refusals.end().is_empty()
        );
    }

    /// The number of entries is limited, however many addresses anonymous clients have.
    #[test]
    fn addresses_are_bounded() {
        let mut anonymous_refusals = AnonymousRefusals::new("n1");
        let requests = (0..1000).map(|at| refused(&format!("10.0.{}.{}", at / 250, at % 250), at));
        let lines = requests.filter(|request| anonymous_refusals.admit(request)).count();
        assert_eq!(lines, ADDRESSES_MAX + 10);
        let reported = anonymous_refusals.end();
        let others: Vec<_> = reported.iter().map(|one| (&*one.client, one.refused)).collect();
        assert_eq!(others, [("", 1000 - 110)]);
    }
}
