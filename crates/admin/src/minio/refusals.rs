//! Calls that are not carried out, each with one sentence on what there is instead. `mc` prints it.

use holdfast_s3_gateway::admin::error::{AdminError, coded};
use http::{Method, StatusCode};

const LDAP: &str =
    "LDAP is configured at startup; set the MINIO_IDENTITY_LDAP_ variables on all nodes";
const REPLICATION: &str =
    "replication is not imported; set it up with adminctl replicate add or mc replicate add";
const BATCH: &str =
    "batch jobs are not supported; use mc mirror, mc cp or mc rm --recursive from a client";
const TIERS: &str = "tiering is not supported; all objects stay on the cluster's own drives";
pub(super) const FREEZE: &str = "freezing requests is not supported; stop the clients, or stop \
                                 the nodes with mc admin service stop";
const SPEED: &str = "use adminctl perf to measure drives, network and objects";
const FACTS: &str = "use adminctl support bundle to collect the state of all nodes in an archive";
const FIGURES: &str = "use adminctl top for request, drive and network activity, and adminctl \
                       scrub status for scrub progress";
/// MinIO's clients look for their vendor's subscription before they do anything about a fault.
pub(super) const SUBSCRIPTION: &str =
    "MinIO SUBNET is not supported; use adminctl top, perf, trace and support bundle";
pub(super) const SETTINGS: &str = "settings are flags and environment variables that each node \
                                   reads at startup; see /etc/default/holdfast";

/// Beginnings of calls, with what there is instead. The first that fits counts.
#[rustfmt::skip]
const INSTEAD: &[(&str, &str)] = &[
    ("idp-config/ldap", LDAP),
    ("idp", SETTINGS),
    ("update", "install the new package and restart the service, one node at a time"),
    ("inspect-data", "use adminctl object locate to see which drives store an object's shards"),
    ("healthinfo", FACTS),
    ("obdinfo", FACTS),
    ("metrics", FIGURES),
    ("profil", FACTS),
    ("speedtest", SPEED),
    ("bandwidth", "use adminctl replicate status, or the metrics of replication"),
    ("site-replication", "sites cannot all be writable; use adminctl site for a standby site"),
    ("force-unlock", "Holdfast does not use locks, so there is nothing to release"),
    ("top/locks", "Holdfast does not use locks, so there is nothing to list"),
    ("generate-job", BATCH),
    ("start-job", BATCH),
    ("list-jobs", BATCH),
    ("describe-job", BATCH),
    ("status-job", BATCH),
    ("cancel-job", BATCH),
    ("tier", TIERS),
    ("clear-config-history-kv", SETTINGS),
    ("restore-config-history-kv", SETTINGS),
    ("config", SETTINGS),
];

/// One sentence on what there is instead of a file of MinIO whose setting is not kept here.
pub(super) fn setting(file: &str) -> &'static str {
    match file {
        "replication.xml" | "bucket-targets.json" => REPLICATION,
        _ => "unknown setting",
    }
}

/// The error for what is not there, in one sentence.
pub(super) fn refused(sentence: &str) -> AdminError {
    coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, sentence)
}

/// The error for a call that nobody answers.
pub(super) fn of(method: &Method, call: &str) -> AdminError {
    let known = INSTEAD.iter().find(|(begins, _)| call.starts_with(begins));
    match known {
        Some((_, sentence)) => refused(sentence),
        None => refused(&format!(
            "{method} {call} is not supported; adminctl --help lists the available commands"
        )),
    }
}

/// `mc` takes this code for "nothing to show".
pub(super) fn no_rebalance() -> AdminError {
    coded("XMinioAdminRebalanceNotStarted", StatusCode::NOT_FOUND, "no rebalance is running")
}
