//! The report of an import.

use crate::directory::ChangeError;

/// The report on one entry of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedEntry {
    /// The kind of entry.
    pub kind: ImportedKind,
    /// Its name in this cluster.
    pub name: String,
    /// What the import did with it.
    pub outcome: EntryOutcome,
}

/// Kinds of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportedKind {
    /// A policy.
    Policy,
    /// A user.
    User,
    /// A group with its members.
    Group,
    /// A service account.
    AccessKey,
    /// Policies of a user.
    UserPolicies,
    /// Policies of a group.
    GroupPolicies,
    /// The policies of an LDAP or OpenID user.
    FederatedPolicies,
}

/// What an import did with an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryOutcome {
    /// The entry was created.
    Added,
    /// The entry existed, and was changed to match the files.
    Updated,
    /// The entry was removed, because it is not in the files.
    Removed,
    /// Nothing was changed, for this reason.
    Skipped(String),
    /// The entry was not imported because it would have no effect, for this reason.
    LeftOut(&'static str),
    /// The entry has less access than the files give it, for this reason. This is not a failure.
    Withheld(String),
    /// The entry's policy was imported unchanged, but allows less than in MinIO. The text says how.
    Narrowed(String),
    /// The entry could not be imported as it is in the files, for this reason.
    Failed(String),
}

impl From<ChangeError> for EntryOutcome {
    fn from(error: ChangeError) -> Self {
        Self::Failed(error.to_string())
    }
}
