//! Keeps the records of LDAP users current. Only a definite reply from the server changes a record.
//!
//! Every node does this, so that revocation does not depend on any one of them.

use std::{sync::Arc, time::Duration};

use holdfast_iam::directory::{Directory, DistinguishedName, ExternalUser};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::{Services, Users};
use holdfast_types::seam::Clock;

use super::LdapClient;
use crate::ldap::settings::LdapTransport;

const FAILURE: &str = "cannot refresh LDAP users completely, so some may keep their permissions";

/// Changes are stored after this time, so that they do not wait for the end of a long refresh.
const STORE_AFTER_MICROS: u64 = 5_000_000;

/// Refreshes at startup, which also reports wrong settings, and then at the configured interval.
pub fn keep_refreshing(client: LdapClient, services: &Services, clock: Arc<dyn Clock>) {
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
#[dyn_async]
pub async fn refresh_once(client: &LdapClient, users: Arc<Users>, clock: &dyn Clock) {
    if let Err(cause) = refresh(client, users, clock.wall_micros()).await {
        tracing::warn!("{FAILURE}: {cause}");
    }
}

async fn refresh(client: &LdapClient, users: Arc<Users>, now_micros: u64) -> Result<(), String> {
    let mut queries = client.connect().await?;
    let mut before = users.directory().await.map_err(|error| error.to_string())?;
    if users.has_extended_records() {
        // Records from a lower cluster level then count as changed, and get their IDs.
        Arc::make_mut(&mut before).extend_external();
    }
    let mut changed = Vec::new();
    let mut failures = Vec::new();
    let mut stored_micros = client.clock.monotonic_micros();
    for dn in users_to_refresh(&before, now_micros) {
        let name = dn.key();
        let known = before.external().user(&name);
        let current = match queries.refreshed(&dn, known).await {
            Ok(current) => current,
            // One user's failure, such as a size limit, must not keep the others from being
            // refreshed.
            Err(cause) => {
                failures.push(format!("`{name}`: {cause}"));
                let Ok(reconnected) = client.connect().await else { break };
                queries = reconnected;
                None
            }
        };
        if let Some(user) = current.filter(|user| !before.external().is_current(&name, user)) {
            changed.push((name, user));
        }
        if client.clock.monotonic_micros() > stored_micros + STORE_AFTER_MICROS {
            failures.extend(store(&users, &before, std::mem::take(&mut changed)).await.err());
            stored_micros = client.clock.monotonic_micros();
        }
    }
    failures.extend(store(&users, &before, changed).await.err());
    for search in [&client.settings.users, &client.settings.groups] {
        failures.extend(queries.failing_bases(search).await);
    }
    match failures.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        [first, ..] => Err(format!("{first} (the first of {} failures)", failures.len())),
    }
}

/// The LDAP users whose records are in use, and those that have an attached policy but no record.
/// The latter need one before they sign in, so that a later entry with the same DN is recognized as
/// a different person.
fn users_to_refresh(directory: &Directory, now_micros: u64) -> Vec<DistinguishedName> {
    let external = directory.external();
    let in_use = directory.external_in_use(now_micros).into_iter();
    let recorded =
        in_use.filter_map(|(_, user)| DistinguishedName::parse(user.claim("ldap:user")?));
    let attached = external.user_policies.iter();
    let new = attached.filter(|(name, _)| external.is_extended() && external.user(name).is_none());
    recorded.chain(new.map(|(_, attached)| attached.dn.clone())).collect()
}

async fn store(
    users: &Users,
    before: &Directory,
    changed: Vec<(String, ExternalUser)>,
) -> Result<(), String> {
    if changed.is_empty() {
        return Ok(());
    }
    let stored = users.change_at_any_site(|directory, now| {
        // A sign-in or another node may have stored a newer record in the meantime.
        let mut changed = changed.clone();
        changed.retain(|(name, _)| directory.external().user(name) == before.external().user(name));
        let (known, new): (Vec<_>, Vec<_>) =
            changed.into_iter().partition(|(name, _)| before.external().user(name).is_some());
        directory.put_external(&known, 0, now)?;
        // A full directory refuses only the new records.
        Ok(((known, directory.put_external(&new, 0, now)), false))
    });
    let (known, added) = stored.await.map_err(|error| error.to_string())?;
    for (user, record) in known {
        if before.external().user(&user).is_some_and(|known| known.is_namesake_of(&record)) {
            tracing::warn!(user, "suspended the credentials of a user whose DN has a new entry");
        } else if record.is_active {
            tracing::info!(user, "an LDAP user's groups or status changed");
        } else {
            tracing::warn!(user, "suspended the credentials of a user who left LDAP or is locked");
        }
    }
    added.map_err(|error| error.to_string())
}
