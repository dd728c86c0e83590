//! The standby site.

use holdfast_engine_api::StoreError;
use holdfast_replication::site::commands;
use holdfast_s3_gateway::admin::{AdminBody, AdminRequest, error::AdminResult};
use holdfast_types::view::ClusterRole;
use http::Response;

use crate::{operations::Admin, response::json};

/// Runs a command, and returns the state of the site after it.
pub(crate) async fn run(
    admin: &Admin,
    command: impl Future<Output = Result<(), StoreError>>,
) -> AdminResult<Response<AdminBody>> {
    command.await?;
    status(admin).await
}

pub(crate) async fn switch(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    match request.is_true("cancel") {
        true => run(admin, commands::cancel_switch(admin.local_site()?)).await,
        false => run(admin, commands::switch(admin.local_site()?)).await,
    }
}

pub(crate) async fn status(admin: &Admin) -> AdminResult<Response<AdminBody>> {
    let mut view = admin.local_site()?.status().await?;
    if view.is_comparing {
        // Clients wait for a switch while they see this role, and must also wait during the
        // comparison.
        view.role = ClusterRole::Draining;
    }
    Ok(json(&view))
}
