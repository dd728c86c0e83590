//! Planted bugs, which check the tests: the tests of docs/reliability.md must catch each of them.
//!
//! Only development builds, and builds with the feature `sabotage`, can plant them. In all others
//! [`planted`] is the constant `false`, and the compiler removes the code that depends on it.

use std::sync::atomic::{AtomicU8, Ordering};

/// A bug that can be planted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Bug {
    /// A write is acknowledged with one holder fewer than the protocol requires.
    AckEarly = 1,
    /// A read decides from one reply fewer than R.
    ReadBelowQuorum,
    /// The healer restores a shard from bytes that are not the version's.
    HealStaleShard,
    /// Repair records are written, but never processed.
    RepairsDropped,
    /// Drives accept requests with an older set epoch.
    SetEpochIgnored,
    /// Drives accept requests with an older bucket epoch.
    BucketEpochIgnored,
    /// Blocks of a volume are reused before the record that freed them is durable.
    ExtentReusedEarly,
    /// A write replaces a version regardless of its retention.
    RetentionIgnored,
    /// The search for a key's latest version ends at a deleted one.
    TombstoneHidesOlder,
    /// The version `null` ranks below all others, regardless of when it was written.
    NullRanksOldest,
    /// A move hands keys over without the last comparison, which runs while writes to them wait.
    MoveSkipsLastPass,
    /// A move does not copy delete markers.
    MoveDropsMarkers,
    /// Events are delivered from their writer's memory, and never stored.
    EventsNotStored,
    /// A write during which a node failed is re-encoded only if its version is the latest.
    ReencodeOnlyLatest,
    /// A writer does not conclude from a register's head that its deletion of a version was never
    /// chosen. It relies only on what the drives remember about the attempt.
    DeleteNeedsMemory,
    /// Writers ignore the ballot that a restarted drive treats as promised for every key.
    CeilingIgnored,
    /// A writer forgets which of its own rounds failed.
    FailedRoundsForgotten,
    /// A replica is stored no matter how long ago its sender read the version.
    ReplicaAgeIgnored,
    /// The replica delete of an absent version writes no tombstone.
    ReplicaDeleteUnrecorded,
    /// A replica replaces a tombstone that is newer than its sender's read.
    ReplicaTombstoneIgnored,
    /// A replica delete does not apply the sender's newer object lock to the version.
    ReplicaDeleteKeepsLock,
    /// A replica delete of `null` also removes a later `null`.
    ReplicaDeleteAnyNull,
    /// A replica delete that removed a version is not replicated back to its sender.
    ReplicaDeleteNotEchoed,
    /// A delete is sent before earlier writes have arrived.
    DeleteOvertakesWrite,
    /// Lifecycle rules delete versions that a destination lacks.
    UnsentVersionExpires,
    /// A site does not notice that it was restored to an earlier state.
    RestoreUnnoticed,
    /// A site that has abandoned a set does not report the loss to the other site.
    LostSetUnreported,
    /// A repair of a replication destination removes the versions that its source has lost.
    RepairRemovesLost,
    /// A node does not report what its repairs wait for.
    WaitHidden,
    /// A transition frees the shards once its upload has ended, without verifying the remote bytes.
    TierFreesEarly,
}

/// Every bug, with its name on the command line and a description.
pub const BUGS: [(Bug, &str, &str); 30] = [
    (Bug::AckEarly, "ack-early", "acknowledge a write at one drive fewer than A_v"),
    (Bug::ReadBelowQuorum, "read-below-quorum", "conclude from R - 1 answers"),
    (Bug::HealStaleShard, "heal-stale-shard", "restore a shard from another version's bytes"),
    (Bug::RepairsDropped, "repairs-dropped", "never work off repair records"),
    (Bug::SetEpochIgnored, "set-epoch-ignored", "accept requests of an older set epoch"),
    (Bug::BucketEpochIgnored, "bucket-epoch-ignored", "accept requests of an older bucket epoch"),
    (Bug::ExtentReusedEarly, "extent-reused-early", "reuse blocks before their drop is durable"),
    (Bug::RetentionIgnored, "retention-ignored", "delete a version during its retention"),
    (Bug::TombstoneHidesOlder, "tombstone-hides-older", "take a deleted version for the last one"),
    (Bug::NullRanksOldest, "null-ranks-oldest", "rank the version null below all others"),
    (Bug::MoveSkipsLastPass, "move-skips-last-pass", "hand keys over without the last comparison"),
    (Bug::MoveDropsMarkers, "move-drops-markers", "move keys without their delete markers"),
    (Bug::EventsNotStored, "events-not-stored", "keep events only in their writer's memory"),
    (Bug::ReencodeOnlyLatest, "reencode-only-latest", "encode only the latest version again"),
    (Bug::DeleteNeedsMemory, "delete-needs-memory", "fail a deletion that no drive remembers"),
    (Bug::CeilingIgnored, "ceiling-ignored", "skip a restarted drive that refuses a ballot"),
    (Bug::FailedRoundsForgotten, "failed-rounds-forgotten", "forget the writer's failed rounds"),
    (Bug::ReplicaAgeIgnored, "replica-age-ignored", "store a replica that was read long ago"),
    (Bug::ReplicaDeleteUnrecorded, "replica-delete-unrecorded", "skip deletes of absent replicas"),
    (Bug::ReplicaTombstoneIgnored, "replica-tombstone-ignored", "store a replica over any delete"),
    (Bug::ReplicaDeleteKeepsLock, "replica-delete-keeps-lock", "ignore the lock in a delete"),
    (Bug::ReplicaDeleteAnyNull, "replica-delete-any-null", "delete a later null version too"),
    (Bug::ReplicaDeleteNotEchoed, "replica-delete-not-echoed", "send no replica delete back"),
    (Bug::DeleteOvertakesWrite, "delete-overtakes-write", "send deletes ahead of earlier writes"),
    (Bug::UnsentVersionExpires, "unsent-version-expires", "expire what a destination lacks"),
    (Bug::RestoreUnnoticed, "restore-unnoticed", "ignore that a site went back in time"),
    (Bug::LostSetUnreported, "lost-set-unreported", "hide an abandoned set from the other site"),
    (Bug::RepairRemovesLost, "repair-removes-lost", "remove the copies of lost versions"),
    (Bug::WaitHidden, "wait-hidden", "do not report what repairs wait for"),
    (Bug::TierFreesEarly, "tier-frees-early", "free shards before the tier's copy is verified"),
];

/// The bug called `name`.
#[must_use]
pub fn named(name: &str) -> Option<Bug> {
    BUGS.iter().find(|(_, known, _)| *known == name).map(|(bug, ..)| *bug)
}

/// Whether this build can plant bugs.
pub const IS_AVAILABLE: bool = cfg!(any(debug_assertions, feature = "sabotage"));

static PLANTED: AtomicU8 = AtomicU8::new(0);

/// Plants `bug` in this process, in place of any other. Has no effect unless [`IS_AVAILABLE`].
pub fn plant(bug: Bug) {
    PLANTED.store(bug as u8, Ordering::Relaxed);
}

/// Whether `bug` is planted in this process.
#[inline]
#[must_use]
pub fn planted(bug: Bug) -> bool {
    IS_AVAILABLE && PLANTED.load(Ordering::Relaxed) == bug as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every planted bug is found by its unique name, and none is active by default.
    #[test]
    fn bugs_are_found_by_name() {
        for (bug, name, _) in BUGS {
            assert_eq!(named(name), Some(bug));
            assert!(!planted(bug), "nothing is planted unasked");
        }
        assert_eq!(named("none"), None);
    }
}
