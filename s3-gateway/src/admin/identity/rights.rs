//! Who may change whom.
//!
//! Changes need the action that MinIO's policies name for them. Access keys are different: everybody may make, see, change
//! and remove those of his own, and change his password, unless a policy denies it to him. Root's keys are changed by root alone.
//!
//! Whoever signs by a limited or a temporary key gives nobody anything, whatever his policies say: he could make himself a
//! key, a user or a policy that is not limited.

use std::fmt::Display;

use holdfast_engine::settings::BucketSettings;
use holdfast_iam::{
    Effect,
    directory::{Change, ChangeError, Directory, KeyUpdate, NewKey, Parent},
};
use s3s::{S3Error, S3Result};

use super::{
    order::{DirectoryOrder, OrderPrecondition},
    refusal,
};
use crate::{
    error::{denied, s3_error},
    identity::{
        Authority, Caller, asks::AskedAction, facts::Lifetime, users::UsersError,
        verdict::AccessVerdict,
    },
};

/// What is done to access keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Touch {
    Look,
    Change,
}

/// The action that a change needs. A new change must have a row.
fn action_of(change: &Change) -> &'static str {
    match change {
        Change::PutUser { .. } => "admin:CreateUser",
        Change::EnableUser { .. } | Change::EndSessions { .. } => "admin:EnableUser",
        Change::RemoveUser { .. } => "admin:DeleteUser",
        Change::AddMembers { .. } | Change::RemoveMembers { .. } | Change::RemoveGroup { .. } => {
            "admin:AddUserToGroup"
        }
        Change::EnableGroup { .. } => "admin:EnableGroup",
        Change::PutPolicy { .. } => "admin:CreatePolicy",
        Change::RemovePolicy { .. } => "admin:DeletePolicy",
        Change::Attach { .. } | Change::Detach { .. } => "admin:UpdatePolicyAssociation",
        Change::SetPolicies { .. } => "admin:AttachUserOrGroupPolicy",
        Change::AddKey(_) => "admin:CreateServiceAccount",
        Change::UpdateKey { .. } => "admin:UpdateServiceAccount",
        Change::RemoveKey { .. } => "admin:RemoveServiceAccount",
    }
}

/// The caller's authority, with what policies may ask about one change.
fn authority_for(authority: &Authority, change: &Change) -> Authority {
    let Authority { authorizer, caller, facts, witness, .. } = authority;
    let is_own = |user: &str| matches!(caller, Caller::Key(own) if **own == *user);
    let operation = match change {
        Change::PutUser { user, secret: Some(_), .. } if is_own(user) => "ChangeMyPassword",
        Change::EnableUser { is_enabled: false, .. }
        | Change::PutUser { is_enabled: Some(false), .. } => "DisableUser",
        Change::EnableGroup { is_enabled: false, .. } => "DisableGroup",
        Change::RemoveMembers { .. } => "RemoveUserFromGroup",
        _ => "",
    };
    let expires_micros = match change {
        Change::AddKey(key) => key.expires_micros,
        Change::UpdateKey { update: KeyUpdate { expires_micros: Some(micros), .. }, .. } => *micros,
        _ => 0,
    };
    // As in MinIO, a key that never expires has no `svc:DurationSeconds`.
    let seconds = expires_micros.saturating_sub(facts.now_micros()) / 1_000_000;
    let lifetime = (expires_micros != 0).then_some(Lifetime::AccessKey(seconds));
    let facts = facts.for_operation(operation, lifetime).into();
    Authority::new(authorizer.clone(), caller.clone(), Vec::new(), facts, witness.clone())
}

/// Whether nobody can do more after a change. Who loses a policy or a group may: they can deny something.
const fn only_takes(change: &Change) -> bool {
    matches!(
        change,
        Change::EnableUser { is_enabled: false, .. }
            | Change::RemoveUser { .. }
            | Change::RemoveKey { .. }
            | Change::EndSessions { .. }
    )
}

/// Checks each change of an order, and has it expect that keys are still whose they are now.
pub(super) async fn check_order(
    authority: &Authority,
    directory: &Directory,
    mut order: DirectoryOrder,
) -> S3Result<DirectoryOrder> {
    for change in &order.changes {
        let action = action_of(change);
        let authority = &authority_for(authority, change);
        if !only_takes(change) {
            check_unlimited(authority, directory, action)?;
        }
        match change {
            Change::AddKey(NewKey { parent, .. }) | Change::EndSessions { parent, .. } => {
                check_keys_of(authority, directory, parent, action, Touch::Change).await?;
            }
            Change::UpdateKey { access_key, .. } | Change::RemoveKey { access_key } => {
                let parent =
                    parent_of(authority, directory, access_key, action, Touch::Change).await?;
                order.expected.push(OrderPrecondition::KeyOf(access_key.clone(), parent));
            }
            Change::PutUser { user, secret: Some(_), is_enabled: None | Some(true) } if matches!(&authority.caller, Caller::Key(own) if **own == **user) =>
            {
                let own = Parent::user(user);
                check_keys_of(authority, directory, &own, action, Touch::Change).await?;
                order.expected.push(OrderPrecondition::User(user.clone()));
            }
            _ => check(authority, action).await?,
        }
    }
    Ok(order)
}

/// Checks that whoever asks signs by no limited or temporary key.
pub(super) fn check_unlimited(
    authority: &Authority,
    directory: &Directory,
    action: &'static str,
) -> S3Result<()> {
    let is_limited = own(authority, directory).is_some_and(|(_, may_change_keys)| !may_change_keys);
    let why = "a restricted access key or temporary credentials cannot create keys or grant \
         permissions; use the user's own credentials";
    if is_limited { Err(refused(authority, action, why)) } else { Ok(()) }
}

/// Checks that whoever asks may do something to the cluster.
pub(crate) async fn check(authority: &Authority, action: &'static str) -> S3Result<()> {
    if allows(authority, action).await? {
        return Ok(());
    }
    Err(refused(authority, action, &format!("the user's policies do not allow {action}")))
}

/// Whether whoever asks may see all that there is. Who may not is not refused: he sees his own.
pub(super) async fn sees_all(authority: &Authority, action: &'static str) -> bool {
    verdict(authority, action).await.is_ok_and(|verdict| verdict.is_allowed())
}

/// Whose an access key is. To those who may do nothing about it, it is not there.
pub(crate) async fn parent_of(
    authority: &Authority,
    directory: &Directory,
    access_key: &str,
    action: &'static str,
    touch: Touch,
) -> S3Result<Parent> {
    let missing = || {
        let error = ChangeError::NoSuchKey { access_key: access_key.to_owned() };
        refusal(UsersError::Refused(error))
    };
    let parent = &directory.key(access_key).ok_or_else(missing)?.parent;
    let is_own = own(authority, directory).is_some_and(|(own, _)| own == *parent);
    if !is_own && !allows(authority, action).await? {
        return Err(missing());
    }
    check_keys_of(authority, directory, parent, action, touch).await?;
    Ok(parent.clone())
}

/// Checks that whoever asks may see or change the access keys of `parent`.
pub(crate) async fn check_keys_of(
    authority: &Authority,
    directory: &Directory,
    parent: &Parent,
    action: &'static str,
    touch: Touch,
) -> S3Result<()> {
    let refused = |why: &str| refused(authority, action, why);
    let (own, may_change_keys) =
        own(authority, directory).ok_or_else(|| refused("the access key is no longer valid"))?;
    if own != *parent {
        if *parent == Parent::Root && touch == Touch::Change {
            return Err(refused("only root can change root's access keys"));
        }
        return check(authority, action).await;
    }
    if touch == Touch::Change && !may_change_keys {
        let why = "a restricted access key or temporary credentials cannot change the user's \
                   keys; use the user's own credentials";
        return Err(refused(why));
    }
    let AccessVerdict { effect, why, .. } = verdict(authority, action).await?;
    let reason: &(dyn Display + Sync) = match effect {
        Effect::Allowed | Effect::Denied => &why,
        Effect::Unmentioned => &"users can manage their own access keys",
    };
    authority.tell(&asked(action), effect != Effect::Denied, reason);
    match effect {
        Effect::Denied => Err(refused(&format!("a policy denies {action}"))),
        Effect::Allowed | Effect::Unmentioned => Ok(()),
    }
}

/// Whose keys are those of whoever asks, and whether he may change them.
pub(crate) fn own(authority: &Authority, directory: &Directory) -> Option<(Parent, bool)> {
    let now = authority.facts.now_micros();
    match &authority.caller {
        Caller::Root => Some((Parent::Root, true)),
        Caller::Anonymous => None,
        Caller::Key(access_key) => {
            let caller = directory.caller(access_key, now)?;
            let parent =
                if caller.is_root_child { Parent::Root } else { Parent::user(caller.user) };
            Some((parent, caller.may_change_keys()))
        }
        Caller::Session(session) => {
            let caller = directory.session(session, now)?;
            Some((session.parent.clone(), caller.may_change_keys()))
        }
    }
}

/// What the log calls whoever asks.
pub(super) fn name_of<'a>(authority: &'a Authority, directory: &'a Directory) -> &'a str {
    match &authority.caller {
        Caller::Anonymous => "nobody",
        Caller::Root => authority.authorizer.users.root(),
        Caller::Key(access_key) => access_key,
        Caller::Session(session) => directory.name_of(&session.parent),
    }
}

fn asked(action: &'static str) -> AskedAction {
    AskedAction::new(action, "*", "")
}

async fn verdict(authority: &Authority, action: &'static str) -> S3Result<AccessVerdict> {
    let explained = authority.explain(&asked(action), &BucketSettings::default()).await;
    explained.map(|(verdict, _)| verdict).map_err(s3_error)
}

/// Decides, and tells what came of it.
async fn allows(authority: &Authority, action: &'static str) -> S3Result<bool> {
    let verdict = verdict(authority, action).await?;
    authority.tell(&asked(action), verdict.is_allowed(), &verdict.why);
    Ok(verdict.is_allowed())
}

/// The error for whoever may not. Told is the first reason alone, which may be that of a policy.
fn refused(authority: &Authority, action: &'static str, why: &str) -> S3Error {
    authority.tell(&asked(action), false, &why);
    denied("AccessDenied", None, &[("Detail", why)])
}

#[cfg(test)]
mod tests {
    use holdfast_iam::directory::Holder;

    use super::*;

    /// Goal: each change needs an action that policies can name. Method: one change of each kind of holder.
    #[test]
    fn changes_need_known_actions() {
        let (access_key, user, policies) = ("k".to_owned(), "u".to_owned(), Vec::new());
        let holder = Holder::User(user.clone());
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
