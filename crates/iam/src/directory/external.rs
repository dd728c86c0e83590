//! Users of LDAP and OpenID Connect, and the policies of LDAP users and groups.
//!
//! Requests are authorized from these records, so they never wait for an identity provider. An
//! OpenID user has a record only for their access keys, because a session token carries their
//! policies. An LDAP user's sessions use the record too, so that a refresh reaches them.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    dn::{DistinguishedName, fold_case},
    records::{Holder, SortedNames},
};

const USER: &str = "ldap:user";
const USERNAME: &str = "ldap:username";
const GROUPS: &str = "ldap:groups";

/// A user as an LDAP server describes them.
#[derive(Clone, Debug)]
pub struct LdapUser {
    /// The user's entry.
    pub dn: DistinguishedName,
    /// The login name.
    pub username: String,
    /// The groups that the user is a member of.
    pub groups: Vec<DistinguishedName>,
}

/// The last that an identity provider said about a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalUser {
    /// False while the LDAP server does not have the user. Their credentials are refused then.
    pub is_active: bool,
    /// The policies that an OpenID provider named.
    pub(super) policies: Vec<String>,
    /// The values of condition keys, one in each line.
    pub(super) claims: BTreeMap<String, String>,
    /// The keys of the DNs in the claim `ldap:groups`.
    pub(super) group_keys: Vec<String>,
}

impl ExternalUser {
    /// The claim with the ID of the OpenID client that a sign-in used. Nodes set it, because `aud`
    /// can name several clients or none. It is not a condition key.
    pub const CLIENT_CLAIM: &str = "client";

    /// The record of an OpenID user.
    #[must_use]
    pub fn of_openid(policies: &[String], claims: &BTreeMap<String, String>) -> Self {
        let mut claims = claims.clone();
        // This claim identifies a token, and would make each sign-in rewrite the directory.
        claims.remove("jwt:jti");
        Self::new(true, policies.to_vec(), claims)
    }

    /// The value of a condition key, such as `jwt:email`.
    #[must_use]
    pub fn claim(&self, key: &str) -> Option<&str> {
        self.claims.get(key).map(String::as_str)
    }

    /// The OpenID client whose sign-ins set the permissions of the user's access keys.
    #[must_use]
    pub fn client(&self) -> Option<&str> {
        self.claim(Self::CLIENT_CLAIM)
    }

    /// The record of an LDAP user.
    #[must_use]
    pub fn of_ldap(user: &LdapUser) -> Self {
        let mut groups: Vec<_> = user.groups.iter().map(DistinguishedName::as_str).collect();
        groups.sort_unstable();
        groups.dedup();
        let claims = BTreeMap::from([
            (USER.to_owned(), user.dn.to_string()),
            (USERNAME.to_owned(), user.username.replace('\n', " ")),
            (GROUPS.to_owned(), groups.join("\n")),
        ]);
        Self::new(true, Vec::new(), claims)
    }

    pub(super) fn new(
        is_active: bool,
        policies: Vec<String>,
        claims: BTreeMap<String, String>,
    ) -> Self {
        let groups = claims.get(GROUPS).into_iter().flat_map(|groups| groups.lines());
        let group_keys = groups.map(fold_case).collect();
        Self { is_active, policies, claims, group_keys }
    }

    /// The inverse of [`Self::of_ldap`]; `None` for an OpenID user.
    #[must_use]
    pub fn to_ldap(&self) -> Option<LdapUser> {
        Some(LdapUser {
            dn: DistinguishedName::parse(self.claims.get(USER)?)?,
            username: self.claims.get(USERNAME)?.clone(),
            groups: self.claims.get(GROUPS)?.lines().filter_map(DistinguishedName::parse).collect(),
        })
    }
}

/// The policies that are attached to an LDAP user or group.
#[derive(Clone, Debug)]
pub struct LdapPolicies {
    /// The user or group.
    pub dn: DistinguishedName,
    /// At least one policy.
    pub policies: SortedNames,
    /// When the first one was attached.
    pub created_micros: u64,
}

#[derive(Clone)]
pub(super) struct ExternalRecord {
    pub(super) user: Arc<ExternalUser>,
    /// No session needs the record after this time.
    pub(super) sessions_end_micros: u64,
}

/// The part of the directory that is about external users.
#[derive(Clone, Default)]
pub struct ExternalUsers {
    /// By the name in [`super::Parent::Federated`].
    pub(super) records: BTreeMap<Arc<str>, ExternalRecord>,
    /// The policies of LDAP users, by the keys of their DNs.
    pub user_policies: BTreeMap<String, LdapPolicies>,
    /// The policies of LDAP groups, by the keys of their DNs.
    pub group_policies: BTreeMap<String, LdapPolicies>,
}

impl ExternalUsers {
    /// Whether the directory fits the format that nodes below cluster level 4 read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.user_policies.is_empty() && self.group_policies.is_empty()
    }

    /// The record of a user.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&ExternalUser> {
        self.records.get(name).map(|record| &*record.user)
    }

    /// All records, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = (&str, &ExternalUser)> {
        self.records.iter().map(|(name, record)| (&**name, &*record.user))
    }

    /// Until when a user's record is kept for their sessions.
    #[must_use]
    pub fn sessions_end_micros(&self, name: &str) -> u64 {
        self.records.get(name).map_or(0, |record| record.sessions_end_micros)
    }

    /// The policies of the LDAP user or group that `holder` names by its DN.
    #[must_use]
    pub fn attached(&self, holder: &Holder) -> Option<&LdapPolicies> {
        let all = match holder {
            Holder::User(_) => &self.user_policies,
            Holder::Group(_) => &self.group_policies,
        };
        all.get(&holder.dn()?.key())
    }

    /// The names of the policies that the user `name` has by their record.
    pub fn policy_names<'a>(
        &'a self,
        name: &'a str,
        user: &'a ExternalUser,
    ) -> impl Iterator<Item = &'a str> {
        let of_groups = user.group_keys.iter().filter_map(|group| self.group_policies.get(group));
        let attached = self.user_policies.get(name).into_iter().chain(of_groups);
        let attached = attached.flat_map(|attached| &attached.policies).map(|name| &**name);
        attached.chain(user.policies.iter().map(String::as_str))
    }

    /// All LDAP users and groups that have policies.
    pub(super) fn holders(&self) -> impl Iterator<Item = (Holder, &LdapPolicies)> {
        let users = self.user_policies.values().map(|it| (Holder::User(it.dn.to_string()), it));
        users.chain(self.group_policies.values().map(|it| (Holder::Group(it.dn.to_string()), it)))
    }

    pub(super) fn put(&mut self, name: &str, user: ExternalUser, sessions_end_micros: u64) {
        let sessions_end_micros = sessions_end_micros.max(self.sessions_end_micros(name));
        let record = ExternalRecord { user: Arc::new(user), sessions_end_micros };
        self.records.insert(name.into(), record);
    }

    pub(super) fn set_policies(&mut self, holder: &Holder, attached: LdapPolicies) {
        let all = match holder {
            Holder::User(_) => &mut self.user_policies,
            Holder::Group(_) => &mut self.group_policies,
        };
        let key = attached.dn.key();
        if attached.policies.is_empty() {
            all.remove(&key);
        } else if let Some(known) = all.get_mut(&key) {
            known.policies = attached.policies;
        } else {
            all.insert(key, attached);
        }
    }
}
