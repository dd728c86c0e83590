//! The revocations that were made at this site, and that the other site has not confirmed
//! (INV-SITE-10).
//!
//! A *revocation* is a change of the users that removes access. In a *rejoin*, a former primary
//! becomes the standby. A *term* numbers the period in which one site is the primary.
//!
//! | Made at | It stays in the log until |
//! |---|---|
//! | The primary | The standby has the primary's users, or a rejoin has listed it as lost. |
//! | A read-only site | The users that arrive from the primary include the revocation. |
//!
//! While a revocation is in a read-only site's log, that site applies it on top of the users that
//! it gets from the primary.
//!
//! A read-only site accepts only a [`RevocationAction`], which can be repeated at the primary and
//! destroys nothing there.

use std::{fmt, sync::Arc, time::Duration};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_iam::{
    Dialect,
    directory::{Change, ChangeError, Directory, ExternalUser, KeyUpdate, Parent},
};
use holdfast_macros::dyn_async;
use holdfast_types::seam::{Clock, Random};
use serde::{Deserialize, Serialize};

use super::{
    credential::{RevocationCredential, owner_name, owner_named},
    state::SiteState,
};

pub(crate) const DOCUMENT: DocumentFormat<StoredRevocations> =
    DocumentFormat::json("site-revocations");

/// Once the log has this many entries, further revocations at a primary share one entry.
const ENTRIES_MAX: usize = 400;
const FURTHER_ENTRIES: &str = "further changes, which the nodes' logs have as `users changed`";

const DESCRIPTION_CHARS_MAX: usize = 500;

/// A command waits this long for the other site, which normally takes one or two seconds.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(6);
const CONFIRMATION_POLL_EVERY: Duration = Duration::from_millis(100);

/// A revocation that can be made at either site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RevocationAction {
    /// Disables the user with this name.
    DisableUser(String),
    /// Disables this access key.
    DisableKey(String),
    /// Revokes a user's sessions from before a time. The name is empty for root, whose name differs
    /// between the sites.
    EndSessions(String, u64),
}

/// One entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteRevocation {
    /// The change in words.
    pub what: String,
    /// The user who made it; empty for root.
    pub author: String,
    /// What the author signed with; `None` for root's own key.
    pub credential: Option<Box<RevocationCredential>>,
    /// Whether it only ended sessions at the primary. Such a revocation survives a rejoin.
    pub ends_sessions: bool,
    /// How to repeat it at the primary. `None` if it was made there.
    pub action: Option<RevocationAction>,
    /// When it was logged.
    pub micros: u64,
    /// A random number that tells a repeated revocation from the earlier entry, so that confirming
    /// the earlier entry does not remove the repetition.
    pub nonce: u64,
}

/// What a [`SiteRevocation`] means for the primary's users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationOutcome {
    /// The primary's users had the revocation already.
    InEffect,
    /// The revocation has now been applied to them.
    Applied,
    /// Its author had already lost the credentials or the permission at the primary. The read-only
    /// site did not know that when it accepted the revocation.
    Unauthorized,
    /// It could not be applied, because the user directory is full.
    Failed,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredRevocations {
    /// Oldest first.
    entries: Vec<SiteRevocation>,
    /// The term in which this cluster left its pair, if [`RevocationLog::dismiss`] dropped that
    /// pair's entries. No more revocations are logged for that pair.
    dismissed_term: u64,
}

/// The stored log.
pub struct RevocationLog {
    document: JsonDocument<StoredRevocations>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
}

impl RevocationLog {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Self {
        Self { document: JsonDocument::new(DOCUMENT, store, clock.clone()), clock, random }
    }

    /// All entries, oldest first.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn entries(&self) -> Result<Vec<SiteRevocation>, StoreError> {
        Ok(self.document.read().await?.entries.clone())
    }

    /// Logs a revocation, and returns the entry. Returns `None` if there is no other site. A site
    /// that this cluster has left still counts, until [`Self::dismiss`] drops its entries.
    pub(crate) async fn add(
        &self,
        site: &SiteState,
        revocation: &SiteRevocation,
    ) -> Result<Option<SiteRevocation>, StoreError> {
        if !site.is_paired() && site.former.endpoints.is_empty() {
            return Ok(None);
        }
        let stored = self.document.read().await?;
        if !site.is_paired() && stored.dismissed_term == site.term {
            return Ok(None);
        }
        let mut entry = self.stamp(revocation.clone());
        if entry.action.is_none() {
            let is_full = stored.entries.len() >= ENTRIES_MAX;
            let what = if is_full { FURTHER_ENTRIES } else { &revocation.what };
            entry.ends_sessions &= !is_full;
            entry.what = what.chars().take(DESCRIPTION_CHARS_MAX).collect();
        }
        self.insert(std::slice::from_ref(&entry)).await?;
        Ok(Some(entry))
    }

    /// Logs all revocations of sessions in `directory`. Call it before the other site's users
    /// replace that directory.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn add_sessions_of(&self, directory: &Directory) -> Result<(), StoreError> {
        let known = self.document.read().await?;
        let mut new = Vec::new();
        for (parent, micros) in directory.session_revocations() {
            let action = RevocationAction::end_sessions(parent, micros);
            if known.entries.iter().all(|it| it.action.as_ref() != Some(&action)) {
                let what = action.to_string();
                let action = Some(action);
                new.push(self.stamp(SiteRevocation { what, action, ..SiteRevocation::default() }));
            }
        }
        self.insert(&new).await
    }

    /// Removes these entries. If the same revocation was logged again later, the newer entry stays.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn remove(&self, entries: &[SiteRevocation]) -> Result<(), StoreError> {
        if entries.is_empty() {
            return Ok(());
        }
        let remove = |log: &mut StoredRevocations| {
            log.entries.retain(|it| entries.iter().all(|gone| gone.nonce != it.nonce));
        };
        self.document.change(&remove).await.map(drop)
    }

    /// If there are entries for the site that this cluster left in `term`, drops them, and logs no
    /// more for that site.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn dismiss(&self, term: u64) -> Result<(), StoreError> {
        let dismiss = |log: &mut StoredRevocations| {
            if !log.entries.is_empty() {
                *log = StoredRevocations { entries: Vec::new(), dismissed_term: term };
            }
        };
        self.document.change(&dismiss).await.map(drop)
    }

    /// Waits briefly for the other site, and returns whether it has confirmed an entry.
    pub(crate) async fn wait_for_confirmation(&self, entry: &SiteRevocation) -> bool {
        let is_gone =
            |log: Arc<StoredRevocations>| log.entries.iter().all(|it| it.what != entry.what);
        let poll = async {
            while !self.document.read().await.is_ok_and(is_gone) {
                tokio::time::sleep(CONFIRMATION_POLL_EVERY).await;
            }
        };
        tokio::time::timeout(CONFIRMATION_TIMEOUT, poll).await.is_ok()
    }

    fn stamp(&self, entry: SiteRevocation) -> SiteRevocation {
        SiteRevocation { micros: self.clock.wall_micros(), nonce: self.random.next_u64(), ..entry }
    }

    async fn insert(&self, new: &[SiteRevocation]) -> Result<(), StoreError> {
        // Keep one entry for each credential that requested an action. The primary may have revoked
        // one of those credentials, and then refuses that entry.
        let replaces = |entry: &SiteRevocation, old: &SiteRevocation| {
            entry.what == old.what && (old.action.is_none() || entry.credential == old.credential)
        };
        let insert = |log: &mut StoredRevocations| {
            log.entries.retain(|old| !new.iter().any(|it| replaces(it, old)));
            log.entries.extend_from_slice(new);
        };
        self.document.change(&insert).await.map(drop)
    }
}

impl SiteRevocation {
    /// Whether the revocation is lost when the site that logged it rejoins as the standby.
    #[must_use]
    pub const fn is_lost_in_rejoin(&self) -> bool {
        self.action.is_none() && !self.ends_sessions
    }

    /// Applies a read-only site's entries to `directory`. `primary` has the primary's users before
    /// the entries are applied. Both sites evaluate the entries against `primary`, so they get the
    /// same outcomes.
    pub fn apply_all(
        entries: &[Self],
        primary: &Directory,
        directory: &mut Directory,
        now_micros: u64,
    ) -> Vec<RevocationOutcome> {
        let apply = |entry: &Self| match &entry.action {
            Some(action) if action.is_in_effect(primary) => RevocationOutcome::InEffect,
            Some(action) if !entry.is_authorized(action, primary) => {
                RevocationOutcome::Unauthorized
            }
            Some(action) if action.apply(directory, now_micros).is_ok() => {
                RevocationOutcome::Applied
            }
            _ => RevocationOutcome::Failed,
        };
        entries.iter().map(apply).collect()
    }

    fn is_authorized(&self, action: &RevocationAction, directory: &Directory) -> bool {
        let Some(credential) = &self.credential else { return self.author.is_empty() };
        let (needed, target) = match action {
            RevocationAction::DisableUser(_) => (("admin:EnableUser", "DisableUser"), None),
            RevocationAction::DisableKey(name) => {
                let owner = directory.key(name).map(|key| key.parent.clone());
                (("admin:UpdateServiceAccount", ""), owner)
            }
            RevocationAction::EndSessions(name, _) => {
                (("admin:EnableUser", ""), Some(owner_named(directory, name)))
            }
        };
        credential.allows(directory, self.micros, needed, target.as_ref())
    }
}

impl RevocationAction {
    /// The action that a change consists of, if any.
    #[must_use]
    pub fn of(change: &Change) -> Option<Self> {
        match change {
            Change::EnableUser { user, is_enabled: false } => Some(Self::DisableUser(user.clone())),
            Change::UpdateKey {
                access_key,
                update:
                    KeyUpdate {
                        is_enabled: Some(false),
                        secret: None,
                        policy: None,
                        name: None,
                        description: None,
                        expires_micros: None,
                    },
            } => Some(Self::DisableKey(access_key.clone())),
            Change::EndSessions { parent, before_micros } => {
                Some(Self::end_sessions(parent, *before_micros))
            }
            _ => None,
        }
    }

    fn end_sessions(parent: &Parent, before_micros: u64) -> Self {
        Self::EndSessions(owner_name(parent), before_micros)
    }

    fn is_in_effect(&self, directory: &Directory) -> bool {
        match self {
            Self::DisableUser(name) => is_locked_out(directory, name),
            Self::DisableKey(name) => directory.key(name).is_none_or(|key| !key.is_enabled),
            Self::EndSessions(name, micros) => match owner_named(directory, name) {
                Parent::User(name) if directory.user(&name).is_none() => true,
                parent => directory.has_revoked_sessions(&parent, *micros),
            },
        }
    }

    fn apply(&self, directory: &mut Directory, now_micros: u64) -> Result<(), ChangeError> {
        let change = match self {
            Self::DisableUser(user) => {
                // The user may have signed in only at the other site.
                if directory.parent(user).is_openid() && directory.external().user(user).is_none() {
                    let record = ExternalUser::of_openid(&[], &Default::default());
                    directory.put_external(&[(user.clone(), record)], 0, now_micros)?;
                }
                Change::EnableUser { user: user.clone(), is_enabled: false }
            }
            Self::DisableKey(access_key) => {
                let update = KeyUpdate { is_enabled: Some(false), ..KeyUpdate::default() };
                Change::UpdateKey { access_key: access_key.clone(), update }
            }
            Self::EndSessions(name, micros) => {
                Change::EndSessions { parent: owner_named(directory, name), before_micros: *micros }
            }
        };
        directory.change_in_batch(Dialect::Aws, change, now_micros).map(drop)
    }
}

impl fmt::Display for RevocationAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DisableUser(name) => write!(f, "user `{name}` is disabled"),
            Self::DisableKey(name) => write!(f, "access key `{name}` is disabled"),
            Self::EndSessions(name, _) if name.is_empty() => {
                f.write_str("the temporary credentials of root are revoked")
            }
            Self::EndSessions(name, _) => {
                write!(f, "the temporary credentials of user `{name}` are revoked")
            }
        }
    }
}

/// Whether a user is disabled or removed. An LDAP or OpenID user can sign in without a record, so a
/// missing record does not count as a removal.
fn is_locked_out(directory: &Directory, name: &str) -> bool {
    match directory.parent(name) {
        Parent::Federated(name) => directory.external().is_disabled(&name),
        _ => directory.user(name).is_none_or(|user| !user.is_enabled),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_iam::directory::Secret;
    use holdfast_memory_cluster::memory_store;
    use holdfast_types::{
        ClusterLevel,
        seam::{ManualClock, SeededRandom},
    };

    use super::{RevocationAction::*, RevocationOutcome::*, *};
    use crate::Caller;

    fn credential_of(author: &str, directory: &Directory) -> Option<Box<RevocationCredential>> {
        let caller = if author.is_empty() { Caller::Root } else { Caller::Key(author.into()) };
        RevocationCredential::of(&caller, directory, 1)
    }

    /// INV-SITE-10.
    #[tokio::test]
    async fn a_repeated_revocation_replaces_only_the_entry_of_the_same_author() {
        let clock = Arc::new(ManualClock::at(1_700_000_000_000_000));
        let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
        let log = RevocationLog::new(store, clock, Arc::new(SeededRandom::new(2)));
        for author in ["", "removed", "removed"] {
            let entry = log.stamp(SiteRevocation {
                author: author.into(),
                credential: credential_of(author, &Directory::new(&[])),
                action: Some(DisableUser("ann".into())),
                ..SiteRevocation::default()
            });
            log.insert(&[entry]).await.unwrap();
        }
        let entries = log.entries().await.unwrap();
        let authors: Vec<_> = entries.iter().map(|it| it.author.as_str()).collect();
        assert_eq!(authors, ["", "removed"]);
    }

    /// INV-SITE-10.
    #[test]
    fn revocations_apply_once_unless_their_author_has_lost_access() {
        let mut directory = Directory::new(&["root"]);
        for user in ["admin", "ann", "bob"] {
            let secret = Some(Secret::new("a long secret".to_owned()));
            directory
                .change(Change::PutUser { user: user.into(), secret, is_enabled: None }, 1)
                .unwrap();
        }
        let entries = [
            ("admin", DisableUser("admin".into())),
            ("admin", DisableUser("ann".into())),
            ("", DisableUser("sso.example.com/new".into())),
            ("", DisableUser("uid=new,dc=example".into())),
            ("", EndSessions("sso.example.com/other".into(), 5)),
            ("", EndSessions(String::new(), 5)),
            ("", DisableKey("removed".into())),
            ("removed", DisableUser("bob".into())),
        ]
        .map(|(author, action)| SiteRevocation {
            author: author.into(),
            credential: credential_of(author, &directory),
            action: Some(action),
            ..SiteRevocation::default()
        });
        let primary = directory.clone();
        let first = SiteRevocation::apply_all(&entries, &primary, &mut directory, 2);
        assert_eq!(first, [[Applied; 6].as_slice(), &[InEffect, Unauthorized]].concat());
        let primary = directory.clone();
        let second = SiteRevocation::apply_all(&entries, &primary, &mut directory, 3);
        assert_eq!(second, [[InEffect; 7].as_slice(), &[Unauthorized]].concat());
        assert!(directory.caller("ann", 3).is_none() && directory.caller("bob", 3).is_some());
    }
}
