//! The bodies that only admin requests use. The others are in [`holdfast_types::view`].

use std::collections::BTreeMap;

use holdfast_types::view::{JobView, NextScan};
use serde::{Deserialize, Serialize};

/// The unfinished and the recent jobs.
#[derive(Serialize, Deserialize)]
pub struct JobList {
    /// Oldest first.
    pub jobs: Vec<JobWithVerdict>,
    /// For each kind of job, the percentage of the time that it may spend working.
    pub paces: BTreeMap<String, u8>,
}

/// A job and its result.
#[derive(Serialize, Deserialize)]
pub struct JobWithVerdict {
    /// The job.
    #[serde(flatten)]
    pub job: JobView,
    /// The result in one sentence; empty for a kind of job that has none.
    #[serde(default)]
    pub verdict: String,
}

/// The next scans by lifecycle rules.
#[derive(Serialize, Deserialize)]
pub struct NextScans {
    /// One for each bucket with rules.
    pub buckets: Vec<NextScan>,
}

/// A stored request to warm caches.
#[derive(Serialize, Deserialize)]
pub struct AcceptedWarm {
    /// Its name.
    pub target: String,
    /// Patterns that may be misspelt, and pins that it does not replace.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// Whether a pattern of `cache warm --on` matches a machine's `HOST:PORT`, or only its host.
#[must_use]
pub fn matches_machine(pattern: &str, machine: &str) -> bool {
    let host = machine.rsplit_once(':').map_or(machine, |(host, _)| host);
    glob::Pattern::new(pattern).is_ok_and(|it| it.matches(machine) || it.matches(host))
}

/// The body of a request to add or change a destination. An absent option keeps its stored value.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "they are the options of `adminctl replicate add` and `mirror`")]
pub struct DestinationRequest {
    pub bucket: String,
    pub endpoints: Vec<String>,
    pub remote_bucket: String,
    /// For a mirror, the directory in the remote bucket.
    pub remote_prefix: String,
    pub access_key: String,
    pub secret_key: String,
    pub mirror: bool,
    pub region: Option<String>,
    pub virtual_hosted: Option<bool>,
    pub bandwidth: Option<u64>,
    pub exclude_sse_c: Option<bool>,
    pub prefix: Option<String>,
    /// For a mirror, whether it deletes objects.
    pub deletes: Option<bool>,
    /// For a mirror, whether it may store the copies of encrypted objects unencrypted. Version
    /// 0.5.0 refuses this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_unencrypted: Option<bool>,
    /// Whether a mirror adopts the copies that another source wrote to the remote bucket.
    pub take_over: bool,
    /// For a rule, whether the deletion of versions is left out of replication.
    pub no_deletes: Option<bool>,
    /// The ID of the destination to change, which lets the request give it a new address. Without
    /// an ID, the destination is found by its address.
    pub id: Option<String>,
    /// Whether the client stores the rule itself, as `mc` does.
    #[serde(skip)]
    pub leaves_rules: bool,
}
