//! Edits a copy of the user directory until it matches a manifest.
//!
//! The *directory* is the cluster document with all users, groups, policies and access keys. A
//! *manifest* here is a parsed provisioning file.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_iam::{
    Dialect, Policy,
    directory::{
        Change, ChangeError, Directory, KeyUpdate, NewKey, Secret, SortedNames, UserOrGroup,
    },
};
use holdfast_provision::{
    AccessKeySpec, Difference, GroupSpec, LineError, Located, Manifest, PolicySpec, PolicyText,
    UserSpec,
};
use holdfast_types::view::SecretText;

use super::error::ProvisionError;

/// A change that the directory refused, and the entry that asked for it.
pub(super) struct RefusedEntry {
    subject: Located<String>,
    pub(super) error: ChangeError,
}

impl From<RefusedEntry> for ProvisionError {
    fn from(RefusedEntry { subject, error }: RefusedEntry) -> Self {
        let cause = format!("{}: {error}", subject.value);
        Self::Invalid(LineError { line: subject.line, cause })
    }
}

/// Edits `directory` to match `manifest`. Returns the differences, and whether they remove any
/// permissions. After an error, the directory is partly edited and must be dropped.
pub(super) fn edit(
    directory: &mut Directory,
    manifest: &Manifest,
    now_micros: u64,
) -> Result<(Vec<Difference>, bool), RefusedEntry> {
    let mut editor = IdentityEditor {
        directory,
        now_micros,
        subject: Located { line: 0, value: String::new() },
        differences: Vec::new(),
        removes_permissions: false,
        needs_space: false,
    };
    match editor.match_all(manifest) {
        Ok(()) => Ok((editor.differences, editor.removes_permissions)),
        Err(error) => Err(RefusedEntry { subject: editor.subject, error }),
    }
}

struct IdentityEditor<'d> {
    directory: &'d mut Directory,
    now_micros: u64,
    /// The entry that is being compared.
    subject: Located<String>,
    differences: Vec<Difference>,
    removes_permissions: bool,
    /// Whether the directory's size limit must be checked. It is not checked for revocations, or
    /// for policies that do not grow, because those changes must work even in a full directory.
    needs_space: bool,
}

impl IdentityEditor<'_> {
    fn match_all(&mut self, manifest: &Manifest) -> Result<(), ChangeError> {
        manifest.policies.iter().try_for_each(|policy| self.match_policy(policy))?;
        manifest.users.iter().try_for_each(|user| self.match_user(user))?;
        let mut members: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (group, users) in self.directory.members() {
            members.insert(group.to_owned(), users.into_iter().map(str::to_owned).collect());
        }
        for group in &manifest.groups {
            self.match_group(group, members.remove(&group.name.value).unwrap_or_default())?;
        }
        manifest.access_keys.iter().try_for_each(|key| self.match_key(key))?;
        if self.needs_space { self.directory.check_size() } else { Ok(()) }
    }

    fn match_policy(&mut self, spec: &PolicySpec) -> Result<(), ChangeError> {
        let name = self.start("policy", &spec.name);
        let old = self.directory.policy(name).map(|named| named.policy.clone());
        let action = if old.is_some() { "replace" } else { "create" };
        let change = Change::PutPolicy { policy: name.to_owned(), text: spec.policy.json.clone() };
        self.change_document(action, change, old.as_deref(), &spec.policy)
    }

    fn match_user(&mut self, spec: &UserSpec) -> Result<(), ChangeError> {
        let name = self.start("user", &spec.name);
        let holder = UserOrGroup::User(name.to_owned());
        if holder.dn().is_some() {
            let has_other_fields = spec.secret.is_some() || spec.is_enabled.is_some();
            return self.match_ldap(holder, spec.policies.as_ref(), has_other_fields);
        }
        let old = self.directory.user(name).cloned();
        let secret = self.new_secret(name, spec.secret.as_ref(), old.is_some());
        if old.is_none() || secret.is_some() {
            let action = if old.is_some() { "set the secret key" } else { "create" };
            let user = name.to_owned();
            self.change(action, Change::PutUser { user, secret, is_enabled: None })?;
        }
        let enable = |is_enabled| Change::EnableUser { user: name.to_owned(), is_enabled };
        self.match_state(old.as_ref().is_none_or(|it| it.is_enabled), spec.is_enabled, enable)?;
        let attached = old.map(|user| user.policies).unwrap_or_default();
        self.match_attached(&holder, &attached, spec.policies.as_ref())
    }

    fn match_group(
        &mut self,
        spec: &GroupSpec,
        members: BTreeSet<String>,
    ) -> Result<(), ChangeError> {
        let name = self.start("group", &spec.name);
        let holder = UserOrGroup::Group(name.to_owned());
        if holder.dn().is_some() {
            let has_other_fields = spec.members.is_some() || spec.is_enabled.is_some();
            return self.match_ldap(holder, spec.policies.as_ref(), has_other_fields);
        }
        let old = self.directory.group(name).cloned();
        let add = |users| Change::AddMembers { group: name.to_owned(), users };
        let remove = |users| Change::RemoveMembers { group: name.to_owned(), users };
        if old.is_none() {
            self.change("create", add(Vec::new()))?;
        }
        let enable = |is_enabled| Change::EnableGroup { group: name.to_owned(), is_enabled };
        self.match_state(old.as_ref().is_none_or(|it| it.is_enabled), spec.is_enabled, enable)?;
        if let Some(wanted) = &spec.members {
            self.subject.line = wanted.line;
            self.change_names("add", &wanted.value - &members, add)?;
            self.change_names("remove", &members - &wanted.value, remove)?;
        }
        let attached = old.map(|group| group.policies).unwrap_or_default();
        self.match_attached(&holder, &attached, spec.policies.as_ref())
    }

    fn match_ldap(
        &mut self,
        holder: UserOrGroup,
        wanted: Option<&Located<BTreeSet<String>>>,
        has_other_fields: bool,
    ) -> Result<(), ChangeError> {
        if has_other_fields {
            let (UserOrGroup::User(name) | UserOrGroup::Group(name)) = holder;
            let why = "it is an LDAP DN, for which only policy can be set";
            return Err(ChangeError::InvalidName { name, why });
        }
        let attached = self.directory.external().attached(&holder).map(|it| it.policies.clone());
        self.match_attached(&holder, &attached.unwrap_or_default(), wanted)
    }

    fn match_key(&mut self, spec: &AccessKeySpec) -> Result<(), ChangeError> {
        let name = self.start("access key", &spec.name);
        let parent = self.directory.parent(&spec.user);
        // Another user's key counts as missing, and its creation is then refused.
        let old = self.directory.key(name).filter(|key| key.parent == parent).cloned();
        let secret = self.new_secret(name, spec.secret.as_ref(), old.is_some());
        let update = |update| Change::UpdateKey { access_key: name.to_owned(), update };
        let json = spec.policy.as_ref().map(|policy| policy.json.clone());
        let Some(old) = old else {
            let why = "a new access key needs a secret key";
            let creation = Change::AddKey(NewKey {
                parent,
                access_key: name.to_owned(),
                secret: secret.ok_or(ChangeError::InvalidSecretKey { why })?,
                policy: json,
                name: String::new(),
                description: String::new(),
                expires_micros: 0,
                is_enabled: spec.is_enabled.unwrap_or(true),
            });
            let action = format!("create for {}", spec.user);
            return match &spec.policy {
                Some(policy) => self.change_document(&action, creation, None, policy),
                None => self.change(&action, creation),
            };
        };
        if secret.is_some() {
            self.change("set the secret key", update(KeyUpdate { secret, ..Default::default() }))?;
        }
        if let Some(policy) = &spec.policy {
            let change = update(KeyUpdate { policy: json, ..Default::default() });
            self.change_document("set policy", change, old.policy.as_deref(), policy)?;
        }
        let enable = |is_on| update(KeyUpdate { is_enabled: Some(is_on), ..Default::default() });
        self.match_state(old.is_enabled, spec.is_enabled, enable)
    }

    fn match_state(
        &mut self,
        is_enabled: bool,
        wanted: Option<bool>,
        enable: impl FnOnce(bool) -> Change,
    ) -> Result<(), ChangeError> {
        match (is_enabled, wanted) {
            (false, Some(true)) => self.change("enable", enable(true)),
            (true, Some(false)) => self.change("disable", enable(false)),
            _ => Ok(()),
        }
    }

    fn match_attached(
        &mut self,
        holder: &UserOrGroup,
        attached: &SortedNames,
        wanted: Option<&Located<BTreeSet<String>>>,
    ) -> Result<(), ChangeError> {
        let Some(wanted) = wanted else { return Ok(()) };
        self.subject.line = wanted.line;
        let attached: BTreeSet<String> = attached.iter().map(ToString::to_string).collect();
        let attach = |policies| Change::Attach { holder: holder.clone(), policies };
        let detach = |policies| Change::Detach { holder: holder.clone(), policies };
        self.change_names("attach", &wanted.value - &attached, attach)?;
        self.change_names("detach", &attached - &wanted.value, detach)
    }

    fn start<'n>(&mut self, kind: &str, name: &'n Located<String>) -> &'n str {
        self.subject = Located { line: name.line, value: format!("{kind} {}", name.value) };
        &name.value
    }

    /// The secret key to store; `None` if it is absent or unchanged. Storing the same key again
    /// would end the user's sessions.
    fn new_secret(&self, name: &str, wanted: Option<&SecretText>, exists: bool) -> Option<Secret> {
        let secret = wanted?.0.as_str();
        let is_stored = exists && self.directory.has_secret(name, secret);
        (!is_stored).then(|| Secret::new(secret))
    }

    fn change_names(
        &mut self,
        verb: &str,
        names: BTreeSet<String>,
        change: impl FnOnce(Vec<String>) -> Change,
    ) -> Result<(), ChangeError> {
        if names.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(names);
        self.change(&format!("{verb} {}", names.join(", ")), change(names))
    }

    /// Makes a change that replaces the policy `old`, unless `new` means the same. The policy keeps
    /// its dialect, because the same statements can allow more in the other one.
    fn change_document(
        &mut self,
        action: &str,
        change: Change,
        old: Option<&Policy>,
        new: &PolicyText,
    ) -> Result<(), ChangeError> {
        if old.is_some_and(|old| old.has_document(&new.json)) {
            return Ok(());
        }
        let written = if new.is_minio { Dialect::Minio } else { Dialect::Aws };
        let dialect = old.map_or(written, Policy::dialect);
        let changed = self.directory.change_in_batch(dialect, change, self.now_micros)?;
        self.removes_permissions |= changed.removes_permissions;
        self.needs_space |= old.is_none_or(|old| old.text().len() < new.json.len());
        self.report(action, old.map(|old| old.text().to_owned()), Some(new.json.clone()));
        Ok(())
    }

    fn change(&mut self, action: &str, change: Change) -> Result<(), ChangeError> {
        let changed = self.directory.change_in_batch(Dialect::Aws, change, self.now_micros)?;
        self.removes_permissions |= changed.removes_permissions;
        self.needs_space |= !changed.removes_permissions;
        self.report(action, None, None);
        Ok(())
    }

    fn report(&mut self, action: &str, old: Option<String>, new: Option<String>) {
        let subject = self.subject.value.clone();
        self.differences.push(Difference { subject, action: action.to_owned(), old, new });
    }
}
