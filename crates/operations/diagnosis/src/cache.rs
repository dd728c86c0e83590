//! The view of the gateways' disk caches, and their problems.

use std::collections::BTreeMap;

use holdfast_types::amount::show_bytes;
use serde::{Deserialize, Serialize};

use crate::{
    cache_peers::{FIND_FIX, PassedOverPeer, PeerSharingView, REACH_FIX, WRONG_FIX},
    codes::{CACHE_FAILING, CACHE_PEERS_FAILING, PIN_INCOMPLETE},
    fix::Fix,
    problem::{Problem, problem},
};

/// A cache fault is reported after this long. Shorter faults are usual while a gateway replaces its
/// predecessor.
const FAULT_SECONDS_MIN: u64 = 10;

/// A pin (a warm request whose data stays cached) is reported once it has been incomplete for this
/// long. That is enough time to fetch a terabyte. A pin that has failed is reported at once.
const INCOMPLETE_SECONDS_MIN: u64 = 3_600;

/// What the gateways should cache, and what they have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheView {
    /// The requests, oldest first.
    pub requests: Vec<WarmRequestView>,
    /// The gateways and caches that have reported recently, by name.
    pub gateways: Vec<GatewayCacheView>,
}

/// A request of `adminctl cache warm`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WarmRequestView {
    /// `s3://BUCKET/PREFIX`, or `ORG/NAME@REVISION`. A request for chosen machines has ` on ` and
    /// their patterns after that.
    pub target: String,
    /// Whether the data stays cached, and is fetched again when the objects change.
    pub pinned: bool,
}

/// One gateway's report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayCacheView {
    /// Its host name and port.
    pub name: String,
    /// The age of this report, if the gateway is unreachable.
    pub silent_seconds: Option<u64>,
    /// Whether it has a disk cache.
    pub has_cache: bool,
    /// The cache's size, or less if its disk is full.
    pub capacity_bytes: u64,
    /// The disk space that the cache's files take.
    pub used_bytes: u64,
    /// The space that is reserved for pins.
    pub pinned_bytes: u64,
    /// Bytes that clients have read from the disk since the gateway started.
    pub hit_bytes: u64,
    /// Bytes that clients requested and that had to come from the nodes instead.
    pub miss_bytes: u64,
    /// What keeps the cache from working as configured; empty if nothing does.
    pub fault: String,
    /// For how long there has been a fault.
    pub fault_seconds: u64,
    /// The progress of each request that is for this gateway, by its target.
    pub requests: BTreeMap<String, WarmProgress>,
    /// `None` unless it is a cache that is set to share with others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peers: Option<PeerSharingView>,
}

/// The state of a request at one gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WarmState {
    /// The gateway has not begun, or is fetching or verifying data.
    #[default]
    Warming,
    /// Everything is on its disk.
    Ready,
    /// Something is missing, and waiting will probably not help.
    Failed,
}

/// The progress of a request at one gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WarmProgress {
    /// Its state.
    pub state: WarmState,
    /// The objects that can be cached.
    pub objects: u64,
    /// The number of other objects, which are so small that they are always read from the nodes.
    pub small_objects: u64,
    /// The stored size of the objects that can be cached.
    pub total_bytes: u64,
    /// The part of `total_bytes` that is on the disk.
    pub cached_bytes: u64,
    /// The error of the last attempt; empty if that attempt did not fail.
    pub error: String,
    /// What was left out on purpose, one sentence for each reason.
    pub notes: Vec<String>,
    /// For how long the state has not been `ready`.
    pub incomplete_seconds: u64,
}

pub(crate) fn find(view: &CacheView) -> Vec<Problem> {
    let is_faulty = |it: &&GatewayCacheView| {
        it.silent_seconds.is_none() && it.fault_seconds >= FAULT_SECONDS_MIN
    };
    let faults = view.gateways.iter().filter(is_faulty).map(|gateway| {
        let what = format!("machine {}: {}", gateway.name, gateway.fault);
        problem(CACHE_FAILING, what, Fix::hardware("meanwhile, it reads from the nodes"))
    });
    let pins = view.requests.iter().filter(|request| request.pinned);
    let pins = pins.filter_map(|pin| incomplete_pin(view, &pin.target));
    faults.chain(pins).chain(sharing_problems(view)).collect()
}

/// One problem of each kind, however many machines have it. A slow peer is none, and neither is an
/// unreachable one that has stopped reporting, because machines come and go.
fn sharing_problems(view: &CacheView) -> Vec<Problem> {
    let reachable = view.gateways.iter().filter(|it| it.silent_seconds.is_none());
    let sharing = Vec::from_iter(reachable.filter_map(|it| Some((&it.name, it.peers.as_ref()?))));
    let names = BTreeMap::from_iter(sharing.iter().map(|(name, it)| (&it.address, *name)));
    let describe = |peer: &PassedOverPeer| {
        let name = names.get(&peer.address).map_or_else(String::new, |name| format!("{name} at "));
        format!("the peer {name}{} {}", peer.address, peer.reason)
    };
    let one = |fix, cause_of: &dyn Fn(&PeerSharingView) -> Option<String>| {
        let mut found = sharing.iter().filter_map(|(name, it)| Some((name, cause_of(it)?)));
        let (name, cause) = found.next()?;
        let what = format!("machine {name}{}: {cause}", and_more(1 + found.count()));
        Some(problem(CACHE_PEERS_FAILING, what, fix))
    };
    let is_cut_off = |peer: &&PassedOverPeer| {
        !peer.has_sent_wrong_bytes() && !peer.is_slow() && names.contains_key(&peer.address)
    };
    let problems = [
        one(Fix::external(FIND_FIX), &|it| {
            it.has_lasting_problem().then(|| format!("cannot find peers ({})", it.problem))
        }),
        one(Fix::hardware(WRONG_FIX), &|it| {
            it.passed_over.iter().find(|peer| peer.has_sent_wrong_bytes()).map(describe)
        }),
        one(Fix::external(REACH_FIX), &|it| it.passed_over.iter().find(is_cut_off).map(describe)),
    ];
    problems.into_iter().flatten().collect()
}

/// What follows the name of the first of `count` machines.
fn and_more(count: usize) -> String {
    if count > 1 { format!(" and {} more", count - 1) } else { String::new() }
}

/// One problem for a pin, however many gateways lack it. An unreachable gateway does not count,
/// because machines come and go, and one that returns fetches the pin by itself.
fn incomplete_pin(view: &CacheView, target: &str) -> Option<Problem> {
    let cached = view.gateways.iter().filter(|it| it.has_cache && it.silent_seconds.is_none());
    let lacking = cached.filter_map(|gateway| Some((gateway, gateway.requests.get(target)?)));
    let lacking = lacking.filter(|(_, it)| {
        it.state == WarmState::Failed || it.incomplete_seconds >= INCOMPLETE_SECONDS_MIN
    });
    let count = lacking.clone().count();
    let (gateway, progress) = lacking.min_by_key(|(_, it)| it.state != WarmState::Failed)?;
    let others = and_more(count);
    let (why, fix) = if progress.state != WarmState::Failed {
        let [cached, total] = [progress.cached_bytes, progress.total_bytes].map(show_bytes);
        let why = format!("{cached} of {total} after {} minutes", progress.incomplete_seconds / 60);
        (why, Fix::hardware("check the speed of that machine's disk and network"))
    } else {
        let fix = Fix::external("fix that cause").or_run("cache forget").with_operands(&[target]);
        (progress.error.clone(), fix)
    };
    let what =
        format!("the pin {target} is incomplete on machine {}{others} ({why})", gateway.name);
    Some(problem(PIN_INCOMPLETE, what, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pin_that_has_failed_or_is_slow_is_a_problem() {
        let found = |pinned, state, incomplete_seconds| {
            let progress = WarmProgress { state, incomplete_seconds, ..WarmProgress::default() };
            let requests = [("s3://b/".to_owned(), progress)].into();
            let gateway = GatewayCacheView { has_cache: true, requests, ..Default::default() };
            let requests = vec![WarmRequestView { target: "s3://b/".to_owned(), pinned }];
            find(&CacheView { requests, gateways: vec![gateway; 3] })
        };
        assert_eq!(found(false, WarmState::Failed, 0), []);
        assert_eq!(found(true, WarmState::Warming, INCOMPLETE_SECONDS_MIN - 1), []);
        let slow = found(true, WarmState::Warming, INCOMPLETE_SECONDS_MIN);
        assert!(slow.len() == 1 && slow[0].what.contains("and 2 more"), "{slow:?}");
        let failed = found(true, WarmState::Failed, 0);
        assert_eq!(failed[0].remedy.command, ["adminctl", "cache", "forget", "s3://b/"]);
    }

    #[test]
    fn sharing_is_a_problem_only_if_an_operator_can_end_it() {
        let found = |problem_seconds, (address, reason): (&str, &str)| {
            let machine = |number: u8| {
                let peer = PassedOverPeer { address: address.into(), reason: reason.into() };
                let peers = PeerSharingView {
                    address: format!("10.0.0.{number}:9002"),
                    passed_over: Vec::from_iter((number < 3).then_some(peer)),
                    problem: "denied".into(),
                    problem_seconds,
                    ..PeerSharingView::default()
                };
                GatewayCacheView {
                    name: format!("gpu{number}"),
                    silent_seconds: (number == 4).then_some(60),
                    peers: Some(peers),
                    ..GatewayCacheView::default()
                }
            };
            let view = CacheView { gateways: (1..=4).map(machine).collect(), ..Default::default() };
            Vec::from_iter(find(&view).into_iter().map(|it| it.what)).join("\n")
        };
        let slow = ("10.0.0.3:9002", "is slow");
        assert_eq!(found(59, slow), "");
        assert_eq!(found(60, slow), "machine gpu1 and 2 more: cannot find peers (denied)");
        assert_eq!(found(0, ("10.0.0.4:9002", "is unreachable")), "");
        assert_eq!(
            found(0, ("10.0.0.3:9002", "does not respond")),
            "machine gpu1 and 1 more: the peer gpu3 at 10.0.0.3:9002 does not respond"
        );
        assert_eq!(
            found(0, ("10.0.0.9:9002", "has sent wrong bytes")),
            "machine gpu1 and 1 more: the peer 10.0.0.9:9002 has sent wrong bytes"
        );
    }

    #[test]
    fn a_gateway_that_has_gone_is_no_problem() {
        let progress = WarmProgress { state: WarmState::Failed, ..WarmProgress::default() };
        let gateway = GatewayCacheView {
            has_cache: true,
            silent_seconds: Some(60),
            requests: [("s3://b/".to_owned(), progress)].into(),
            ..GatewayCacheView::default()
        };
        let requests = vec![WarmRequestView { target: "s3://b/".to_owned(), pinned: true }];
        assert_eq!(find(&CacheView { requests, gateways: vec![gateway] }), []);
    }
}
