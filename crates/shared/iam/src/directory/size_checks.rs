//! Checks the size limits of the user directory. Every check measures the whole directory, because
//! a running total could drift.

use std::collections::{BTreeMap, HashMap};

use super::{
    Account, Directory, ExternalUser, ExternalUsers,
    change::ChangeError,
    limits::{DOCUMENT_BYTES_MAX, KEYS_OF_A_USER_BYTES_MAX},
    records::{AccessKey, Parent, SortedNames, User},
};

/// The largest overhead of a stored record besides its texts: nonce, tag, times, lengths and flags.
/// Every release must use the same value, or one release could refuse changes to a directory that
/// another release has filled.
const RECORD_BYTES: usize = 88;

/// The largest size of a member's reference to a group.
const MEMBERSHIP_BYTES: usize = 3;

/// Rejects a directory that is too large to store, or in which one user's keys are too large.
pub(super) fn check(directory: &Directory) -> Result<(), ChangeError> {
    if measure(directory)? > DOCUMENT_BYTES_MAX { Err(ChangeError::Full) } else { Ok(()) }
}

/// Rejects a change that grows the directory beyond its limit, unless `may_exceed` is set. Always
/// rejects a change after which one user's keys are too large.
pub(super) fn check_change(
    before: &Directory,
    after: &Directory,
    may_exceed: bool,
) -> Result<(), ChangeError> {
    let bytes = measure(after)?;
    let fits = may_exceed || bytes <= DOCUMENT_BYTES_MAX || bytes <= measure(before)?;
    if fits { Ok(()) } else { Err(ChangeError::Full) }
}

fn measure(directory: &Directory) -> Result<usize, ChangeError> {
    let (mut of_keys, mut all) = (0, 0);
    for (name, account) in &*directory.accounts {
        match account {
            Account::User(user) => all += name.len() + user_bytes(user),
            Account::Key(key) => of_keys += name.len() + key_bytes(key),
        }
    }
    // In most clusters, all keys together are below the limit for one user.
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
    all += records_bytes(external);
    let attached = external.user_policies.values().chain(external.group_policies.values());
    all += attached.map(|it| record(it.dn.as_str().len() + names(&it.policies))).sum::<usize>();
    Ok(all + of_keys)
}

/// Checks the limit on each user's keys. Root's keys belong to the cluster, and are exempt.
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

fn records_bytes(external: &ExternalUsers) -> usize {
    if !external.is_extended {
        let bytes = |user: &ExternalUser| external_bytes(user, &user.all_claims());
        return external.users().map(|(name, user)| name.len() + bytes(user)).sum();
    }
    let bytes = |user: &ExternalUser| {
        external_bytes(user, &user.claims) + user.id.len() + user.groups.len() * MEMBERSHIP_BYTES
    };
    let records = external.records.iter();
    let records = records.map(|(name, it)| name.len() + it.clients().map(bytes).sum::<usize>());
    records.chain(external.groups.keys().map(|name| name.len() + 4)).sum()
}

fn external_bytes(user: &ExternalUser, claims: &BTreeMap<String, String>) -> usize {
    let texts = user.policies.iter().chain(claims.keys()).chain(claims.values());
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
