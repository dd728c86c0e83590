//! Finds changes that look as if they only took permissions away, but lift a Deny.

use super::{Change, ChangeError, Directory, Parent};

/// Checks that a change does not widen a user's access as a side effect. Detaching a policy and
/// leaving a group are not checked, because they are the ways to lift a Deny on purpose.
///
/// # Errors
/// If it removes a policy whose Deny restricts an OpenID user, or disables a group whose Deny
/// restricts a member's other policies.
pub fn check_denials_stay(
    directory: &Directory,
    change: &Change,
    now_micros: u64,
) -> Result<(), ChangeError> {
    let refusal = match change {
        Change::RemovePolicy { policy } => openid_denial(directory, policy, now_micros),
        Change::EnableGroup { group, is_enabled: false } => group_denial(directory, group),
        _ => None,
    };
    refusal.map_or(Ok(()), Err)
}

/// OpenID users have their policies by name, so these do not count as attached.
fn openid_denial(directory: &Directory, policy: &str, now_micros: u64) -> Option<ChangeError> {
    directory.policy(policy).filter(|named| named.policy.has_deny())?;
    let (user, _) = directory.external.records.iter().find(|(name, record)| {
        let parent = Parent::Federated((&***name).into());
        let is_of_token = record.clients().any(|it| it.policies.iter().any(|it| it == policy));
        let is_assigned = || {
            let policies = directory.policies_of_parent(&parent);
            policies.is_some_and(|all| all.iter().any(|named| named.name == policy))
        };
        parent.is_openid()
            && directory.is_in_use(name, record, now_micros)
            && (is_of_token || is_assigned())
    })?;
    Some(ChangeError::DenyInUse { policy: policy.to_owned(), user: user.to_string() })
}

/// A group that only denies is left out, because lifting its Deny is the reason to disable it.
fn group_denial(directory: &Directory, group: &str) -> Option<ChangeError> {
    let names = &directory.group(group).filter(|group| group.is_enabled)?.policies;
    let policies = || names.iter().filter_map(|name| Some((name, &directory.policy(name)?.policy)));
    policies().find(|(_, policy)| policy.has_allow())?;
    let mut without = directory.clone();
    without.groups.update(group, |group| group.is_enabled = false)?;
    directory.members_of(group).into_iter().find_map(|name| {
        let user = without.user(name).filter(|user| user.is_enabled)?;
        let others = without.policies_of(user);
        others.iter().find(|other| other.policy.has_allow())?;
        let (policy, _) = policies().find(|(lost, policy)| {
            policy.has_deny() && others.iter().all(|other| other.name != &***lost)
        })?;
        let policy = policy.to_string();
        Some(ChangeError::GroupDenies { group: group.to_owned(), policy, user: name.to_owned() })
    })
}
