//! The errors for MinIO's calls that Holdfast does not support. Each has a one-sentence message,
//! which `mc` prints. The message names an alternative if there is one.

use holdfast_s3_gateway::admin::error::{AdminError, AdminResult, coded};
use http::StatusCode;

pub(crate) const LDAP: &str =
    "LDAP is configured at startup; set the MINIO_IDENTITY_LDAP_ variables on all nodes";
const REPLICATION: &str =
    "replication is not imported; set it up with adminctl replicate add or mc replicate add";
pub(crate) const BATCH: &str =
    "batch jobs are not supported; use mc mirror, mc cp or mc rm --recursive from a client";
pub(crate) const FREEZE: &str = "freezing requests is not supported; stop the clients, or stop \
                                 the nodes with mc admin service stop";
pub(crate) const SPEED: &str = "use adminctl perf to measure drives, network and objects";
pub(crate) const FACTS: &str =
    "use adminctl support bundle to collect the state of all nodes in an archive";
pub(crate) const METRICS_ALTERNATIVE: &str = "use adminctl top for request, drive and network \
    activity, and adminctl scrub status for scrub progress";
/// MinIO's clients query the SUBNET subscription before they run any diagnostic command.
pub(crate) const SUBSCRIPTION: &str =
    "MinIO SUBNET is not supported; use adminctl top, perf, trace and support bundle";
pub(crate) const SETTINGS: &str = "settings are flags and environment variables that each node \
                                   reads at startup; see /etc/default/holdfast";
pub(crate) const UPDATE: &str =
    "install the new package and restart the service, one node at a time";
pub(crate) const INSPECT: &str =
    "use adminctl object locate to see which drives store an object's shards";
pub(crate) const BANDWIDTH: &str = "use adminctl replicate status, or the metrics of replication";
pub(crate) const SITES: &str = "sites cannot all be writable; use adminctl site for a standby site";
pub(crate) const UNLOCK: &str = "Holdfast does not use locks, so there is nothing to release";
pub(crate) const LOCKS: &str = "Holdfast does not use locks, so there is nothing to list";
pub(crate) const KMS: &str =
    "keys can be created, listed and checked; adminctl kms --help lists the other commands";

/// The message for a file in a MinIO archive whose bucket setting is not imported.
pub(super) fn setting(file: &str) -> &'static str {
    match file {
        "replication.xml" | "bucket-targets.json" => REPLICATION,
        _ => "unknown setting",
    }
}

/// The error for an unsupported feature, with `sentence` as its message.
pub(super) fn refused(sentence: &str) -> AdminError {
    coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, sentence)
}

/// The handler of an unsupported call that has its own message.
pub(crate) fn refuse(sentence: &str) -> AdminResult<String> {
    Err(refused(sentence))
}

/// The error for a call that has no route.
pub(crate) fn unsupported(call: &str) -> AdminError {
    refused(&format!("{call} is not supported; adminctl --help lists the available commands"))
}

/// `mc` treats this error code as "nothing to show".
pub(super) fn no_rebalance() -> AdminError {
    coded("XMinioAdminRebalanceNotStarted", StatusCode::NOT_FOUND, "no rebalance is running")
}
