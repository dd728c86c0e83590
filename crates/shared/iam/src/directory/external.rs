//! Users of LDAP and OpenID Connect, and the policies of LDAP users and groups.
//!
//! Requests are authorized from these records, so they never wait for an identity provider. Both
//! sessions and access keys *follow* the record of their user, which means that they take their
//! current permissions from it.
//!
//! A *namesake* is an LDAP entry that has the DN of a known user but a different ID, for example
//! because the entry was deleted and created again.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    dn::{DistinguishedName, fold_case},
    record_map::{RecordMap, RecordReference},
    records::{SortedNames, UserOrGroup},
    shared_map::SharedMap,
};

const USER: &str = "ldap:user";
const USERNAME: &str = "ldap:username";
const GROUPS: &str = "ldap:groups";
const OPENID_GROUPS: &str = "jwt:groups";

/// A user as an LDAP server describes them.
#[derive(Clone, Debug)]
pub struct LdapUser {
    /// The user's entry.
    pub dn: DistinguishedName,
    /// The login name.
    pub username: String,
    /// The groups that the user is a member of.
    pub groups: Vec<DistinguishedName>,
    /// The server's ID of the entry. A later entry with the same DN has a different ID. Empty if
    /// unknown.
    pub id: String,
}

/// A group at an identity provider. Its members share one copy.
#[derive(Debug, Eq)]
pub(super) struct ExternalGroup {
    pub(super) name: String,
    key: String,
    /// The group's number in [`ExternalUsers::groups`]; 0 until the group is added to that map.
    pub(super) index: usize,
}

impl ExternalGroup {
    fn new(name: &str, index: usize) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), key: fold_case(name), index })
    }
}

impl PartialEq for ExternalGroup {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The most recent information from an identity provider about a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalUser {
    /// False while the user is missing or locked at the LDAP server, or has been replaced by a
    /// namesake. Their credentials are refused then.
    pub is_active: bool,
    /// The policies that an OpenID provider named.
    pub(super) policies: Vec<String>,
    /// The values of each condition key other than the groups. Line breaks separate several values
    /// of one key.
    pub(super) claims: BTreeMap<String, String>,
    pub(super) groups: Vec<Arc<ExternalGroup>>,
    /// See [`LdapUser::id`]. An OpenID user's name is their ID.
    pub(super) id: String,
    /// When the OpenID provider issued the token; 0 if unknown.
    pub token_micros: u64,
}

impl ExternalUser {
    /// The claim with the ID of the OpenID client that a sign-in used. Nodes set it, because `aud`
    /// can name several clients or none. It is not a condition key.
    pub const CLIENT_CLAIM: &str = "client";

    /// The record of an OpenID user.
    #[must_use]
    pub fn of_openid(policies: &[String], claims: &BTreeMap<String, String>) -> Self {
        let mut claims = claims.clone();
        // This claim differs in every token, so storing it would make each sign-in rewrite the
        // directory.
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
        Self { id: user.id.clone(), ..Self::new(true, Vec::new(), claims) }
    }

    pub(super) fn new(
        is_active: bool,
        policies: Vec<String>,
        mut claims: BTreeMap<String, String>,
    ) -> Self {
        let groups = claims.remove(groups_claim(&claims)).unwrap_or_default();
        let groups = groups.lines().map(|name| ExternalGroup::new(name, 0)).collect();
        Self { is_active, policies, claims, groups, id: String::new(), token_micros: 0 }
    }

    /// The login name of an LDAP user.
    #[must_use]
    pub fn login_name(&self) -> Option<&str> {
        self.claim(USERNAME)
    }

    /// See [`LdapUser::id`].
    #[must_use]
    pub fn entry_id(&self) -> &str {
        &self.id
    }

    /// Whether the two are known to be different entries of an LDAP server.
    #[must_use]
    pub fn is_namesake_of(&self, other: &Self) -> bool {
        !self.id.is_empty() && !other.id.is_empty() && self.id != other.id
    }

    /// Whether the two differ at most in their IDs and times.
    #[must_use]
    pub fn grants_same(&self, other: &Self) -> bool {
        (self.is_active, &self.policies, &self.claims, &self.groups)
            == (other.is_active, &other.policies, &other.claims, &other.groups)
    }

    /// The policies and claims as one text, which stays the same across releases.
    #[must_use]
    pub fn grant_text(&self) -> String {
        serde_json::json!([self.policies, self.all_claims()]).to_string()
    }

    /// The values of a condition key.
    pub(super) fn values(&self, key: &str) -> Option<Vec<String>> {
        let claim = groups_claim(&self.claims);
        if !claim.eq_ignore_ascii_case(key) {
            return claim_values(&self.claims, key);
        }
        let is_set = claim == GROUPS || !self.groups.is_empty();
        is_set.then(|| self.groups.iter().map(|group| group.name.clone()).collect())
    }

    /// The claims including the groups, as [`Self::new`] takes them.
    pub(super) fn all_claims(&self) -> BTreeMap<String, String> {
        let mut claims = self.claims.clone();
        let claim = groups_claim(&claims);
        claims.extend(self.values(claim).map(|groups| (claim.to_owned(), groups.join("\n"))));
        claims
    }

    /// The inverse of [`Self::of_ldap`]; `None` for an OpenID user.
    #[must_use]
    pub fn to_ldap(&self) -> Option<LdapUser> {
        let groups = self.groups.iter().filter_map(|group| DistinguishedName::parse(&group.name));
        Some(LdapUser {
            dn: DistinguishedName::parse(self.claims.get(USER)?)?,
            username: self.claims.get(USERNAME)?.clone(),
            groups: groups.collect(),
            id: self.id.clone(),
        })
    }
}

fn groups_claim(claims: &BTreeMap<String, String>) -> &'static str {
    if claims.contains_key(USER) { GROUPS } else { OPENID_GROUPS }
}

pub(super) fn claim_values(claims: &BTreeMap<String, String>, key: &str) -> Option<Vec<String>> {
    let (_, text) = claims.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
    Some(text.lines().map(str::to_owned).collect())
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
    /// The information that the user's access keys follow.
    pub(super) user: Arc<ExternalUser>,
    /// The newest token of each other OpenID client, for that client's sessions.
    pub(super) other_clients: Vec<Arc<ExternalUser>>,
    /// No session needs the record after this time.
    pub(super) sessions_end_micros: u64,
    /// Only an administrator changes this.
    pub(super) is_disabled: bool,
    /// The ID of another LDAP entry that now has the user's DN, or empty.
    pub(super) namesake_id: String,
}

impl ExternalRecord {
    pub(super) fn clients(&self) -> impl Iterator<Item = &ExternalUser> {
        std::iter::once(&self.user).chain(&self.other_clients).map(|user| &**user)
    }
}

/// The part of the directory that is about external users.
#[derive(Clone, Default)]
pub struct ExternalUsers {
    /// By the name in [`super::Parent::Federated`].
    pub(super) records: RecordMap<ExternalRecord>,
    /// The groups of all records, by name. Groups that no record refers to any more are left out
    /// when the directory is written.
    pub(super) groups: SharedMap<String, Arc<ExternalGroup>>,
    /// The stored size of the names in `groups`.
    pub(super) group_bytes: usize,
    /// The policies of LDAP users, by [`DistinguishedName::key`].
    pub user_policies: RecordMap<LdapPolicies>,
    /// The policies of LDAP groups, by [`DistinguishedName::key`].
    pub group_policies: RecordMap<LdapPolicies>,
}

impl ExternalUsers {
    /// Whether there are no external users and no LDAP policies.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.len() + self.user_policies.len() + self.group_policies.len() == 0
    }

    /// Whether an administrator has disabled the user.
    #[must_use]
    pub fn is_disabled(&self, name: &str) -> bool {
        self.records.get(name).is_some_and(|record| record.is_disabled)
    }

    /// Whether another LDAP entry now has the user's DN.
    #[must_use]
    pub fn has_namesake(&self, name: &str) -> bool {
        self.records.get(name).is_some_and(|record| !record.namesake_id.is_empty())
    }

    /// The other names under which an LDAP entry has a record.
    #[must_use]
    pub fn former_names(&self, user: &LdapUser) -> Vec<String> {
        let name = user.dn.key();
        let same = self.records.referrers(&RecordReference::LdapEntry(user.id.as_str().into()));
        same.into_iter().map(|(other, _)| other.to_string()).filter(|it| *it != name).collect()
    }

    /// What the newest token of an OpenID client said about a user. LDAP users have no client.
    #[must_use]
    pub fn of_client(&self, name: &str, client: Option<&str>) -> Option<&ExternalUser> {
        self.records.get(name)?.clients().find(|user| user.client() == client)
    }

    /// Whether storing `user` would change nothing.
    #[must_use]
    pub fn is_current(&self, name: &str, user: &ExternalUser) -> bool {
        let Some(known) = self.of_client(name, user.client()) else { return false };
        if user.is_namesake_of(known) {
            return self.records.get(name).is_some_and(|record| record.namesake_id == user.id);
        }
        let adds_id = known.id.is_empty() && !user.id.is_empty();
        let adds = adds_id || user.token_micros > known.token_micros;
        user.token_micros < known.token_micros || known.grants_same(user) && !adds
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
    pub fn attached(&self, holder: &UserOrGroup) -> Option<&LdapPolicies> {
        let all = match holder {
            UserOrGroup::User(_) => &self.user_policies,
            UserOrGroup::Group(_) => &self.group_policies,
        };
        all.get(&holder.dn()?.key())
    }

    /// The names of a user's policies: those attached to an LDAP user and their groups, or those
    /// that an OpenID provider named.
    pub fn policy_names<'a>(
        &'a self,
        name: &'a str,
        user: &'a ExternalUser,
    ) -> impl Iterator<Item = &'a str> {
        // An OpenID provider's groups get no policies, even if their names are DNs.
        let groups = if user.claims.contains_key(USER) { user.groups.as_slice() } else { &[] };
        let of_groups = groups.iter().filter_map(|group| self.group_policies.get(&group.key));
        let attached = self.user_policies.get(name).into_iter().chain(of_groups);
        let attached = attached.flat_map(|attached| &attached.policies).map(|name| &**name);
        attached.chain(user.policies.iter().map(String::as_str))
    }

    /// All LDAP users and groups that have policies.
    pub(super) fn holders(&self) -> impl Iterator<Item = (UserOrGroup, &LdapPolicies)> {
        let users =
            self.user_policies.values().map(|it| (UserOrGroup::User(it.dn.to_string()), it));
        users.chain(
            self.group_policies.values().map(|it| (UserOrGroup::Group(it.dn.to_string()), it)),
        )
    }

    /// Sets the information that the user's access keys follow, and keeps the rest of the record.
    pub(super) fn put(&mut self, name: &str, user: ExternalUser, sessions_end_micros: u64) {
        let user = self.share_groups(user);
        let mut record = self.records.remove(name).unwrap_or_else(|| ExternalRecord {
            user: user.clone(),
            other_clients: Vec::new(),
            sessions_end_micros,
            is_disabled: false,
            namesake_id: String::new(),
        });
        record.other_clients.push(record.user.clone());
        record.other_clients.retain(|other| other.client() != user.client());
        record.user = user;
        record.sessions_end_micros = record.sessions_end_micros.max(sessions_end_micros);
        self.records.insert(name.into(), record);
    }

    pub(super) fn share_groups(&mut self, mut user: ExternalUser) -> Arc<ExternalUser> {
        for group in &mut user.groups {
            *group = self.shared_group(&group.name);
        }
        Arc::new(user)
    }

    pub(super) fn shared_group(&mut self, name: &str) -> Arc<ExternalGroup> {
        if let Some((_, group)) = self.groups.get(name) {
            return group.clone();
        }
        let group = ExternalGroup::new(name, self.groups.len());
        self.groups.insert(name.to_owned(), group.clone());
        self.group_bytes += name.len() + 4;
        group
    }

    pub(super) fn set_policies(&mut self, holder: &UserOrGroup, attached: LdapPolicies) {
        let all = match holder {
            UserOrGroup::User(_) => &mut self.user_policies,
            UserOrGroup::Group(_) => &mut self.group_policies,
        };
        let key = attached.dn.key();
        let known = all.remove(&key);
        if !attached.policies.is_empty() {
            let policies = attached.policies.clone();
            all.insert(key, LdapPolicies { policies, ..known.unwrap_or(attached) });
        }
    }
}
