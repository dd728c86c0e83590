//! Applies changes to the user directory. Each function validates before it writes, so a change
//! that fails has modified nothing.

use std::sync::Arc;

use super::{
    Account, Directory, ExternalUsers, LdapPolicies,
    change::{Change, ChangeError, Changed, KeyUpdate, NewKey},
    external_changes, limits,
    records::{
        AccessKey, Group, NamedPolicy, Parent, SessionsSince, SortedNames, StoredSecret, User,
        UserOrGroup,
    },
    sealing::Secret,
};
use crate::{Dialect, Policy, PolicyKind};

type Result<T = Changed> = std::result::Result<T, ChangeError>;

/// A directory that is being changed, and the time of the change.
pub(super) struct DirectoryEdit<'a> {
    pub(super) directory: &'a mut Directory,
    pub(super) now: u64,
    /// Whether policies are imported from another cluster, and are therefore read leniently.
    pub(super) reads_leniently: bool,
    /// The dialect of the policies in the next change.
    pub(super) dialect: Dialect,
}

impl DirectoryEdit<'_> {
    pub(super) fn apply(&mut self, change: Change) -> Result {
        match change {
            Change::PutUser { user, secret, is_enabled } => self.put_user(user, secret, is_enabled),
            Change::EnableUser { user, is_enabled } => {
                match self.directory.parent(&user) {
                    Parent::Federated(name) => {
                        external_changes::enable(self.directory, &name, is_enabled)?;
                    }
                    _ => self.edit_user(&user, |user| user.is_enabled = is_enabled)?,
                }
                Ok(change_result(!is_enabled))
            }
            Change::RemoveUser { user } => self.remove_user(user),
            Change::EndSessions { parent, before_micros } => {
                self.end_sessions(parent, before_micros)
            }
            Change::AddMembers { group, users } => self.add_members(group, &users),
            Change::RemoveMembers { group, users } => self.remove_members(&group, &users),
            Change::EnableGroup { group, is_enabled } => {
                self.edit_group(&group, |group| group.is_enabled = is_enabled)?;
                Ok(change_result(!is_enabled || self.group_denies(&group)))
            }
            Change::RemoveGroup { group } => self.remove_group(group),
            Change::PutPolicy { policy, text } => self.put_policy(policy, &text),
            Change::RemovePolicy { policy } => self.remove_policy(policy),
            Change::Attach { holder, policies } => self.attach(holder, &policies, |h, n| h | n),
            Change::Detach { holder, policies } => self.attach(holder, &policies, |h, n| h - n),
            Change::SetPolicies { holder, policies } => {
                match self.attach(holder, &policies, |_, named| named.clone()) {
                    // The same change may have been made a moment ago and not have reached all
                    // gateways yet, so the response must still wait for them.
                    Err(ChangeError::AlreadyApplied { .. }) => Ok(change_result(true)),
                    changed => changed,
                }
            }
            Change::AddKey(key) => self.add_key(key),
            Change::UpdateKey { access_key, update } => self.update_key(&access_key, update),
            Change::RemoveKey { access_key } => self.remove_key(access_key),
        }
    }

    fn put_user(
        &mut self,
        name: String,
        secret: Option<Secret>,
        is_enabled: Option<bool>,
    ) -> Result {
        secret.as_ref().map_or(Ok(()), check_secret)?;
        if self.directory.user(&name).is_none() {
            let why = "a new user needs a secret key";
            let secret = secret.ok_or(ChangeError::InvalidSecretKey { why })?;
            return self.add_user(name, secret, is_enabled.unwrap_or(true));
        }
        let removes_permissions = secret.is_some() || is_enabled == Some(false);
        if secret.is_some() {
            // Anyone who knew the old secret may have created sessions with it. If the last
            // revocation time is in the future, newer sessions have it as their issue time, so this
            // revocation must be later still.
            let parent = Parent::user(&name);
            let before_micros = self.now.max(self.directory.sessions_since(&parent) + 1);
            self.end_sessions(parent, before_micros)?;
        }
        self.edit_user(&name, |user| {
            user.secret = secret.map_or_else(|| user.secret.clone(), StoredSecret::new);
            user.is_enabled = is_enabled.unwrap_or(user.is_enabled);
        })?;
        Ok(change_result(removes_permissions))
    }

    fn add_user(&mut self, name: String, secret: Secret, is_enabled: bool) -> Result {
        self.check_new(&name)?;
        let user = User {
            is_enabled,
            policies: SortedNames::new(),
            groups: SortedNames::new(),
            created_micros: self.now,
            updated_micros: self.now,
            secret: StoredSecret::new(secret),
        };
        self.directory.accounts.insert(name.into(), Account::User(user));
        Ok(change_result(false))
    }

    fn remove_user(&mut self, user: String) -> Result {
        if let Parent::Federated(name) = self.directory.parent(&user) {
            external_changes::remove(self.directory, &name, self.now)?;
            return Ok(change_result(true));
        }
        self.directory.user(&user).ok_or_else(|| no_user(&user))?;
        let parent = Parent::user(&user);
        self.directory.accounts.remove(&*user);
        self.directory.remove_keys_of(&parent);
        self.directory.sessions_since.remove(&parent);
        Ok(change_result(true))
    }

    fn end_sessions(&mut self, parent: Parent, before_micros: u64) -> Result {
        if let Parent::User(user) = &parent {
            self.directory.user(user).ok_or_else(|| no_user(user))?;
        }
        if let Parent::Federated(name) = &parent {
            external_changes::end_sessions(self.directory, name, self.now);
        }
        let since = before_micros.max(self.directory.sessions_since(&parent));
        self.directory.sessions_since.insert(parent, SessionsSince(since));
        Ok(change_result(true))
    }

    fn add_members(&mut self, name: String, users: &[String]) -> Result {
        users.iter().try_for_each(|user| self.find_user(user))?;
        if self.directory.group(&name).is_none() {
            check_name(&name)?;
            let group =
                Group { is_enabled: true, policies: SortedNames::new(), updated_micros: self.now };
            self.directory.groups.insert(name.as_str().into(), group);
        }
        self.edit_group(&name, |_| ())?;
        let (group, _) =
            self.directory.groups.get_key_value(&*name).ok_or_else(|| no_group(&name))?;
        let group = group.clone();
        for user in users {
            self.edit_user(user, |user| user.groups.extend([group.clone()]))?;
        }
        Ok(change_result(self.group_denies(&name)))
    }

    fn remove_members(&mut self, group: &str, users: &[String]) -> Result {
        users.iter().try_for_each(|user| self.find_user(user))?;
        self.edit_group(group, |_| ())?;
        for user in users {
            self.edit_user(user, |user| user.groups.retain(|known| **known != *group))?;
        }
        Ok(change_result(true))
    }

    fn remove_group(&mut self, group: String) -> Result {
        self.directory.group(&group).ok_or_else(|| no_group(&group))?;
        let members = self.directory.members_of(&group).len();
        if members > 0 {
            return Err(ChangeError::GroupNotEmpty { group, members });
        }
        self.directory.groups.remove(&*group);
        Ok(change_result(false))
    }

    fn put_policy(&mut self, name: String, text: &str) -> Result {
        let known = self.directory.policy(&name);
        if known.is_some_and(|known| known.is_built_in) {
            return Err(ChangeError::PolicyBuiltIn { policy: name });
        }
        let (is_new, created_micros) = (known.is_none(), known.map(|known| known.created_micros));
        if is_new {
            check_name(&name)?;
        }
        let policy = self.parse(text)?;
        // Sessions of federated users may name a policy before it exists, so a new Deny can remove
        // permissions.
        let removes_permissions = !is_new || may_deny(&policy);
        let policy = NamedPolicy {
            policy,
            is_built_in: false,
            created_micros: created_micros.unwrap_or(self.now),
            updated_micros: self.now,
        };
        self.directory.policies.insert(name.into(), policy);
        Ok(change_result(removes_permissions))
    }

    fn remove_policy(&mut self, policy: String) -> Result {
        let known = self.directory.policy(&policy).ok_or_else(|| no_policy(&policy))?;
        if known.is_built_in {
            return Err(ChangeError::PolicyBuiltIn { policy });
        }
        if let Some(holder) = self.directory.holders(&policy).pop() {
            return Err(ChangeError::PolicyInUse { policy, holder });
        }
        self.directory.policies.remove(&*policy);
        // Sessions of federated users may still name the policy.
        Ok(change_result(true))
    }

    /// Sets the policies of `holder` to `wanted(current, named)`.
    fn attach(
        &mut self,
        holder: UserOrGroup,
        named: &[String],
        wanted: impl FnOnce(&SortedNames, &SortedNames) -> SortedNames,
    ) -> Result {
        let known = &self.directory.policies;
        let named = named.iter().map(|name| {
            let known = known.get_key_value(name.as_str());
            known.map(|(name, _)| name.clone()).ok_or_else(|| no_policy(name))
        });
        let named = named.collect::<Result<SortedNames>>()?;
        let dn = holder.dn();
        let none = SortedNames::new();
        let held = match &holder {
            _ if dn.is_some() => {
                Some(self.directory.external.attached(&holder).map_or(&none, |it| &it.policies))
            }
            UserOrGroup::User(user) => self.directory.user(user).map(|user| &user.policies),
            UserOrGroup::Group(group) => self.directory.group(group).map(|group| &group.policies),
        };
        let held = held.ok_or_else(|| match &holder {
            UserOrGroup::User(user) => no_user(user),
            UserOrGroup::Group(group) => no_group(group),
        })?;
        let wanted = wanted(held, &named);
        let policies: Vec<_> =
            held.symmetric_difference(&wanted).map(ToString::to_string).collect();
        if policies.is_empty() {
            return Err(ChangeError::AlreadyApplied { holder });
        }
        let removes_permissions =
            !held.is_subset(&wanted) || policies.iter().any(|p| self.denies(p));
        match (&holder, dn) {
            (_, Some(dn)) => {
                let attached = LdapPolicies { dn, policies: wanted, created_micros: self.now };
                self.external().set_policies(&holder, attached);
            }
            (UserOrGroup::User(user), None) => {
                self.edit_user(user, |user| user.policies = wanted)?;
            }
            (UserOrGroup::Group(group), None) => {
                self.edit_group(group, |group| group.policies = wanted)?;
            }
        }
        Ok(Changed { removes_permissions, policies })
    }

    fn add_key(&mut self, key: NewKey) -> Result {
        let NewKey { parent, access_key, secret, policy, .. } = key;
        match &parent {
            Parent::Root => {}
            Parent::User(user) => self.find_user(user)?,
            Parent::Federated(user) if self.directory.external.user(user).is_some() => {}
            Parent::Federated(user) => return Err(no_user(user)),
        }
        self.check_new(&access_key)?;
        check_secret(&secret)?;
        check_labels(&key.name, &key.description)?;
        self.check_expiry(&parent, &access_key, key.expires_micros)?;
        let made = AccessKey {
            parent,
            is_enabled: key.is_enabled,
            name: key.name,
            description: key.description,
            expires_micros: key.expires_micros,
            policy: policy.as_deref().map(|text| self.parse(text)).transpose()?,
            created_micros: self.now,
            updated_micros: self.now,
            secret: StoredSecret::new(secret),
        };
        self.directory.accounts.insert(access_key.into(), Account::Key(made));
        Ok(change_result(false))
    }

    fn update_key(&mut self, access_key: &str, update: KeyUpdate) -> Result {
        let known = self.directory.key(access_key).ok_or_else(|| no_key(access_key))?;
        update.secret.as_ref().map_or(Ok(()), check_secret)?;
        let mut key = known.clone();
        key.name = update.name.unwrap_or(key.name);
        key.description = update.description.unwrap_or(key.description);
        check_labels(&key.name, &key.description)?;
        if let Some(expires_micros) = update.expires_micros {
            self.check_expiry(&key.parent, access_key, expires_micros)?;
            key.expires_micros = expires_micros;
        }
        match update.policy.as_deref() {
            None => {}
            Some("") => key.policy = None,
            Some(text) => key.policy = Some(self.parse(text)?),
        }
        key.is_enabled = update.is_enabled.unwrap_or(key.is_enabled);
        key.secret = update.secret.map_or(key.secret, StoredSecret::new);
        key.updated_micros = self.now;
        self.directory.accounts.insert(access_key.into(), Account::Key(key));
        Ok(change_result(true))
    }

    fn remove_key(&mut self, access_key: String) -> Result {
        self.directory.key(&access_key).ok_or_else(|| no_key(&access_key))?;
        self.directory.accounts.remove(&*access_key);
        Ok(change_result(true))
    }
}

/// Helpers for lookups, validation and single edits.
impl DirectoryEdit<'_> {
    pub(super) fn external(&mut self) -> &mut ExternalUsers {
        Arc::make_mut(&mut self.directory.external)
    }

    fn find_user(&self, user: &str) -> Result<()> {
        self.directory.user(user).map(|_| ()).ok_or_else(|| no_user(user))
    }

    fn edit_user(&mut self, name: &str, edit: impl FnOnce(&mut User)) -> Result<()> {
        let mut user = self.directory.user(name).ok_or_else(|| no_user(name))?.clone();
        edit(&mut user);
        user.updated_micros = self.now;
        self.directory.accounts.insert(name.into(), Account::User(user));
        Ok(())
    }

    fn edit_group(&mut self, name: &str, edit: impl FnOnce(&mut Group)) -> Result<()> {
        let found = self.directory.groups.update(name, |group| {
            edit(group);
            group.updated_micros = self.now;
        });
        found.ok_or_else(|| no_group(name))
    }

    fn parse(&self, text: &str) -> Result<Arc<Policy>> {
        let policy = if self.reads_leniently {
            Policy::imported(self.dialect, text)
        } else {
            Policy::parse_as(self.dialect, text, PolicyKind::Identity)
        };
        policy.map(Arc::new).map_err(|cause| ChangeError::MalformedPolicy { cause })
    }

    fn denies(&self, policy: &str) -> bool {
        self.directory.policy(policy).is_some_and(|named| may_deny(&named.policy))
    }

    fn group_denies(&self, group: &str) -> bool {
        let group = self.directory.group(group);
        group.is_some_and(|group| group.policies.iter().any(|policy| self.denies(policy)))
    }

    fn check_new(&self, access_key: &str) -> Result<()> {
        let access_key = access_key.to_owned();
        if self.directory.is_root(&access_key) {
            return Err(ChangeError::IsRoot { access_key });
        }
        if self.directory.accounts.contains_key(&*access_key) {
            return Err(ChangeError::NameTaken { access_key });
        }
        let checked = limits::check_access_key(&access_key);
        checked.map_err(|why| ChangeError::InvalidAccessKey { access_key, why })
    }

    fn check_expiry(&self, parent: &Parent, access_key: &str, expires_micros: u64) -> Result<()> {
        // A client that asks for the longest lifetime computes the time with its own clock.
        let latest = self.now + limits::OPENID_KEY_MICROS_MAX + limits::CLOCK_SKEW_MICROS;
        if parent.is_openid() && !(1..=latest).contains(&expires_micros) {
            return Err(ChangeError::ExpiresTooLate);
        }
        if expires_micros != 0 && expires_micros <= self.now {
            return Err(ChangeError::HasExpired { access_key: access_key.to_owned() });
        }
        Ok(())
    }
}

/// Whether a policy might contain a Deny, so that attaching it could remove permissions. Any
/// backslash counts, because the word could be written with JSON escapes.
fn may_deny(policy: &Policy) -> bool {
    policy.text().contains("Deny") || policy.text().contains('\\')
}

/// The result of a change that attaches and detaches no policies.
fn change_result(removes_permissions: bool) -> Changed {
    Changed { removes_permissions, policies: Vec::new() }
}

fn check_secret(secret: &Secret) -> Result<()> {
    let checked = limits::check_secret_key(secret.reveal());
    checked.map_err(|why| ChangeError::InvalidSecretKey { why })
}

fn check_name(name: &str) -> Result<()> {
    let invalid = |why| ChangeError::InvalidName { name: name.to_owned(), why };
    limits::check_name(name).map_err(invalid)
}

fn check_labels(name: &str, description: &str) -> Result<()> {
    let invalid = |why| ChangeError::InvalidName { name: name.to_owned(), why };
    limits::check_labels(name, description).map_err(invalid)
}

fn no_user(user: &str) -> ChangeError {
    ChangeError::NoSuchUser { user: user.to_owned() }
}

fn no_group(group: &str) -> ChangeError {
    ChangeError::NoSuchGroup { group: group.to_owned() }
}

fn no_policy(policy: &str) -> ChangeError {
    ChangeError::NoSuchPolicy { policy: policy.to_owned() }
}

fn no_key(access_key: &str) -> ChangeError {
    ChangeError::NoSuchKey { access_key: access_key.to_owned() }
}
