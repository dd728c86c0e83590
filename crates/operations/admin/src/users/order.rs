//! [`DirectoryTransaction`]: a list of changes of the user directory that is applied atomically.
//!
//! The *directory* is the cluster document with all users, groups, policies and access keys.

use std::fmt;

use holdfast_iam::{
    Dialect,
    directory::{
        Change, ChangeError, Changed, Directory, ExternalUser, Parent, UserOrGroup,
        check_denials_stay,
    },
};

/// Changes, and the preconditions that must be true when they are applied.
pub(crate) struct DirectoryTransaction {
    pub(super) changes: Vec<Change>,
    pub(super) expected: Vec<TransactionPrecondition>,
    /// The name and the record of the external user who gets a new access key.
    pub(super) external_owner: Option<(String, ExternalUser)>,
    /// The dialect (AWS's or MinIO's rules) of new policies in the changes.
    dialect: Dialect,
    /// Whether a policy that replaces another gets `dialect` too. Otherwise it keeps its dialect,
    /// because the same statements can allow more in the other one.
    switches_dialect: bool,
}

/// A condition that is checked again when the changes are applied, because the directory may change
/// after the request was authorized.
pub(crate) enum TransactionPrecondition {
    /// No user or access key has this name.
    NoAccount(String),
    /// There is a user with this name.
    User(String),
    /// The user exists and is enabled.
    EnabledUser(String),
    /// The access key belongs to this owner.
    KeyOf(String, Parent),
    /// The OpenID user has no access keys from any other client (an application that is registered
    /// at the provider).
    KeysFromClient(Parent, String),
}

impl DirectoryTransaction {
    pub(crate) fn new(changes: Vec<Change>, expected: Vec<TransactionPrecondition>) -> Self {
        Self {
            changes,
            expected,
            external_owner: None,
            dialect: Dialect::Aws,
            switches_dialect: false,
        }
    }

    /// A change whose policy, if it is new, is in MinIO's dialect.
    pub(crate) fn of_minio(change: Change) -> Self {
        Self::in_dialect(change, Dialect::Minio)
    }

    pub(crate) fn in_dialect(change: Change, dialect: Dialect) -> Self {
        Self { dialect, ..change.into() }
    }

    /// A change whose policy is in `dialect`, even if it replaces one in the other dialect.
    pub(crate) fn switching_to(change: Change, dialect: Dialect) -> Self {
        Self { dialect, switches_dialect: true, ..change.into() }
    }

    /// Applies the changes. After an error, `directory` may be partly changed and must be dropped.
    pub(super) fn apply(
        &self,
        directory: &mut Directory,
        now: u64,
    ) -> Result<Changed, ChangeError> {
        self.expected.iter().try_for_each(|expected| expected.check(directory))?;
        if let Some((name, record)) = &self.external_owner {
            if record.client().is_some() {
                directory.set_client_of_keys(name, record);
            } else {
                directory.put_external(self.external_owner.as_slice(), 0, now)?;
            }
        }
        let mut all = Changed::default();
        for change in &self.changes {
            check_denials_stay(directory, change, now)?;
            let kept = directory.replaced_dialect(change).filter(|_| !self.switches_dialect);
            let changed = directory.change_as(kept.unwrap_or(self.dialect), change.clone(), now)?;
            all.removes_permissions |= changed.removes_permissions;
            all.policies.extend(changed.policies);
        }
        Ok(all)
    }
}

impl From<Change> for DirectoryTransaction {
    fn from(change: Change) -> Self {
        Self::new(vec![change], Vec::new())
    }
}

impl TransactionPrecondition {
    fn check(&self, directory: &Directory) -> Result<(), ChangeError> {
        match self {
            Self::NoAccount(name) => {
                let is_free = directory.user(name).is_none() && directory.key(name).is_none();
                let taken = || ChangeError::NameTaken { access_key: name.clone() };
                is_free.then_some(()).ok_or_else(taken)
            }
            Self::User(user) => {
                let missing = || ChangeError::NoSuchUser { user: user.clone() };
                directory.user(user).map(drop).ok_or_else(missing)
            }
            Self::EnabledUser(user) => {
                let missing = || ChangeError::NoSuchUser { user: user.clone() };
                directory.user(user).filter(|it| it.is_enabled).map(drop).ok_or_else(missing)
            }
            Self::KeyOf(access_key, parent) => {
                let key = directory.key(access_key).filter(|key| key.parent == *parent);
                let missing = || ChangeError::NoSuchKey { access_key: access_key.clone() };
                key.map(drop).ok_or_else(missing)
            }
            Self::KeysFromClient(parent, client) => {
                let record = directory.external().user(directory.name_of(parent));
                let stored = record.and_then(ExternalUser::client).unwrap_or_default();
                if stored == client || directory.keys_of(parent).is_empty() {
                    return Ok(());
                }
                Err(ChangeError::KeysOfOtherClient { client: stored.to_owned() })
            }
        }
    }
}

/// Describes the changes as a sentence without secrets.
impl fmt::Display for DirectoryTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, change) in self.changes.iter().enumerate() {
            f.write_str(if at == 0 { "" } else { "; " })?;
            write_change(f, change)?;
        }
        Ok(())
    }
}

fn write_change(f: &mut fmt::Formatter<'_>, change: &Change) -> fmt::Result {
    let ability = |is_enabled| if is_enabled { "enabled" } else { "disabled" };
    match change {
        Change::PutUser { user, secret: Some(_), .. } => {
            write!(f, "the secret key of user `{user}` is set")
        }
        Change::PutUser { user, is_enabled, .. } => {
            write!(f, "user `{user}` is {}", ability(is_enabled.unwrap_or(true)))
        }
        Change::EnableUser { user, is_enabled } => {
            write!(f, "user `{user}` is {}", ability(*is_enabled))
        }
        Change::RemoveUser { user } => write!(f, "user `{user}` and their access keys are removed"),
        Change::EndSessions { parent, .. } => {
            write!(f, "the temporary credentials of {} are revoked", of(parent))
        }
        Change::AddMembers { group, users } => {
            write!(f, "group `{group}` now includes {}", names(users))
        }
        Change::RemoveMembers { group, users } => {
            write!(f, "group `{group}` no longer includes {}", names(users))
        }
        Change::EnableGroup { group, is_enabled } => {
            write!(f, "group `{group}` is {}", ability(*is_enabled))
        }
        Change::RemoveGroup { group } => write!(f, "group `{group}` is removed"),
        Change::PutPolicy { policy, .. } => write!(f, "policy `{policy}` is stored"),
        Change::RemovePolicy { policy } => write!(f, "policy `{policy}` is removed"),
        Change::Attach { holder, policies } => write!(f, "{holder} has {}", names(policies)),
        Change::Detach { holder, policies } => {
            write!(f, "{holder} no longer has {}", names(policies))
        }
        Change::SetPolicies { holder, policies } => {
            write!(f, "{holder} now has only the policies {}", names(policies))
        }
        Change::AddKey(key) => {
            write!(f, "{} has access key `{}`", of(&key.parent), key.access_key)
        }
        Change::UpdateKey { access_key, update } => match update.is_enabled {
            Some(is_enabled) => write!(f, "access key `{access_key}` is {}", ability(is_enabled)),
            None => write!(f, "access key `{access_key}` is changed"),
        },
        Change::RemoveKey { access_key } => write!(f, "access key `{access_key}` is removed"),
    }
}

fn names(names: &[String]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    if quoted.is_empty() { "nothing".to_owned() } else { quoted.join(", ") }
}

fn of(parent: &Parent) -> String {
    match parent {
        Parent::Root => "root".to_owned(),
        Parent::User(name) | Parent::Federated(name) => {
            UserOrGroup::User(name.to_string()).to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_iam::directory::Secret;

    use super::*;

    /// MinIO's request to change one's own password also enables the user.
    #[test]
    fn a_change_of_password_does_not_undo_a_concurrent_disable() {
        let put = |is_enabled| Change::PutUser {
            user: "anna".to_owned(),
            secret: Some(Secret::new("anna's secret")),
            is_enabled: Some(is_enabled),
        };
        let expected = vec![TransactionPrecondition::EnabledUser("anna".to_owned())];
        let own_change = DirectoryTransaction::new(vec![put(true)], expected);
        for is_enabled in [true, false] {
            let mut directory = Directory::new(&["root"]);
            directory.change(put(is_enabled), 1).expect("a valid user");
            assert_eq!(own_change.apply(&mut directory, 2).is_ok(), is_enabled);
        }
    }
}
