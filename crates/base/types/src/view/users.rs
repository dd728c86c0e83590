//! Users, groups, policies and access keys: what adminctl is shown of them, and what it asks for.
//!
//! Times are seconds since 1970; 0: never. No view has a secret but [`MadeKeyView`], which is answered once.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserView {
    /// His name, which is his access key.
    pub user: String,
    /// Whether he and his keys may sign.
    pub is_enabled: bool,
    /// Policies attached to him.
    pub policies: Vec<String>,
    /// Groups that he is in.
    pub groups: Vec<String>,
    /// How many further keys he has.
    pub access_keys: usize,
    /// When he was made.
    pub created_at: u64,
    /// When he was changed last.
    pub updated_at: u64,
}

/// A group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupView {
    /// Its name.
    pub group: String,
    /// Whether members have its policies.
    pub is_enabled: bool,
    /// Policies attached to it.
    pub policies: Vec<String>,
    /// Users who are in it.
    pub members: Vec<String>,
    /// When it was changed last.
    pub updated_at: u64,
}

/// A policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyView {
    /// Its name.
    pub policy: String,
    /// Whether it is there from the start, and stays as it is.
    pub is_built_in: bool,
    /// Users who have it.
    pub users: Vec<String>,
    /// Groups that have it.
    pub groups: Vec<String>,
    /// The document, as it was written.
    pub document: String,
    /// Whether the document is evaluated by MinIO's rules instead of AWS's.
    pub is_minio: bool,
    /// When it was changed last.
    pub updated_at: u64,
}

/// A further access key of somebody.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessKeyView {
    /// The key.
    pub access_key: String,
    /// Whose it is.
    pub user: String,
    /// Whether it may sign.
    pub is_enabled: bool,
    /// For people.
    pub name: String,
    /// For people.
    pub description: String,
    /// The policy that limits it; empty when it may do what its user may.
    pub policy: String,
    /// When it ends.
    pub expires_at: u64,
    /// When it was made.
    pub created_at: u64,
}

/// A new access key with its secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MadeKeyView {
    /// Whose it is.
    pub user: String,
    /// The key.
    pub access_key: String,
    /// Its secret key. Nobody is shown it again.
    pub secret_key: SecretText,
    /// When it ends.
    pub expires_at: u64,
}

/// What became of an entry of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportedView {
    /// `user`, `group`, `policy`, `access key`, or whose policies these are.
    pub kind: String,
    /// Its name here.
    pub name: String,
    /// `added`, `skipped` or `failed`; for `adminctl import` also `updated` or `removed`.
    pub outcome: String,
    /// Why it was not added.
    pub why: String,
    /// Whether it was skipped although the cluster lacks it; `None` from older releases.
    pub is_left_out: Option<bool>,
}

/// Whether somebody may do something.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionView {
    /// Who; `nobody` for those who do not sign.
    pub user: String,
    /// What.
    pub action: String,
    /// To what, as policies name it.
    pub resource: String,
    /// Whether he may.
    pub is_allowed: bool,
    /// What decides it.
    pub why: String,
    /// What else there is to know: that there is no such object, say.
    pub note: String,
}

/// Somebody who may or may not do something.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionQuestion {
    /// Who: a user or an access key. Empty: whoever asks.
    pub user: String,
    /// Whether those who do not sign are meant.
    pub is_anonymous: bool,
    /// What: `s3:GetObject`.
    pub action: String,
    /// To what: `bucket/key`, `bucket`, or an ARN.
    pub resource: String,
    /// The address that he comes from; empty: that of whoever asks.
    pub source_ip: String,
    /// What he asks a list for.
    pub prefix: String,
    /// Where its names end: `/` for a list of one folder.
    pub delimiter: String,
}

/// A change of users, groups, policies or access keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserOrder {
    /// Makes a user.
    AddUser {
        /// His name.
        user: String,
        /// His secret key; empty: one is made.
        secret_key: SecretText,
        /// Policies that he gets.
        policies: Vec<String>,
        /// Groups that he comes into.
        groups: Vec<String>,
    },
    /// Gives a user another secret key.
    SetSecretKey {
        /// His name.
        user: String,
        /// The secret key; empty: one is made.
        secret_key: SecretText,
    },
    /// Lets a user sign, or keeps him from it.
    EnableUser {
        /// His name.
        user: String,
        /// Whether he may sign.
        is_enabled: bool,
    },
    /// Removes a user with all that he has here but his buckets.
    RemoveUser {
        /// His name.
        user: String,
    },
    /// Ends a user's temporary keys.
    EndSessions {
        /// His name.
        user: String,
    },
    /// Brings users into a group, which is made if there is none.
    AddMembers {
        /// Its name.
        group: String,
        /// Their names.
        users: Vec<String>,
    },
    /// Takes users out of a group.
    RemoveMembers {
        /// Its name.
        group: String,
        /// Their names.
        users: Vec<String>,
    },
    /// Gives members the group's policies, or takes them away.
    EnableGroup {
        /// Its name.
        group: String,
        /// Whether members have them.
        is_enabled: bool,
    },
    /// Removes a group that nobody is in.
    RemoveGroup {
        /// Its name.
        group: String,
    },
    /// Makes a policy, or replaces it for all who have it.
    SetPolicy {
        /// Its name.
        policy: String,
        /// The document.
        document: String,
    },
    /// Creates or replaces a policy that is evaluated by MinIO's rules.
    SetMinioPolicy {
        /// Its name.
        policy: String,
        /// The document.
        document: String,
    },
    /// Removes a policy that nobody has.
    RemovePolicy {
        /// Its name.
        policy: String,
    },
    /// Gives policies to a user or a group.
    Attach {
        /// Their names.
        policies: Vec<String>,
        /// Who gets them.
        holder: PolicyHolder,
    },
    /// Takes policies away from a user or a group.
    Detach {
        /// Their names.
        policies: Vec<String>,
        /// Who has them.
        holder: PolicyHolder,
    },
    /// Makes an access key.
    AddAccessKey(NewAccessKey),
    /// Lets an access key sign, or keeps it from it.
    EnableAccessKey {
        /// The key.
        access_key: String,
        /// Whether it may sign.
        is_enabled: bool,
    },
    /// Removes an access key.
    RemoveAccessKey {
        /// The key.
        access_key: String,
    },
}

/// Who policies are attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyHolder {
    /// A user.
    User(String),
    /// A group.
    Group(String),
}

/// An access key that is to be made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewAccessKey {
    /// Whose it will be; empty: of whoever asks.
    pub user: String,
    /// For people.
    pub name: String,
    /// For people.
    pub description: String,
    /// What limits it; empty: nothing.
    pub policy: String,
    /// When it ends.
    pub expires_at: u64,
}

/// A secret key on its way: never printed by accident.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText(..)")
    }
}
