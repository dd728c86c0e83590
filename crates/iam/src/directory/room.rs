//! Whether a directory stays within its bounds. All of it is looked at, once a change: a count that is kept along could
//! go wrong.

use std::collections::HashMap;

use super::{
    Account, Directory, ExternalUser,
    change::ChangeError,
    limits::{DOCUMENT_BYTES_MAX, KEYS_OF_A_USER_BYTES_MAX},
    records::{AccessKey, Parent, SortedNames, User},
};

/// The most that a stored record takes besides its texts: nonce, tag, times, lengths and flags.
/// Every release must count alike, or one refuses all changes to a directory that another filled.
const RECORD_BYTES: usize = 88;

/// Refuses a directory that would be too long to store, or of which one user takes too much.
pub(super) fn check(directory: &Directory) -> Result<(), ChangeError> {
    let (mut of_keys, mut all) = (0, 0);
    for (name, account) in &*directory.accounts {
        match account {
            Account::User(user) => all += name.len() + user_bytes(user),
            Account::Key(key) => of_keys += name.len() + key_bytes(key),
        }
    }
    // Most clusters have fewer keys in all than one user may have.
    if of_keys > KEYS_OF_A_USER_BYTES_MAX {
        check_each_user(directory)?;
    }
    let groups = directory.groups();
    all += groups.map(|(name, group)| record(name.len() + names(&group.policies))).sum::<usize>();
    let policies = directory.policies();
    all +=
        policies.map(|(name, own)| record(name.len() + own.policy.stored_bytes())).sum::<usize>();
    all += directory.sessions_since.keys().map(|of| record(parent(of))).sum::<usize>();
    let external = directory.external();
    all += external.users().map(|(name, user)| name.len() + external_bytes(user)).sum::<usize>();
    let attached = external.user_policies.values().chain(external.group_policies.values());
    all += attached.map(|it| record(it.dn.as_str().len() + names(&it.policies))).sum::<usize>();
    if all + of_keys > DOCUMENT_BYTES_MAX { Err(ChangeError::Full) } else { Ok(()) }
}

/// Root has no share: his keys are the cluster's.
fn check_each_user(directory: &Directory) -> Result<(), ChangeError> {
    let mut shares: HashMap<&str, usize> = HashMap::new();
    for (name, account) in &*directory.accounts {
        if let Account::Key(key) = account
            && let Parent::User(user) | Parent::Federated(user) = &key.parent
        {
            let share = shares.entry(user).or_default();
            *share += name.len() + key_bytes(key);
            if *share > KEYS_OF_A_USER_BYTES_MAX {
                return Err(ChangeError::TooManyKeys { user: user.to_string() });
            }
        }
    }
    Ok(())
}

fn user_bytes(user: &User) -> usize {
    record(user.secret.reveal().len() + names(&user.policies) + names(&user.groups))
}

fn external_bytes(user: &ExternalUser) -> usize {
    let texts = user.policies.iter().chain(user.claims.keys()).chain(user.claims.values());
    record(texts.map(|text| text.len() + 4).sum())
}

fn key_bytes(key: &AccessKey) -> usize {
    let policy = key.policy.as_ref().map_or(0, |policy| policy.stored_bytes());
    let labels = key.name.len() + key.description.len();
    record(key.secret.reveal().len() + parent(&key.parent) + labels + policy)
}

const fn record(texts: usize) -> usize {
    RECORD_BYTES + texts
}

/// A name's length takes up to two bytes.
fn names(names: &SortedNames) -> usize {
    names.iter().map(|name| name.len() + 2).sum()
}

fn parent(parent: &Parent) -> usize {
    match parent {
        Parent::Root => 0,
        Parent::User(name) | Parent::Federated(name) => name.len(),
    }
}
