//! Lists and lookups for administrators. Within each kind of record, lists are sorted by name.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Change, Directory, ExternalUser, ExternalUsers,
    external::ExternalRecord,
    record_map::RecordReference,
    records::{AccessKey, Group, NamedPolicy, Parent, User, UserOrGroup},
};
use crate::Dialect;

impl Directory {
    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.accounts.get(name)?.as_user()
    }

    /// The service account with this access key.
    #[must_use]
    pub fn key(&self, access_key: &str) -> Option<&AccessKey> {
        self.accounts.get(access_key)?.as_key()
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
        self.groups.get(name)
    }

    /// The policy with this name.
    #[must_use]
    pub fn policy(&self, name: &str) -> Option<&NamedPolicy> {
        self.policies.get(name)
    }

    /// All users.
    #[must_use]
    pub fn users(&self) -> Vec<(&str, &User)> {
        self.accounts.iter().filter_map(|(name, it)| Some((&**name, it.as_user()?))).collect()
    }

    /// All service accounts.
    #[must_use]
    pub fn keys(&self) -> Vec<(&str, &AccessKey)> {
        self.accounts.iter().filter_map(|(name, it)| Some((&**name, it.as_key()?))).collect()
    }

    /// The service accounts of `parent`.
    #[must_use]
    pub fn keys_of(&self, parent: &Parent) -> Vec<(&str, &AccessKey)> {
        let keys = self.accounts.referrers(&RecordReference::Owner(parent.clone())).into_iter();
        keys.filter_map(|(name, it)| Some((&**name, it.as_key()?))).collect()
    }

    pub(super) fn key_names_of(&self, parent: &Parent) -> Vec<Arc<str>> {
        let keys = self.accounts.referrers(&RecordReference::Owner(parent.clone())).into_iter();
        keys.map(|(name, _)| name.clone()).collect()
    }

    /// Whether an external user has access keys or attached policies, or is disabled.
    #[must_use]
    pub fn has_keys_or_settings(&self, name: &str) -> bool {
        self.external.is_disabled(name)
            || self.external.user_policies.contains_key(name)
            || self.accounts.has_referrers(&RecordReference::Owner(Parent::Federated(name.into())))
    }

    /// The users of LDAP and OpenID Connect.
    #[must_use]
    pub fn external(&self) -> &ExternalUsers {
        &self.external
    }

    /// The external users who are disabled, have access keys or policies, or may have sessions.
    #[must_use]
    pub fn external_in_use(&self, now_micros: u64) -> Vec<(&str, &ExternalUser)> {
        let records = self.external.records.iter();
        let in_use = records.filter(|(name, record)| self.is_in_use(name, record, now_micros));
        in_use.map(|(name, record)| (&**name, &*record.user)).collect()
    }

    pub(super) fn is_in_use(&self, name: &str, record: &ExternalRecord, now_micros: u64) -> bool {
        record.sessions_end_micros > now_micros || self.has_keys_or_settings(name)
    }

    /// The dialect of the stored policy that `change` would replace, if there is one.
    #[must_use]
    pub fn replaced_dialect(&self, change: &Change) -> Option<Dialect> {
        match change {
            Change::PutPolicy { policy, .. } => Some(self.policy(policy)?.policy.dialect()),
            Change::UpdateKey { access_key, .. } => {
                Some(self.key(access_key)?.policy.as_ref()?.dialect())
            }
            _ => None,
        }
    }

    /// Each owner with revoked sessions, and a time. The owner's sessions that were issued before
    /// that time are revoked.
    pub fn session_revocations(&self) -> impl Iterator<Item = (&Parent, u64)> {
        self.sessions_since.iter().map(|(parent, since)| (parent, since.0))
    }

    /// Whether all sessions of `parent` that were issued before this time are revoked.
    #[must_use]
    pub fn has_revoked_sessions(&self, parent: &Parent, before_micros: u64) -> bool {
        self.sessions_since(parent) >= before_micros
    }

    /// All groups.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter().map(|(name, group)| (&**name, group))
    }

    /// All policies, including the built-in ones.
    pub fn policies(&self) -> impl Iterator<Item = (&str, &NamedPolicy)> {
        self.policies.iter().map(|(name, policy)| (&**name, policy))
    }

    /// The members of every group.
    #[must_use]
    pub fn members(&self) -> BTreeMap<&str, Vec<&str>> {
        self.groups().map(|(name, _)| (name, self.members_of(name))).collect()
    }

    /// The members of one group.
    #[must_use]
    pub fn members_of(&self, group: &str) -> Vec<&str> {
        let members = self.accounts.referrers(&RecordReference::Group(group.into()));
        members.into_iter().map(|(name, _)| &**name).collect()
    }

    /// Users and groups that a policy is attached to.
    #[must_use]
    pub fn holders(&self, policy: &str) -> Vec<UserOrGroup> {
        let policy = &RecordReference::Policy(policy.into());
        let users = self.accounts.referrers(policy).into_iter();
        let groups = self.groups.referrers(policy).into_iter();
        let ldap_users = self.external.user_policies.referrers(policy).into_iter();
        let ldap_groups = self.external.group_policies.referrers(policy).into_iter();
        users
            .map(|(name, _)| UserOrGroup::User(name.to_string()))
            .chain(groups.map(|(name, _)| UserOrGroup::Group(name.to_string())))
            .chain(ldap_users.map(|(_, it)| UserOrGroup::User(it.dn.to_string())))
            .chain(ldap_groups.map(|(_, it)| UserOrGroup::Group(it.dn.to_string())))
            .collect()
    }
}
