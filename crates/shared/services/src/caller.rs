//! [`Caller`]: the identity that signed a request.

use std::sync::Arc;

use holdfast_iam::directory::{self, Directory, sessions::Session};

/// The sender of a request. It holds no permissions: each decision looks them up again.
#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// The request is not signed.
    #[default]
    Anonymous,
    /// Root, with the credentials that the nodes were started with.
    Root,
    /// A user or one of their access keys (service accounts), named by the access key.
    Key(Arc<str>),
    /// Temporary credentials (STS).
    Session(Arc<Session>),
    /// The other site of a pair, which signs with the link key (see [`crate::site`]).
    Site {
        /// The term that the other site believes to be the current one. A term numbers the period
        /// in which one site is the primary.
        term: u64,
    },
}

impl Caller {
    /// Whether the request is unsigned.
    #[must_use]
    pub const fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous)
    }

    /// Whether the request is signed with root's own credentials.
    #[must_use]
    pub const fn is_root(&self) -> bool {
        matches!(self, Self::Root)
    }

    /// Whether the other site signed the request.
    #[must_use]
    pub const fn is_site(&self) -> bool {
        matches!(self, Self::Site { .. })
    }

    /// The session, if the request is signed with temporary credentials.
    pub fn session(&self) -> Option<&Session> {
        match self {
            Self::Session(session) => Some(session),
            _ => None,
        }
    }

    /// The kind of identity and the user's name, which is empty if the user was just removed.
    /// Returns `None` for root and anonymous callers.
    pub fn owned_kind_and_user(&self, directory: &Directory) -> Option<(&'static str, String)> {
        self.kind_and_user(directory).map(|(identity, user)| (identity, user.to_owned()))
    }

    /// Like [`Self::owned_kind_and_user`], but borrows the user's name.
    #[must_use]
    pub fn kind_and_user<'a>(
        &'a self,
        directory: &'a Directory,
    ) -> Option<(&'static str, &'a str)> {
        let (identity, user) = match self {
            Self::Anonymous | Self::Root => return None,
            Self::Site { .. } => ("site", "the other site"),
            Self::Session(session) => ("session", directory.name_of(&session.parent)),
            Self::Key(name) if directory.user(name).is_some() => ("user", &**name),
            Self::Key(key) => {
                let key = directory.key(key);
                ("access-key", key.map_or("", |key| directory.name_of(&key.parent)))
            }
        };
        Some((identity, user))
    }

    /// Looks up the caller's access key or session. Returns `None` if it is not valid at
    /// `now_micros`, and for root, the other site and anonymous callers, which are not in the user
    /// directory.
    pub fn look_up_in<'a>(
        &'a self,
        directory: &'a Directory,
        now_micros: u64,
    ) -> Option<directory::DirectoryCaller<'a>> {
        match self {
            Self::Key(access_key) => directory.caller(access_key, now_micros),
            Self::Session(session) => directory.session(session, now_micros),
            Self::Root | Self::Anonymous | Self::Site { .. } => None,
        }
    }

    /// Explains why [`Self::look_up_in`] returned `None` for an access key or a session.
    pub fn why_unknown(&self, directory: &Directory) -> &'static str {
        let (key, user) = match self {
            Self::Session(session) => (None, directory.name_of(&session.parent)),
            Self::Key(name) => {
                let key = directory.key(name);
                (key, key.map_or(&**name, |key| directory.name_of(&key.parent)))
            }
            Self::Root | Self::Anonymous | Self::Site { .. } => (None, ""),
        };
        match directory.user(user) {
            Some(user) if !user.is_enabled => "the user is disabled",
            _ if directory.external().is_disabled(user) => "the user is disabled",
            _ if directory.external().user(user).is_some_and(|user| !user.is_active) => {
                "the LDAP server no longer has the user, or has locked the account"
            }
            _ if key.is_some_and(|key| !key.is_enabled) => "the access key is disabled",
            _ if directory.external().user(user).is_some()
                && directory.policies_of_parent(&directory.parent(user)).is_none() =>
            {
                "the settings no longer have the user's identity provider or subject"
            }
            _ => "the access key is no longer valid",
        }
    }
}
