//! The stored form of the user directory: docs/internals/format/directory.md.

use std::{collections::HashMap, sync::Arc};

use holdfast_types::{
    ClusterLevel,
    codec::{CodecError, Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Account, Directory, DistinguishedName, ExternalUser, ExternalUsers, LdapPolicies,
    external_stored,
    fields::{
        read_all, read_claims, read_flag, read_parent, read_text, write_all, write_parent,
        write_text,
    },
    log_position::DirectoryLog,
    read_error::{DirectoryError, VERSION},
    record_map::{DirectoryRecord, RecordMap},
    records::{
        AccessKey, Group, NamedPolicy, Parent, SessionsSince, SortedNames, StoredSecret, User,
    },
    sealing::{FillRandom, SealingKey, SealingKeys, Secret},
};
use crate::{Policy, StoredPolicy};

const MAGIC: &[u8; 7] = b"HFUSERS";
/// The version with the position in a sign-in log, which is only read.
const FOURTH_VERSION: u8 = 4;
/// The version without a log, in which a standby gets the users.
const THIRD_VERSION: u8 = 3;
/// The first version with external users, which is only read.
const SECOND_VERSION: u8 = 2;
/// The version without external users. A standby gets it if it suffices, because release 0.5
/// refuses the third version until its cluster has level 5.
const FIRST_VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 16;

type Result<T> = std::result::Result<T, DirectoryError>;

/// Returns the text that a record has for a policy.
type PolicyForm<'a> = &'a dyn Fn(StoredPolicy<'_>) -> String;

/// Writes `directory` with the current key.
pub(super) fn write(
    directory: &Directory,
    keys: &SealingKeys,
    level: ClusterLevel,
    random: FillRandom<'_>,
) -> Vec<u8> {
    // Most users and keys need less than 192 bytes each.
    let mut out = Writer::with_capacity(1024 + directory.accounts.len() * 192);
    let log = directory.log.and_then(DirectoryLog::of_changes);
    let version = match log {
        Some(_) => VERSION,
        None if directory.external.is_empty() => FIRST_VERSION,
        None => THIRD_VERSION,
    };
    out.raw(MAGIC);
    out.u8(version);
    out.raw(&keys.current.number.to_be_bytes());
    write_records(&mut out, version, &Directory::new(&[]), directory, &keys.current, level, random);
    if let Some((log, at)) = log {
        log.write(at, &mut out);
    }

    let mut bytes = out.into_bytes();
    let checksum = xxh3_128(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Writes an entry of the change log, which turns `before` into `after`.
pub(super) fn write_changes(
    before: &Directory,
    after: &Directory,
    keys: &SealingKeys,
    level: ClusterLevel,
    random: FillRandom<'_>,
) -> Vec<u8> {
    let mut out = Writer::new();
    write_records(&mut out, VERSION, before, after, &keys.current, level, random);
    write_removed(&mut out, &before.policies, &after.policies);
    write_removed(&mut out, &before.groups, &after.groups);
    write_removed(&mut out, &before.accounts, &after.accounts);
    write_removed(&mut out, &before.external.records, &after.external.records);
    write_removed(&mut out, &before.external.user_policies, &after.external.user_policies);
    write_removed(&mut out, &before.external.group_policies, &after.external.group_policies);
    let parents = after.sessions_since.removed_since(&before.sessions_since);
    write_all(&mut out, parents.into_iter(), write_parent);
    out.into_bytes()
}

/// Writes the records of `after` that `before` does not share.
fn write_records(
    out: &mut Writer,
    version: u8,
    before: &Directory,
    after: &Directory,
    key: &SealingKey,
    level: ClusterLevel,
    random: FillRandom<'_>,
) {
    let form = |policy: StoredPolicy<'_>| policy.write(level);
    let mut policies = after.policies.changed_since(&before.policies);
    policies.retain(|(_, named)| !named.is_built_in);
    write_all(out, policies.into_iter(), |out, (name, named)| {
        write_policy(out, (name, named), &form);
    });
    write_all(out, after.groups.changed_since(&before.groups).into_iter(), write_group);
    let accounts = after.accounts.changed_since(&before.accounts);
    let users = accounts.iter().filter_map(|&(name, it)| Some((name, it.as_user()?)));
    write_all(out, users.collect::<Vec<_>>().into_iter(), |out, (name, user)| {
        write_user(out, name, user, &user.secret.sealed(name, key, &mut *random));
    });
    if version != FIRST_VERSION {
        write_external(out, &before.external, &after.external);
    }
    let keys = accounts.iter().filter_map(|&(name, it)| Some((name, it.as_key()?)));
    write_all(out, keys.collect::<Vec<_>>().into_iter(), |out, (name, access_key)| {
        write_key(out, name, access_key, &access_key.secret.sealed(name, key, &mut *random), &form);
    });
    let revocations = after.sessions_since.changed_since(&before.sessions_since);
    write_all(out, revocations.into_iter(), |out, (parent, since)| {
        write_parent(out, parent);
        out.varint(since.0);
    });
}

fn write_removed<V>(out: &mut Writer, before: &RecordMap<V>, after: &RecordMap<V>)
where
    V: DirectoryRecord<Key: AsRef<str>>,
{
    let names = after.removed_since(before);
    write_all(out, names.into_iter(), |out, name| write_text(out, name.as_ref()));
}

/// See [`Directory::records`].
pub(super) fn records(directory: &Directory) -> Vec<(String, Vec<u8>)> {
    let form = |policy: StoredPolicy<'_>| policy.canonical();
    let mut records = Vec::new();
    let mut add = |kind: &str, name: &str, write: &dyn Fn(&mut Writer)| {
        let mut out = Writer::with_capacity(0);
        write(&mut out);
        records.push((format!("{kind} {name}"), out.into_bytes()));
    };
    for policy in directory.policies().filter(|(_, named)| !named.is_built_in) {
        add("policy", policy.0, &|out| write_policy(out, policy, &form));
    }
    for group in directory.groups.iter() {
        add("group", group.0, &|out| write_group(out, group));
    }
    for (name, user) in directory.users() {
        add("user", name, &|out| write_user(out, name, user, user.secret.reveal().as_bytes()));
    }
    for (name, key) in directory.keys() {
        add("access key", name, &|out| {
            write_key(out, name, key, key.secret.reveal().as_bytes(), &form);
        });
    }
    let ExternalUsers { user_policies, group_policies, .. } = &*directory.external;
    for (kind, all) in [("LDAP user", user_policies), ("LDAP group", group_policies)] {
        for attached in all.values() {
            add(kind, attached.dn.as_str(), &|out| write_names(out, &attached.policies));
        }
    }
    for (name, _) in directory.external.records.iter().filter(|(_, record)| record.is_disabled) {
        add("disabled user", name, &|_| ());
    }
    records
}

fn write_policy(out: &mut Writer, (name, named): (&str, &NamedPolicy), form: PolicyForm<'_>) {
    write_text(out, name);
    write_text(out, &form(named.policy.as_stored()));
    out.varint(named.created_micros);
    out.varint(named.updated_micros);
}

fn write_group(out: &mut Writer, (name, group): (&Arc<str>, &Group)) {
    write_text(out, name);
    out.u8(group.is_enabled.into());
    write_names(out, &group.policies);
    out.varint(group.updated_micros);
}

fn write_user(out: &mut Writer, name: &str, user: &User, secret: &[u8]) {
    write_text(out, name);
    out.blob(secret);
    out.u8(user.is_enabled.into());
    write_names(out, &user.policies);
    write_names(out, &user.groups);
    out.varint(user.created_micros);
    out.varint(user.updated_micros);
}

fn write_external(out: &mut Writer, before: &ExternalUsers, after: &ExternalUsers) {
    external_stored::write(out, &after.records.changed_since(&before.records));
    let of_users = after.user_policies.changed_since(&before.user_policies);
    for changed in [of_users, after.group_policies.changed_since(&before.group_policies)] {
        write_all(out, changed.into_iter(), |out, (_, attached)| {
            write_text(out, attached.dn.as_str());
            write_names(out, &attached.policies);
            out.varint(attached.created_micros);
        });
    }
}

fn write_key(out: &mut Writer, name: &str, key: &AccessKey, secret: &[u8], form: PolicyForm<'_>) {
    write_text(out, name);
    out.blob(secret);
    out.u8(key.is_enabled.into());
    write_parent(out, &key.parent);
    write_text(out, &key.name);
    write_text(out, &key.description);
    out.varint(key.expires_micros);
    write_text(out, &key.policy.as_deref().map(Policy::as_stored).map(form).unwrap_or_default());
    out.varint(key.created_micros);
    out.varint(key.updated_micros);
}

fn write_names(out: &mut Writer, names: &SortedNames) {
    write_all(out, names.iter(), |out, name| write_text(out, name));
}

/// Reads what [`write`] wrote. Without `keys`, all secret keys are empty.
pub(super) fn read(bytes: &[u8], keys: Option<&SealingKeys>, roots: &[&str]) -> Result<Directory> {
    let end = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(DirectoryError::Foreign)?;
    let (content, checksum) = bytes.split_at(end);
    let content_behind = content.strip_prefix(MAGIC).ok_or(DirectoryError::Foreign)?;
    // Every version has the checksum, so corruption is not mistaken for a newer version.
    if xxh3_128(content).to_be_bytes() != checksum {
        return Err(DirectoryError::Damaged);
    }
    let mut from = Reader::new(content_behind);
    let version = from.u8()?;
    if !matches!(version, FIRST_VERSION..=VERSION) {
        return Err(DirectoryError::Newer { version });
    }
    let key_id = u64::from_be_bytes(from.array()?);
    let mut reading = Reading::new(Directory::new(roots), from, keys, key_id)?;
    reading.records(version)?;
    let Reading { mut from, mut directory, replaced, .. } = reading;
    if let Some(name) = replaced {
        return Err(malformed(format!("`{name}` is stored twice")));
    }
    directory.log = match version {
        VERSION => Some(DirectoryLog::read_of_changes(&mut from, key_id)?),
        FOURTH_VERSION => Some(DirectoryLog::read_of_sign_ins(&mut from)?),
        _ => None,
    };
    from.finish()?;
    Ok(directory)
}

/// Applies what [`write_changes`] wrote with the key `key_id`; `keys` as in [`read`].
pub(super) fn read_changes(
    directory: Directory,
    entry: &[u8],
    keys: Option<&SealingKeys>,
    key_id: u64,
) -> Result<Directory> {
    let mut reading = Reading::new(directory, Reader::new(entry), keys, key_id)?;
    reading.records(VERSION)?;
    let Reading { mut from, mut directory, .. } = reading;
    for name in read_removed(&mut from, &mut directory.policies)? {
        // The stored policy may have hidden a built-in one.
        if let Some((name, named)) = Directory::new(&[]).policies.get_key_value(name) {
            directory.policies.insert(name.clone(), named.clone());
        }
    }
    read_removed(&mut from, &mut directory.groups)?;
    read_removed(&mut from, &mut directory.accounts)?;
    let external = Arc::make_mut(&mut directory.external);
    read_removed(&mut from, &mut external.records)?;
    read_removed(&mut from, &mut external.user_policies)?;
    read_removed(&mut from, &mut external.group_policies)?;
    let parents: Vec<_> = read_all(&mut from, read_parent)?;
    for parent in parents {
        directory.sessions_since.remove(&parent);
    }
    from.finish()?;
    Ok(directory)
}

/// Reads a list of names, removes their records, and returns the names.
fn read_removed<'a, V>(from: &mut Reader<'a>, records: &mut RecordMap<V>) -> Result<Vec<&'a str>>
where
    V: DirectoryRecord<Key: std::borrow::Borrow<str>>,
{
    let names: Vec<&str> = read_all(from, read_text)?;
    for name in &names {
        records.remove::<str>(name);
    }
    Ok(names)
}

/// A directory that is being read.
struct Reading<'a> {
    from: Reader<'a>,
    key: Option<&'a SealingKey>,
    directory: Directory,
    /// The parsed policies of access keys, by their text, because many keys have the same policy.
    parsed: HashMap<&'a str, Arc<Policy>>,
    /// A user or access key that the directory had already.
    replaced: Option<&'a str>,
}

impl<'a> Reading<'a> {
    fn new(
        directory: Directory,
        from: Reader<'a>,
        keys: Option<&'a SealingKeys>,
        key_id: u64,
    ) -> Result<Self> {
        let key = keys.map(|keys| keys.find(key_id).ok_or(DirectoryError::OtherSecret));
        Ok(Self { from, key: key.transpose()?, directory, parsed: HashMap::new(), replaced: None })
    }

    /// Reads what [`write_records`] wrote.
    fn records(&mut self, version: u8) -> Result<()> {
        self.each(Self::policy)?;
        self.each(Self::group)?;
        self.each(Self::user)?;
        if version != FIRST_VERSION {
            if version == SECOND_VERSION {
                self.each(Self::external_user)?;
            } else {
                external_stored::read(&mut self.from, Arc::make_mut(&mut self.directory.external))?;
            }
            self.each(|reading| reading.ldap_policies(|all| &mut all.user_policies))?;
            self.each(|reading| reading.ldap_policies(|all| &mut all.group_policies))?;
        }
        self.each(Self::key)?;
        self.each(Self::sessions_since)
    }

    /// Reads a count and that many records. It does not preallocate, because the count may be
    /// wrong.
    fn each(&mut self, read: impl Fn(&mut Self) -> Result<()>) -> Result<()> {
        let count = self.from.varint()?;
        (0..count).try_for_each(|_| read(self))
    }

    fn policy(&mut self) -> Result<()> {
        let name = self.text()?;
        let named = NamedPolicy {
            policy: Arc::new(parse(self.text()?)?),
            is_built_in: false,
            created_micros: self.from.varint()?,
            updated_micros: self.from.varint()?,
        };
        // If a newer release has a built-in policy with the same name, the stored one replaces it.
        self.directory.policies.insert(name.into(), named);
        Ok(())
    }

    fn group(&mut self) -> Result<()> {
        let name = self.text()?;
        let group = Group {
            is_enabled: self.flag()?,
            policies: self
                .names(|directory, name| directory.policies.get_key_value(name).map(known))?,
            updated_micros: self.from.varint()?,
        };
        self.directory.groups.insert(name.into(), group);
        Ok(())
    }

    fn user(&mut self) -> Result<()> {
        let name = self.text()?;
        let user = User {
            secret: self.secret(name)?,
            is_enabled: self.flag()?,
            policies: self
                .names(|directory, name| directory.policies.get_key_value(name).map(known))?,
            groups: self
                .names(|directory, name| directory.groups.get_key_value(name).map(known))?,
            created_micros: self.from.varint()?,
            updated_micros: self.from.varint()?,
        };
        self.account(name, Account::User(user));
        Ok(())
    }

    fn external_user(&mut self) -> Result<()> {
        let name = self.text()?;
        let is_active = self.flag()?;
        let policies = read_all(&mut self.from, |from| Ok(read_text(from)?.to_owned()))?;
        let user = ExternalUser::new(is_active, policies, read_claims(&mut self.from)?);
        Arc::make_mut(&mut self.directory.external).put(name, user, self.from.varint()?);
        Ok(())
    }

    fn ldap_policies(
        &mut self,
        kind: fn(&mut ExternalUsers) -> &mut RecordMap<LdapPolicies>,
    ) -> Result<()> {
        let name = self.text()?;
        let attached = LdapPolicies {
            dn: DistinguishedName::parse(name).ok_or(CodecError::Unknown("DN"))?,
            policies: self
                .names(|directory, name| directory.policies.get_key_value(name).map(known))?,
            created_micros: self.from.varint()?,
        };
        kind(Arc::make_mut(&mut self.directory.external)).insert(attached.dn.key(), attached);
        Ok(())
    }

    fn key(&mut self) -> Result<()> {
        let name = self.text()?;
        let key = AccessKey {
            secret: self.secret(name)?,
            is_enabled: self.flag()?,
            parent: self.parent()?,
            name: self.text()?.to_owned(),
            description: self.text()?.to_owned(),
            expires_micros: self.from.varint()?,
            policy: self.own_policy()?,
            created_micros: self.from.varint()?,
            updated_micros: self.from.varint()?,
        };
        self.account(name, Account::Key(key));
        Ok(())
    }
}

/// Parts of records.
impl<'a> Reading<'a> {
    fn text(&mut self) -> Result<&'a str> {
        Ok(read_text(&mut self.from)?)
    }

    fn flag(&mut self) -> Result<bool> {
        Ok(read_flag(&mut self.from)?)
    }

    /// Reads a list of names, which must refer to records that have already been read.
    fn names(
        &mut self,
        known: impl Fn(&Directory, &str) -> Option<Arc<str>>,
    ) -> Result<SortedNames> {
        let count = self.from.varint()?;
        let name = |_| {
            let name = read_text(&mut self.from)?;
            let unknown = || malformed(format!("`{name}` is referenced but does not exist"));
            known(&self.directory, name).ok_or_else(unknown)
        };
        (0..count).map(name).collect()
    }

    fn secret(&mut self, access_key: &str) -> Result<StoredSecret> {
        let sealed = self.from.blob()?;
        let Some(key) = self.key else { return Ok(StoredSecret::new(Secret::default())) };
        let secret = StoredSecret::open(access_key, key, sealed);
        secret.ok_or_else(|| malformed(format!("cannot decrypt the secret key of `{access_key}`")))
    }

    fn parent(&mut self) -> Result<Parent> {
        let parent = read_parent(&mut self.from)?;
        let is_known = match &parent {
            Parent::Root => true,
            Parent::User(name) => self.directory.user(name).is_some(),
            Parent::Federated(name) => self.directory.external.user(name).is_some(),
        };
        if is_known { Ok(parent) } else { Err(malformed("an access key has no owner".to_owned())) }
    }

    fn own_policy(&mut self) -> Result<Option<Arc<Policy>>> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(None);
        }
        if let Some(policy) = self.parsed.get(text) {
            return Ok(Some(policy.clone()));
        }
        let policy = Arc::new(parse(text)?);
        self.parsed.insert(text, policy.clone());
        Ok(Some(policy))
    }

    fn account(&mut self, name: &'a str, account: Account) {
        if self.directory.accounts.insert(name.into(), account) {
            self.replaced = Some(name);
        }
    }

    fn sessions_since(&mut self) -> Result<()> {
        let parent = read_parent(&mut self.from)?;
        self.directory.sessions_since.insert(parent, SessionsSince(self.from.varint()?));
        Ok(())
    }
}

fn parse(text: &str) -> Result<Policy> {
    Policy::stored(text).map_err(|error| malformed(error.to_string()))
}

/// Returns the key of a map entry, so that all references share one copy of the name.
fn known<T>((name, _): (&Arc<str>, &T)) -> Arc<str> {
    name.clone()
}

fn malformed(what: String) -> DirectoryError {
    DirectoryError::Malformed(what)
}
