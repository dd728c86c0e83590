//! The stored form of the user directory: docs/internals/format/directory.md.

use std::{collections::HashMap, sync::Arc};

use holdfast_types::codec::{CodecError, Reader, Writer};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Account, Directory, DistinguishedName, ExternalUser, ExternalUsers, LdapPolicies, UserOrGroup,
    external_stored,
    fields::{
        read_all, read_claims, read_flag, read_parent, read_text, write_all, write_claims,
        write_parent, write_text,
    },
    records::{AccessKey, Group, NamedPolicy, Parent, SortedNames, StoredSecret, User},
    sealing::{FillRandom, SealingKeys, Secret},
    sign_in_log::SignInLogPosition,
};
use crate::Policy;

const MAGIC: &[u8; 7] = b"HFUSERS";
/// The version with the position in a sign-in log.
const VERSION: u8 = 4;
/// The version that cluster level 5 allows, with extended records of external users.
const THIRD_VERSION: u8 = 3;
/// The version that cluster level 4 allows, which is the first with external users.
const SECOND_VERSION: u8 = 2;
/// The version without external users. It is written whenever it suffices.
const FIRST_VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 16;

/// Why a stored directory could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryError {
    /// The bytes are not a user directory.
    #[error("read users: the stored document is not a user directory")]
    Foreign,
    /// The checksum does not match, so the bytes are corrupt or truncated.
    #[error("read users: the checksum does not match; the stored user directory is corrupt")]
    Damaged,
    /// A newer release wrote it. If only the known parts were read, the next change would lose the
    /// rest.
    #[error(
        "read users: a newer release stored them in format {version}, but this release reads \
         format {VERSION}; upgrade this node"
    )]
    Newer {
        /// The format version.
        version: u8,
    },
    /// It was encrypted with a key that this node does not have.
    #[error(
        "read users: they were encrypted with a different cluster secret; set \
         HOLDFAST_CLUSTER_SECRET_OLD to the previous secret, or run `adminctl user reset` if it \
         is lost"
    )]
    OtherSecret,
    /// The directory was rewritten while its sign-in log was read.
    #[error("read users: they changed during the read; retry")]
    Overtaken,
    /// The checksum matches, but the content violates the format.
    #[error("read users: {0}")]
    Malformed(String),
}

impl From<CodecError> for DirectoryError {
    fn from(error: CodecError) -> Self {
        Self::Malformed(error.to_string())
    }
}

type Result<T> = std::result::Result<T, DirectoryError>;

/// Writes `directory` with the current key.
pub(super) fn write(directory: &Directory, keys: &SealingKeys, random: FillRandom<'_>) -> Vec<u8> {
    let key = &keys.current;
    // Most users and keys need less than 192 bytes each.
    let mut out = Writer::with_capacity(1024 + directory.accounts.len() * 192);
    out.raw(MAGIC);
    let has_external = !directory.external.is_empty() || directory.log.is_some();
    out.u8(match (has_external, directory.external.is_extended) {
        _ if directory.log.is_some() => VERSION,
        (false, _) => FIRST_VERSION,
        (true, false) => SECOND_VERSION,
        (true, true) => THIRD_VERSION,
    });
    out.raw(&key.number.to_be_bytes());

    let own: Vec<_> = directory.policies().filter(|(_, named)| !named.is_built_in).collect();
    write_all(&mut out, own.into_iter(), write_policy);
    write_all(&mut out, directory.groups.iter(), write_group);
    write_all(&mut out, directory.users().into_iter(), |out, (name, user)| {
        write_user(out, name, user, &user.secret.sealed(name, key, &mut *random));
    });
    if has_external {
        write_external(&mut out, &directory.external, directory.log.is_some());
    }
    write_all(&mut out, directory.keys().into_iter(), |out, (name, access_key)| {
        write_key(out, name, access_key, &access_key.secret.sealed(name, key, &mut *random));
    });
    write_all(&mut out, directory.sessions_since.iter(), |out, (parent, since)| {
        write_parent(out, parent);
        out.varint(*since);
    });
    if let Some(position) = directory.log {
        position.write(&mut out);
    }

    let mut bytes = out.into_bytes();
    let checksum = xxh3_128(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    bytes
}

/// See [`Directory::records`].
pub(super) fn records(directory: &Directory) -> Vec<(String, Vec<u8>)> {
    let mut records = Vec::new();
    let mut add = |kind: &str, name: &str, write: &dyn Fn(&mut Writer)| {
        let mut out = Writer::with_capacity(0);
        write(&mut out);
        records.push((format!("{kind} {name}"), out.into_bytes()));
    };
    for policy in directory.policies().filter(|(_, named)| !named.is_built_in) {
        add("policy", policy.0, &|out| write_policy(out, policy));
    }
    for group in &directory.groups {
        add("group", group.0, &|out| write_group(out, group));
    }
    for (name, user) in directory.users() {
        add("user", name, &|out| write_user(out, name, user, user.secret.reveal().as_bytes()));
    }
    for (name, key) in directory.keys() {
        add("access key", name, &|out| write_key(out, name, key, key.secret.reveal().as_bytes()));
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

fn write_policy(out: &mut Writer, (name, named): (&str, &NamedPolicy)) {
    write_text(out, name);
    write_text(out, &named.policy.to_stored());
    out.varint(named.created_micros);
    out.varint(named.updated_micros);
}

fn write_group(out: &mut Writer, (name, group): (&Arc<str>, &Arc<Group>)) {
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

fn write_external(out: &mut Writer, external: &ExternalUsers, has_log: bool) {
    if external.is_extended || has_log {
        external_stored::write(out, external);
    } else {
        write_all(out, external.records.iter(), |out, (name, record)| {
            write_text(out, name);
            out.u8(record.user.is_active.into());
            write_all(out, record.user.policies.iter(), |out, policy| write_text(out, policy));
            write_claims(out, &record.user.all_claims());
            out.varint(record.sessions_end_micros);
        });
    }
    for all in [&external.user_policies, &external.group_policies] {
        write_all(out, all.values(), |out, attached| {
            write_text(out, attached.dn.as_str());
            write_names(out, &attached.policies);
            out.varint(attached.created_micros);
        });
    }
}

fn write_key(out: &mut Writer, name: &str, key: &AccessKey, secret: &[u8]) {
    write_text(out, name);
    out.blob(secret);
    out.u8(key.is_enabled.into());
    write_parent(out, &key.parent);
    write_text(out, &key.name);
    write_text(out, &key.description);
    out.varint(key.expires_micros);
    write_text(out, &key.policy.as_deref().map(Policy::to_stored).unwrap_or_default());
    out.varint(key.created_micros);
    out.varint(key.updated_micros);
}

fn write_names(out: &mut Writer, names: &SortedNames) {
    write_all(out, names.iter(), |out, name| write_text(out, name));
}

/// Where the secret keys of a directory come from when it is read.
pub(super) enum SecretOrigin<'a> {
    /// The stored ones are decrypted.
    Stored(&'a SealingKeys),
    /// The function returns a new one for each access key.
    New(&'a mut dyn FnMut(&str) -> Secret),
}

/// Reads what [`write`] wrote.
pub(super) fn read(bytes: &[u8], secrets: SecretOrigin<'_>, roots: &[&str]) -> Result<Directory> {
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
    let number = u64::from_be_bytes(from.array()?);
    let open_secret: OpenSecret<'_> = match secrets {
        SecretOrigin::Stored(keys) => {
            let key = keys.find(number).ok_or(DirectoryError::OtherSecret)?;
            Box::new(move |name, sealed| StoredSecret::open(name, key, sealed))
        }
        SecretOrigin::New(create) => Box::new(move |name, _| Some(StoredSecret::new(create(name)))),
    };

    let mut reading =
        Reading { from, open_secret, directory: Directory::new(roots), parsed: HashMap::new() };
    reading.each(Reading::policy)?;
    reading.each(Reading::group)?;
    reading.each(Reading::user)?;
    if version != FIRST_VERSION {
        if version == SECOND_VERSION {
            reading.each(Reading::external_user)?;
        } else {
            reading.directory.external = Arc::new(external_stored::read(&mut reading.from)?);
        }
        reading.each(|reading| reading.ldap_policies(UserOrGroup::User))?;
        reading.each(|reading| reading.ldap_policies(UserOrGroup::Group))?;
    }
    reading.each(Reading::key)?;
    reading.each(Reading::sessions_since)?;
    if version == VERSION {
        reading.directory.log = Some(SignInLogPosition::read(&mut reading.from)?);
    }
    reading.from.finish()?;
    Ok(reading.directory)
}

/// Returns the secret key for an access key and its stored bytes.
type OpenSecret<'a> = Box<dyn FnMut(&str, &[u8]) -> Option<StoredSecret> + 'a>;

/// A directory that is being read.
struct Reading<'a> {
    from: Reader<'a>,
    open_secret: OpenSecret<'a>,
    directory: Directory,
    /// The parsed policies of access keys, by their text, because many keys have the same policy.
    parsed: HashMap<&'a str, Arc<Policy>>,
}

impl<'a> Reading<'a> {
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
        self.directory.groups.insert(name.into(), Arc::new(group));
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
        self.account(name, Account::User(Arc::new(user)))
    }

    fn external_user(&mut self) -> Result<()> {
        let name = self.text()?;
        let is_active = self.flag()?;
        let policies = read_all(&mut self.from, |from| Ok(read_text(from)?.to_owned()))?;
        let user = ExternalUser::new(is_active, policies, read_claims(&mut self.from)?);
        Arc::make_mut(&mut self.directory.external).put(name, user, self.from.varint()?);
        Ok(())
    }

    fn ldap_policies(&mut self, kind: fn(String) -> UserOrGroup) -> Result<()> {
        let name = self.text()?;
        let attached = LdapPolicies {
            dn: DistinguishedName::parse(name).ok_or(CodecError::Unknown("DN"))?,
            policies: self
                .names(|directory, name| directory.policies.get_key_value(name).map(known))?,
            created_micros: self.from.varint()?,
        };
        Arc::make_mut(&mut self.directory.external).set_policies(&kind(name.to_owned()), attached);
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
        self.account(name, Account::Key(Arc::new(key)))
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
        let secret = (self.open_secret)(access_key, self.from.blob()?);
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

    fn account(&mut self, name: &str, account: Account) -> Result<()> {
        let accounts = Arc::make_mut(&mut self.directory.accounts);
        let before = accounts.insert(name.into(), account);
        before.map_or(Ok(()), |_| Err(malformed(format!("`{name}` is stored twice"))))
    }

    fn sessions_since(&mut self) -> Result<()> {
        let parent = read_parent(&mut self.from)?;
        self.directory.sessions_since.insert(parent, self.from.varint()?);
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
