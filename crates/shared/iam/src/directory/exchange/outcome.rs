//! The report of an import.

use crate::directory::ChangeError;

/// What became of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Imported {
    /// Of what kind it is.
    pub kind: ImportedKind,
    /// Its name here.
    pub name: String,
    /// What became of it.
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
    /// A further access key of somebody.
    AccessKey,
    /// Policies of a user.
    UserPolicies,
    /// Policies of a group.
    GroupPolicies,
    /// The policies of an LDAP or OpenID user.
    FederatedPolicies,
}

/// What became of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryOutcome {
    /// It is here now.
    Added,
    /// It was here, and is now as in the files.
    Updated,
    /// It is not in the files, and is gone now.
    Removed,
    /// There was no need, for this reason.
    Skipped(String),
    /// It is not here, and would have no effect, for this reason.
    LeftOut(&'static str),
    /// It has less access than the files give it, for this reason. This is not a failure.
    Withheld(String),
    /// It is not here, for this reason.
    Failed(String),
}

impl From<ChangeError> for EntryOutcome {
    fn from(error: ChangeError) -> Self {
        Self::Failed(error.to_string())
    }
}
