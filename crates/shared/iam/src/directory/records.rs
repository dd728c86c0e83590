//! What the directory holds: users, groups, named policies and access keys.
//!
//! Everybody may read the fields; only changes of the directory write them.

use std::{borrow::Cow, collections::BTreeSet, fmt, sync::Arc};

use super::{
    dn::DistinguishedName,
    sealing::{FillRandom, SealingKey, Secret, open, seal},
};
use crate::Policy;

/// Names, each once, in order.
pub type SortedNames = BTreeSet<Arc<str>>;

/// Somebody with a name and a secret key. The name is his access key.
#[derive(Clone, Debug)]
pub struct User {
    /// Whether he may sign, and his keys with him.
    pub is_enabled: bool,
    /// Policies attached to him.
    pub policies: SortedNames,
    /// Groups that he is in.
    pub groups: SortedNames,
    /// When he was made. Another user who later has the name is told from him by it.
    pub created_micros: u64,
    /// When he was changed last.
    pub updated_micros: u64,
    pub(super) secret: KeptSecret,
}

/// Users who share policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Whether members have the group's policies.
    pub is_enabled: bool,
    /// Policies attached to it.
    pub policies: SortedNames,
    /// When it was changed last, members included.
    pub updated_micros: u64,
}

/// A policy that can be attached.
#[derive(Clone, Debug)]
pub struct NamedPolicy {
    /// What it says.
    pub policy: Arc<Policy>,
    /// Whether it is there from the start, and stays as it is.
    pub is_built_in: bool,
    /// When it was made; 0 when it is built in.
    pub created_micros: u64,
    /// When it was replaced last.
    pub updated_micros: u64,
}

/// A further key of somebody, which MinIO calls a service account.
#[derive(Clone, Debug)]
pub struct AccessKey {
    /// Whose it is. It may do no more than he.
    pub parent: Parent,
    /// Whether it may sign.
    pub is_enabled: bool,
    /// For people.
    pub name: String,
    /// For people.
    pub description: String,
    /// When it ends; 0: never.
    pub expires_micros: u64,
    /// What it is limited to; `None`: nothing.
    pub policy: Option<Arc<Policy>>,
    /// When it was made.
    pub created_micros: u64,
    /// When it was changed last.
    pub updated_micros: u64,
    pub(super) secret: KeptSecret,
}

/// Whose an access key or a session is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Parent {
    /// Root, whatever name he has now.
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

/// Who policies are attached to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The user with this name.
    User(String),
    /// The group with this name.
    Group(String),
}

impl Holder {
    /// The DN, if this is an LDAP user or group.
    #[must_use]
    pub fn dn(&self) -> Option<DistinguishedName> {
        let (Self::User(name) | Self::Group(name)) = self;
        DistinguishedName::parse(name)
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user `{name}`"),
            Self::Group(name) => write!(f, "group `{name}`"),
        }
    }
}

/// A secret key and, once it was stored, its sealed form: a change seals no secret but the new one.
#[derive(Clone)]
pub(super) struct KeptSecret {
    secret: Secret,
    /// The number of the key that sealed it, and the bytes.
    sealed: Option<(u64, Vec<u8>)>,
}

impl KeptSecret {
    pub(super) const fn new(secret: Secret) -> Self {
        Self { secret, sealed: None }
    }

    pub(super) fn reveal(&self) -> &str {
        self.secret.reveal()
    }

    /// The bytes to store beside `access_key`, to which they are bound.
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

    /// The secret that was stored beside `access_key`.
    pub(super) fn open(access_key: &str, key: &SealingKey, sealed: &[u8]) -> Option<Self> {
        let secret = String::from_utf8(open(&key.stored, access_key, sealed)?).ok()?;
        Some(Self { secret: Secret::new(secret), sealed: Some((key.number, sealed.to_vec())) })
    }
}

impl fmt::Debug for KeptSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.secret.fmt(f)
    }
}
