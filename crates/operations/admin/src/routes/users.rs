//! Users, groups, policies and access keys. A change is a [`UserAdminCommand`] as JSON, and returns
//! one line of text or a new secret. With `format=json`, the line is returned in the JSON field
//! `message`.
//!
//! The *directory* is the cluster document with all users, groups, policies and access keys.

use bytes::Bytes;
use holdfast_iam::{
    Dialect,
    directory::{
        Change, ChangeError, KeyUpdate, Secret, UserOrGroup, export_import::ImportUpdate, limits,
    },
};
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::view::{
    AccessKeyView, CreatedKeyView, ImportedView, NewAccessKey, PolicyHolder, SecretText,
    UserAdminCommand,
};
use http::Response;
use serde::Deserialize;

use crate::{
    response::{self, json},
    users::{
        KeyRequest, UserAdmin,
        change_authorization::{self, KeyAccessKind},
        external::{NameScope, end_sessions_of, resolve_holder, resolve_user},
        import::ImportOptions,
        order::{DirectoryTransaction, TransactionPrecondition},
        refusal,
        source_ldap::SourceReport,
        views,
    },
};

/// The most groups in a request that creates a user. The user can join more later.
const NEW_USER_GROUPS_MAX: usize = 1_000;

/// The changes to make, and the credentials to return if they were generated.
type WithSecret = (DirectoryTransaction, Option<CreatedKeyView>);

pub(crate) async fn import(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    archive: Bytes,
) -> AdminResult<Vec<ImportedView>> {
    let imported = users.import(request, archive, import_options(request)?).await?;
    Ok(imported.into_iter().map(views::imported).collect())
}

fn import_options(request: &AdminRequest<'_>) -> AdminResult<ImportOptions> {
    let roots = request.query.iter().filter(|(name, _)| name == "root");
    let since = request.parameter("since").map(str::parse::<u64>).transpose();
    let since = since.map_err(|_| invalid("InvalidArgument", "since is not a number"))?;
    let prunes = request.is_true("prune");
    let known = |name: &str| request.parameter(name).map(|value| value == "true");
    Ok(ImportOptions {
        roots: roots.map(|(_, root)| root.to_string()).collect(),
        update: since.map(|since_micros| ImportUpdate { since_micros, prunes }),
        is_dry_run: request.is_true("dry-run"),
        source: SourceReport { uses_ldap: known("ldap"), normalises_dns: known("normalises-dns") },
    })
}

/// Lists the access keys of the user that the parameter `user` names. Without it, lists all keys,
/// or only the caller's own if the caller may not see all.
pub(crate) async fn access_keys(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
) -> AdminResult<Vec<AccessKeyView>> {
    let permissions = &request.permissions;
    let directory = users.directory().await?;
    let action = "admin:ListServiceAccounts";
    let named = match request.parameter("user") {
        Some(user) => {
            Some(users.lookup(request, &directory, NameScope::Any, action).parent(user).await?)
        }
        None => None,
    };
    let sees_all = change_authorization::sees_all(permissions, action).await;
    let owner = match named {
        None if !sees_all => Some(UserAdmin::parent_named(request, &directory, "")?),
        named => named,
    };
    let keys = match owner {
        None => directory.keys(),
        Some(parent) => {
            change_authorization::check_keys_of(
                permissions,
                &directory,
                &parent,
                action,
                KeyAccessKind::Look,
            )
            .await?;
            directory.keys_of(&parent)
        }
    };
    Ok(views::access_keys(&directory, &keys))
}

/// A new access key whose ID and secret the caller may choose. An empty one is generated.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ChosenAccessKey {
    #[serde(flatten)]
    key: NewAccessKey,
    access_key: String,
    secret_key: SecretText,
}

impl From<NewAccessKey> for ChosenAccessKey {
    fn from(key: NewAccessKey) -> Self {
        Self { key, ..Self::default() }
    }
}

/// Creates an access key. This is not a [`UserAdminCommand`], because a node of an earlier release
/// would ignore the chosen credentials there.
pub(crate) async fn add_key(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    asked: ChosenAccessKey,
) -> AdminResult<Response<AdminBody>> {
    let (order, made) = new_key(users, request, asked).await?;
    users.authorize_and_apply(request, order).await?;
    Ok(json(&made))
}

pub(crate) async fn order(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    asked: UserAdminCommand,
) -> AdminResult<Response<AdminBody>> {
    let (order, made) = order_of(users, request, asked).await?;
    let mut message = order.to_string();
    let not_arrived_at = users.authorize_and_apply(request, order).await?.not_arrived_at;
    let warning = (!not_arrived_at.is_empty()).then(|| {
        format!(
            "this has not arrived at the other site ({}), which may still grant the old access; \
             see `adminctl status problems`",
            not_arrived_at.join(", ")
        )
    });
    let mut body = match made {
        Some(made) => serde_json::json!(made),
        None if request.value("format") == "json" => serde_json::json!({ "message": message }),
        None => {
            message.extend(warning.map(|warning| format!("; but {warning}")));
            return Ok(response::text(message));
        }
    };
    if let Some(warning) = warning {
        body["warning"] = warning.into();
        body["not_arrived_at"] = not_arrived_at.into();
    }
    Ok(json(&body))
}

/// Translates a request into changes of the directory.
async fn order_of(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    asked: UserAdminCommand,
) -> AdminResult<WithSecret> {
    let change = match asked {
        UserAdminCommand::AddUser { user, secret_key, policies, groups } => {
            return new_user(users, user, secret_key, policies, groups);
        }
        UserAdminCommand::SetSecretKey { user, secret_key } => {
            let (secret, made) = secret_of(users, &user, secret_key);
            let changes = vec![put_user(&user, secret)];
            return Ok((
                DirectoryTransaction::new(changes, vec![TransactionPrecondition::User(user)]),
                made,
            ));
        }
        UserAdminCommand::AddAccessKey(key) => return new_key(users, request, key.into()).await,
        UserAdminCommand::EnableUser { user, is_enabled } => {
            let action = change_authorization::user_status_action(is_enabled);
            let user = resolve_user(users, request, &user, action).await?;
            Change::EnableUser { user, is_enabled }
        }
        UserAdminCommand::RemoveUser { user } => {
            let user = resolve_user(users, request, &user, "admin:DeleteUser").await?;
            Change::RemoveUser { user }
        }
        UserAdminCommand::EndSessions { user } => {
            return Ok((end_sessions_of(users, request, &user, NameScope::Any).await?, None));
        }
        UserAdminCommand::AddMembers { group, users } => Change::AddMembers { group, users },
        UserAdminCommand::RemoveMembers { group, users } => Change::RemoveMembers { group, users },
        UserAdminCommand::EnableGroup { group, is_enabled } => {
            Change::EnableGroup { group, is_enabled }
        }
        UserAdminCommand::RemoveGroup { group } => Change::RemoveGroup { group },
        UserAdminCommand::SetPolicy { policy, document } if request.value("rules") == "aws" => {
            let change = Change::PutPolicy { policy, text: document };
            return Ok((DirectoryTransaction::switching_to(change, Dialect::Aws), None));
        }
        UserAdminCommand::SetPolicy { policy, document: text } => {
            Change::PutPolicy { policy, text }
        }
        UserAdminCommand::SetMinioPolicy { policy, document } => {
            let change = Change::PutPolicy { policy, text: document };
            return Ok((DirectoryTransaction::switching_to(change, Dialect::Minio), None));
        }
        UserAdminCommand::RemovePolicy { policy } => Change::RemovePolicy { policy },
        UserAdminCommand::Attach { policies, holder } => {
            Change::Attach { holder: holder_of(users, request, holder).await?, policies }
        }
        UserAdminCommand::Detach { policies, holder } => {
            Change::Detach { holder: holder_of(users, request, holder).await?, policies }
        }
        UserAdminCommand::EnableAccessKey { access_key, is_enabled } => {
            let update = KeyUpdate { is_enabled: Some(is_enabled), ..KeyUpdate::default() };
            Change::UpdateKey { access_key, update }
        }
        UserAdminCommand::RemoveAccessKey { access_key } => Change::RemoveKey { access_key },
    };
    Ok((change.into(), None))
}

fn new_user(
    users: &UserAdmin,
    user: String,
    secret_key: SecretText,
    policies: Vec<String>,
    groups: Vec<String>,
) -> AdminResult<WithSecret> {
    check_new_user_size(&user, &groups)?;
    let (secret, made) = secret_of(users, &user, secret_key);
    let mut changes = vec![put_user(&user, secret)];
    if !policies.is_empty() {
        changes.push(Change::Attach { holder: UserOrGroup::User(user.clone()), policies });
    }
    let join = |group| Change::AddMembers { group, users: vec![user.clone()] };
    changes.extend(groups.into_iter().map(join));
    Ok((DirectoryTransaction::new(changes, vec![TransactionPrecondition::NoAccount(user)]), made))
}

/// A new user's name is copied for each of their groups before the request is authorized and the
/// name is validated, so its length and the number of groups need a limit first.
fn check_new_user_size(user: &str, groups: &[String]) -> AdminResult<()> {
    if groups.len() > NEW_USER_GROUPS_MAX {
        let message = format!(
            "a user can be created with at most {NEW_USER_GROUPS_MAX} groups; add the user to \
             further groups with `adminctl group add`"
        );
        return Err(invalid("InvalidArgument", message));
    }
    let Err(why) = limits::check_access_key_length(user) else { return Ok(()) };
    Err(refusal(ChangeError::InvalidAccessKey { access_key: user.to_owned(), why }.into()))
}

/// Returns the given secret key. If it is empty, generates a secret key, and also returns a view
/// that reveals the new key to the caller.
fn secret_of(users: &UserAdmin, user: &str, asked: SecretText) -> (Secret, Option<CreatedKeyView>) {
    if !asked.0.is_empty() {
        return (Secret::new(asked.0), None);
    }
    let (_, secret) = users.new_keys();
    let made = CreatedKeyView {
        user: user.to_owned(),
        access_key: user.to_owned(),
        secret_key: SecretText(secret.reveal().to_owned()),
        expires_at: 0,
    };
    (secret, Some(made))
}

async fn new_key(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    ChosenAccessKey { key: asked, access_key, secret_key }: ChosenAccessKey,
) -> AdminResult<WithSecret> {
    let key = KeyRequest {
        user: asked.user,
        access_key,
        secret_key: secret_key.0,
        policy: Some(asked.policy).filter(|policy| !policy.is_empty()),
        name: asked.name,
        description: asked.description,
        expires_micros: asked.expires_at.saturating_mul(1_000_000),
        ..KeyRequest::default()
    };
    let (order, made) = users.new_access_key(request, key, Dialect::Aws).await?;
    Ok((order, Some(made)))
}

fn put_user(user: &str, secret: Secret) -> Change {
    Change::PutUser { user: user.to_owned(), secret: Some(secret), is_enabled: None }
}

async fn holder_of(
    users: &UserAdmin,
    request: &AdminRequest<'_>,
    holder: PolicyHolder,
) -> AdminResult<UserOrGroup> {
    let holder = match holder {
        PolicyHolder::User(user) => UserOrGroup::User(user),
        PolicyHolder::Group(group) => UserOrGroup::Group(group),
    };
    let scope = if request.is_true("ldap") { NameScope::Ldap } else { NameScope::Any };
    resolve_holder(users, request, holder, scope, "admin:UpdatePolicyAssociation").await
}
