//! Who may sign requests, and with what policies: users, groups, named policies, access keys and sessions of a cluster.
//!
//! Owns one document, which is read whole, changed by [`Directory::change`], and written whole. Knows no clock, no
//! chance and no store: times and random bytes come in as values. Never decides whether a request is allowed: it names
//! the [`DirectoryCaller`] and his policies.
//!
//! ```text
//! stored bytes -- read --> Directory -- clone, change --> Directory -- to_bytes --> stored bytes
//!                           |  `- caller(access key)    -> Caller
//!                           `- session(opened token)    -> Caller
//! ```
//!
//! Root is no user. Each node knows him by its own settings, and looks at them before it asks the directory, which knows
//! his names only to keep others from taking them, and to show whose his further keys are.
//!
//! | module | holds |
//! |---|---|
//! | [`records`] | users, groups, policies and keys as others may read them |
//! | `external`, `dn` | users of LDAP and OpenID Connect, and the names of LDAP entries |
//! | `external_changes`, `external_stored` | how their records change, and their stored form |
//! | [`caller`] | who signed, and with what policies |
//! | [`change`] | what can be changed, and why it may not be |
//! | `apply`, `room` | the changes carried out, within bounds |
//! | `views` | lists and look-ups for administrators |
//! | [`sealing`] | secrets, and the keys of the cluster secret |
//! | `stored`, `fields` | the stored form, docs/internals/format/directory.md |
//! | [`sessions`] | temporary keys, which are stored nowhere |
//! | [`exchange`] | the files in which MinIO exports all this |
//! | [`limits`] | bounds, and what names must look like |

mod apply;
pub mod caller;
pub mod change;
mod dn;
pub mod exchange;
mod external;
mod external_changes;
mod external_stored;
mod fields;
pub mod limits;
pub mod records;
mod room;
pub mod sealing;
pub mod sessions;
mod stored;
mod views;

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

pub use caller::{CallerKind, DirectoryCaller, ProviderClaims, Rights};
pub use change::{Change, ChangeError, Changed, KeyUpdate, NewKey};
pub use dn::DistinguishedName;
pub use exchange::{Import, Imported};
pub use external::{ExternalUser, ExternalUsers, LdapPolicies, LdapUser};
pub use records::{AccessKey, Group, Holder, NamedPolicy, Parent, SortedNames, User};
pub use sealing::{SealingKey, SealingKeys, Secret};
pub use stored::DirectoryError;

use crate::Dialect;

/// Users, groups, policies and access keys of a cluster.
#[derive(Clone)]
pub struct Directory {
    /// Root's access keys: the current one, then those that are accepted while he is renamed.
    roots: Vec<String>,
    /// By access key, so that no two have the same. Copied when a copy of the directory is changed.
    accounts: Arc<HashMap<Arc<str>, Account>>,
    groups: BTreeMap<Arc<str>, Arc<Group>>,
    /// Those that are built in, too. Each request looks up all that its user has.
    policies: HashMap<Arc<str>, NamedPolicy>,
    /// Sessions that were issued before these times have ended.
    sessions_since: BTreeMap<Parent, u64>,
    external: Arc<ExternalUsers>,
}

/// What an access key belongs to.
#[derive(Clone)]
enum Account {
    User(Arc<User>),
    Key(Arc<AccessKey>),
}

impl Directory {
    /// A directory without users, for a cluster whose root has these access keys, the current one first.
    #[must_use]
    pub fn new(roots: &[&str]) -> Self {
        let built_in = crate::canned().iter().map(|(name, policy)| {
            let policy = Arc::new(policy.clone());
            let named =
                NamedPolicy { policy, is_built_in: true, created_micros: 0, updated_micros: 0 };
            (Arc::from(*name), named)
        });
        Self {
            roots: roots.iter().map(|&name| name.to_owned()).collect(),
            accounts: Arc::default(),
            groups: BTreeMap::new(),
            policies: built_in.collect(),
            sessions_since: BTreeMap::new(),
            external: Arc::default(),
        }
    }

    /// Reads what [`Self::to_bytes`] wrote; `roots` as in [`Self::new`].
    ///
    /// # Errors
    /// [`DirectoryError`] says whether the bytes are damaged, of a newer release, or of another cluster secret.
    pub fn read(bytes: &[u8], keys: &SealingKeys, roots: &[&str]) -> Result<Self, DirectoryError> {
        stored::read(bytes, stored::SecretOrigin::Stored(keys), roots)
    }

    /// Reads a directory whose cluster secret is lost. `create` returns the new secret key of each
    /// user and access key, and everything else is kept.
    ///
    /// # Errors
    /// [`DirectoryError`] if the bytes are damaged or of a newer release.
    pub fn read_with_new_secrets(
        bytes: &[u8],
        roots: &[&str],
        create: &mut dyn FnMut(&str) -> Secret,
    ) -> Result<Self, DirectoryError> {
        stored::read(bytes, stored::SecretOrigin::New(create), roots)
    }

    /// The stored form. `random` fills what it is given with bytes that nobody can guess.
    pub fn to_bytes(&self, keys: &SealingKeys, random: &mut dyn FnMut(&mut [u8])) -> Vec<u8> {
        stored::write(self, keys, random)
    }

    /// Each record under a name such as `user alice`, for comparing two directories. Secrets are
    /// not encrypted. The records that sign-ins of LDAP and OpenID users write are left out.
    #[must_use]
    pub fn records(&self) -> Vec<(String, Vec<u8>)> {
        stored::records(self)
    }

    /// Carries out a change whole, or not at all.
    ///
    /// # Errors
    /// [`ChangeError`] says why not.
    pub fn change(&mut self, change: Change, now_micros: u64) -> Result<Changed, ChangeError> {
        self.change_as(Dialect::Aws, change, now_micros)
    }

    /// The same for a change whose policy documents are in `dialect`.
    ///
    /// # Errors
    /// [`ChangeError`] says why the change was refused.
    pub fn change_as(
        &mut self,
        dialect: Dialect,
        change: Change,
        now_micros: u64,
    ) -> Result<Changed, ChangeError> {
        // Users edit their own keys, which must not be a way around the limit.
        let edits_key = matches!(change, Change::UpdateKey { .. });
        let mut next = self.clone();
        let mut edit = apply::DirectoryEdit {
            directory: &mut next,
            now: now_micros,
            takes_stored: false,
            dialect,
        };
        let changed = edit.apply(change)?;
        if changed.takes_rights {
            // No session is left that was issued so long ago.
            let oldest = now_micros.saturating_sub(limits::SESSION_SECONDS.end() * 1_000_000);
            next.sessions_since.retain(|_, since| *since >= oldest);
        }
        room::check_change(self, &next, changed.takes_rights && !edits_key)?;
        *self = next;
        Ok(changed)
    }

    /// Takes in what another cluster exported, entry by entry, and tells what became of each. What is here stays as it
    /// is.
    ///
    /// # Errors
    /// [`ChangeError`] when all of it together has no room; nothing is taken in then.
    pub fn import(
        &mut self,
        import: &Import,
        now_micros: u64,
    ) -> Result<Vec<Imported>, ChangeError> {
        self.edit(now_micros, true, |edit| Ok(exchange::import(edit, import, None)))
    }

    /// As [`Self::import`], for an import that is repeated: what its earlier passes have brought
    /// follows the changes in the other cluster.
    ///
    /// # Errors
    /// As [`Self::import`].
    pub fn import_again(
        &mut self,
        import: &Import,
        update: exchange::ImportUpdate,
        now_micros: u64,
    ) -> Result<Vec<Imported>, ChangeError> {
        self.edit(now_micros, true, |edit| Ok(exchange::import(edit, import, Some(update))))
    }

    /// Stores the records of external users, and keeps them at least until `sessions_end_micros`.
    /// Drops the other records that no access key or session needs any more.
    ///
    /// # Errors
    /// [`ChangeError::Full`], but only for users without a record.
    pub fn put_external(
        &mut self,
        users: &[(String, ExternalUser)],
        sessions_end_micros: u64,
        now_micros: u64,
    ) -> Result<(), ChangeError> {
        let are_known = users.iter().all(|(name, _)| self.external.user(name).is_some());
        let mut next = self.clone();
        external_changes::prune(&mut next, now_micros);
        for (name, user) in users {
            external_changes::update(&mut next, name, user, now_micros);
            if let Some(record) = Arc::make_mut(&mut next.external).records.get_mut(name.as_str()) {
                record.sessions_end_micros = record.sessions_end_micros.max(sessions_end_micros);
            }
        }
        room::check_change(self, &next, are_known)?;
        *self = next;
        Ok(())
    }

    /// Makes an OpenID user's access keys follow the client of `session`. A stored token of that
    /// client is at least as new as the session, and stays.
    pub fn set_client_of_keys(&mut self, name: &str, session: &ExternalUser) {
        let newest = self.external.of_client(name, session.client()).unwrap_or(session).clone();
        Arc::make_mut(&mut self.external).put(name, newest, 0);
    }

    /// Prepares the primary site's directory to replace `local` at a standby. An OpenID user
    /// who has brought a different, later token there has no policies until the next sign-in.
    pub fn keep_local_sign_ins(&mut self, local: &Self) {
        external_changes::keep_local_sign_ins(self, local);
    }

    /// Stores external users in the format of cluster level 5 from now on.
    pub fn extend_external(&mut self) {
        if !self.external.is_extended {
            Arc::make_mut(&mut self.external).is_extended = true;
        }
    }

    /// Whether an OpenID user's sessions were ended after the provider issued a token.
    #[must_use]
    pub fn is_token_revoked(&self, name: &str, token_micros: u64) -> bool {
        // The stored time is ahead of the command's by the allowance for clocks.
        let since = self.sessions_since(&Parent::Federated(name.into()));
        token_micros + limits::CLOCK_SKEW_MICROS <= since
    }

    fn edit<T>(
        &mut self,
        now: u64,
        takes_stored: bool,
        edit: impl FnOnce(&mut apply::DirectoryEdit<'_>) -> Result<T, ChangeError>,
    ) -> Result<T, ChangeError> {
        let mut next = self.clone();
        let dialect = Dialect::Aws;
        let changed =
            edit(&mut apply::DirectoryEdit { directory: &mut next, now, takes_stored, dialect })?;
        room::check(&next)?;
        *self = next;
        Ok(changed)
    }

    /// As [`Self::change_as`], for one of many changes to a copy. Its cost does not grow with the
    /// directory, because the caller runs [`Self::check_size`] once at the end.
    ///
    /// # Errors
    /// Why the change was refused.
    pub fn change_in_batch(
        &mut self,
        dialect: Dialect,
        change: Change,
        now: u64,
    ) -> Result<Changed, ChangeError> {
        apply::DirectoryEdit { directory: self, now, takes_stored: false, dialect }.apply(change)
    }

    /// Checks that the directory can be stored.
    ///
    /// # Errors
    /// When the directory, or one user's share of it, is too large.
    pub fn check_size(&self) -> Result<(), ChangeError> {
        room::check(self)
    }

    /// Whose keys `name` asks for: root's when it is one of his access keys.
    #[must_use]
    pub fn parent(&self, name: &str) -> Parent {
        if let Some(dn) = DistinguishedName::parse(name).filter(|_| !self.is_root(name)) {
            return Parent::Federated(dn.key().into());
        }
        match name {
            root if self.is_root(root) => Parent::Root,
            // No user's name has a slash.
            federated if federated.contains('/') => Parent::Federated(federated.into()),
            user => Parent::user(user),
        }
    }

    /// How `parent` is shown.
    #[must_use]
    pub fn name_of<'a>(&'a self, parent: &'a Parent) -> &'a str {
        match parent {
            Parent::Root => self.roots.first().map_or("root", String::as_str),
            Parent::User(name) | Parent::Federated(name) => name,
        }
    }

    fn is_root(&self, access_key: &str) -> bool {
        self.roots.iter().any(|root| root == access_key)
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (accounts, groups) = (self.accounts.len(), self.groups.len());
        write!(f, "Directory({accounts} users and keys, {groups} groups, ..)")
    }
}
