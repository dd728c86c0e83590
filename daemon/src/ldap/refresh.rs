//! Keeps the records of LDAP users current. Only a definite answer of the server changes one.
//!
//! Every node does this, so that revocation does not depend on any one of them.

use std::{sync::Arc, time::Duration};

use holdfast_iam::directory::ExternalUser;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::{Services, Users};
use holdfast_types::seam::Clock;

use super::LdapClient;
use crate::config::ldap::LdapTransport;

const FAILURE: &str = "cannot refresh LDAP users, so they keep their permissions";

/// Refreshes at startup, which also reports wrong settings, and then at the configured interval.
pub(crate) fn keep_refreshing(client: LdapClient, services: &Services, clock: Arc<dyn Clock>) {
    if client.settings.transport == LdapTransport::Plain || client.settings.skips_verification {
        tracing::warn!(
            "LDAP passwords can be intercepted; turn off HOLDFAST_LDAP_SERVER_INSECURE and \
             HOLDFAST_LDAP_TLS_SKIP_VERIFY"
        );
    }
    services.workers.start(LdapRefresher { client, users: services.users.clone(), clock });
}

struct LdapRefresher {
    client: LdapClient,
    users: Arc<Users>,
    clock: Arc<dyn Clock>,
}

#[dyn_async]
impl Worker for LdapRefresher {
    fn name(&self) -> &'static str {
        "ldap"
    }

    fn pause(&self) -> Duration {
        self.client.settings.refresh_interval
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let outcome = refresh(&self.client, self.users.clone(), self.clock.wall_micros()).await;
        outcome.map_err(|cause| WorkerError::Failed(format!("{FAILURE}: {cause}")))
    }
}

/// Refreshes now, and logs a failure.
pub(crate) async fn refresh_once(client: &LdapClient, users: Arc<Users>, clock: &dyn Clock) {
    if let Err(cause) = refresh(client, users, clock.wall_micros()).await {
        tracing::warn!("{FAILURE}: {cause}");
    }
}

async fn refresh(client: &LdapClient, users: Arc<Users>, now_micros: u64) -> Result<(), String> {
    let mut queries = client.connect().await?;
    queries.check_bases().await?;
    let before = users.directory().await.map_err(|error| error.to_string())?;
    let mut changed = Vec::new();
    let mut outcome = Ok(());
    for (name, record) in before.external_in_use(now_micros) {
        let Some(known) = record.to_ldap() else { continue };
        let mut current = record.clone();
        match queries.user_by_dn(&known.dn, &known.username).await {
            Ok(Some(user)) => current = ExternalUser::of_ldap(&user),
            Ok(None) => current.is_active = false,
            // One user's failure, such as a size limit, must not shield the following users.
            Err(cause) => {
                outcome = Err(format!("`{name}`: {cause}"));
                let Ok(reconnected) = client.connect().await else { break };
                queries = reconnected;
            }
        }
        if current != *record {
            changed.push((name.to_owned(), current));
        }
    }
    if changed.is_empty() {
        return outcome;
    }
    let stored = users.change_at_any_site(|directory, now| {
        // A sign-in or another node may have stored a newer answer in the meantime.
        let mut changed = changed.clone();
        changed.retain(|(name, _)| directory.external().user(name) == before.external().user(name));
        directory.put_external(&changed, 0, now)?;
        Ok((changed, false))
    });
    for (user, record) in stored.await.map_err(|error| error.to_string())? {
        match record.is_active {
            true => tracing::info!(user, "an LDAP user's groups or status changed"),
            false => tracing::warn!(user, "suspended the credentials of a user who left LDAP"),
        }
    }
    outcome
}
