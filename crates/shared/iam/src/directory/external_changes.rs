//! How sign-ins, refreshes and administrators change the records of LDAP and OpenID users.

use std::sync::Arc;

use super::{
    Account, ChangeError, Directory, DistinguishedName, ExternalUser, LdapUser, Parent,
    limits::CLOCK_SKEW_MICROS, records::SessionsSince,
};

/// As [`update`], and keeps the record at least until `sessions_end_micros`.
pub(super) fn record(
    directory: &mut Directory,
    name: &str,
    user: &ExternalUser,
    sessions_end_micros: u64,
    now: u64,
) {
    update(directory, name, user, now);
    Arc::make_mut(&mut directory.external).records.update(name, |record| {
        record.sessions_end_micros = record.sessions_end_micros.max(sessions_end_micros);
    });
}

/// Stores a provider's information about a user, unless the record is newer. A *namesake* is a
/// different LDAP entry with the same DN. If `user` is a namesake, the recorded user's sessions are
/// ended. If the recorded user also has access keys or policies, or is disabled, the record is
/// deactivated instead of replaced.
fn update(directory: &mut Directory, name: &str, user: &ExternalUser, now: u64) {
    if directory.external.is_current(name, user) {
        return;
    }
    let known = directory.external.records.get(name).map(|record| record.user.clone());
    let Some(known) = known else {
        Arc::make_mut(&mut directory.external).put(name, user.clone(), 0);
        return;
    };
    let is_namesake = user.is_namesake_of(&known);
    // A new ID may also mean that the LDAP server was rebuilt, so an administrator decides whether
    // the user's keys and policies are deleted.
    let needs_decision = is_namesake && directory.has_keys_or_settings(name);
    if is_namesake {
        end_sessions(directory, name, now);
    }
    let external = Arc::make_mut(&mut directory.external);
    let id = if user.id.is_empty() { &known.id } else { &user.id };
    let user = external.share_groups(ExternalUser { id: id.clone(), ..user.clone() });
    external.records.update(name, |record| {
        if needs_decision {
            record.namesake_id.clone_from(&user.id);
            Arc::make_mut(&mut record.user).is_active = false;
        } else if user.client() == known.client() {
            record.namesake_id.clear();
            record.user = user;
        } else {
            record.other_clients.retain(|other| other.client() != user.client());
            record.other_clients.push(user);
        }
    });
}

/// See [`Directory::follow_move`]. Keys and policies that already exist under the new name are
/// kept, because the user may have signed in with the new DN at a node that does not detect changed
/// DNs.
pub(super) fn follow_move(directory: &mut Directory, former: &str, user: &LdapUser, now: u64) {
    let name = user.dn.key();
    let is_entry = |it: &ExternalUser| !user.id.is_empty() && it.id == user.id;
    if name == former || !directory.external.user(former).is_some_and(is_entry) {
        return;
    }
    update(directory, &name, &ExternalUser::of_ldap(user), now);
    end_sessions(directory, former, now);
    let external = Arc::make_mut(&mut directory.external);
    let is_disabled = external.is_disabled(former);
    // If the record under the new DN belongs to another entry, the move is repeated once an
    // administrator has decided what happens to that record.
    if !external.user(&name).is_some_and(is_entry) {
        return;
    }
    external.records.update(name.as_str(), |record| record.is_disabled |= is_disabled);
    external.records.remove(former);
    if let Some(mut attached) = external.user_policies.remove(former) {
        let present = external.user_policies.remove(&name);
        attached.policies.extend(present.into_iter().flat_map(|it| it.policies));
        attached.dn = user.dn.clone();
        external.user_policies.insert(name.clone(), attached);
    }
    for access_key in directory.key_names_of(&Parent::Federated(former.into())) {
        directory.accounts.update(&access_key, |account| {
            if let Account::Key(key) = account {
                key.parent = Parent::Federated(name.as_str().into());
            }
        });
    }
}

/// Enables or disables an external user. An LDAP user can be disabled before their first sign-in.
/// Enabling a user who has a namesake accepts that namesake as the same person.
pub(super) fn enable(
    directory: &mut Directory,
    name: &str,
    is_enabled: bool,
) -> Result<(), ChangeError> {
    let external = Arc::make_mut(&mut directory.external);
    if let Some(dn) = DistinguishedName::parse(name).filter(|_| external.user(name).is_none()) {
        let user = LdapUser { dn, username: String::new(), groups: Vec::new(), id: String::new() };
        external.put(name, ExternalUser { is_active: false, ..ExternalUser::of_ldap(&user) }, 0);
    }
    let found = external.records.update(name, |record| {
        record.is_disabled = !is_enabled;
        if is_enabled && !record.namesake_id.is_empty() {
            Arc::make_mut(&mut record.user).id = std::mem::take(&mut record.namesake_id);
        }
    });
    found.ok_or_else(|| ChangeError::NoSuchUser { user: name.to_owned() })?;
    Ok(())
}

/// Removes a user's keys, sessions and attached policies. A disabled user stays disabled, because
/// their provider may still accept them. The exception is a user whose DN a namesake has taken:
/// their record is removed.
pub(super) fn remove(directory: &mut Directory, name: &str, now: u64) -> Result<(), ChangeError> {
    if directory.external.user(name).is_none() && !directory.has_keys_or_settings(name) {
        return Err(ChangeError::NoSuchUser { user: name.to_owned() });
    }
    end_sessions(directory, name, now);
    directory.remove_keys_of(&Parent::Federated(name.into()));
    let external = Arc::make_mut(&mut directory.external);
    external.user_policies.remove(name);
    if !external.is_disabled(name) || external.has_namesake(name) {
        external.records.remove(name);
    }
    Ok(())
}

/// Ends all sessions, and revokes the tokens issued so far: see [`Directory::is_token_revoked`].
pub(super) fn end_sessions(directory: &mut Directory, name: &str, now: u64) {
    // The provider's clock may be ahead.
    let latest =
        directory.external.records.get(name).map_or(now, |record| {
            record.clients().map(|user| user.token_micros).fold(now, u64::max)
        });
    let parent = Parent::Federated(name.into());
    let since = (latest + CLOCK_SKEW_MICROS).max(directory.sessions_since(&parent) + 1);
    directory.sessions_since.insert(parent, SessionsSince(since));
}

/// See [`Directory::keep_local_sign_ins`]. The records from the standby's sign-ins are kept,
/// because a session without a record would fall back to the policies in its own token.
pub(super) fn keep_local_sign_ins(directory: &mut Directory, local: &Directory) {
    for (name, record) in local.external.records.iter() {
        let parent = Parent::Federated(name.clone());
        let is_removed = directory.external.user(name).is_none()
            && directory.sessions_since(&parent) > local.sessions_since(&parent);
        if !parent.is_openid() || is_removed {
            continue;
        }
        for user in record.clients() {
            let mut kept = user.clone();
            match directory.external.of_client(name, user.client()) {
                Some(sent) if sent.token_micros >= user.token_micros || sent.grants_same(user) => {
                    continue;
                }
                // The primary's record looks older, but the primary may since have seen a token
                // that left its record unchanged. The local policies may be outdated, so drop them.
                Some(_) => kept.policies.clear(),
                None => {}
            }
            let keys_follow = directory.external.user(name).cloned();
            let external = Arc::make_mut(&mut directory.external);
            external.put(name, kept, record.sessions_end_micros);
            if let Some(other) = keys_follow.filter(|it| it.client() != user.client()) {
                external.put(name, other, 0);
            }
        }
    }
}
