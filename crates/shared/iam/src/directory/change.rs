//! What can be changed, and why it may not be.

use super::{
    records::{Holder, Parent},
    sealing::Secret,
};
use crate::PolicyError;

/// One change. It is carried out whole or not at all.
#[derive(Clone, Debug)]
pub enum Change {
    /// Makes a user, or changes him; what is `None` stays. A new one needs a secret, and is enabled.
    PutUser {
        /// His name, and his access key.
        user: String,
        /// His secret key.
        secret: Option<Secret>,
        /// Whether he may sign.
        is_enabled: Option<bool>,
    },
    /// Lets a user sign, or keeps him and his keys from it.
    EnableUser {
        /// His name.
        user: String,
        /// Whether he may sign.
        is_enabled: bool,
    },
    /// Removes a user with his keys, memberships and sessions.
    RemoveUser {
        /// His name.
        user: String,
    },
    /// Ends the sessions that were issued before a time. Clocks of nodes differ: to end all, name a time that no clock
    /// has reached. Sessions issued from now on hold all the same.
    EndSessions {
        /// Whose they are.
        parent: Parent,
        /// The time.
        before_micros: u64,
    },
    /// Brings users into a group, which is made if there is none.
    AddMembers {
        /// The group's name.
        group: String,
        /// Their names.
        users: Vec<String>,
    },
    /// Takes users out of a group. The group stays.
    RemoveMembers {
        /// The group's name.
        group: String,
        /// Their names.
        users: Vec<String>,
    },
    /// Gives a group's members its policies, or takes them away.
    EnableGroup {
        /// The group's name.
        group: String,
        /// Whether members have its policies.
        is_enabled: bool,
    },
    /// Removes a group that nobody is in.
    RemoveGroup {
        /// Its name.
        group: String,
    },
    /// Makes a policy, or replaces it for all who have it.
    PutPolicy {
        /// Its name.
        policy: String,
        /// The document.
        text: String,
    },
    /// Removes a policy that nobody has.
    RemovePolicy {
        /// Its name.
        policy: String,
    },
    /// Attaches policies. Those that are attached already are passed over.
    Attach {
        /// To whom.
        holder: Holder,
        /// Their names.
        policies: Vec<String>,
    },
    /// Detaches policies. Those that are not attached are passed over.
    Detach {
        /// From whom.
        holder: Holder,
        /// Their names.
        policies: Vec<String>,
    },
    /// Attaches these policies, and detaches all others.
    SetPolicies {
        /// Whose.
        holder: Holder,
        /// Their names.
        policies: Vec<String>,
    },
    /// Makes an access key.
    AddKey(NewKey),
    /// Changes an access key.
    UpdateKey {
        /// Which.
        access_key: String,
        /// How.
        update: KeyUpdate,
    },
    /// Removes an access key.
    RemoveKey {
        /// Which.
        access_key: String,
    },
}

/// An access key to be made.
#[derive(Clone, Debug)]
pub struct NewKey {
    /// Whose it will be.
    pub parent: Parent,
    /// The key.
    pub access_key: String,
    /// Its secret key.
    pub secret: Secret,
    /// What it is limited to; `None`: it may do what its parent may.
    pub policy: Option<String>,
    /// For people; may be empty.
    pub name: String,
    /// For people; may be empty.
    pub description: String,
    /// When it ends; 0: never.
    pub expires_micros: u64,
    /// Whether it may sign.
    pub is_enabled: bool,
}

/// What becomes of an access key; what is `None` stays.
#[derive(Clone, Debug, Default)]
pub struct KeyUpdate {
    /// Another secret key.
    pub secret: Option<Secret>,
    /// What it is limited to from now on; an empty text: nothing.
    pub policy: Option<String>,
    /// Another name for people.
    pub name: Option<String>,
    /// Another description.
    pub description: Option<String>,
    /// When it ends; 0: never.
    pub expires_micros: Option<u64>,
    /// Whether it may sign.
    pub is_enabled: Option<bool>,
}

/// What a change did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Whether somebody may do less than before. The change is answered when no gateway goes by the old directory any
    /// more.
    pub takes_rights: bool,
    /// Policies that were attached or detached.
    pub policies: Vec<String>,
}

/// Why nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Nobody has this name.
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
    /// No access key is this one; users' own are none.
    #[error("access key `{access_key}` does not exist")]
    NoSuchKey {
        /// The key.
        access_key: String,
    },
    /// Policies are attached, or not attached, as they should be.
    #[error("the policies of {holder} are already as requested; nothing changed")]
    AlreadyApplied {
        /// Whose.
        holder: Holder,
    },
    /// The group has members.
    #[error("remove group `{group}`: it still has members ({members}); remove them first")]
    GroupNotEmpty {
        /// The group.
        group: String,
        /// How many.
        members: usize,
    },
    /// Somebody has the policy.
    #[error("remove policy `{policy}`: it is attached to {holder}; detach it first")]
    PolicyInUse {
        /// The policy.
        policy: String,
        /// One who has it.
        holder: Holder,
    },
    /// The policy is there from the start.
    #[error("change policy `{policy}`: it is built in; create a policy with another name")]
    PolicyBuiltIn {
        /// The policy.
        policy: String,
    },
    /// Not to be a user name or an access key.
    #[error("invalid user name or access key `{access_key}`: {why}")]
    InvalidAccessKey {
        /// The key.
        access_key: String,
        /// What is wrong.
        why: &'static str,
    },
    /// Not to be a secret key.
    #[error("invalid secret key: {why}")]
    InvalidSecretKey {
        /// What is wrong.
        why: &'static str,
    },
    /// Not to be the name of a group or a policy, nor the name or description of a key.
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
    /// Root has the name.
    #[error("`{access_key}` is the root user's access key; choose another name")]
    IsRoot {
        /// The name.
        access_key: String,
    },
    /// The document is no policy.
    #[error("invalid policy: {cause}")]
    MalformedPolicy {
        /// What is wrong.
        cause: PolicyError,
    },
    /// The key would have ended before it began.
    #[error("set expiry of access key `{access_key}`: the time is in the past; choose a later one")]
    HasExpired {
        /// The key.
        access_key: String,
    },
    /// The key of an OpenID user would be valid for too long.
    #[error("an OpenID user's access key must expire within 90 days; choose an earlier time")]
    ExpiresTooLate,
    /// An OpenID user has keys from another client, which may grant other permissions.
    #[error(
        "this user's access keys belong to the OpenID client `{client}`; sign in with that \
         client, or remove them first"
    )]
    KeysOfOtherClient {
        /// Its client ID.
        client: String,
    },
    /// One user's keys take too much.
    #[error("user `{user}` has too many access keys; remove unused ones")]
    TooManyKeys {
        /// The user.
        user: String,
    },
    /// All takes too much.
    #[error("the user directory is full; remove unused users, access keys or policies")]
    Full,
}
