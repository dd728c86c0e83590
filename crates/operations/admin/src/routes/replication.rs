//! Replication. The parameter `destination` is an ID, an ARN or a URL.

use holdfast_admin_api::DestinationRequest;
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use holdfast_types::view::DestinationView;

use crate::{
    operations::Admin,
    replication::{add, discard, select, select_one, status, unusable, writers},
};

pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    wanted: DestinationRequest,
) -> AdminResult<DestinationView> {
    let added = add::add(admin, &request.permissions, &wanted).await?;
    let views = status(admin, Some(&added.bucket)).await?;
    let removed = || unusable("another request has removed the destination".to_owned());
    views.into_iter().find(|view| view.id == added.id).ok_or_else(removed)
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
