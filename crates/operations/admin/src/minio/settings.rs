//! The settings that `mc admin config` and `mc idp` read. Nodes are configured by flags and
//! environment variables at startup. These commands can change only notification targets.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_engine_api::StoreError;
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminError, AdminResult, invalid},
};
use holdfast_types::view::NodeQuery;
use http::{HeaderValue, Method, Response};
use serde_json::{Value, json};

use super::{
    refusals::{self, SETTINGS, SUBSCRIPTION},
    targets,
};
use crate::operations::Admin;

const REGION: &str = "region";

/// The settings of an OpenID provider, each as Holdfast's variable and MinIO's key.
const OPENID: [(&str, &str); 7] = [
    ("HOLDFAST_OPENID_CONFIG_URL", "config_url"),
    ("HOLDFAST_OPENID_CLIENT_ID", "client_id"),
    ("HOLDFAST_OPENID_CLAIM_NAME", "claim_name"),
    ("HOLDFAST_OPENID_ROLE_POLICY", "role_policy"),
    ("HOLDFAST_OPENID_CLAIM_USERINFO", "claim_userinfo"),
    ("HOLDFAST_OPENID_DISPLAY_NAME", "display_name"),
    ("HOLDFAST_OPENID_SCOPES", "scopes"),
];

/// MinIO's name for an unnamed provider.
const UNNAMED: &str = "_";

/// `help-config-kv`: lists the available settings.
pub(crate) fn help(request: &AdminRequest<'_>) -> AdminResult<Value> {
    let (system, key) = (request.value("subSys"), request.value("key"));
    let (name, description) = match system {
        "" => (REGION, "the location of the cluster"),
        REGION if matches!(key, "" | "name") => ("name", "the region that HeadBucket returns"),
        _ if system.starts_with(targets::PREFIX) => return targets::help(system, key),
        _ => return Err(unknown(system)),
    };
    let mut help = json!({
        "subSys": system,
        "description": if system.is_empty() { "" } else { "the location of the cluster" },
        "multipleTargets": false,
        "keysHelp": [{
            "key": name,
            "description": description,
            "optional": true,
            "type": "string",
            "multipleTargets": false,
        }],
    });
    if let Some(keys) = help["keysHelp"].as_array_mut().filter(|_| system.is_empty()) {
        keys.extend(targets::subsystems());
    }
    Ok(help)
}

fn region_line(admin: &Admin) -> String {
    format!("{REGION} name={}\n", admin.region)
}

/// All settings.
pub(crate) async fn export(admin: &Admin) -> AdminResult<String> {
    Ok([region_line(admin), targets::get(admin, None).await?].concat())
}

/// The settings that the parameter `key` names.
pub(crate) async fn get(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    // A key has the form `SUBSYSTEM` or `SUBSYSTEM:TARGET`.
    let system = request.value("key").split([':', ' ']).next().unwrap_or_default();
    match system {
        REGION => Ok(region_line(admin)),
        _ if system.starts_with(targets::PREFIX) => {
            targets::get(admin, request.parameter("key")).await
        }
        "subnet" | "callhome" => Err(refusals::refused(SUBSCRIPTION)),
        _ => Err(unknown(system)),
    }
}

/// The identity providers of one kind, or the settings of one provider.
pub(crate) async fn providers(admin: &Admin, call: &str) -> AdminResult<String> {
    match call {
        "idp-config/openid" => {
            let names = openid_providers(admin).await?.into_keys();
            let all = names.map(|name| json!({ "type": "openid", "name": name, "enabled": true }));
            Ok(all.collect::<Value>().to_string())
        }
        _ if call.starts_with("idp-config/openid/") => {
            let name = call.rsplit('/').next().unwrap_or_default();
            let settings = openid_providers(admin).await?.remove(name);
            let settings = settings.ok_or_else(|| {
                refusals::refused("no identity provider of this name is configured")
            })?;
            Ok(provider_info("openid", name, settings))
        }
        "idp-config/ldap" => {
            let shown = |_| json!({ "type": "ldap", "name": UNNAMED, "enabled": true });
            Ok(admin.users.ldap.iter().map(shown).collect::<Value>().to_string())
        }
        "idp-config/ldap/_" if admin.users.ldap.is_some() => {
            let settings = node_settings(admin).await?.into_iter().filter_map(|(name, value)| {
                Some((name.strip_prefix("HOLDFAST_LDAP_")?.to_lowercase(), value))
            });
            Ok(provider_info("ldap", UNNAMED, settings.collect()))
        }
        _ if call.starts_with("idp-config/ldap") => refusals::refuse(refusals::LDAP),
        _ => refusals::refuse(SETTINGS),
    }
}

fn provider_info<K: AsRef<str>>(kind: &str, name: &str, settings: Vec<(K, String)>) -> String {
    let info = settings.into_iter().map(
        |(key, value)| json!({ "key": key.as_ref(), "value": value, "isCfg": true, "isEnv": true }),
    );
    json!({ "type": kind, "name": name, "info": info.collect::<Value>() }).to_string()
}

/// This node's OpenID providers by name, each with its settings as MinIO calls them.
async fn openid_providers(
    admin: &Admin,
) -> AdminResult<BTreeMap<String, Vec<(&'static str, String)>>> {
    let settings = node_settings(admin).await?;
    let mut providers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (ours, theirs) in OPENID {
        for (variable, value) in &settings {
            let Some(suffix) = variable.strip_prefix(ours) else { continue };
            let name = suffix.strip_prefix('_').unwrap_or(UNNAMED);
            providers.entry(name.to_owned()).or_default().push((theirs, value.clone()));
        }
    }
    Ok(providers)
}

/// This node's variables, without secrets.
async fn node_settings(admin: &Admin) -> AdminResult<BTreeMap<String, String>> {
    let Some(reports) = &admin.reports else { return Ok(BTreeMap::new()) };
    let said = match reports.ask_here(&NodeQuery::Settings).await.report {
        Ok(mut documents) => documents.next().await.unwrap_or_else(|| Err("nothing".to_owned())),
        Err(why) => Err(why),
    };
    let read = |said: Bytes| {
        serde_json::from_slice::<BTreeMap<String, String>>(&said).map_err(|error| error.to_string())
    };
    said.and_then(read).map_err(|why| {
        AdminError::from(StoreError::Internal {
            message: format!("cannot read the node's settings: {why}"),
        })
    })
}

/// `set-config-kv` and `del-config-kv`, which change notification targets. A line that sets the
/// region to its current value is ignored, and any other setting is refused.
pub(crate) async fn change(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: Bytes,
) -> AdminResult<Response<AdminBody>> {
    let asked = admin.open(request, body).await?;
    let asked = String::from_utf8(asked);
    let asked = asked.map_err(|_| invalid("XMinioAdminConfigBadJSON", "the body is not text"))?;
    let is_reset = request.method == Method::DELETE;
    let region = format!("name={}", admin.region);
    let is_so = |line: &&str| !is_reset && line.split_whitespace().eq([REGION, &region]);
    let lines = asked.lines().map(str::trim).filter(|line| !line.is_empty() && !is_so(line));
    let lines: Vec<&str> = lines.collect();
    if !lines.iter().all(|line| line.starts_with(targets::PREFIX)) {
        return Err(refusals::refused(SETTINGS));
    }
    admin.replay_guard.admit_request(request).await?;
    for line in lines {
        match is_reset {
            true => targets::reset(admin, line).await?,
            false => targets::set(admin, line).await?,
        }
    }
    let mut answer = Response::new(AdminBody::empty());
    answer.headers_mut().insert("x-minio-config-applied", HeaderValue::from_static("true"));
    Ok(answer)
}

fn unknown(system: &str) -> AdminError {
    refusals::refused(&format!("there is no setting {system:?} here: {SETTINGS}"))
}
