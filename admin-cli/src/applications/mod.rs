//! `adminctl app`: gives an application a bucket and a key that is limited to it.
//!
//! An application is a user with the policy `app-NAME`. Nobody knows the user's own secret key. The
//! application gets an access key instead, so that two can be valid while one is replaced.
//!
//! | module | holds |
//! |---|---|
//! | `connection` | the settings that are printed |
//! | `policy` | what an application may do |

mod connection;
mod policy;

use clap::{Args, Subcommand};
use holdfast_types::view::{
    AccessKeyView, CreatedKeyView, NewAccessKey, PolicyView, SecretText, UserAdminCommand,
};
use serde::Serialize;

use self::{connection::ConnectionSettings, policy::BucketGrant};
use crate::{
    buckets,
    client::{Client, ClientError, REGION, routes},
    tables::{number, print, table},
    users::waiting,
};

/// The name of an application's policy is this prefix and the application's name.
const POLICY_PREFIX: &str = "app-";

#[derive(Subcommand)]
pub(crate) enum AppCommand {
    /// Create a bucket and a key that is limited to it, and print the settings to paste.
    ///
    /// An existing bucket is used as it is. Also creates the user NAME and the policy app-NAME. If
    /// the command is interrupted, repeat it.
    Add(NewApplication),
    /// List the applications with their buckets.
    List,
    /// Print the settings with a new key. The old keys work until you remove them.
    Rotate {
        /// Name of the application.
        name: String,
    },
    /// Delete an application's keys, user and policy. Its bucket is kept.
    Remove {
        /// Name of the application.
        name: String,
    },
}

#[derive(Args)]
pub(crate) struct NewApplication {
    /// Name of the application: 3 to 63 lower-case letters, digits, dots and hyphens.
    #[arg(value_parser = buckets::parse_name)]
    name: String,
    /// Name of its bucket [default: NAME]
    #[arg(long, value_parser = buckets::parse_name)]
    bucket: Option<String>,
    /// Allow only listing and downloading.
    #[arg(long)]
    read_only: bool,
}

/// A row of `app list`.
#[derive(Serialize)]
struct ApplicationRow {
    name: String,
    bucket: Option<String>,
    /// `read-write`, `read-only`, or `edited` if the policy was changed.
    access: &'static str,
    access_keys: usize,
}

pub(crate) async fn run(
    client: &Client,
    command: AppCommand,
    json: bool,
) -> Result<String, ClientError> {
    match command {
        AppCommand::Add(new) => add(client, new, json).await,
        AppCommand::List => list(client, json).await,
        AppCommand::Rotate { name } => rotate(client, &name, json).await,
        AppCommand::Remove { name } => remove(client, &name).await,
    }
}

/// Each step is skipped or harmless if an interrupted command has taken it. No key exists before
/// the last one.
async fn add(client: &Client, new: NewApplication, json: bool) -> Result<String, ClientError> {
    let NewApplication { name, bucket, read_only } = new;
    let grant =
        BucketGrant { bucket: bucket.unwrap_or_else(|| name.clone()), is_read_only: read_only };
    let has_user = check_name(client, &name, &grant).await?;
    let bucket = &grant.bucket;
    let is_new = region_of(client, bucket).await?.is_none();
    if is_new {
        client.put(&format!("/{bucket}")).await?;
    }
    if !has_user {
        let policy = format!("{POLICY_PREFIX}{name}");
        let document = format!("{:#}", grant.document());
        change(client, UserAdminCommand::SetPolicy { policy: policy.clone(), document }).await?;
        let user = UserAdminCommand::AddUser {
            user: name.clone(),
            secret_key: SecretText::default(),
            policies: vec![policy],
            groups: Vec::new(),
        };
        change(client, user).await?;
    }
    let settings = create_key(client, &name, Some(bucket.clone()), json).await?;
    let age = if is_new { "new" } else { "existing" };
    eprintln!("{name} has {} access to the {age} bucket {bucket}", grant.access());
    Ok(settings)
}

/// Refuses a name whose user, policy or key `add` would change. Returns whether the user exists.
async fn check_name(client: &Client, name: &str, grant: &BucketGrant) -> Result<bool, ClientError> {
    let taken = |what: String| Err(ClientError::NameTaken(what));
    let policy = find_policy(client, name).await?;
    if let Some(policy) = policy.as_ref().filter(|policy| is_attached(policy, name)) {
        if BucketGrant::of(&policy.document).as_ref() != Some(grant) {
            return taken(format!("the application {name} exists with other access"));
        }
        if !keys_of(client, name).await?.is_empty() {
            return taken(format!("the application {name} exists, and has its key"));
        }
        return Ok(true);
    }
    let users = client.call(routes::USERS, &[("name", name)]).await?;
    if users.iter().any(|user| user.user == name) {
        return taken(format!("the user {name} exists, and is not an application"));
    }
    match policy.filter(|policy| !is_left_over(policy)) {
        Some(policy) => taken(format!("the policy {} exists for another purpose", policy.policy)),
        None => Ok(false),
    }
}

async fn rotate(client: &Client, name: &str, json: bool) -> Result<String, ClientError> {
    let policy = find_policy(client, name).await?.filter(|policy| is_attached(policy, name));
    let policy = policy.ok_or_else(|| missing(name))?;
    let old = keys_of(client, name).await?;
    let settings = create_key(client, name, policy::bucket_of(&policy.document), json).await?;
    for key in old {
        let key = key.access_key.escape_debug();
        eprintln!("when {name} uses the new key, run `adminctl accesskey remove {key}`");
    }
    Ok(settings)
}

async fn remove(client: &Client, name: &str) -> Result<String, ClientError> {
    let policy = find_policy(client, name).await?;
    let policy = policy.filter(|policy| is_attached(policy, name) || is_left_over(policy));
    let PolicyView { policy, users, groups, .. } = policy.ok_or_else(|| missing(name))?;
    if users.iter().any(|user| user == name) {
        change(client, UserAdminCommand::RemoveUser { user: name.to_owned() }).await?;
    }
    let done = format!("removed the application {name} and its keys; its bucket was kept");
    if !groups.is_empty() || users.iter().any(|user| user != name) {
        return Ok(format!("{done}, and so was the policy {policy}, which others use"));
    }
    change(client, UserAdminCommand::RemovePolicy { policy }).await?;
    Ok(done)
}

async fn list(client: &Client, json: bool) -> Result<String, ClientError> {
    let keys = client.call(routes::ACCESS_KEYS, &[]).await?;
    let describe = |policy: &PolicyView| {
        let name =
            policy.policy.strip_prefix(POLICY_PREFIX).filter(|it| is_attached(policy, it))?;
        Some(ApplicationRow {
            name: name.to_owned(),
            bucket: policy::bucket_of(&policy.document),
            access: BucketGrant::of(&policy.document).map_or("edited", |grant| grant.access()),
            access_keys: keys.iter().filter(|key| key.user == name).count(),
        })
    };
    let policies = client.call(routes::POLICIES, &[]).await?;
    let applications = Vec::from_iter(policies.iter().filter_map(describe));
    print(json, &applications, || {
        let mut rows = table(&["APPLICATION", "BUCKET", "ACCESS", "KEYS"]);
        for ApplicationRow { name, bucket, access, access_keys } in &applications {
            let bucket = bucket.as_deref().unwrap_or("-");
            rows.add_row([name.into(), bucket.into(), access.into(), number(access_keys)]);
        }
        rows.to_string()
    })
}

/// Returns the settings with the new key. Remarks go to standard error, so that the output can be
/// saved as it is.
async fn create_key(
    client: &Client,
    name: &str,
    bucket: Option<String>,
    json: bool,
) -> Result<String, ClientError> {
    let region = match &bucket {
        Some(bucket) => region_of(client, bucket).await?,
        None => None,
    };
    let key = NewAccessKey {
        user: name.to_owned(),
        policy: policy::OF_KEYS.to_owned(),
        ..NewAccessKey::default()
    };
    let key: CreatedKeyView =
        serde_json::from_slice(&change(client, UserAdminCommand::AddAccessKey(key)).await?)?;
    let settings = ConnectionSettings {
        endpoint: client.endpoint().trim_end_matches('/').to_owned(),
        region: region.unwrap_or_else(|| REGION.to_owned()),
        access_key: key.access_key,
        secret_key: key.secret_key.0,
        bucket,
        path_style: true,
        ca_file: connection::find_ca_file(client.endpoint(), client.ca()),
    };
    eprintln!("save the settings now; the secret key will not be shown again");
    for note in settings.notes() {
        eprintln!("{note}");
    }
    print(json, &settings, || settings.variables())
}

/// A bucket's region; `None` if the bucket does not exist.
async fn region_of(client: &Client, bucket: &str) -> Result<Option<String>, ClientError> {
    let xml = match client.get(&format!("/{bucket}"), &[("location", "")]).await {
        Err(ClientError::Refused { code, .. }) if code == "NoSuchBucket" => return Ok(None),
        xml => xml?,
    };
    let xml = String::from_utf8_lossy(&xml);
    let region = xml.split_once("</").and_then(|(before, _)| before.rsplit('>').next());
    Ok(Some(region.filter(|region| !region.is_empty()).unwrap_or(REGION).to_owned()))
}

async fn find_policy(client: &Client, name: &str) -> Result<Option<PolicyView>, ClientError> {
    let name = format!("{POLICY_PREFIX}{name}");
    let policies = client.call(routes::POLICIES, &[("name", &name)]).await?;
    Ok(policies.into_iter().find(|policy| policy.policy == name))
}

async fn keys_of(client: &Client, name: &str) -> Result<Vec<AccessKeyView>, ClientError> {
    client.call(routes::ACCESS_KEYS, &[("user", name)]).await
}

async fn change(client: &Client, command: UserAdminCommand) -> Result<bytes::Bytes, ClientError> {
    Ok(waiting(client.fetch(routes::USERS_CHANGE, &[], &command)).await?.bytes)
}

fn is_attached(policy: &PolicyView, name: &str) -> bool {
    policy.users.iter().any(|user| user == name)
}

/// Whether an interrupted `add` or `remove` has left this policy.
fn is_left_over(policy: &PolicyView) -> bool {
    policy.users.is_empty()
        && policy.groups.is_empty()
        && BucketGrant::of(&policy.document).is_some()
}

fn missing(name: &str) -> ClientError {
    ClientError::Missing("application", name.to_owned())
}
