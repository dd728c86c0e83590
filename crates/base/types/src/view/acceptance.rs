//! The plan and the results of `adminctl drive accept`. When drives have lost writes, that command
//! puts them back into service without a rebuild (INV-ACCEPT-1). Other commands that can lose data
//! list their losses in the same form.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{DriveId, Keyspace, RegisterKey, VersionId};

/// The status of every drive that can be accepted contains this text.
pub const ACCEPT_COMMAND: &str = "`adminctl drive accept`";

/// The part of the command that each node carries out on its own drives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AcceptNodeCommand {
    /// Report the drives, and change nothing.
    Inspect,
    /// Record on the drives of a set that the command has begun.
    Mark(u16),
    /// Open these drives although they have lost writes.
    Open(Vec<DriveId>),
    /// Record on the drives of a set that the command has finished.
    Unmark(u16),
}

/// A drive as its node finds it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InspectedDrive {
    /// Its ID.
    pub drive: DriveId,
    /// Its node and path.
    pub place: String,
    /// A description of the loss that keeps it closed; empty if there is none.
    pub loss: String,
    /// For a closed drive, the time up to which the drive has recorded changes, in microseconds
    /// since the Unix epoch; 0 if that time is unknown.
    pub current_until_micros: u64,
    /// Whether its directory contains nothing that could be opened.
    pub is_empty: bool,
    /// Whether the command has begun on it and has not finished.
    pub is_marked: bool,
    /// The changes in the lost part of its log. A long list comes in several reports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<LossView>,
}

/// The command's plan for one erasure set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SetAcceptance {
    /// The set.
    pub set: u16,
    /// The drives that are closed because they have lost writes.
    pub drives: Vec<InspectedDrive>,
    /// The key ranges for which too few drives still have their records.
    pub ranges: Vec<String>,
    /// The changes in the lost parts of the drives' logs. They are listed only if no drive of the
    /// set is intact.
    pub changes: Vec<LossView>,
    /// The slots whose directories are empty, one bit each.
    pub empty_slots: u16,
}

/// The command's plan for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceptPlan {
    /// The sets that it would accept.
    pub sets: Vec<SetAcceptance>,
    /// The drives that it leaves alone, because their sets can rebuild them.
    pub rebuilt: Vec<String>,
    /// Why other sets cannot be accepted now.
    pub obstacles: Vec<String>,
}

/// The effect of a loss on an object or a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LossKind {
    /// Too few of its shards are left.
    Lost,
    /// Its newest state is lost, so it has returned to an earlier one.
    Reverted,
    /// It was changed in a lost part of a log.
    ChangeLost,
    /// It is intact, but a client may have deleted it.
    MaybeDeleted,
    /// A bucket has lost its name and settings, and was given a new name.
    Renamed,
    /// Some drives still had a bucket that a client has deleted. The bucket stays deleted.
    Deleted,
    /// It depends on closed drives, and those drives probably lack its newest state.
    MaybeLost,
    /// It cannot be decrypted, because the command gives up its encryption key.
    Unreadable,
    /// A change of it, or an event about it, never reaches the replication destination or
    /// notification target.
    NotSent,
}

/// An object or a record that a loss affects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LossView {
    /// The bucket's name, or its ID if the name is unknown. Empty for the cluster's own records.
    pub bucket: String,
    /// The object's key, or a description of the record. Empty for a bucket's record.
    pub key: String,
    /// The version ID, or empty for the version `null`.
    pub version: String,
    /// The effect of the loss.
    pub outcome: LossKind,
}

impl LossView {
    /// Describes a register. An object's bucket is given by its ID.
    #[must_use]
    pub fn of(register: &RegisterKey, version: VersionId, outcome: LossKind) -> Self {
        let name = register.placing_name().unwrap_or_default();
        let name = String::from_utf8_lossy(&name).into_owned();
        let id = register.bucket.to_string();
        let (bucket, key) = match register.space {
            Keyspace::Object => (id, name),
            Keyspace::Upload | Keyspace::Part => (id, format!("{name} (multipart upload)")),
            Keyspace::Bucket => (name, String::new()),
            Keyspace::Document => (String::new(), format!("the cluster record {name}")),
            Keyspace::Feed => (String::new(), "queued events or replication".to_owned()),
        };
        let version = if version.is_null() { String::new() } else { version.to_string() };
        Self { bucket, key, version, outcome }
    }

    /// Replaces the bucket's ID with its name, if `names` has it.
    #[must_use]
    pub fn named(self, names: &BTreeMap<String, String>) -> Self {
        Self { bucket: names.get(&self.bucket).unwrap_or(&self.bucket).clone(), ..self }
    }
}

/// A page of the losses that a command would cause.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LossPage {
    /// The objects and records. There may be none although another page follows.
    pub keys: Vec<LossView>,
    /// Descriptions of possible further losses, each with the reason why its keys cannot be listed.
    pub unnamed: Vec<String>,
    /// The marker of the next page, if there is one.
    pub next: Option<String>,
}

/// The result of one step of the command.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceptProgress {
    /// The set's epoch, after the step that raises it.
    pub epoch: u64,
    /// The registers that were compared.
    pub compared: u64,
    /// The objects and records that are affected.
    pub losses: Vec<LossView>,
    /// Where the comparison continues, if it is not complete.
    pub next: Option<String>,
    /// The names of all buckets by their IDs, after the step that checks them.
    pub buckets: BTreeMap<String, String>,
    /// Why the step stopped after these results. Empty if it succeeded.
    pub error: String,
}
