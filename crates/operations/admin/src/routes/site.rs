//! The standby site.

use holdfast_diagnosis::{SiteStatusView, UnconfirmedRevocationView};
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
    if request.is_true("cancel") {
        return run(admin, commands::cancel_switch(admin.local_site()?)).await;
    }
    let differences = commands::switch(admin.local_site()?).await?;
    Ok(json(&SiteStatusView { differences, ..describe(admin).await? }))
}

pub(crate) async fn status(admin: &Admin) -> AdminResult<Response<AdminBody>> {
    Ok(json(&describe(admin).await?))
}

async fn describe(admin: &Admin) -> AdminResult<SiteStatusView> {
    let mut view = admin.local_site()?.status().await?;
    if view.is_comparing {
        // Clients wait for a switch while they see this role, and must also wait during the
        // comparison.
        view.role = ClusterRole::Draining;
    }
    if view.term == 0 {
        return Ok(SiteStatusView { site: view, ..SiteStatusView::default() });
    }
    let state = admin.site().recent().await?;
    let revocations = admin.site().revocations.entries().await?.into_iter();
    Ok(SiteStatusView {
        site: view,
        is_unconfirmed: state.is_unconfirmed,
        former_peer: state.former.endpoints.clone(),
        unconfirmed_revocations: revocations
            .map(|it| UnconfirmedRevocationView { what: it.what, time_micros: it.micros })
            .collect(),
        differences: Vec::new(),
    })
}
