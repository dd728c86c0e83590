//! The destinations of `mc replicate`, which MinIO calls remote targets.

use bytes::Bytes;
use holdfast_admin_api::DestinationRequest;
use holdfast_engine_api::replication::ReplicationConfig;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::view::DestinationView;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{refusals::refused, rfc_3339};
use crate::{
    operations::Admin,
    replication::{add::add, discard, select, status},
    response::ResponseForm,
};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RemoteTarget {
    arn: String,
    endpoint: String,
    secure: bool,
    credentials: TargetCredentials,
    targetbucket: String,
    /// Whether requests are path-style: `on`, `off` or `auto`.
    path: String,
    region: String,
    bandwidthlimit: u64,
    replication_sync: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TargetCredentials {
    access_key: String,
    secret_key: String,
}

/// `set-remote-target`, which returns the ARN.
pub(crate) async fn set(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: Bytes,
) -> AdminResult<Value> {
    let wrong = |error| invalid("XMinioAdminConfigBadJSON", format!("invalid target: {error}"));
    let plain = admin.open(request, body).await?;
    let target: RemoteTarget = serde_json::from_slice(&plain).map_err(wrong)?;
    if target.replication_sync {
        return Err(refused("replication is always asynchronous; leave out --sync"));
    }
    let scheme = if target.secure { "https" } else { "http" };
    let has_bandwidth = target.bandwidthlimit > 0 || request.is_true("bandwidth");
    let mut wanted = DestinationRequest {
        bucket: request.required("bucket")?.to_owned(),
        endpoints: vec![format!("{scheme}://{}", target.endpoint)],
        remote_bucket: target.targetbucket,
        access_key: target.credentials.access_key,
        secret_key: target.credentials.secret_key,
        region: Some(target.region).filter(|region| !region.is_empty()),
        virtual_hosted: matches!(&*target.path, "on" | "off").then(|| target.path == "off"),
        bandwidth: has_bandwidth.then_some(target.bandwidthlimit),
        leaves_rules: true,
        ..DestinationRequest::default()
    };
    if request.is_true("update") {
        let old = select(admin, &wanted.bucket, Some(&target.arn)).await?.remove(0);
        wanted.id = Some(old.id.clone());
        // An update without new credentials keeps the old address, so that the stored keys never
        // sign a request to a new address.
        if !request.is_true("creds") {
            wanted.endpoints.clone_from(&old.endpoints);
            wanted.access_key.clone_from(&old.access_key);
            wanted.secret_key.clone_from(&old.secret_key);
        }
    }
    admin.replay_guard.admit_request(request).await?;
    Ok(json!(add(admin, &request.permissions, &wanted).await?.arn()))
}

/// `list-remote-targets`, without secret keys.
pub(crate) async fn list(admin: &Admin, bucket: &str) -> AdminResult<Value> {
    let document = |view: &DestinationView| {
        let destination = admin.destinations.get(&view.id)?;
        let (scheme, host) = view.endpoints.first()?.split_once("://")?;
        let oldest = admin.clock.wall_micros().saturating_sub(view.oldest_seconds * 1_000_000);
        Some(json!({
            "arn": view.arn,
            "type": "replication",
            "api": "s3v4",
            "sourcebucket": view.bucket,
            "targetbucket": destination.remote_bucket,
            "endpoint": host,
            "secure": scheme == "https",
            "credentials": { "accessKey": view.access_key },
            "path": if destination.is_virtual_hosted { "off" } else { "on" },
            "region": destination.region,
            "bandwidthlimit": view.bandwidth,
            "disableProxy": true,
            "isOnline": view.error.is_empty(),
            "lastOnline": rfc_3339(oldest),
        }))
    };
    Ok(of_rules(admin, bucket).await?.iter().filter_map(document).collect())
}

/// The destinations that a bucket's rules can name.
pub(super) async fn of_rules(admin: &Admin, bucket: &str) -> AdminResult<Vec<DestinationView>> {
    let config = ReplicationConfig::of(&admin.store.settings(bucket).await?.texts);
    let mut views = status(admin, Some(bucket)).await?;
    views.retain(|it| it.kind != DestinationKind::Mirror.name());
    views.retain(|it| config.destination(&it.id).is_some());
    Ok(views)
}

/// `remove-remote-target`. `mc` sends this call whenever it has removed a rule, so the destination
/// is kept as long as another rule names it.
pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let bucket = request.required("bucket")?;
    let arn = Some(request.value("arn")).filter(|arn| !arn.is_empty());
    let arn = arn.ok_or_else(|| invalid("InvalidArgument", "the ARN is missing"))?;
    let destination = select(admin, bucket, Some(arn)).await?.remove(0);
    admin.replay_guard.admit_request(request).await?;
    let config = ReplicationConfig::of(&admin.store.settings(bucket).await?.texts);
    if config.rules.iter().all(|rule| rule.destination != destination.id) {
        discard(admin, &destination).await?;
    }
    Ok(ResponseForm::Gone)
}
