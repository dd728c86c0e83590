//! Who signed a request.

use std::sync::Arc;

use holdfast_iam::directory::{self, Directory, sessions::Session};

/// Who sends a request. What he may do is looked up anew for each decision.
#[derive(Clone, Debug, Default)]
pub enum Caller {
    /// Nobody signed it.
    #[default]
    Anonymous,
    /// The keys that the nodes were started with.
    Root,
    /// A user, or a further key of one.
    Key(Arc<str>),
    /// A temporary key.
    Session(Arc<Session>),
    /// The other site, with the link key.
    Site {
        /// The term that it believes to be the current one.
        term: u64,
    },
}

impl Caller {
    /// Whether the request is unsigned.
    #[must_use]
    pub const fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous)
    }

    /// Whether root's own keys signed it.
    #[must_use]
    pub const fn is_root(&self) -> bool {
        matches!(self, Self::Root)
    }

    /// Whether the other site signed it.
    #[must_use]
    pub const fn is_site(&self) -> bool {
        matches!(self, Self::Site { .. })
    }

    /// The temporary key that he signs with.
    pub fn session(&self) -> Option<&Session> {
        match self {
            Self::Session(session) => Some(session),
            _ => None,
        }
    }

    /// The kind of identity and the user's name, which is empty if the user was just removed.
    pub fn introduction(&self, directory: &Directory) -> Option<(&'static str, String)> {
        self.kind_and_user(directory).map(|(identity, user)| (identity, user.to_owned()))
    }

    /// Like [`Self::introduction`], but borrows the user's name.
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

    /// What a directory knows of a key or session that holds; `None` also for root and strangers, whom it does not know.
    pub fn known_in<'a>(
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

    /// Why a directory that has his name does not know him.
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
            _ => "the access key is no longer valid",
        }
    }
}
