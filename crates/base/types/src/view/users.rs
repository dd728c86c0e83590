//! The views of users, groups, policies and access keys, and the admin requests about them.
//!
//! Times are in seconds since 1970, and 0 means never. The only view with a secret is
//! [`CreatedKeyView`], which is returned just once.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserView {
    /// The user's name, which is also their access key.
    pub user: String,
    /// Whether the user and their access keys can sign requests.
    pub is_enabled: bool,
    /// The policies attached to the user.
    pub policies: Vec<String>,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The number of the user's additional access keys.
    pub access_keys: usize,
    /// When the user was created.
    pub created_at: u64,
    /// When the user was last changed.
    pub updated_at: u64,
}

/// A group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupView {
    /// Its name.
    pub group: String,
    /// Whether its policies apply to its members.
    pub is_enabled: bool,
    /// Policies attached to it.
    pub policies: Vec<String>,
    /// Its members.
    pub members: Vec<String>,
    /// When it was last changed.
    pub updated_at: u64,
}

/// A policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyView {
    /// Its name.
    pub policy: String,
    /// Whether it is predefined and cannot be changed.
    pub is_built_in: bool,
    /// The users that it is attached to.
    pub users: Vec<String>,
    /// The groups that it is attached to.
    pub groups: Vec<String>,
    /// The document, as it was written.
    pub document: String,
    /// Whether the document is evaluated by MinIO's rules instead of AWS's.
    pub is_minio: bool,
    /// When it was last changed.
    pub updated_at: u64,
}

/// An additional access key of a user, which MinIO also calls a service account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessKeyView {
    /// The key.
    pub access_key: String,
    /// The user that owns it.
    pub user: String,
    /// Whether it can sign requests.
    pub is_enabled: bool,
    /// A display name.
    pub name: String,
    /// A free-form description.
    pub description: String,
    /// The policy that restricts it; empty if it has all of its user's permissions.
    pub policy: String,
    /// When it expires.
    pub expires_at: u64,
    /// When it was created.
    pub created_at: u64,
}

/// A new access key with its secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CreatedKeyView {
    /// The user that owns it.
    pub user: String,
    /// The key.
    pub access_key: String,
    /// Its secret key, which is never shown again.
    pub secret_key: SecretText,
    /// When it expires.
    pub expires_at: u64,
}

/// The result of importing one user, group, policy, access key or policy attachment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportedView {
    /// `user`, `group`, `policy`, `access key`, `policies of user` or `policies of group`.
    pub kind: String,
    /// Its name in this cluster.
    pub name: String,
    /// `added`, `skipped`, `failed`, or `withheld` if it got less access than it has at the source.
    /// For `adminctl import` also `updated` or `removed`.
    pub outcome: String,
    /// Why it was skipped, was withheld or failed.
    pub why: String,
    /// Whether it was `skipped` because it would have no effect here, and not because the cluster
    /// already has it.
    pub is_left_out: Option<bool>,
}

/// The response to a [`DecisionQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionView {
    /// The user or access key that was evaluated; `nobody` for an anonymous client.
    pub user: String,
    /// The policy action.
    pub action: String,
    /// The resource, as policies name it.
    pub resource: String,
    /// Whether the action is allowed.
    pub is_allowed: bool,
    /// The reason for the decision.
    pub why: String,
    /// An additional remark, for example that the object does not exist.
    pub note: String,
}

/// A query that asks whether a user would be allowed to perform an action on a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionQuery {
    /// A user or an access key; empty for the caller.
    pub user: String,
    /// Whether to evaluate an anonymous client instead of `user`.
    pub is_anonymous: bool,
    /// The policy action, such as `s3:GetObject`.
    pub action: String,
    /// The resource: `bucket/key`, `bucket`, or an ARN.
    pub resource: String,
    /// The client address to assume; empty for the caller's address.
    pub source_ip: String,
    /// The prefix, if the action is a listing.
    pub prefix: String,
    /// The delimiter of that listing: `/` to list one directory.
    pub delimiter: String,
}

/// A change of users, groups, policies or access keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserAdminCommand {
    /// Creates a user.
    AddUser {
        /// The user's name.
        user: String,
        /// The secret key; empty to generate one.
        secret_key: SecretText,
        /// The policies to attach.
        policies: Vec<String>,
        /// The groups to join.
        groups: Vec<String>,
    },
    /// Replaces a user's secret key.
    SetSecretKey {
        /// The user's name.
        user: String,
        /// The secret key; empty to generate one.
        secret_key: SecretText,
    },
    /// Enables or disables a user.
    EnableUser {
        /// The user's name.
        user: String,
        /// Whether the user can sign requests.
        is_enabled: bool,
    },
    /// Removes a user and their access keys. Their buckets stay.
    RemoveUser {
        /// The user's name.
        user: String,
    },
    /// Revokes a user's temporary credentials.
    EndSessions {
        /// The user's name.
        user: String,
    },
    /// Adds users to a group, and creates the group if it does not exist.
    AddMembers {
        /// The group's name.
        group: String,
        /// The users' names.
        users: Vec<String>,
    },
    /// Removes users from a group.
    RemoveMembers {
        /// The group's name.
        group: String,
        /// The users' names.
        users: Vec<String>,
    },
    /// Enables or disables a group.
    EnableGroup {
        /// Its name.
        group: String,
        /// Whether its policies apply to its members.
        is_enabled: bool,
    },
    /// Removes a group that has no members.
    RemoveGroup {
        /// Its name.
        group: String,
    },
    /// Creates a policy, or replaces it for all users and groups that it is attached to.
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
    /// Removes a policy that is not attached to any user or group.
    RemovePolicy {
        /// Its name.
        policy: String,
    },
    /// Attaches policies to a user or a group.
    Attach {
        /// The policies' names.
        policies: Vec<String>,
        /// The user or group.
        holder: PolicyHolder,
    },
    /// Detaches policies from a user or a group.
    Detach {
        /// The policies' names.
        policies: Vec<String>,
        /// The user or group.
        holder: PolicyHolder,
    },
    /// Creates an access key.
    AddAccessKey(NewAccessKey),
    /// Enables or disables an access key.
    EnableAccessKey {
        /// The key.
        access_key: String,
        /// Whether it can sign requests.
        is_enabled: bool,
    },
    /// Removes an access key.
    RemoveAccessKey {
        /// The key.
        access_key: String,
    },
}

/// The user or group that policies are attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyHolder {
    /// A user.
    User(String),
    /// A group.
    Group(String),
}

/// A request to create an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewAccessKey {
    /// The user that will own it; empty for the caller.
    pub user: String,
    /// A display name.
    pub name: String,
    /// A free-form description.
    pub description: String,
    /// The policy that restricts it; empty for no restriction.
    pub policy: String,
    /// When it expires.
    pub expires_at: u64,
}

/// A secret key in a request or response. Its `Debug` output hides the secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText(..)")
    }
}
