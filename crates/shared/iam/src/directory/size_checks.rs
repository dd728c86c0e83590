//! Checks the size limits of the user directory.

use std::collections::BTreeSet;

use super::{
    Account, Directory,
    change::ChangeError,
    limits::{DOCUMENT_BYTES_MAX, KEYS_OF_A_USER_BYTES_MAX},
    record_kinds::key_bytes,
    record_map::RecordMap,
    records::Parent,
};

/// Rejects a directory that is too large to store, or in which one user's keys are too large.
pub(super) fn check(directory: &Directory) -> Result<(), ChangeError> {
    check_key_owners(&RecordMap::default(), directory)?;
    if measure(directory) > DOCUMENT_BYTES_MAX { Err(ChangeError::Full) } else { Ok(()) }
}

/// Rejects a change that grows the directory beyond its limit, unless `may_exceed` is set. Always
/// rejects a new or changed key if its user's keys are then too large.
pub(super) fn check_change(
    before: &Directory,
    after: &Directory,
    may_exceed: bool,
) -> Result<(), ChangeError> {
    check_key_owners(&before.accounts, after)?;
    let bytes = measure(after);
    let fits = may_exceed || bytes <= DOCUMENT_BYTES_MAX || bytes <= measure(before);
    if fits { Ok(()) } else { Err(ChangeError::Full) }
}

/// An upper limit for the size of the stored directory.
pub(super) fn measure(directory: &Directory) -> usize {
    let Directory { accounts, groups, policies, sessions_since, external, .. } = directory;
    let local = accounts.bytes() + groups.bytes() + policies.bytes() + sessions_since.bytes();
    let attached = external.user_policies.bytes() + external.group_policies.bytes();
    local + attached + external.records.bytes() + external.group_bytes
}

/// Checks the limit on the keys of each user who has a key that differs from `before`. Root's keys
/// belong to the cluster, and are exempt.
fn check_key_owners(before: &RecordMap<Account>, after: &Directory) -> Result<(), ChangeError> {
    // In most clusters, all users and keys together are below the limit for one user.
    if after.accounts.bytes() <= KEYS_OF_A_USER_BYTES_MAX {
        return Ok(());
    }
    let changed = after.accounts.changed_since(before).into_iter();
    let owners = changed.filter_map(|(_, account)| Some(&account.as_key()?.parent));
    for owner in owners.filter(|owner| **owner != Parent::Root).collect::<BTreeSet<_>>() {
        let keys = after.keys_of(owner).into_iter();
        if keys.map(|(name, key)| key_bytes(name, key)).sum::<usize>() > KEYS_OF_A_USER_BYTES_MAX {
            return Err(ChangeError::TooManyKeys { user: after.name_of(owner).to_owned() });
        }
    }
    Ok(())
}
