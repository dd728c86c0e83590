//! Imports MinIO's files into the user directory.
//!
//! Existing entries are not replaced, except by a repeated import (see `update`). A name can mean
//! different things in the two clusters, and an import must not give anybody more permissions than
//! they had:
//!
//! - An existing user counts as the same user only if the secret keys are equal. Only then does the
//!   user get the imported policies, groups and keys.
//! - If a different policy already has a policy's name, the imported one is stored as
//!   `NAME-imported`, and its users and groups get it under that name.

mod token_policies;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    external::owner_of,
    files::{ExportFiles, ExportedGroup, ExportedKey, ExportedUser, Mapping},
    outcome::{EntryOutcome, ImportedEntry, ImportedKind},
    screen::{IMPORTED_CLAIM, ScreenedFiles, shortened},
};
use crate::{
    Policy,
    directory::{
        Change, ChangeError, DistinguishedName, NewKey, Parent, UserOrGroup, apply::DirectoryEdit,
    },
};

/// What another cluster exported.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// Its files.
    pub files: ExportFiles,
    /// The names of its root user, if they differ from this cluster's. Service accounts with one of
    /// these parents become root's, with all of root's permissions.
    pub roots: Vec<String>,
}

/// How a repeated import treats existing entries.
#[derive(Clone, Copy, Debug)]
pub struct ImportUpdate {
    /// When the first of the repeated imports began. Older entries are this cluster's own, and are
    /// never replaced.
    pub since_micros: u64,
    /// Whether entries created since then are removed if the files lack them. Otherwise they are
    /// reported.
    pub prunes: bool,
}

type Result = std::result::Result<(), EntryOutcome>;

/// Imports as many entries as possible, and reports the outcome of each.
pub(in crate::directory) fn import(
    edit: &mut DirectoryEdit<'_>,
    import: &Import,
    update: Option<ImportUpdate>,
) -> Vec<ImportedEntry> {
    let before = edit.directory.clone();
    let mut screened = ScreenedFiles::new(&import.files, &before, edit.now);
    // The loop ends, because it repeats only after disabling or blocking another user or group.
    loop {
        let Importing { policies, users, mut report, .. } =
            import_entries(edit, &screened.files, &import.roots, update);
        let policies = policies.into_iter().map(|(name, here)| (name.to_owned(), here)).collect();
        let users: BTreeSet<String> = users.into_iter().map(str::to_owned).collect();
        if !screened.withhold_for_lost_denials(edit.directory, &policies, &users) {
            // Do not report a user as "arrives disabled" if that user was not imported.
            screened
                .withheld
                .retain(|it| it.kind != ImportedKind::User || users.contains(&it.name));
            report.append(&mut screened.withheld);
            report.extend(token_policies::check(&import.files, &policies, edit.directory));
            return report;
        }
        edit.directory.clone_from(&before);
    }
}

fn import_entries<'a, 'b>(
    edit: &'a mut DirectoryEdit<'b>,
    files: &'a ExportFiles,
    roots: &'a [String],
    update: Option<ImportUpdate>,
) -> Importing<'a, 'b> {
    let mut to = Importing {
        edit,
        files,
        roots,
        update,
        policies: BTreeMap::new(),
        users: BTreeSet::new(),
        groups: BTreeSet::new(),
        report: Vec::new(),
    };
    to.update_entries();
    files.policies.iter().for_each(|(name, document)| to.policy(name, document));
    for (name, user) in &files.users {
        let done = to.user(name, user);
        to.tell(ImportedKind::User, name, done);
    }
    for (name, group) in &files.groups {
        let done = to.group(name, group);
        to.tell(ImportedKind::Group, name, done);
    }
    to.update_relations();
    to.update_ldap_policies();
    for (name, mapping) in &files.user_policies {
        let done = to.attach(UserOrGroup::User(name.clone()), to.users.contains(&**name), mapping);
        to.tell(ImportedKind::UserPolicies, name, done);
    }
    for (name, mapping) in &files.group_policies {
        let done =
            to.attach(UserOrGroup::Group(name.clone()), to.groups.contains(&**name), mapping);
        to.tell(ImportedKind::GroupPolicies, name, done);
    }
    for (name, mapping) in &files.federated_policies {
        let done = match DistinguishedName::parse(name) {
            Some(_) => to.attach(UserOrGroup::User(name.clone()), true, mapping),
            None => Err(EntryOutcome::LeftOut(
                "users of an identity provider get their policies from its tokens",
            )),
        };
        to.tell(ImportedKind::FederatedPolicies, name, done);
    }
    for (access_key, key) in &files.keys {
        let done = to.key(access_key, key);
        let stored = to.edit.directory.key(access_key).filter(|_| done.is_ok());
        let problem = stored.and_then(|key| not_carried_over(key.policy.as_deref()?));
        let problem = problem.or_else(|| {
            let here = to.edit.directory.key(access_key).filter(|_| files.is_of_minio())?;
            here.policy.as_ref()?.narrowed().map(EntryOutcome::Narrowed)
        });
        to.tell(ImportedKind::AccessKey, access_key, done);
        if let Some(problem) = problem {
            to.tell(ImportedKind::AccessKey, access_key, Err(problem));
        }
    }
    to.handle_leftovers();
    to
}

/// The state of one attempt to import all entries.
struct Importing<'a, 'b> {
    edit: &'a mut DirectoryEdit<'b>,
    files: &'a ExportFiles,
    roots: &'a [String],
    update: Option<ImportUpdate>,
    /// The name in this cluster of each policy in the files; `None` if it was not imported.
    policies: BTreeMap<&'a str, Option<String>>,
    /// The users that are the same in both clusters.
    users: BTreeSet<&'a str>,
    /// The groups that this import created, or that a repeated import has matched to the files.
    groups: BTreeSet<&'a str>,
    report: Vec<ImportedEntry>,
}

impl<'a> Importing<'a, '_> {
    fn tell(&mut self, kind: ImportedKind, name: &str, done: Result) {
        let outcome = done.err().unwrap_or(EntryOutcome::Added);
        self.report.push(ImportedEntry { kind, name: name.to_owned(), outcome });
    }

    /// Imports a policy under its own name, or as `NAME-imported` if a different policy has the
    /// name.
    fn policy(&mut self, name: &'a str, document: &Value) {
        let other_name = format!("{name}-imported");
        let dialect = self.files.policy_dialect(name);
        self.edit.dialect = dialect;
        let is_free = |name: &str| match self.edit.directory.policy(name) {
            Some(known) => {
                known.policy.dialect() == dialect && is_equivalent(known.policy.text(), document)
            }
            None => true,
        };
        let free = [name, &other_name].into_iter().find(|name| is_free(name));
        let done = match free {
            None => Err(failed("a different policy with this name already exists")),
            Some(free) if self.edit.directory.policy(free).is_some() => {
                Err(skipped("it already exists"))
            }
            Some(free) => {
                let put = Change::PutPolicy { policy: free.to_owned(), text: document.to_string() };
                self.edit.apply(put).map(drop).map_err(EntryOutcome::from)
            }
        };
        let is_here = !matches!(done, Err(EntryOutcome::Failed(_)));
        let name_here = free.unwrap_or(name).to_owned();
        self.tell(ImportedKind::Policy, &name_here, done);
        let stored = self.edit.directory.policy(&name_here).filter(|_| is_here);
        let problem = stored.and_then(|named| not_carried_over(&named.policy)).or_else(|| {
            let here = stored.filter(|_| self.files.is_of_minio())?;
            here.policy.narrowed().map(EntryOutcome::Narrowed)
        });
        if let Some(problem) = problem {
            self.tell(ImportedKind::Policy, &name_here, Err(problem));
        }
        self.policies.insert(name, is_here.then_some(name_here));
    }

    fn user(&mut self, name: &'a str, user: &ExportedUser) -> Result {
        if let Some(known) = self.edit.directory.user(name) {
            if known.secret.reveal() != user.secret_key.reveal() {
                return Err(failed(
                    "a user with this name and a different secret key already exists",
                ));
            }
            if known.is_enabled && is_enabled(&user.status) == Ok(false) {
                return Err(failed(
                    "the user should arrive disabled but is enabled here, and so gets no policies, \
                     groups or keys; disable the user, and repeat the import",
                ));
            }
            self.users.insert(name);
            return Err(skipped("the user already exists"));
        }
        self.edit.apply(Change::PutUser {
            user: name.to_owned(),
            secret: Some(user.secret_key.clone()),
            is_enabled: Some(is_enabled(&user.status)?),
        })?;
        self.users.insert(name);
        Ok(())
    }

    fn group(&mut self, name: &'a str, group: &ExportedGroup) -> Result {
        if DistinguishedName::parse(name).is_some() {
            return Err(skipped("the LDAP server has the members of this group"));
        }
        if self.edit.directory.group(name).is_some() {
            if self.update.is_some() {
                return Err(self.update_group(name, group));
            }
            return Err(skipped("the group already exists and was not changed"));
        }
        let is_enabled = is_enabled(&group.status)?;
        let (users, others): (Vec<_>, Vec<_>) =
            group.members.iter().cloned().partition(|user| self.users.contains(&**user));
        self.edit.apply(Change::AddMembers { group: name.to_owned(), users })?;
        self.edit.apply(Change::EnableGroup { group: name.to_owned(), is_enabled })?;
        self.groups.insert(name);
        for user in others {
            let why = format!("user `{user}` was not imported, so it was not added to the group");
            self.tell(ImportedKind::Group, name, Err(EntryOutcome::Failed(why)));
        }
        Ok(())
    }

    fn attach(&mut self, holder: UserOrGroup, is_same: bool, mapping: &Mapping) -> Result {
        if !is_same && holder.dn().is_none() {
            return Err(failed("the user or group was not imported, so no policies were attached"));
        }
        let policies = self.policies_here(mapping)?;
        match self.edit.apply(Change::Attach { holder, policies }) {
            Err(ChangeError::AlreadyApplied { .. }) => {
                Err(skipped("the policies are already attached"))
            }
            done => Ok(done.map(drop)?),
        }
    }

    /// The names in this cluster of the policies in a mapping.
    fn policies_here(&self, mapping: &Mapping) -> std::result::Result<Vec<String>, EntryOutcome> {
        let names = mapping.names();
        // Policies that are built in are not always in the files.
        let here = names.map(|name| match self.policies.get(name) {
            Some(here) => {
                here.clone().ok_or_else(|| format!("policy `{}` was not imported", shortened(name)))
            }
            None => Ok(name.to_owned()),
        });
        here.collect::<std::result::Result<_, _>>().map_err(EntryOutcome::Failed)
    }

    fn key(&mut self, access_key: &str, key: &ExportedKey) -> Result {
        let parent = match self.external_owner(access_key, key)? {
            Some(parent) => parent,
            None => self.parent(&key.parent)?,
        };
        let directory = &self.edit.directory;
        if let Some(known) = directory.key(access_key)
            && known.secret.reveal() == key.secret_key.reveal()
            && known.parent == parent
        {
            return Err(skipped("it already exists"));
        }
        if self.update.is_some() && (1..=self.edit.now).contains(&key.expiration.0) {
            return Err(EntryOutcome::LeftOut("it has expired"));
        }
        self.edit.dialect = self.files.key_dialect(access_key);
        self.edit.apply(Change::AddKey(NewKey {
            parent,
            access_key: access_key.to_owned(),
            secret: key.secret_key.clone(),
            policy: own_policy(key)?,
            name: key.name.clone(),
            description: key.description.clone(),
            expires_micros: key.expiration.0,
            is_enabled: is_enabled(&key.status)?,
        }))?;
        Ok(())
    }

    /// Records the external owner of a key. A record that a sign-in has written is kept, because it
    /// is newer than the archive.
    fn external_owner(
        &mut self,
        access_key: &str,
        key: &ExportedKey,
    ) -> std::result::Result<Option<Parent>, EntryOutcome> {
        let of_sso = self.files.sso_owners.get(access_key);
        let Some((name, mut owner)) = owner_of(key, of_sso.map(AsRef::as_ref)) else {
            return Ok(None);
        };
        let known = self.edit.directory.external().user(&name);
        if known.is_none_or(|it| self.update.is_some() && it.claim(IMPORTED_CLAIM).is_some()) {
            let named = Mapping { policy: owner.policies.join(","), ..Mapping::default() };
            owner.policies = self.policies_here(&named)?;
            if known.is_some_and(|it| !it.grants_same(&owner)) {
                self.tell(ImportedKind::FederatedPolicies, &name, Err(EntryOutcome::Updated));
            }
            self.edit.external().put(&name, owner, 0);
        }
        Ok(Some(Parent::Federated(name.into())))
    }

    /// Finds the owner of a key in this cluster. An unknown owner is an error, and is never assumed
    /// to be root.
    fn parent(&self, name: &str) -> std::result::Result<Parent, EntryOutcome> {
        if self.users.contains(name) {
            return Ok(Parent::user(name));
        }
        let is_user = self.files.users.contains_key(name);
        let was_root = self.roots.iter().any(|root| root == name);
        if !is_user && (was_root || self.edit.directory.parent(name) == Parent::Root) {
            return Ok(Parent::Root);
        }
        let why = "was not imported; if it was the root user, pass its name with --root";
        Err(EntryOutcome::Failed(format!("the key's owner `{name}` {why}")))
    }
}

/// Reports a policy that was stored but does not mean what it meant in the other cluster.
fn not_carried_over(policy: &Policy) -> Option<EntryOutcome> {
    Some(EntryOutcome::Failed(format!(
        "the policy is stored, but its meaning has changed. {}. An Allow with such a part grants \
         nothing, and a Deny applies without it; rewrite the policy",
        policy.unsupported()?
    )))
}

/// The policy that limits a key. If the key had a policy but the archive lacks it, this fails,
/// because the key would gain permissions.
fn own_policy(key: &ExportedKey) -> std::result::Result<Option<String>, EntryOutcome> {
    let is_embedded = key.claims.get("sa-policy").is_some_and(|kind| kind == "embedded-policy");
    match &key.session_policy {
        Value::Object(policy) if policy.get("Statement").is_some_and(|some| !some.is_null()) => {
            Ok(Some(key.session_policy.to_string()))
        }
        // MinIO ignores a blank policy, and its own import gives one to every unrestricted key.
        Value::Object(policy) if policy.values().all(|it| it.is_null() || it == "") => Ok(None),
        Value::Object(_) | Value::Null if !is_embedded => Ok(None),
        _ => Err(failed("the archive does not contain the policy that limits this key")),
    }
}

/// Parses a status. Users and groups are `enabled` or `disabled`, and keys are `on` or `off`. An
/// empty status means enabled.
fn is_enabled(status: &str) -> std::result::Result<bool, EntryOutcome> {
    match status {
        "enabled" | "on" | "" => Ok(true),
        "disabled" | "off" => Ok(false),
        _ => Err(EntryOutcome::Failed(format!("unknown status `{status}`"))),
    }
}

fn skipped(why: &str) -> EntryOutcome {
    EntryOutcome::Skipped(why.to_owned())
}

fn failed(why: &str) -> EntryOutcome {
    EntryOutcome::Failed(why.to_owned())
}

/// Whether `policy` and `document` are equivalent, apart from formatting, order and statement IDs.
fn is_equivalent(policy: &str, document: &Value) -> bool {
    let policy = serde_json::from_str::<Value>(policy);
    policy.is_ok_and(|policy| {
        policy["Version"] == document["Version"] && meaning(&policy) == meaning(document)
    })
}

/// A canonical form of a document. It maps each normalised statement, without its ID and actions,
/// to all actions that the document has with that statement. Both are JSON text.
fn meaning(document: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let mut rules = BTreeMap::<String, BTreeSet<String>>::new();
    for statement in list(&document["Statement"]) {
        let mut add = |actions: BTreeSet<String>, ignored: &[&str]| {
            let mut rest = plain(statement);
            if let Value::Object(members) = &mut rest {
                members.retain(|name, _| !ignored.contains(&name.as_str()));
            }
            rules.entry(rest.to_string()).or_default().extend(actions);
        };
        // A statement without actions counts too, because it may have a `NotAction`.
        let actions = match list(&statement["Action"]) {
            [] => &[Value::Null],
            actions => actions,
        };
        let actions = actions.iter().map(Value::to_string);
        let (admin, others) = actions.partition(|action| action.starts_with(r#""admin:"#));
        // Admin actions have no resource, but MinIO writes one for them.
        add(admin, &["Sid", "Action", "Resource"]);
        add(others, &["Sid", "Action"]);
    }
    rules.retain(|_, actions| !actions.is_empty());
    rules
}

/// Sorts and deduplicates all lists, and replaces a list of one item by that item.
fn plain(value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(plain).collect();
            items.sort_by_cached_key(Value::to_string);
            items.dedup();
            if items.len() == 1 { items.swap_remove(0) } else { Value::Array(items) }
        }
        Value::Object(members) => {
            members.iter().map(|(name, value)| (name.clone(), plain(value))).collect()
        }
        other => other.clone(),
    }
}

/// The items of a list. Any other value counts as a list of one.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Policies are equivalent if they differ only in spelling, and not if a resource, effect,
    /// action or condition differs.
    #[test]
    fn policies_that_say_the_same() {
        let document = |version: &str, statements: &str| {
            format!(r#"{{"Version":"{version}","Statement":{statements}}}"#)
        };
        let is_equivalent = |one: &str, other: &str| {
            let other = document("2012-10-17", other);
            is_equivalent(
                &document("2012-10-17", one),
                &serde_json::from_str(&other).expect("JSON"),
            )
        };
        let one = r#"{"Sid":"x","Effect":"Allow","Action":["s3:Get*","*"],"Resource":["b","a"]}"#;
        let same = r#"[{"Effect":"Allow","Action":"*","Resource":["a","b","a"]},
            {"Effect":"Allow","Action":["s3:Get*"],"Resource":["a","b"]}]"#;
        assert!(is_equivalent(one, same) && is_equivalent(same, one));
        for (from, to) in [
            (r#"["b","a"]"#, r#"["b"]"#),
            ("Allow", "Deny"),
            ("Action", "NotAction"),
            (r#","*""#, ""),
            (r#""Sid":"x""#, r#""Condition":{"Bool":{"aws:SecureTransport":"true"}}"#),
        ] {
            assert!(!is_equivalent(&one.replace(from, to), one), "{to}");
        }
        let servers = r#"{"Effect":"Allow","Action":"admin:ServerInfo"}"#;
        let written = r#"{"Effect":"Allow","Action":["admin:ServerInfo"],"Resource":["*"]}"#;
        assert!(is_equivalent(servers, written));
        // An empty `Action` must not hide the rest of its statement.
        let deny = r#"{"Effect":"Deny","Action":[],"NotAction":"s3:GetObject","Resource":"*"}"#;
        assert!(!is_equivalent(one, &format!("[{one},{deny}]")));
        let older = serde_json::from_str(&document("2008-10-17", one)).expect("JSON");
        assert!(!super::is_equivalent(&document("2012-10-17", one), &older));
    }
}
