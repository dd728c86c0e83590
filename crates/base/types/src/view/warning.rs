//! A node's warnings about itself.

use serde::{Deserialize, Serialize};

/// A warning, whose text includes the fix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeWarning {
    /// What it is about.
    pub kind: WarningKind,
    /// The message, which may quote other servers.
    pub text: String,
}

impl NodeWarning {
    /// A warning of this kind.
    #[must_use]
    pub fn new(kind: WarningKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }
}

/// What a warning is about. The more urgent kinds sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarningKind {
    /// The node cannot use an encryption key.
    KeyUnavailable,
    /// The key ring still depends on an old root key.
    OldRootKey,
    /// No root key protects the key ring.
    NoRootKey,
    /// Another node or a gateway differs in a setting that must be the same everywhere.
    Settings,
    /// A certificate is invalid, or expires soon.
    Certificate,
    /// Events do not reach their target.
    Events,
    /// There were two primaries, and this site can rejoin the other one now.
    Demoted,
    /// There were two primaries, but this site cannot rejoin the other one now.
    TwoPrimaries,
    /// The work for the other site fails for another reason.
    Site,
    /// The node's volumes differ from the cluster.
    Volumes,
    /// `adminctl drive accept` has not finished.
    UnfinishedAccept,
    /// The warning comes from another release, and its kind is unknown.
    #[serde(other)]
    Other,
}
