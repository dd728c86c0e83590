//! The changes that can be made to the user directory, and their errors.

use super::{
    records::{Parent, UserOrGroup},
    sealing::Secret,
};
use crate::PolicyError;

/// One change, which is applied atomically.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates or updates a user. `None` keeps the current value. A new user needs a secret, and is
    /// enabled by default.
    PutUser {
        /// The user's name, which is also their access key.
        user: String,
        /// The user's secret key.
        secret: Option<Secret>,
        /// Whether the user may sign requests.
        is_enabled: Option<bool>,
    },
    /// Enables or disables a user, together with the user's keys and sessions.
    EnableUser {
        /// The user's name.
        user: String,
        /// Whether the user may sign requests.
        is_enabled: bool,
    },
    /// Removes a user with their keys, group memberships and sessions.
    RemoveUser {
        /// The user's name.
        user: String,
    },
    /// Revokes the sessions that were issued before a time. Clocks differ between nodes, so to
    /// revoke all sessions, pass a time that no clock has reached yet. Sessions that are issued
    /// after this change are valid even before that time.
    EndSessions {
        /// The owner of the sessions.
        parent: Parent,
        /// Sessions issued before this time are revoked.
        before_micros: u64,
    },
    /// Adds users to a group, and creates the group if it does not exist.
    AddMembers {
        /// The group's name.
        group: String,
        /// The users' names.
        users: Vec<String>,
    },
    /// Removes users from a group. The group remains even if it becomes empty.
    RemoveMembers {
        /// The group's name.
        group: String,
        /// The users' names.
        users: Vec<String>,
    },
    /// Enables or disables a group.
    EnableGroup {
        /// The group's name.
        group: String,
        /// Whether the members get the group's policies.
        is_enabled: bool,
    },
    /// Removes a group, which must have no members.
    RemoveGroup {
        /// The group's name.
        group: String,
    },
    /// Creates a policy, or replaces it everywhere that it is attached.
    PutPolicy {
        /// The policy's name.
        policy: String,
        /// The document.
        text: String,
    },
    /// Removes a policy, which must not be attached anywhere.
    RemovePolicy {
        /// The policy's name.
        policy: String,
    },
    /// Attaches policies. Those that are already attached are skipped.
    Attach {
        /// The user or group.
        holder: UserOrGroup,
        /// The policies' names.
        policies: Vec<String>,
    },
    /// Detaches policies. Those that are not attached are skipped.
    Detach {
        /// The user or group.
        holder: UserOrGroup,
        /// The policies' names.
        policies: Vec<String>,
    },
    /// Attaches these policies, and detaches all others.
    SetPolicies {
        /// The user or group.
        holder: UserOrGroup,
        /// The policies' names.
        policies: Vec<String>,
    },
    /// Creates an access key.
    AddKey(NewKey),
    /// Changes an access key.
    UpdateKey {
        /// The key to change.
        access_key: String,
        /// The new values.
        update: KeyUpdate,
    },
    /// Removes an access key.
    RemoveKey {
        /// The key to remove.
        access_key: String,
    },
}

/// An access key (service account) to create.
#[derive(Clone, Debug)]
pub struct NewKey {
    /// The owner.
    pub parent: Parent,
    /// The key.
    pub access_key: String,
    /// Its secret key.
    pub secret: Secret,
    /// A policy that limits the key. With `None`, the key has all of its parent's permissions.
    pub policy: Option<String>,
    /// A display name, which may be empty.
    pub name: String,
    /// A description, which may be empty.
    pub description: String,
    /// When the key expires; 0 for never.
    pub expires_micros: u64,
    /// Whether the key may sign requests.
    pub is_enabled: bool,
}

/// New values for an access key. `None` keeps the current value.
#[derive(Clone, Debug, Default)]
pub struct KeyUpdate {
    /// A new secret key.
    pub secret: Option<Secret>,
    /// A new policy that limits the key. An empty string removes the policy.
    pub policy: Option<String>,
    /// A new display name.
    pub name: Option<String>,
    /// A new description.
    pub description: Option<String>,
    /// When the key expires; 0 for never.
    pub expires_micros: Option<u64>,
    /// Whether the key may sign requests.
    pub is_enabled: Option<bool>,
}

/// What a change did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Whether somebody may have lost permissions. The response to such a change must wait until no
    /// gateway uses the old directory.
    pub removes_permissions: bool,
    /// Policies that were attached or detached.
    pub policies: Vec<String>,
}

/// Why a change was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// No user has this name.
    #[error("user `{user}` does not exist")]
    NoSuchUser {
        /// The name.
        user: String,
    },
    /// No group has this name.
    #[error("group `{group}` does not exist")]
    NoSuchGroup {
        /// The name.
        group: String,
    },
    /// No policy has this name.
    #[error("policy `{policy}` does not exist")]
    NoSuchPolicy {
        /// The name.
        policy: String,
    },
    /// No service account has this access key. A user's own key does not count.
    #[error("access key `{access_key}` does not exist")]
    NoSuchKey {
        /// The key.
        access_key: String,
    },
    /// The policies are already attached or detached as requested.
    #[error("the policies of {holder} are already as requested; nothing changed")]
    AlreadyApplied {
        /// The user or group.
        holder: UserOrGroup,
    },
    /// The group has members.
    #[error("remove group `{group}`: it still has members ({members}); remove them first")]
    GroupNotEmpty {
        /// The group.
        group: String,
        /// The number of members.
        members: usize,
    },
    /// The policy is still attached.
    #[error("remove policy `{policy}`: it is attached to {holder}; detach it first")]
    PolicyInUse {
        /// The policy.
        policy: String,
        /// One of the users or groups that it is attached to.
        holder: UserOrGroup,
    },
    /// The policy has a Deny that restricts a user who has it from an OpenID provider.
    #[error(
        "remove policy `{policy}`: its Deny restricts the OpenID user `{user}`; replace it with a \
         document without a Deny first, or remove the user"
    )]
    DenyInUse {
        /// The policy.
        policy: String,
        /// One of the users.
        user: String,
    },
    /// Disabling the group would give a member more permissions.
    #[error(
        "disable group `{group}`: user `{user}` has other policies, and would lose the Deny of \
         policy `{policy}`; disable the user, or first take the user or that policy from the group"
    )]
    GroupDenies {
        /// The group.
        group: String,
        /// One of its policies with a Deny.
        policy: String,
        /// One of its members.
        user: String,
    },
    /// The policy is built in.
    #[error("change policy `{policy}`: it is built in; create a policy with another name")]
    PolicyBuiltIn {
        /// The policy.
        policy: String,
    },
    /// The text is not a valid user name or access key.
    #[error("invalid user name or access key `{access_key}`: {why}")]
    InvalidAccessKey {
        /// The key.
        access_key: String,
        /// What is wrong.
        why: &'static str,
    },
    /// The text is not a valid secret key.
    #[error("invalid secret key: {why}")]
    InvalidSecretKey {
        /// What is wrong.
        why: &'static str,
    },
    /// The text is not a valid name of a group, policy or key, or not a valid key description.
    #[error("invalid name `{name}`: {why}")]
    InvalidName {
        /// The name.
        name: String,
        /// What is wrong.
        why: &'static str,
    },
    /// Another user or key has the name.
    #[error("a user or access key named `{access_key}` already exists; choose another name")]
    NameTaken {
        /// The name.
        access_key: String,
    },
    /// The name is one of root's access keys.
    #[error("`{access_key}` is the root user's access key; choose another name")]
    IsRoot {
        /// The name.
        access_key: String,
    },
    /// The document is not a valid policy.
    #[error("invalid policy: {cause}")]
    MalformedPolicy {
        /// What is wrong.
        cause: PolicyError,
    },
    /// The key's expiry time is in the past.
    #[error("set expiry of access key `{access_key}`: the time is in the past; choose a later one")]
    HasExpired {
        /// The key.
        access_key: String,
    },
    /// The key of an OpenID user would be valid for too long.
    #[error("an OpenID user's access key must expire within 90 days; choose an earlier time")]
    ExpiresTooLate,
    /// An OpenID user has keys that were created through another OpenID client, which may grant
    /// other permissions.
    #[error(
        "this user's access keys belong to the OpenID client `{client}`; sign in with that \
         client, or remove them first"
    )]
    KeysOfOtherClient {
        /// Its client ID.
        client: String,
    },
    /// One user's access keys would exceed their size limit.
    #[error("user `{user}` has too many access keys; remove unused ones")]
    TooManyKeys {
        /// The user.
        user: String,
    },
    /// The directory would exceed its size limit.
    #[error("the user directory is full; remove unused users, access keys or policies")]
    Full,
}
