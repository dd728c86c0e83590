//! The view of what caches exchange with each other, and its problems.

use serde::{Deserialize, Serialize};

/// A cache that cannot find peers is reported after this long, which outlasts a node's restart.
const PROBLEM_SECONDS_MIN: u64 = 60;

/// A cache that is set to share with others. The bytes are those since it started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerSharingView {
    /// The address at which other caches reach it.
    pub address: String,
    /// Verified bytes from peers.
    pub received_bytes: u64,
    /// Bytes from the store, also those for its clients.
    pub store_bytes: u64,
    /// Bytes to peers.
    pub sent_bytes: u64,
    /// Some of the peers that it does not read from at present, the worst first.
    pub passed_over: Vec<PassedOverPeer>,
    /// Why it cannot find peers; empty if it can.
    pub problem: String,
    /// For how long there has been a problem.
    pub problem_seconds: u64,
    /// The problem and the peers in words, each with its fix. Only responses have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A peer that a cache does not read from at present.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PassedOverPeer {
    /// Its address for peers.
    pub address: String,
    /// The rest of a sentence about it, such as "is slow".
    pub reason: String,
}

pub(crate) const FIND_FIX: &str =
    "its key needs admin:DistJobStatus, and the nodes must be upgraded and reachable";
pub(crate) const REACH_FIX: &str = "if that cache runs, open its port to the other caches";
pub(crate) const WRONG_FIX: &str = "check that machine's memory and disk, and who has access to it";

impl PeerSharingView {
    /// Writes [`Self::notes`].
    pub fn explain(&mut self) {
        let problem = Some(&self.problem).filter(|problem| !problem.is_empty());
        let problem = problem.map(|why| format!("cannot find peers ({why}): {FIND_FIX}"));
        let peers = self.passed_over.iter().map(PassedOverPeer::note);
        self.notes = problem.into_iter().chain(peers).collect();
    }

    /// Drops all but the worst peers, so that a report stays small.
    pub fn limit_peers(&mut self) {
        const PEERS_MAX: usize = 8;
        self.passed_over.sort_by_key(|peer| (!peer.has_sent_wrong_bytes(), peer.is_slow()));
        self.passed_over.truncate(PEERS_MAX);
    }

    pub(crate) const fn has_lasting_problem(&self) -> bool {
        self.problem_seconds >= PROBLEM_SECONDS_MIN
    }
}

impl PassedOverPeer {
    pub(crate) fn has_sent_wrong_bytes(&self) -> bool {
        self.reason == "has sent wrong bytes"
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.reason == "is slow"
    }

    fn note(&self) -> String {
        let fix = if self.has_sent_wrong_bytes() {
            WRONG_FIX
        } else if self.is_slow() {
            "check that machine's disk, network and HOLDFAST_CACHE_PEER_UPLOAD"
        } else {
            REACH_FIX
        };
        let Self { address, reason } = self;
        format!("passes over {address} for up to 16 minutes, because it {reason}: {fix}")
    }
}
