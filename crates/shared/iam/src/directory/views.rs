//! Lists and lookups for administrators. Within each kind of record, lists are sorted by name.

use std::collections::{BTreeMap, HashSet};

use super::{
    Account, Directory, ExternalUser, ExternalUsers,
    records::{AccessKey, Group, NamedPolicy, Parent, User, UserOrGroup},
};

impl Directory {
    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        match self.accounts.get(name)? {
            Account::User(user) => Some(user),
            Account::Key(_) => None,
        }
    }

    /// The service account with this access key.
    #[must_use]
    pub fn key(&self, access_key: &str) -> Option<&AccessKey> {
        match self.accounts.get(access_key)? {
            Account::User(_) => None,
            Account::Key(key) => Some(key),
        }
    }

    /// Whether a user or an access key has this secret key. Do not use this for authentication,
    /// because the comparison does not take constant time.
    #[must_use]
    pub fn has_secret(&self, access_key: &str, secret: &str) -> bool {
        self.secret_matches(access_key, |stored| stored == secret)
    }

    /// Whether a user or an access key has a secret key that passes a test.
    #[must_use]
    pub fn secret_matches(&self, access_key: &str, test: impl FnOnce(&str) -> bool) -> bool {
        let of_user = self.user(access_key).map(|user| &user.secret);
        let stored = of_user.or_else(|| self.key(access_key).map(|key| &key.secret));
        stored.is_some_and(|stored| test(stored.reveal()))
    }

    /// The group with this name.
    #[must_use]
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(name).map(|group| &**group)
    }

    /// The policy with this name.
    #[must_use]
    pub fn policy(&self, name: &str) -> Option<&NamedPolicy> {
        self.policies.get(name)
    }

    /// All users.
    #[must_use]
    pub fn users(&self) -> Vec<(&str, &User)> {
        let users = self.accounts.iter().filter_map(|(name, account)| match account {
            Account::User(user) => Some((&**name, &**user)),
            Account::Key(_) => None,
        });
        sorted(users)
    }

    /// All service accounts.
    #[must_use]
    pub fn keys(&self) -> Vec<(&str, &AccessKey)> {
        sorted(self.unsorted_keys())
    }

    /// The service accounts of `parent`.
    #[must_use]
    pub fn keys_of(&self, parent: &Parent) -> Vec<(&str, &AccessKey)> {
        sorted(self.unsorted_keys().filter(|(_, key)| key.parent == *parent))
    }

    fn unsorted_keys(&self) -> impl Iterator<Item = (&str, &AccessKey)> {
        self.accounts.iter().filter_map(|(name, account)| match account {
            Account::User(_) => None,
            Account::Key(key) => Some((&**name, &**key)),
        })
    }

    /// The users of LDAP and OpenID Connect.
    #[must_use]
    pub fn external(&self) -> &ExternalUsers {
        &self.external
    }

    /// The external users who are disabled, have access keys or policies, or may have sessions.
    #[must_use]
    pub fn external_in_use(&self, now_micros: u64) -> Vec<(&str, &ExternalUser)> {
        let owners: HashSet<_> =
            self.unsorted_keys().map(|(_, key)| self.name_of(&key.parent)).collect();
        let in_use = self.external.users().filter(|(name, _)| {
            owners.contains(name)
                || self.external.is_disabled(name)
                || self.external.user_policies.contains_key(*name)
                || self.external.sessions_end_micros(name) > now_micros
        });
        in_use.collect()
    }

    /// Each owner with revoked sessions, and a time. The owner's sessions that were issued before
    /// that time are revoked.
    pub fn session_revocations(&self) -> impl Iterator<Item = (&Parent, u64)> {
        self.sessions_since.iter().map(|(parent, micros)| (parent, *micros))
    }

    /// Whether all sessions of `parent` that were issued before this time are revoked.
    #[must_use]
    pub fn has_revoked_sessions(&self, parent: &Parent, before_micros: u64) -> bool {
        self.sessions_since(parent) >= before_micros
    }

    /// All groups.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter().map(|(name, group)| (&**name, &**group))
    }

    /// All policies, including the built-in ones.
    pub fn policies(&self) -> impl Iterator<Item = (&str, &NamedPolicy)> {
        sorted(self.policies.iter().map(|(name, policy)| (&**name, policy))).into_iter()
    }

    /// The members of every group.
    #[must_use]
    pub fn members(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut members: BTreeMap<_, _> =
            self.groups.keys().map(|name| (&**name, Vec::new())).collect();
        for (name, user) in self.users() {
            for group in &user.groups {
                members.entry(&**group).or_default().push(name);
            }
        }
        members
    }

    /// Users and groups that a policy is attached to.
    #[must_use]
    pub fn holders(&self, policy: &str) -> Vec<UserOrGroup> {
        let users = self.users().into_iter().filter(|(_, user)| user.policies.contains(policy));
        let groups = self.groups().filter(|(_, group)| group.policies.contains(policy));
        let users = users.map(|(name, _)| UserOrGroup::User(name.to_owned()));
        let groups = groups.map(|(name, _)| UserOrGroup::Group(name.to_owned()));
        let of_ldap = self.external.holders().filter(|(_, it)| it.policies.contains(policy));
        users.chain(groups).chain(of_ldap.map(|(holder, _)| holder)).collect()
    }
}

fn sorted<'a, T>(all: impl Iterator<Item = (&'a str, T)>) -> Vec<(&'a str, T)> {
    let mut all: Vec<_> = all.collect();
    all.sort_unstable_by_key(|(name, _)| *name);
    all
}
