//! Replication. The parameter `destination` is an ID, an ARN or a URL.

use holdfast_s3_gateway::admin::{AdminBody, AdminRequest, error::AdminResult};
use http::Response;

use crate::{
    operations::Admin,
    replication::{add, discard, select, select_one, status, writers},
    response::json,
};

pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    let added = add::add(admin, &request.permissions, &super::json_body(body)?).await?;
    let views = status(admin, Some(&added.bucket)).await?;
    Ok(json(&views.iter().find(|view| view.id == added.id)))
}

pub(crate) async fn allow(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let key = request.required("access_key")?;
    let bucket = request.required("bucket")?;
    match request.is_true("revoke") {
        true => writers::revoke(admin, bucket, key).await,
        false => writers::allow(admin, bucket, key).await,
    }
}

pub(crate) async fn resync(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let mut lines = Vec::new();
    for destination in select(admin, bucket, request.parameter("destination")).await? {
        admin.verifier()?.resync(&destination.id).await?;
        lines.push(format!("started a resync of {bucket} to {}", destination.url()));
    }
    Ok(lines.join("\n"))
}

pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let destination = select_one(admin, bucket, request.parameter("destination")).await?;
    let count = discard(admin, &destination).await?;
    let url = destination.url();
    Ok(format!("{bucket} is no longer sent to {url}; waiting changes discarded: {count}"))
}
