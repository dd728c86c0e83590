//! `mc ilm tier`. MinIO's types `minio` and `s3` are the same here.

use bytes::Bytes;
use holdfast_provision::TierRequest;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::view::{SecretText, TierSettings, TierView};
use serde_json::{Value, json};

use super::refusals::refused;
use crate::{operations::Admin, response::ResponseForm, tiers};

const NO_ROLES: &str = "a tier needs an access key and a secret key; IAM roles are not supported";

/// `PUT tier`.
pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let config = open(admin, request, body).await?;
    let server = match config["Type"].as_str() {
        Some("minio") => &config["MinIO"],
        Some("s3") => &config["S3"],
        _ => return Err(refused("a tier must be on an S3 server; use the type minio or s3")),
    };
    if server["AWSRole"] == true || text(server, "AWSRoleARN").is_some() {
        return Err(refused(NO_ROLES));
    }
    let [endpoint, bucket, prefix] =
        ["Endpoint", "Bucket", "Prefix"].map(|name| text(server, name).unwrap_or_default());
    let wanted = TierRequest {
        name: text(&config, "Name").unwrap_or_default(),
        url: Some([&endpoint, &bucket, &prefix].map(|part| part.trim_matches('/')).join("/")),
        access_key: text(server, "AccessKey"),
        secret_key: text(server, "SecretKey").map(SecretText),
        region: text(server, "Region"),
        storage_class: text(server, "StorageClass"),
        ..TierRequest::default()
    };
    admin.replay_guard.admit_request(request).await?;
    tiers::add(admin, &wanted).await?;
    Ok(ResponseForm::Gone)
}

/// `POST tier/NAME`, which changes the credentials.
pub(crate) async fn edit(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let keys = open(admin, request, body).await?;
    let secret_key = text(&keys, "secret").map(SecretText);
    let wanted = TierRequest {
        name: name_in(path).to_owned(),
        access_key: text(&keys, "access"),
        secret_key: Some(secret_key.ok_or_else(|| refused(NO_ROLES))?),
        ..TierRequest::default()
    };
    admin.replay_guard.admit_request(request).await?;
    tiers::edit(admin, &wanted).await?;
    Ok(ResponseForm::Gone)
}

/// `GET tier/NAME`.
pub(crate) async fn check(admin: &Admin, path: &str) -> AdminResult<ResponseForm> {
    tiers::check(admin, name_in(path)).await.map(|_| ResponseForm::Gone)
}

/// `DELETE tier/NAME`. Unlike MinIO's, a forced removal also refuses a tier that has versions.
pub(crate) async fn remove(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<ResponseForm> {
    tiers::remove(admin, name_in(path), request.is_true("force")).await.map(|_| ResponseForm::Gone)
}

/// `GET tier`.
pub(crate) async fn list(admin: &Admin) -> AdminResult<Value> {
    let document = |TierView { settings, .. }: TierView| {
        let (kind, field) = kind_of(&settings);
        let server = json!({
            "Endpoint": settings.endpoints.first(),
            "AccessKey": settings.access_key,
            "SecretKey": "REDACTED",
            "Bucket": settings.bucket,
            "Prefix": settings.prefix,
            "Region": settings.region,
            "StorageClass": settings.storage_class,
        });
        json!({ "Version": "v1", "Type": kind, "Name": settings.name, field: server })
    };
    Ok(tiers::existing(admin).await?.into_iter().map(document).collect())
}

/// `tier-stats`: the usage of each tier as of its last check, after that of the drives. A tier is
/// left out until it has been checked.
pub(crate) async fn stats(admin: &Admin) -> AdminResult<Value> {
    let row = |name: &str, kind: &str, [bytes, versions, objects]: [u64; 3]| {
        let stats = json!({ "totalSize": bytes, "numVersions": versions, "numObjects": objects });
        json!({ "Name": name, "Type": kind, "Stats": stats })
    };
    let mut rows = Vec::new();
    let mut moved = [0; 3];
    for TierView { settings, check, .. } in tiers::existing(admin).await? {
        let Some(check) = check else { continue };
        let counts = [check.bytes, check.versions, check.objects];
        moved = std::array::from_fn(|at| moved[at] + counts[at]);
        rows.push(row(&settings.name, kind_of(&settings).0, counts));
    }
    if !rows.is_empty()
        && let Some(usage) = admin.usage.current_or_last().await
    {
        let total = usage.total();
        let total = [total.bytes, total.versions, total.objects];
        let local = std::array::from_fn(|at| total[at].saturating_sub(moved[at]));
        rows.insert(0, row("STANDARD", "internal", local));
    }
    Ok(rows.into())
}

/// MinIO's type for a tier, and the field with the settings of that type. Only `s3` has a storage
/// class.
fn kind_of(settings: &TierSettings) -> (&'static str, &'static str) {
    let is_aws = settings.endpoints.iter().any(|it| it.ends_with(".amazonaws.com"));
    if is_aws || !settings.storage_class.is_empty() { ("s3", "S3") } else { ("minio", "MinIO") }
}

fn name_in(path: &str) -> &str {
    path.strip_prefix("tier/").unwrap_or_default()
}

async fn open(admin: &Admin, request: &AdminRequest<'_>, body: &Bytes) -> AdminResult<Value> {
    serde_json::from_slice(&admin.open(request, body.clone()).await?)
        .map_err(|error| invalid("XMinioAdminConfigBadJSON", format!("invalid tier: {error}")))
}

fn text(document: &Value, name: &str) -> Option<String> {
    document[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}
