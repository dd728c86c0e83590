//! Authorizes changes of users, groups, policies and access keys.
//!
//! A change needs the action that MinIO's policies use for it. As an exception, users may create,
//! see, change and remove their own access keys, and change their own password, unless a policy
//! denies it. An automated job that signs in with an OpenID token still needs the action to change
//! its keys. Only root can change root's keys.
//!
//! Restricted credentials, which expire or have a limiting policy, cannot make a change that may
//! grant permissions, whatever the user's policies allow. Otherwise they could create a key, user
//! or policy without the restriction. SSO and LDAP users have no password here, so their temporary
//! credentials count as unrestricted unless they have a session policy. Every access key of an SSO
//! user expires, so expiry alone does not stop such a key from granting permissions.

use holdfast_engine_api::settings::BucketSettings;
use holdfast_iam::{
    Effect,
    directory::{Change, ChangeError, Directory, ExternalUser, KeyUpdate, NewKey, Parent},
};
use holdfast_s3_gateway::{
    admin::{
        AdminDecision, Permissions,
        error::{AdminError, AdminResult, denied},
    },
    identity::Caller,
};
use holdfast_services::{openid::WebClaims, users::UsersError};

use super::{
    order::{DirectoryTransaction, TransactionPrecondition},
    refusal,
};

/// Whether a request reads or changes access keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyAccessKind {
    Look,
    Change,
}

/// The policy action that a change needs.
fn action_of(change: &Change) -> &'static str {
    match change {
        Change::PutUser { .. } => "admin:CreateUser",
        Change::EnableUser { is_enabled, .. } => user_status_action(*is_enabled),
        Change::EndSessions { .. } => "admin:EnableUser",
        Change::RemoveUser { .. } => "admin:DeleteUser",
        Change::AddMembers { .. } | Change::RemoveMembers { .. } | Change::RemoveGroup { .. } => {
            "admin:AddUserToGroup"
        }
        Change::EnableGroup { is_enabled: true, .. } => "admin:EnableGroup",
        Change::EnableGroup { is_enabled: false, .. } => "admin:DisableGroup",
        Change::PutPolicy { .. } => "admin:CreatePolicy",
        Change::RemovePolicy { .. } => "admin:DeletePolicy",
        Change::Attach { .. } | Change::Detach { .. } => "admin:UpdatePolicyAssociation",
        Change::SetPolicies { .. } => "admin:AttachUserOrGroupPolicy",
        Change::AddKey(_) => "admin:CreateServiceAccount",
        Change::UpdateKey { .. } => "admin:UpdateServiceAccount",
        Change::RemoveKey { .. } => "admin:RemoveServiceAccount",
    }
}

/// The policy action for enabling or disabling a user.
pub(crate) const fn user_status_action(is_enabled: bool) -> &'static str {
    if is_enabled { "admin:EnableUser" } else { "admin:DisableUser" }
}

/// Whether the request is signed with the secret key of `user`.
fn is_user(permissions: &Permissions, user: &str) -> bool {
    matches!(permissions.caller(), Caller::Key(own) if **own == *user)
}

/// The caller's permissions, with the facts about one change that policy conditions can test.
fn permissions_for(permissions: &Permissions, change: &Change) -> Permissions {
    let operation = match change {
        Change::PutUser { user, secret: Some(_), .. } if is_user(permissions, user) => {
            "ChangeMyPassword"
        }
        Change::PutUser { is_enabled: Some(false), .. } => "DisableUser",
        Change::RemoveMembers { .. } => "RemoveUserFromGroup",
        _ => "",
    };
    let expires_micros = match change {
        Change::AddKey(key) => key.expires_micros,
        Change::UpdateKey { update: KeyUpdate { expires_micros: Some(micros), .. }, .. } => *micros,
        _ => 0,
    };
    // As in MinIO, a key that never expires has no `svc:DurationSeconds`.
    let seconds = expires_micros.saturating_sub(permissions.now_micros()) / 1_000_000;
    permissions.for_operation(operation, (expires_micros != 0).then_some(seconds))
}

/// Whether a change is of a kind that can only revoke access. Removing a policy or a group
/// membership is not, because the policies that are lost may contain a Deny.
const fn only_revokes(change: &Change) -> bool {
    matches!(
        change,
        Change::EnableUser { is_enabled: false, .. }
            | Change::RemoveUser { .. }
            | Change::RemoveKey { .. }
            | Change::EndSessions { .. }
    )
}

/// Authorizes each change. Adds preconditions to the transaction, such as the owner of an access
/// key, because the directory may change before the transaction is applied.
pub(super) async fn check_order(
    permissions: &Permissions,
    directory: &Directory,
    mut order: DirectoryTransaction,
) -> AdminResult<DirectoryTransaction> {
    for change in &order.changes {
        let action = action_of(change);
        let permissions = &permissions_for(permissions, change);
        if !only_revokes(change) {
            check_unrestricted(permissions, directory, action)?;
        }
        check_endless_key(permissions, change, action).await?;
        match change {
            Change::AddKey(NewKey { parent, .. }) | Change::EndSessions { parent, .. } => {
                check_keys_of(permissions, directory, parent, action, KeyAccessKind::Change)
                    .await?;
                order.expected.extend(same_client(permissions, directory, parent, change)?);
            }
            Change::UpdateKey { access_key, .. } | Change::RemoveKey { access_key } => {
                let parent =
                    parent_of(permissions, directory, access_key, action, KeyAccessKind::Change)
                        .await?;
                order.expected.extend(same_client(permissions, directory, &parent, change)?);
                order.expected.push(TransactionPrecondition::KeyOf(access_key.clone(), parent));
            }
            Change::PutUser { user, secret: Some(_), is_enabled: None | Some(true) }
                if is_user(permissions, user) =>
            {
                let own = Parent::user(user);
                check_keys_of(permissions, directory, &own, action, KeyAccessKind::Change).await?;
                order.expected.push(TransactionPrecondition::EnabledUser(user.clone()));
            }
            _ => permissions.check(action).await?,
        }
    }
    Ok(order)
}

/// A key that never expires has no `svc:DurationSeconds`, so it would pass a Deny of long
/// lifetimes. It is therefore also evaluated as a key with the longest lifetime.
async fn check_endless_key(
    permissions: &Permissions,
    change: &Change,
    action: &'static str,
) -> AdminResult<()> {
    let is_endless = matches!(
        change,
        Change::AddKey(NewKey { expires_micros: 0, .. })
            | Change::UpdateKey { update: KeyUpdate { expires_micros: Some(0), .. }, .. }
    );
    if !is_endless {
        return Ok(());
    }
    let longest = permissions.for_operation("", Some(u64::MAX / 1_000_000));
    let AdminDecision { effect, why, .. } = evaluate(&longest, action).await?;
    let is_denied_anyway = evaluate(permissions, action).await?.effect == Effect::Denied;
    if effect == Effect::Denied && !is_denied_anyway {
        return Err(refused(permissions, action, &format!("give the key an expiry time: {why}")));
    }
    Ok(())
}

/// The precondition for an OpenID user who creates or edits their own key. A *client* is an
/// application registered at the provider, and each client may give the user different permissions.
/// All keys of a user share the permissions of one client. A session from another client must
/// therefore not obtain a key, because the key could have more permissions than the session.
fn same_client(
    permissions: &Permissions,
    directory: &Directory,
    owner: &Parent,
    change: &Change,
) -> AdminResult<Option<TransactionPrecondition>> {
    let Caller::Session(session) = permissions.caller() else { return Ok(None) };
    if session.parent != *owner || !owner.is_openid() || only_revokes(change) {
        return Ok(None);
    }
    let client = session.claims.get(ExternalUser::CLIENT_CLAIM).ok_or_else(|| {
        let why = "an older release issued these temporary credentials; sign in again";
        refused(permissions, action_of(change), why)
    })?;
    // Access keys get the permissions of the newest token, which may exceed this session's.
    let known = directory.session(session, permissions.now_micros());
    if known.and_then(|known| known.by_own_token(permissions.caller().session())).is_some() {
        let why = "a newer token of this user has other policies or claims; sign in again";
        return Err(refused(permissions, action_of(change), why));
    }
    Ok(Some(TransactionPrecondition::KeysFromClient(owner.clone(), client.clone())))
}

/// Fails if the request is signed with restricted credentials.
pub(super) fn check_unrestricted(
    permissions: &Permissions,
    directory: &Directory,
    action: &'static str,
) -> AdminResult<()> {
    // Every key of an SSO user expires, so an expiry alone does not make it a restricted key.
    let is_sso_key = matches!(permissions.caller(), Caller::Key(name)
        if directory.key(name).is_some_and(|key| key.parent.is_openid() && key.policy.is_none()));
    let is_limited = !is_sso_key
        && caller_key_owner(permissions, directory)
            .is_some_and(|(_, may_change_keys)| !may_change_keys);
    let why = "a restricted access key or temporary credentials cannot create keys or grant \
         permissions; use the user's own credentials";
    if is_limited { Err(refused(permissions, action, why)) } else { Ok(()) }
}

/// Whether the caller's policies allow `action`. This records no denial, because a caller without
/// the permission gets a filtered result instead of an error.
pub(crate) async fn sees_all(permissions: &Permissions, action: &'static str) -> bool {
    evaluate(permissions, action).await.is_ok_and(|decision| decision.is_allowed())
}

/// Returns the owner of an access key, after [`check_keys_of`]. Another user's key appears not to
/// exist unless the caller has `action`.
pub(crate) async fn parent_of(
    permissions: &Permissions,
    directory: &Directory,
    access_key: &str,
    action: &'static str,
    touch: KeyAccessKind,
) -> AdminResult<Parent> {
    let missing = || {
        let error = ChangeError::NoSuchKey { access_key: access_key.to_owned() };
        refusal(UsersError::Refused(error))
    };
    let parent = &directory.key(access_key).ok_or_else(missing)?.parent;
    let is_own = caller_key_owner(permissions, directory).is_some_and(|(own, _)| own == *parent);
    if !is_own && !allows(permissions, action).await? {
        return Err(missing());
    }
    check_keys_of(permissions, directory, parent, action, touch).await?;
    Ok(parent.clone())
}

/// Fails unless the caller may see or change the access keys of `parent`.
pub(crate) async fn check_keys_of(
    permissions: &Permissions,
    directory: &Directory,
    parent: &Parent,
    action: &'static str,
    touch: KeyAccessKind,
) -> AdminResult<()> {
    let refused = |why: &str| refused(permissions, action, why);
    let (own, may_change_keys) = caller_key_owner(permissions, directory)
        .ok_or_else(|| refused("the access key is no longer valid"))?;
    if own != *parent {
        if *parent == Parent::Root && touch == KeyAccessKind::Change {
            return Err(refused("only root can change root's access keys"));
        }
        return permissions.check(action).await;
    }
    if touch == KeyAccessKind::Change && !may_change_keys {
        let why = "a restricted or expiring access key or temporary credentials cannot change the \
                   user's keys; use the user's own credentials";
        return Err(refused(why));
    }
    // A workload (an automated job that signs in with an OpenID token) needs an explicit permission
    // to change its own keys. A key would outlive the job, and a public provider issues tokens to
    // anyone.
    let is_workload = matches!(permissions.caller(), Caller::Session(session)
        if session.claims.contains_key(WebClaims::WORKLOAD_CLAIM));
    if touch == KeyAccessKind::Change && is_workload {
        return permissions.check(action).await;
    }
    let AdminDecision { effect, why, .. } = evaluate(permissions, action).await?;
    let reason = match effect {
        Effect::Allowed | Effect::Denied => why.as_str(),
        Effect::Unmentioned => "users can manage their own access keys",
    };
    permissions.record(action, effect != Effect::Denied, reason);
    match effect {
        Effect::Denied => Err(refused(&format!("a policy denies {action}"))),
        Effect::Allowed | Effect::Unmentioned => Ok(()),
    }
}

/// The owner of the caller's credentials, and whether these credentials may change the owner's
/// keys. Returns `None` for invalid credentials, anonymous callers and the other site.
pub(crate) fn caller_key_owner(
    permissions: &Permissions,
    directory: &Directory,
) -> Option<(Parent, bool)> {
    let now = permissions.now_micros();
    match permissions.caller() {
        Caller::Root => Some((Parent::Root, true)),
        Caller::Anonymous | Caller::Site { .. } => None,
        Caller::Key(access_key) => {
            let caller = directory.caller(access_key, now)?;
            let key = directory.key(access_key);
            let parent = key.map_or_else(|| Parent::user(caller.user), |key| key.parent.clone());
            Some((parent, caller.may_change_keys()))
        }
        Caller::Session(session) => {
            let caller = directory.session(session, now)?;
            Some((session.parent.clone(), caller.may_change_keys()))
        }
    }
}

async fn evaluate(permissions: &Permissions, action: &'static str) -> AdminResult<AdminDecision> {
    Ok(permissions.evaluate(action, ("*", ""), &BucketSettings::default()).await?)
}

/// Evaluates an action and records the decision.
async fn allows(permissions: &Permissions, action: &'static str) -> AdminResult<bool> {
    let decision = evaluate(permissions, action).await?;
    permissions.record(action, decision.is_allowed(), &decision.why);
    Ok(decision.is_allowed())
}

/// Records a denial and returns its error. Only a request's first reason is kept, so an earlier one
/// from a policy takes precedence.
fn refused(permissions: &Permissions, action: &'static str, why: &str) -> AdminError {
    permissions.record(action, false, why);
    denied(why)
}

#[cfg(test)]
mod tests {
    use holdfast_iam::directory::UserOrGroup;

    use super::*;

    /// Each of these changes requires an action that policies can name.
    #[test]
    fn changes_need_known_actions() {
        let (access_key, user, policies) = ("k".to_owned(), "u".to_owned(), Vec::new());
        let holder = UserOrGroup::User(user.clone());
        for change in [
            Change::RemoveUser { user: user.clone() },
            Change::EnableUser { user: user.clone(), is_enabled: false },
            Change::PutUser { user, secret: None, is_enabled: None },
            Change::RemoveGroup { group: "g".to_owned() },
            Change::EnableGroup { group: "g".to_owned(), is_enabled: true },
            Change::PutPolicy { policy: "p".to_owned(), text: String::new() },
            Change::RemovePolicy { policy: "p".to_owned() },
            Change::Attach { holder: holder.clone(), policies: policies.clone() },
            Change::SetPolicies { holder, policies },
            Change::UpdateKey { access_key: access_key.clone(), update: KeyUpdate::default() },
            Change::RemoveKey { access_key },
        ] {
            let action = action_of(&change);
            assert!(holdfast_iam::actions::find(action).is_some(), "{action}");
        }
    }
}
