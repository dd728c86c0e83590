//! The size of each kind of record, and what it refers to.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    Account,
    external::{ExternalRecord, ExternalUser, LdapPolicies},
    record_map::{DirectoryRecord, RecordReference},
    records::{AccessKey, Group, NamedPolicy, Parent, SessionsSince, SortedNames},
};

/// The largest overhead of a stored record besides its texts: nonce, tag, times, lengths, flags and
/// a policy's header. Every release must use the same value, or one release could refuse changes to
/// a directory that another release has filled.
const RECORD_BYTES: usize = 88;

/// The largest size of a member's reference to a group.
const MEMBERSHIP_BYTES: usize = 3;

impl DirectoryRecord for Account {
    type Key = Arc<str>;

    fn bytes(&self, name: &Arc<str>) -> usize {
        match self {
            Self::User(user) => {
                let lists = names(&user.policies) + names(&user.groups);
                RECORD_BYTES + name.len() + user.secret.reveal().len() + lists
            }
            Self::Key(key) => key_bytes(name, key),
        }
    }

    fn references(&self) -> BTreeSet<RecordReference> {
        match self {
            Self::User(user) => {
                let groups = user.groups.iter().cloned().map(RecordReference::Group);
                attached(&user.policies).chain(groups).collect()
            }
            Self::Key(key) => [RecordReference::Owner(key.parent.clone())].into(),
        }
    }
}

impl DirectoryRecord for Group {
    type Key = Arc<str>;

    fn bytes(&self, name: &Arc<str>) -> usize {
        RECORD_BYTES + name.len() + names(&self.policies)
    }

    fn references(&self) -> BTreeSet<RecordReference> {
        attached(&self.policies).collect()
    }
}

impl DirectoryRecord for NamedPolicy {
    type Key = Arc<str>;

    fn bytes(&self, name: &Arc<str>) -> usize {
        RECORD_BYTES + name.len() + self.policy.stored_bytes()
    }
}

impl DirectoryRecord for SessionsSince {
    type Key = Parent;

    fn bytes(&self, owner: &Parent) -> usize {
        RECORD_BYTES + parent(owner)
    }
}

impl DirectoryRecord for LdapPolicies {
    type Key = String;

    fn bytes(&self, _: &String) -> usize {
        RECORD_BYTES + self.dn.as_str().len() + names(&self.policies)
    }

    fn references(&self) -> BTreeSet<RecordReference> {
        attached(&self.policies).collect()
    }
}

impl DirectoryRecord for ExternalRecord {
    type Key = Arc<str>;

    fn bytes(&self, name: &Arc<str>) -> usize {
        let bytes = |user: &ExternalUser| {
            let groups = user.groups.len() * MEMBERSHIP_BYTES;
            external_bytes(user) + user.id.len() + groups
        };
        name.len() + self.clients().map(bytes).sum::<usize>()
    }

    fn references(&self) -> BTreeSet<RecordReference> {
        let id = Some(self.user.entry_id()).filter(|id| !id.is_empty());
        id.map(|id| RecordReference::LdapEntry(id.into())).into_iter().collect()
    }
}

fn external_bytes(user: &ExternalUser) -> usize {
    let texts = user.policies.iter().chain(user.claims.keys()).chain(user.claims.values());
    RECORD_BYTES + texts.map(|text| text.len() + 4).sum::<usize>()
}

pub(super) fn key_bytes(name: &str, key: &AccessKey) -> usize {
    let policy = key.policy.as_ref().map_or(0, |policy| policy.stored_bytes());
    let labels = key.name.len() + key.description.len();
    RECORD_BYTES + name.len() + key.secret.reveal().len() + parent(&key.parent) + labels + policy
}

fn attached(policies: &SortedNames) -> impl Iterator<Item = RecordReference> {
    policies.iter().cloned().map(RecordReference::Policy)
}

/// The stored size of a list of names. Each name has a length prefix of up to two bytes.
fn names(names: &SortedNames) -> usize {
    names.iter().map(|name| name.len() + 2).sum()
}

fn parent(parent: &Parent) -> usize {
    match parent {
        Parent::Root => 0,
        Parent::User(name) | Parent::Federated(name) => name.len(),
    }
}
