//! The user directory: a cluster's users, groups, named policies, access keys and session
//! revocations.
//!
//! The directory is one cluster document and a log of later changes. Copies of a [`Directory`]
//! share their records, so [`Directory::change`] costs only what it changes. Times and random bytes
//! are passed in, and the module does no I/O. It does not authorize requests. It only identifies
//! the [`DirectoryCaller`] and the caller's policies.
//!
//! - A user's name is also the access key with which the user signs.
//! - An [`AccessKey`] is a service account: an additional key that belongs to a user or to root.
//! - A *session* is a set of temporary credentials (STS).
//! - The *parent* of an access key or a session is its owner.
//! - An *external* or *federated* user comes from LDAP or OpenID Connect.
//!
//! ```text
//! stored bytes -- read --> Directory -- change --> Directory -- to_bytes --> stored bytes
//!                           |  `- caller(access key)    --> DirectoryCaller
//!                           `- session(decrypted token) --> DirectoryCaller
//! ```
//!
//! Root is not stored in the directory. Each node takes root's credentials from its own settings
//! and checks them first. The directory knows root's access keys only to reserve those names, and
//! to show who owns root's service accounts.
//!
//! | Module | Contents |
//! |---|---|
//! | [`records`] | The records of users, groups, policies and keys |
//! | `external`, `dn` | External users, and the names of LDAP entries |
//! | `external_changes`, `external_stored` | Changing and storing the records of external users |
//! | `record_map`, `record_kinds`, `shared_map` | The maps of records, with sizes and indexes |
//! | [`change_log`], `log_position` | Storing a change without rewriting the directory |
//! | `sign_in_log` | Reading the log of release 0.4 |
//! | `configured` | The identity providers in the node's settings |
//! | [`caller`] | The signer of a request, and their policies |
//! | [`change`] | The possible changes and their errors |
//! | `apply`, `size_checks` | Applying changes, and checking the size limits |
//! | `lifted_denials` | Changes that would lift a Deny as a side effect |
//! | `views` | Lists and lookups for administrators |
//! | [`sealing`] | Secrets, and the keys that encrypt them |
//! | `stored`, `fields`, `read_error` | The stored form: docs/internals/format/directory.md |
//! | [`sessions`] | Temporary credentials, which are not stored |
//! | [`export_import`] | Export and import in MinIO's format |
//! | [`limits`] | Size limits, and the rules for names |

mod apply;
pub mod caller;
pub mod change;
pub mod change_log;
mod configured;
mod dn;
pub mod export_import;
mod external;
mod external_changes;
mod external_stored;
mod fields;
mod lifted_denials;
pub mod limits;
mod log_position;
mod read_error;
mod record_kinds;
mod record_map;
pub mod records;
pub mod sealing;
pub mod sessions;
mod shared_map;
mod sign_in_log;
mod size_checks;
mod stored;
mod views;

use std::{fmt, sync::Arc};

use holdfast_types::ClusterLevel;

pub use caller::{CallerKind, DirectoryCaller, IdentityPolicies, ProviderClaims};
pub use change::{Change, ChangeError, Changed, KeyUpdate, NewKey};
pub use configured::{ConfiguredProviders, SubjectPolicies, policies_of_subject};
pub use dn::DistinguishedName;
pub use export_import::{Import, ImportedEntry};
pub use external::{ExternalUser, ExternalUsers, LdapPolicies, LdapUser};
pub use lifted_denials::check_denials_stay;
pub use read_error::DirectoryError;
pub use record_map::RecordMap;
pub use records::{AccessKey, Group, NamedPolicy, Parent, SortedNames, User, UserOrGroup};
pub use sealing::{SealingKey, SealingKeys, Secret};

use crate::Dialect;

/// Users, groups, policies and access keys of a cluster.
#[derive(Clone)]
pub struct Directory {
    /// Root's access keys: the current one, then any that are still accepted during a rename.
    roots: Vec<String>,
    /// Users and service accounts share one map, so that access keys are unique.
    accounts: RecordMap<Account>,
    groups: RecordMap<Group>,
    /// Includes the built-in policies. Every request looks up all policies of its user here.
    policies: RecordMap<NamedPolicy>,
    /// For each parent, the time before which its sessions are revoked.
    sessions_since: RecordMap<records::SessionsSince>,
    external: Arc<ExternalUsers>,
    log: Option<log_position::DirectoryLog>,
    /// Not stored. With `None`, every provider counts as configured.
    providers: Option<Arc<dyn ConfiguredProviders>>,
}

/// What an access key belongs to.
#[derive(Clone)]
enum Account {
    User(User),
    Key(AccessKey),
}

impl Account {
    const fn as_user(&self) -> Option<&User> {
        if let Self::User(user) = self { Some(user) } else { None }
    }

    const fn as_key(&self) -> Option<&AccessKey> {
        if let Self::Key(key) = self { Some(key) } else { None }
    }
}

impl Directory {
    /// Creates a directory without users. `roots` are root's access keys, the current one first.
    #[must_use]
    pub fn new(roots: &[&str]) -> Self {
        let mut policies = RecordMap::default();
        for (name, policy) in crate::canned() {
            let policy = Arc::new(policy.clone());
            let named =
                NamedPolicy { policy, is_built_in: true, created_micros: 0, updated_micros: 0 };
            policies.insert(Arc::from(*name), named);
        }
        Self {
            roots: roots.iter().map(|&name| name.to_owned()).collect(),
            accounts: RecordMap::default(),
            groups: RecordMap::default(),
            policies,
            sessions_since: RecordMap::default(),
            external: Arc::default(),
            log: None,
            providers: None,
        }
    }

    /// Limits the sessions and keys of external users to what these providers grant.
    #[must_use]
    pub fn with_providers(self, providers: Option<Arc<dyn ConfiguredProviders>>) -> Self {
        Self { providers, ..self }
    }

    /// Reads what [`Self::to_bytes`] wrote; `roots` as in [`Self::new`].
    ///
    /// # Errors
    /// [`DirectoryError`] if the bytes are corrupt, were written by a newer release, or were
    /// encrypted with another cluster secret.
    pub fn read(bytes: &[u8], keys: &SealingKeys, roots: &[&str]) -> Result<Self, DirectoryError> {
        stored::read(bytes, Some(keys), roots)
    }

    /// Reads a directory whose cluster secret may be lost. All secret keys are empty until
    /// [`Self::replace_secrets`] is called.
    ///
    /// # Errors
    /// [`DirectoryError`] if the bytes are damaged or of a newer release.
    pub fn read_without_secrets(bytes: &[u8], roots: &[&str]) -> Result<Self, DirectoryError> {
        stored::read(bytes, None, roots)
    }

    /// Gives each user, and then each access key, the secret key that `create` returns for it.
    pub fn replace_secrets(&mut self, create: &mut dyn FnMut(&str) -> Secret) {
        let before = self.accounts.clone();
        let mut accounts: Vec<_> = before.iter().collect();
        accounts.sort_by_key(|(_, account)| account.as_key().is_some());
        for (name, _) in accounts {
            let new = records::StoredSecret::new(create(name));
            self.accounts.update(name, |account| match account {
                Account::User(user) => user.secret = new,
                Account::Key(key) => key.secret = new,
            });
        }
    }

    /// Returns the form that a cluster at `level` stores. `random` must fill its buffer with
    /// unpredictable bytes.
    pub fn to_bytes(
        &self,
        keys: &SealingKeys,
        level: ClusterLevel,
        random: &mut dyn FnMut(&mut [u8]),
    ) -> Vec<u8> {
        stored::write(self, keys, level, random)
    }

    /// Returns each record's bytes with a name such as `user alice`, for comparing two directories.
    /// Secrets are not encrypted. The records that sign-ins of LDAP and OpenID users write are left
    /// out.
    #[must_use]
    pub fn records(&self) -> Vec<(String, Vec<u8>)> {
        stored::records(self)
    }

    /// Applies a change atomically.
    ///
    /// # Errors
    /// [`ChangeError`] says why the change was refused.
    pub fn change(&mut self, change: Change, now_micros: u64) -> Result<Changed, ChangeError> {
        self.change_as(Dialect::Aws, change, now_micros)
    }

    /// Like [`Self::change`], for a change whose policy documents are in `dialect`.
    ///
    /// # Errors
    /// [`ChangeError`] says why the change was refused.
    pub fn change_as(
        &mut self,
        dialect: Dialect,
        change: Change,
        now_micros: u64,
    ) -> Result<Changed, ChangeError> {
        // A change that removes permissions may exceed the size limit. Key updates are excluded,
        // because users edit their own keys and could grow the directory that way.
        let edits_key = matches!(change, Change::UpdateKey { .. });
        let mut next = self.clone();
        let mut edit = apply::DirectoryEdit {
            directory: &mut next,
            now: now_micros,
            reads_leniently: false,
            dialect,
        };
        let changed = edit.apply(change)?;
        size_checks::check_change(self, &next, changed.removes_permissions && !edits_key)?;
        *self = next;
        Ok(changed)
    }

    /// Imports another cluster's export, and reports the outcome of each entry. Existing entries
    /// are not replaced.
    ///
    /// # Errors
    /// [`ChangeError`] if the result would exceed a size limit. Nothing is imported then.
    pub fn import(
        &mut self,
        import: &Import,
        now_micros: u64,
    ) -> Result<Vec<ImportedEntry>, ChangeError> {
        self.edit(now_micros, true, |edit| Ok(export_import::import(edit, import, None)))
    }

    /// Like [`Self::import`], for a repeated import. Entries from earlier imports are updated to
    /// match the other cluster.
    ///
    /// # Errors
    /// As [`Self::import`].
    pub fn import_again(
        &mut self,
        import: &Import,
        update: export_import::ImportUpdate,
        now_micros: u64,
    ) -> Result<Vec<ImportedEntry>, ChangeError> {
        self.edit(now_micros, true, |edit| Ok(export_import::import(edit, import, Some(update))))
    }

    /// Stores the records of external users, and keeps them at least until `sessions_end_micros`.
    ///
    /// # Errors
    /// [`ChangeError::Full`] if the directory would be too large and one of `users` is new.
    pub fn put_external(
        &mut self,
        users: &[(String, ExternalUser)],
        sessions_end_micros: u64,
        now_micros: u64,
    ) -> Result<(), ChangeError> {
        let are_known = users.iter().all(|(name, _)| self.external.user(name).is_some());
        let mut next = self.clone();
        for (name, user) in users {
            external_changes::record(&mut next, name, user, sessions_end_micros, now_micros);
        }
        size_checks::check_change(self, &next, are_known)?;
        *self = next;
        Ok(())
    }

    /// Moves the keys, policies and disabled state of an LDAP entry from its `former` name to its
    /// current DN, and ends the sessions of the former name. Does nothing unless the IDs match.
    pub fn follow_move(&mut self, former: &str, user: &LdapUser, now_micros: u64) {
        external_changes::follow_move(self, former, user, now_micros);
    }

    /// Drops the records of external users that [`Self::external_in_use`] does not list, and the
    /// revocations that are older than the longest possible session. It looks at all of both.
    pub fn prune(&mut self, now_micros: u64) {
        let is_unused = |name: &Arc<str>, record: &_| !self.is_in_use(name, record, now_micros);
        for name in self.external.records.keys_where(is_unused) {
            Arc::make_mut(&mut self.external).records.remove(&name);
        }
        let oldest = now_micros.saturating_sub(limits::SESSION_SECONDS.end() * 1_000_000);
        for parent in self.sessions_since.keys_where(|_, since| since.0 < oldest) {
            self.sessions_since.remove(&parent);
        }
    }

    /// Makes an OpenID user's access keys take their permissions from the OpenID client of
    /// `session`. If a token of that client is already stored, it is used, because it is at least
    /// as new as the session.
    pub fn set_client_of_keys(&mut self, name: &str, session: &ExternalUser) {
        let newest = self.external.of_client(name, session.client()).unwrap_or(session).clone();
        Arc::make_mut(&mut self.external).put(name, newest, 0);
    }

    /// Prepares the primary site's directory to replace `local` at a standby. An OpenID user may
    /// have signed in at the standby with a newer token than the primary has recorded. If the two
    /// tokens differ in their policies or claims, the user has no policies until their next
    /// sign-in.
    pub fn keep_local_sign_ins(&mut self, local: &Self) {
        external_changes::keep_local_sign_ins(self, local);
    }

    /// Whether an OpenID user's sessions were ended after `token_micros`, the time at which the
    /// provider issued their token.
    #[must_use]
    pub fn is_token_revoked(&self, name: &str, token_micros: u64) -> bool {
        // The stored time is later than the actual revocation by the allowance for clock skew.
        let since = self.sessions_since(&Parent::Federated(name.into()));
        token_micros + limits::CLOCK_SKEW_MICROS <= since
    }

    fn edit<T>(
        &mut self,
        now: u64,
        reads_leniently: bool,
        edit: impl FnOnce(&mut apply::DirectoryEdit<'_>) -> Result<T, ChangeError>,
    ) -> Result<T, ChangeError> {
        let mut next = self.clone();
        let dialect = Dialect::Aws;
        let changed = edit(&mut apply::DirectoryEdit {
            directory: &mut next,
            now,
            reads_leniently,
            dialect,
        })?;
        size_checks::check(&next)?;
        *self = next;
        Ok(changed)
    }

    /// As [`Self::change_as`], for one of many changes to a copy. It skips the size check, and the
    /// caller runs [`Self::check_size`] once at the end.
    ///
    /// # Errors
    /// Why the change was refused.
    pub fn change_in_batch(
        &mut self,
        dialect: Dialect,
        change: Change,
        now: u64,
    ) -> Result<Changed, ChangeError> {
        apply::DirectoryEdit { directory: self, now, reads_leniently: false, dialect }.apply(change)
    }

    /// Checks that the directory can be stored.
    ///
    /// # Errors
    /// When the directory, or one user's share of it, is too large.
    pub fn check_size(&self) -> Result<(), ChangeError> {
        size_checks::check(self)
    }

    /// The parent that `name` refers to. Any of root's access keys refers to root.
    #[must_use]
    pub fn parent(&self, name: &str) -> Parent {
        if let Some(dn) = DistinguishedName::parse(name).filter(|_| !self.is_root(name)) {
            return Parent::Federated(dn.key().into());
        }
        match name {
            root if self.is_root(root) => Parent::Root,
            // The name of a local user never contains a slash.
            federated if federated.contains('/') => Parent::Federated(federated.into()),
            user => Parent::user(user),
        }
    }

    /// The display name of `parent`.
    #[must_use]
    pub fn name_of<'a>(&'a self, parent: &'a Parent) -> &'a str {
        match parent {
            Parent::Root => self.roots.first().map_or("root", String::as_str),
            Parent::User(name) | Parent::Federated(name) => name,
        }
    }

    fn remove_keys_of(&mut self, parent: &Parent) {
        for access_key in self.key_names_of(parent) {
            self.accounts.remove(&access_key);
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
