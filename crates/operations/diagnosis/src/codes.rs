//! The codes of problems. Some diagnoses, such as `space`, define their own.
//!
//! Each code needs an entry in docs/troubleshooting.md. A released code is never renamed.

use crate::problem::{Code, codes};

codes! {
    NO_QUORUM = "no-quorum" in Drives;
    NODE_UNREACHABLE = "node-unreachable" in Drives;
    NODE_SILENT = "node-silent" in Other;
    DRIVE_DOWN = "drive-down" in Drives;
    DRIVE_TAKEN_OFFLINE = "drive-taken-offline" in Drives;
    DRIVE_LOST_WRITES = "drive-lost-writes" in Drives;
    DRIVE_REBUILDING = "drive-rebuilding" in Repair;
    WRITES_AT_RISK = "writes-at-risk" in Drives;
    ACCEPT_UNFINISHED = "accept-unfinished" in Other;

    OBJECTS_UNREADABLE = "objects-unreadable" in Repair;
    WRITE_LOST = "write-lost" in Repair;
    SHARDS_MISSING = "shards-missing" in Repair;
    SHARDS_CORRUPT = "shards-corrupt" in Repair;
    SHARDS_LACK_SPACE = "shards-lack-space" in Repair;
    HEAL_FAILING = "heal-failing" in Repair;

    REBUILDS_PAUSED = "rebuilds-paused" in Repair;
    SCRUB_PAUSED = "scrub-paused" in Repair;
    JOBS_PAUSED = "jobs-paused" in Other;
    MOVE_PAUSED = "move-paused" in Other;
    MOVE_BLOCKED = "move-blocked" in Other;
    WORK_HELD_UP = "work-held-up" in Repair;
    WORKER_FAILING = "worker-failing" in Other;
    WORKER_LACKS_DRIVES = "worker-lacks-drives" in Other;
    WORKER_PANICKED = "worker-panicked" in Other;
    STATE_UNKNOWN = "state-unknown" in Other;
    REQUESTS_FAILED = "requests-failed" in Other;
    UPLOADS_ABANDONED = "uploads-abandoned" in Other;

    CERTIFICATE = "certificate" in Other;
    KEY_UNAVAILABLE = "key-unavailable" in Kms;
    KEY_NEEDS_REWRAP = "key-needs-rewrap" in Kms;
    KEY_UNPROTECTED = "key-unprotected" in Kms;
    EVENTS_UNDELIVERED = "events-undelivered" in Events;
    VOLUMES_DIFFER = "volumes-differ" in Other;
    SETTINGS_DIFFER = "settings-differ" in Other;
    SETUP_RISK = "setup-risk" in Other;
    GRANTS_REMAIN = "grants-remain" in Other;
    NODE_WARNING = "node-warning" in Other;

    BACKUP_UNFINISHED = "backup-unfinished" in Other;
    REPLICATION_PAUSED = "replication-paused" in Replication;
    REPLICATION_BEHIND = "replication-behind" in Replication;
    STANDBY_BEHIND = "standby-behind" in Replication;
    DESTINATION_DIFFERS = "destination-differs" in Replication;
    DESTINATION_FULL = "destination-full" in Replication;
    EXPIRY_HELD = "expiry-held" in Replication;
    SITE_FAILING = "site-failing" in Replication;
    PRIMARY_LOST_DATA = "primary-lost-data" in Replication;
    TWO_PRIMARIES = "two-primaries" in Replication;
    REVOCATION_UNCONFIRMED = "revocation-unconfirmed" in Replication;

    TIER_UNREACHABLE = "tier-unreachable" in Other;
    TIER_FAILING = "tier-failing" in Other;
    TIER_OBJECTS_LOST = "tier-objects-lost" in Other;
    TIER_PAUSED = "tier-paused" in Other;

    CACHE_FAILING = "cache-failing" in Caches;
    CACHE_PEERS_FAILING = "cache-peers-failing" in Caches;
    PIN_INCOMPLETE = "pin-incomplete" in Caches;
    HUB_TAG_STALE = "hub-tag-stale" in Other;
    HUB_FULL = "hub-full" in Other;
}

/// The symptoms of drives that cannot be reached or written.
pub(crate) const MISSING_DRIVE_SYMPTOMS: &[Code] =
    &[WRITES_AT_RISK, SHARDS_MISSING, HEAL_FAILING, WORK_HELD_UP, WORKER_LACKS_DRIVES];

/// The further symptoms of a set that refuses the requests of a node.
pub(crate) const OUTAGE_SYMPTOMS: &[Code] = &[REQUESTS_FAILED, STATE_UNKNOWN];
