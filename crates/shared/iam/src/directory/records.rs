//! The records in the directory: users, groups, named policies and access keys.
//!
//! The fields are public for reading. They are modified only through changes to the directory.

use std::{borrow::Cow, collections::BTreeSet, fmt, sync::Arc};

use super::{
    dn::DistinguishedName,
    sealing::{FillRandom, SealingKey, Secret, open, seal},
};
use crate::Policy;

/// A sorted set of names.
pub type SortedNames = BTreeSet<Arc<str>>;

/// A local user. The user's name is also their access key.
#[derive(Clone, Debug)]
pub struct User {
    /// Whether the user, and the user's keys and sessions, may sign requests.
    pub is_enabled: bool,
    /// The policies attached to the user.
    pub policies: SortedNames,
    /// The groups that the user belongs to.
    pub groups: SortedNames,
    /// When the user was created. This distinguishes them from a later user with the same name.
    pub created_micros: u64,
    /// When the user was last changed.
    pub updated_micros: u64,
    pub(super) secret: StoredSecret,
}

/// Users who share policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Whether members have the group's policies.
    pub is_enabled: bool,
    /// Policies attached to it.
    pub policies: SortedNames,
    /// When the group or its list of members was last changed, other than by deleting a user.
    pub updated_micros: u64,
}

/// A policy that can be attached.
#[derive(Clone, Debug)]
pub struct NamedPolicy {
    /// The document.
    pub policy: Arc<Policy>,
    /// Whether it is built in, and so cannot be changed.
    pub is_built_in: bool,
    /// When it was created; 0 if it is built in.
    pub created_micros: u64,
    /// When it was last replaced.
    pub updated_micros: u64,
}

/// An additional key of a user or of root, which MinIO calls a service account.
#[derive(Clone, Debug)]
pub struct AccessKey {
    /// The owner. The key never has more permissions than its owner.
    pub parent: Parent,
    /// Whether the key may sign requests.
    pub is_enabled: bool,
    /// A display name.
    pub name: String,
    /// A description for people to read.
    pub description: String,
    /// When the key expires; 0 for never.
    pub expires_micros: u64,
    /// A policy that limits the key. With `None`, the key has all of its parent's permissions.
    pub policy: Option<Arc<Policy>>,
    /// When it was created.
    pub created_micros: u64,
    /// When it was last changed.
    pub updated_micros: u64,
    pub(super) secret: StoredSecret,
}

/// The owner of an access key or a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Parent {
    /// The root user, under whichever name it currently has.
    Root,
    /// A user of the directory.
    User(Arc<str>),
    /// An OpenID user as `PROVIDER/NAME`, or an LDAP user as [`DistinguishedName::key`].
    Federated(Arc<str>),
}

impl Parent {
    /// The user with this name.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self::User(name.into())
    }

    /// Whether this is an LDAP user.
    #[must_use]
    pub fn is_ldap(&self) -> bool {
        matches!(self, Self::Federated(name) if name.matches(['=', '/']).next() == Some("="))
    }

    /// Whether this is an OpenID user.
    #[must_use]
    pub fn is_openid(&self) -> bool {
        matches!(self, Self::Federated(_)) && !self.is_ldap()
    }
}

/// The time before which the sessions of a parent are revoked.
#[derive(Clone, Copy)]
pub(super) struct SessionsSince(pub(super) u64);

/// A user or group that policies are attached to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UserOrGroup {
    /// The user with this name.
    User(String),
    /// The group with this name.
    Group(String),
}

impl UserOrGroup {
    /// The DN, if this is an LDAP user or group.
    #[must_use]
    pub fn dn(&self) -> Option<DistinguishedName> {
        let (Self::User(name) | Self::Group(name)) = self;
        DistinguishedName::parse(name)
    }
}

impl fmt::Display for UserOrGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user `{name}`"),
            Self::Group(name) => write!(f, "group `{name}`"),
        }
    }
}

/// A secret key, with the ciphertext that it was read from. Writing the directory reuses that
/// ciphertext, so only new secrets have to be encrypted.
#[derive(Clone)]
pub(super) struct StoredSecret {
    secret: Secret,
    /// The ID of the encryption key, and the ciphertext.
    sealed: Option<(u64, Vec<u8>)>,
}

impl StoredSecret {
    pub(super) const fn new(secret: Secret) -> Self {
        Self { secret, sealed: None }
    }

    pub(super) fn reveal(&self) -> &str {
        self.secret.reveal()
    }

    /// The ciphertext to store. It can be decrypted only together with `access_key`.
    pub(super) fn sealed(
        &self,
        access_key: &str,
        key: &SealingKey,
        random: FillRandom<'_>,
    ) -> Cow<'_, [u8]> {
        match &self.sealed {
            Some((number, sealed)) if *number == key.number => sealed.into(),
            _ => seal(&key.stored, access_key, self.reveal().as_bytes(), random).into(),
        }
    }

    /// Decrypts the stored secret of `access_key`.
    pub(super) fn open(access_key: &str, key: &SealingKey, sealed: &[u8]) -> Option<Self> {
        let secret = String::from_utf8(open(&key.stored, access_key, sealed)?).ok()?;
        Some(Self { secret: Secret::new(secret), sealed: Some((key.number, sealed.to_vec())) })
    }
}

impl fmt::Debug for StoredSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.secret.fmt(f)
    }
}
