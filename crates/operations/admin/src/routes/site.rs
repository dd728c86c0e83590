//! The standby site.

use holdfast_diagnosis::{PrimaryLoss, SiteStatusView, UnconfirmedRevocationView};
use holdfast_engine_api::StoreError;
use holdfast_replication::site::commands;
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use holdfast_types::view::ClusterRole;

use crate::operations::Admin;

/// Runs a command, and returns the state of the site after it.
pub(crate) async fn run(
    admin: &Admin,
    command: impl Future<Output = Result<(), StoreError>>,
) -> AdminResult<SiteStatusView> {
    command.await?;
    status(admin).await
}

pub(crate) async fn switch(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<SiteStatusView> {
    if request.is_true("cancel") {
        return run(admin, commands::cancel_switch(admin.local_site()?)).await;
    }
    let differences = commands::switch(admin.local_site()?).await?;
    Ok(SiteStatusView { differences, ..status(admin).await? })
}

pub(crate) async fn status(admin: &Admin) -> AdminResult<SiteStatusView> {
    let mut view = admin.local_site()?.status().await?;
    if view.is_comparing {
        // Clients wait for `site switch` to finish for as long as they see the role `Draining`.
        // They must also wait while the two sites are being compared.
        view.role = ClusterRole::Draining;
    }
    if view.term == 0 {
        return Ok(SiteStatusView { site: view, ..SiteStatusView::default() });
    }
    let state = admin.site().recent().await?;
    let revocations = admin.site().revocations.entries().await?;
    let is_restore = admin.local_site()?.is_primary_loss_a_restore().await?;
    Ok(SiteStatusView {
        site: view,
        primary_loss: is_restore
            .map(|is_restore| if is_restore { PrimaryLoss::Restore } else { PrimaryLoss::Objects }),
        is_unconfirmed: state.is_unconfirmed,
        former_peer: state.former.endpoints.clone(),
        unconfirmed_revocations: revocations
            .into_iter()
            .map(|it| UnconfirmedRevocationView { what: it.what, time_micros: it.micros })
            .collect(),
        differences: Vec::new(),
    })
}
