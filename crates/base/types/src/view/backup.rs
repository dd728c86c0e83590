//! An unfinished backup, and the pause of replication after a restore.

use serde::{Deserialize, Serialize};

/// A backup that was started and has not been finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupView {
    /// The seconds until its time limit; `None` once the limit has passed.
    pub seconds_left: Option<u64>,
    /// If the backup has paused client writes, the seconds until they resume without a command;
    /// otherwise `None`.
    pub hold_seconds_left: Option<u64>,
    /// Why `adminctl backup finish` will not accept the copies of the drives; empty if there is no
    /// reason so far.
    pub refusal: String,
}

/// Why a node does not connect to replication destinations or to the other site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicationPause {
    /// The node started during a backup, so it may be running on a copy of the drives.
    UnfinishedBackup,
    /// The cluster was restored, or all its addresses have changed. The original may still run.
    Restored,
}

impl ReplicationPause {
    /// The problem, for operators.
    #[must_use]
    pub const fn cause(self) -> &'static str {
        match self {
            Self::UnfinishedBackup => {
                "replication is paused, because a node started during a backup and may be a copy"
            }
            Self::Restored => {
                "replication is paused, because this cluster was restored or has only new addresses"
            }
        }
    }

    /// The fix, for operators.
    #[must_use]
    pub const fn cure(self) -> &'static str {
        match self {
            Self::UnfinishedBackup => {
                "run `adminctl backup finish` on the original cluster, or `adminctl drive accept \
                 --restored` on a copy"
            }
            Self::Restored => {
                "if the original cluster is gone for good, run `adminctl backup finish \
                 --resume-replication`"
            }
        }
    }
}
