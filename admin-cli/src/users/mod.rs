//! Users, groups, policies and access keys.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | the command line |
//! | `input` | reading secret keys, policies and expiry times |
//! | `tables` | the text output |

mod commands;
pub(crate) mod input;
mod tables;

use std::{fs, time::Duration};

use holdfast_iam::{Dialect, Policy};
use holdfast_types::view::{
    CreatedKeyView, DecisionQuery, NewAccessKey, PolicyHolder, PolicyView, UserAdminCommand,
};

pub(crate) use self::commands::{AccessKeyCommand, GroupCommand, PolicyCommand, UserCommand};
use crate::{
    client::{Client, ClientError, routes},
    confirm::is_confirmed,
    tables::print,
};

/// The error code for attaching a policy that is already attached, or detaching one that is not.
const ALREADY: &str = "XMinioAdminPolicyChangeAlreadyApplied";

/// The parameter that asks for the result of a change as JSON.
const JSON_FORMAT: (&str, &str) = ("format", "json");

/// The parameter that lets a new user or group have the access that buckets grant to its name.
const INHERIT: (&str, &str) = ("inherit", "true");

/// If a change takes longer than this, the command explains the wait.
const QUIET_MAX: Duration = Duration::from_secs(1);

/// Carries out a command about users.
pub(crate) async fn user(
    client: &Client,
    command: UserCommand,
    json: bool,
) -> Result<String, ClientError> {
    let order = match command {
        UserCommand::List => {
            let users = client.call(routes::USERS, &[]).await?;
            return print(json, &users, || tables::users(&users));
        }
        UserCommand::Show { name } => return show_user(client, &name, json).await,
        UserCommand::Reset { yes } => return reset_users(client, yes, json).await,
        UserCommand::Import { archive, roots } => {
            let bytes = fs::read(&archive).map_err(|error| input::unreadable(&archive, &error))?;
            let roots: Vec<_> = roots.iter().map(|root| ("root", root.as_str())).collect();
            let entries =
                waiting(client.fetch(routes::USERS_IMPORT, &roots, &bytes.into())).await?;
            crate::site::warn_of_revocations(client).await;
            let entries = entries.parse()?;
            let report = print(json, &entries, || tables::imported(&entries))?;
            let has_failed = entries.iter().any(|entry| entry.outcome == "failed");
            return if has_failed { Err(ClientError::PartlyDone(report)) } else { Ok(report) };
        }
        UserCommand::Add { name, secret, policies, groups, inherit } => {
            let may_something = inherit || !policies.is_empty() || !groups.is_empty();
            let secret_key = input::secret(&secret, &name)?;
            let order =
                UserAdminCommand::AddUser { user: name.clone(), secret_key, policies, groups };
            let confirmation = send_with(client, &order, inherit.then_some(INHERIT), json).await?;
            if json || may_something {
                return Ok(confirmation);
            }
            let next = format!("adminctl policy attach readwrite --to {name}");
            return Ok(format!(
                "{confirmation}\n{name} has no permissions yet; attach a policy with `{next}`"
            ));
        }
        UserCommand::SetPassword { name, secret } => {
            let secret_key = input::secret(&secret, &name)?;
            UserAdminCommand::SetSecretKey { user: name, secret_key }
        }
        UserCommand::Enable { name } => {
            UserAdminCommand::EnableUser { user: name, is_enabled: true }
        }
        UserCommand::Disable { name } => {
            UserAdminCommand::EnableUser { user: name, is_enabled: false }
        }
        UserCommand::Remove { name } => UserAdminCommand::RemoveUser { user: name },
        UserCommand::EndSessions { name } => UserAdminCommand::EndSessions { user: name },
    };
    send(client, &order, json).await
}

async fn reset_users(client: &Client, yes: bool, json: bool) -> Result<String, ClientError> {
    let replaced = client.call(routes::USERS_RESET, &[("confirm", "false")]).await?;
    for key in &replaced {
        eprintln!("replaced: {} of {}", key.access_key.escape_debug(), key.user.escape_debug());
    }
    eprintln!(
        "The secret keys of all {} users and access keys will be replaced, and all sessions end. \
         That cannot be undone.\n\
         If the cluster secret has changed and you have the previous one, set \
         HOLDFAST_CLUSTER_SECRET_OLD instead.\n\
         If a page of the users' log was lost, the changes from that page on are undone: removed \
         users and policies return, and newer ones are gone. Check `adminctl user list`.",
        replaced.len()
    );
    if !yes && !is_confirmed() {
        return Err(ClientError::NotConfirmed);
    }
    let keys = client.call(routes::USERS_RESET, &[("confirm", "true")]).await?;
    print(json, &keys, || tables::new_secrets(&keys))
}

async fn show_user(client: &Client, name: &str, json: bool) -> Result<String, ClientError> {
    let users = client.call(routes::USERS, &[("name", name)]).await?;
    let user = find(users, |user| user.user == name, "user", name)?;
    let keys = client.call(routes::ACCESS_KEYS, &[("user", name)]).await?;
    let all = serde_json::json!({ "user": user, "access_keys": keys });
    print(json, &all, || format!("{}\n{}", tables::users(&[user]), tables::access_keys(&keys)))
}

/// Carries out a command about groups.
pub(crate) async fn group(
    client: &Client,
    command: GroupCommand,
    json: bool,
) -> Result<String, ClientError> {
    let order = match command {
        GroupCommand::List => {
            let groups = client.call(routes::GROUPS, &[]).await?;
            return print(json, &groups, || tables::groups(&groups));
        }
        GroupCommand::Show { name } => {
            let groups = client.call(routes::GROUPS, &[("name", &name)]).await?;
            let group = find(groups, |group| group.group == name, "group", &name)?;
            return print(json, &group, || tables::groups(std::slice::from_ref(&group)));
        }
        GroupCommand::Add { name, users, inherit } => {
            let order = UserAdminCommand::AddMembers { group: name, users };
            return send_with(client, &order, inherit.then_some(INHERIT), json).await;
        }
        GroupCommand::Remove { name, users } if users.is_empty() => {
            UserAdminCommand::RemoveGroup { group: name }
        }
        GroupCommand::Remove { name, users } => {
            UserAdminCommand::RemoveMembers { group: name, users }
        }
        GroupCommand::Enable { name } => {
            UserAdminCommand::EnableGroup { group: name, is_enabled: true }
        }
        GroupCommand::Disable { name } => {
            UserAdminCommand::EnableGroup { group: name, is_enabled: false }
        }
    };
    send(client, &order, json).await
}

/// Carries out a command about policies.
pub(crate) async fn policy(
    client: &Client,
    command: PolicyCommand,
    json: bool,
) -> Result<String, ClientError> {
    let holder = |user: Option<String>, group: Option<String>| match (user, group) {
        (Some(user), _) => PolicyHolder::User(user),
        (None, group) => PolicyHolder::Group(group.unwrap_or_default()),
    };
    let order = match command {
        PolicyCommand::List => {
            let policies = client.call(routes::POLICIES, &[]).await?;
            policies.iter().filter(|_| !json).for_each(note_narrowed);
            return print(json, &policies, || tables::policies(&policies));
        }
        PolicyCommand::Show { name } => {
            let policies = client.call(routes::POLICIES, &[("name", &name)]).await?;
            let policy = find(policies, |policy| policy.policy == name, "policy", &name)?;
            let shown = print(json, &policy, || policy.document.clone())?;
            return Ok(tables::printable_json(&shown));
        }
        PolicyCommand::Explain(asked) => {
            let query = DecisionQuery {
                user: asked.whom.unwrap_or_default(),
                is_anonymous: asked.anonymous,
                action: asked.action,
                resource: asked.resource,
                source_ip: asked.source_ip,
                prefix: asked.prefix,
                delimiter: asked.delimiter,
            };
            let decision = client.fetch(routes::DECISION, &[], &query).await?.parse()?;
            return print(json, &decision, || tables::decision(&decision));
        }
        PolicyCommand::Set { name, file, minio: true, .. } => {
            UserAdminCommand::SetMinioPolicy { policy: name, document: input::text(&file)? }
        }
        PolicyCommand::Set { name, file, aws, .. } => {
            let order = UserAdminCommand::SetPolicy { policy: name, document: input::text(&file)? };
            return send_with(client, &order, aws.then_some(("rules", "aws")), json).await;
        }
        PolicyCommand::Remove { name } => UserAdminCommand::RemovePolicy { policy: name },
        PolicyCommand::Attach { policies, to, to_group } => {
            UserAdminCommand::Attach { policies, holder: holder(to, to_group) }
        }
        PolicyCommand::Detach { policies, from, from_group } => {
            UserAdminCommand::Detach { policies, holder: holder(from, from_group) }
        }
    };
    send(client, &order, json).await
}

/// Carries out a command about access keys.
pub(crate) async fn access_key(
    client: &Client,
    command: AccessKeyCommand,
    json: bool,
) -> Result<String, ClientError> {
    let order = match command {
        AccessKeyCommand::List { owner } => {
            let user: Vec<_> = owner.iter().map(|user| ("user", user.as_str())).collect();
            let keys = client.call(routes::ACCESS_KEYS, &user).await?;
            return print(json, &keys, || tables::access_keys(&keys));
        }
        AccessKeyCommand::Show { access_key } => {
            let keys = client.call(routes::ACCESS_KEYS, &[]).await?;
            let key = find(keys, |key| key.access_key == access_key, "access key", &access_key)?;
            let text = || {
                let shown = tables::access_keys(std::slice::from_ref(&key));
                format!("{shown}\n{}", tables::printable_json(&key.policy))
            };
            return print(json, &key, text);
        }
        AccessKeyCommand::Create { owner, expires, policy, name } => {
            UserAdminCommand::AddAccessKey(NewAccessKey {
                user: owner.unwrap_or_default(),
                name,
                description: String::new(),
                policy: policy.map_or_else(|| Ok(String::new()), |path| input::text(&path))?,
                expires_at: expires.map_or(Ok(0), |text| input::end(&text))?,
            })
        }
        AccessKeyCommand::Enable { access_key } => {
            UserAdminCommand::EnableAccessKey { access_key, is_enabled: true }
        }
        AccessKeyCommand::Disable { access_key } => {
            UserAdminCommand::EnableAccessKey { access_key, is_enabled: false }
        }
        AccessKeyCommand::Remove { access_key } => UserAdminCommand::RemoveAccessKey { access_key },
    };
    send(client, &order, json).await
}

fn find<T>(
    all: Vec<T>,
    is_wanted: impl Fn(&T) -> bool,
    what: &'static str,
    name: &str,
) -> Result<T, ClientError> {
    let missing = || ClientError::Missing(what, name.to_owned());
    all.into_iter().find(is_wanted).ok_or_else(missing)
}

/// Prints a note if a policy allows less than it does in MinIO. adminctl evaluates the policy
/// itself, so that the note also appears before a cluster is upgraded.
fn note_narrowed(view: &PolicyView) {
    let dialect = if view.is_minio { Dialect::Minio } else { Dialect::Aws };
    if let Some(advice) =
        Policy::imported(dialect, &view.document).ok().and_then(|it| it.narrowed())
    {
        eprintln!("note: policy {}: {}", view.policy.escape_debug(), advice.escape_debug());
    }
}

/// Sends a change, and returns the node's confirmation or the new secret key.
async fn send(
    client: &Client,
    order: &UserAdminCommand,
    json: bool,
) -> Result<String, ClientError> {
    send_with(client, order, None, json).await
}

/// As [`send`], with one more query parameter.
async fn send_with(
    client: &Client,
    order: &UserAdminCommand,
    parameter: Option<(&str, &str)>,
    json: bool,
) -> Result<String, ClientError> {
    let query = Vec::from_iter(parameter.into_iter().chain(json.then_some(JSON_FORMAT)));
    let answer = match waiting(client.fetch(routes::USERS_CHANGE, &query, order)).await {
        // The requested state already exists, which scripts expect to count as success.
        Err(ClientError::Refused { code, message, .. }) if code == ALREADY => {
            return print(json, &serde_json::json!({ "message": message }), || message.clone());
        }
        answer => answer?,
    };
    describe_change(&answer.bytes, json)
}

fn describe_change(response: &[u8], json: bool) -> Result<String, ClientError> {
    let Ok(fields) = serde_json::from_slice::<serde_json::Value>(response) else {
        return Ok(String::from_utf8_lossy(response).into_owned());
    };
    if let Some(warning) = fields["warning"].as_str() {
        eprintln!("warning: {warning}");
    }
    let made = serde_json::from_slice::<CreatedKeyView>(response)?;
    print(json, &fields, || tables::format_new_key(&made))
}

/// Waits for a response, and explains the wait if it takes longer than [`QUIET_MAX`].
pub(crate) async fn waiting<T>(answer: impl Future<Output = T>) -> T {
    let mut answer = std::pin::pin!(answer);
    match tokio::time::timeout(QUIET_MAX, &mut answer).await {
        Ok(answer) => answer,
        Err(_) => {
            eprintln!(
                "this change may revoke permissions; waiting about 3 seconds until it takes \
                 effect on every node of this cluster"
            );
            answer.await
        }
    }
}
