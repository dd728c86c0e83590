//! Keeps the records of LDAP users current. Only a definite reply from the server changes a record.
//!
//! Every node does this, so that revocation does not depend on any one of them.

use std::{sync::Arc, time::Duration};

use holdfast_iam::directory::{Directory, DistinguishedName, ExternalUser, LdapUser};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::{Services, Users};
use holdfast_types::seam::Clock;

use super::{LdapClient, lockout::LockoutEnd, queries::LdapQueries};
use crate::ldap::settings::LdapTransport;

const FAILURE: &str = "cannot refresh LDAP users completely, so some may keep their permissions";

const UNKNOWN_LOCKOUT: &str = "the keys of this locked account are refused until its next sign-in; \
     let the lookup account read the pwdLockoutDuration of its password policy";

/// The shortest pause between two rounds, so that lockouts that end close together share a round.
const PAUSE_MIN: Duration = Duration::from_secs(1);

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
    services.workers.start(LdapRefresher {
        client,
        users: services.users.clone(),
        clock,
        due_micros: 0,
        outcome: Ok(()),
        lockouts: Vec::new(),
    });
}

/// Users who are locked out, each with the Unix time at which to check the lockout again.
type Lockouts = Vec<(DistinguishedName, i64)>;

/// The worker that refreshes all LDAP users at an interval. In between, it refreshes each user
/// whose lockout ends.
struct LdapRefresher {
    client: LdapClient,
    users: Arc<Users>,
    clock: Arc<dyn Clock>,
    /// When all users are refreshed next, in monotonic time.
    due_micros: u64,
    /// The outcome of the last refresh of all users.
    outcome: Result<(), String>,
    lockouts: Lockouts,
}

impl LdapRefresher {
    fn now_seconds(&self) -> i64 {
        (self.clock.wall_micros() / 1_000_000).cast_signed()
    }
}

#[dyn_async]
impl Worker for LdapRefresher {
    fn name(&self) -> &'static str {
        "ldap"
    }

    fn pause(&self) -> Duration {
        let left = self.due_micros.saturating_sub(self.clock.monotonic_micros());
        let ends = self.lockouts.iter().map(|(_, end)| (end - self.now_seconds()).max(0));
        let ends = ends.map(|seconds| Duration::from_secs(seconds.cast_unsigned()));
        ends.fold(Duration::from_micros(left), Duration::min).max(PAUSE_MIN)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let now = self.now_seconds();
        let ended = self.lockouts.extract_if(.., |(_, end)| *end <= now);
        let ended: Vec<_> = ended.map(|(dn, _)| dn).collect();
        if ended.is_empty() || self.clock.monotonic_micros() >= self.due_micros {
            let interval = self.client.settings.refresh_interval.as_micros() as u64;
            self.lockouts.clear();
            self.outcome = refresh(&self.client, &self.users, None, &mut self.lockouts).await;
            self.due_micros = self.clock.monotonic_micros().saturating_add(interval);
        } else {
            let outcome = refresh(&self.client, &self.users, Some(ended), &mut self.lockouts).await;
            self.outcome = self.outcome.clone().and(outcome);
        }
        self.outcome.clone().map_err(|cause| WorkerError::Failed(format!("{FAILURE}: {cause}")))
    }
}

/// Refreshes now, and logs a failure.
#[dyn_async]
pub async fn refresh_once(client: &LdapClient, users: &Users) {
    if let Err(cause) = refresh(client, users, None, &mut Vec::new()).await {
        tracing::warn!("{FAILURE}: {cause}");
    }
}

/// Refreshes the users in `only`, or all users if it is `None`. Adds those who are locked out to
/// `lockouts`.
async fn refresh(
    client: &LdapClient,
    users: &Users,
    only: Option<Vec<DistinguishedName>>,
    lockouts: &mut Lockouts,
) -> Result<(), String> {
    let mut queries = client.connect().await?;
    let before = users.directory().await.map_err(|error| error.to_string())?;
    let mut found = RefreshFindings::default();
    let mut failures = Vec::new();
    let mut stored_micros = client.clock.monotonic_micros();
    for dn in only.unwrap_or_else(|| users_to_refresh(&before, client.clock.wall_micros())) {
        let outcome = found.add(&mut queries, &before, &dn).await;
        match queries.lockout.take() {
            Some(LockoutEnd::At(end)) => lockouts.push((dn.clone(), end)),
            Some(LockoutEnd::Unknown) => failures.push(format!("`{dn}`: {UNKNOWN_LOCKOUT}")),
            Some(LockoutEnd::Never) | None => {}
        }
        // One user's failure, such as a size limit, must not keep the others from being refreshed.
        if let Err(cause) = outcome {
            failures.push(format!("`{}`: {cause}", dn.key()));
            let Ok(reconnected) = client.connect().await else { break };
            queries = reconnected;
        }
        if client.clock.monotonic_micros() > stored_micros + STORE_AFTER_MICROS {
            failures.extend(store(users, &before, std::mem::take(&mut found)).await.err());
            stored_micros = client.clock.monotonic_micros();
        }
    }
    failures.extend(store(users, &before, found).await.err());
    for search in [&client.settings.users, &client.settings.groups] {
        failures.extend(queries.failing_bases(search).await);
    }
    match failures.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        [first, ..] => Err(format!("{first} (the first of {} failures)", failures.len())),
    }
}

/// The differences between the records and the server.
#[derive(Default)]
struct RefreshFindings {
    changed: Vec<(String, ExternalUser)>,
    /// The users whose entries have moved to another DN, each with the user's former name.
    moved: Vec<(String, LdapUser)>,
}

impl RefreshFindings {
    async fn add(
        &mut self,
        queries: &mut LdapQueries<'_>,
        before: &Directory,
        dn: &DistinguishedName,
    ) -> Result<(), String> {
        let name = dn.key();
        let external = before.external();
        let known = external.user(&name);
        let Some(current) = queries.refreshed(dn, known).await? else { return Ok(()) };
        let gone = known.filter(|known| !current.is_active || known.is_namesake_of(&current));
        if !external.is_current(&name, &current) {
            self.changed.push((name.clone(), current));
        }
        if let Some(known) = gone.filter(|_| before.has_keys_or_settings(&name))
            && let Some(user) = queries.moved_user(dn, known.entry_id()).await?
        {
            let new_name = user.dn.key();
            let awaits_decision = external.has_namesake(&new_name)
                && external.user(&new_name).is_some_and(|there| there.entry_id() != user.id)
                && external.is_current(&new_name, &ExternalUser::of_ldap(&user));
            if !awaits_decision {
                self.moved.push((name, user));
            }
        }
        Ok(())
    }
}

/// The LDAP users whose records are in use, and those that have an attached policy but no record.
/// The latter need a record before they sign in, so that a later entry with the same DN is
/// recognized as a different person.
fn users_to_refresh(directory: &Directory, now_micros: u64) -> Vec<DistinguishedName> {
    let external = directory.external();
    let in_use = directory.external_in_use(now_micros).into_iter();
    let recorded =
        in_use.filter_map(|(_, user)| DistinguishedName::parse(user.claim("ldap:user")?));
    let attached = external.user_policies.iter();
    let new = attached.filter(|(name, _)| external.user(name).is_none());
    recorded.chain(new.map(|(_, attached)| attached.dn.clone())).collect()
}

async fn store(
    users: &Users,
    before: &Directory,
    RefreshFindings { changed, moved }: RefreshFindings,
) -> Result<(), String> {
    if changed.is_empty() && moved.is_empty() {
        return Ok(());
    }
    let stored = users.change_at_any_site(|directory, now| {
        // A sign-in or another node may have stored a newer record in the meantime.
        let mut changed = changed.clone();
        changed.retain(|(name, _)| directory.external().user(name) == before.external().user(name));
        let (known, new): (Vec<_>, Vec<_>) =
            changed.into_iter().partition(|(name, _)| before.external().user(name).is_some());
        directory.put_external(&known, 0, now)?;
        for (former, user) in &moved {
            directory.follow_move(former, user, now);
        }
        // If the cluster's user directory is at its size limit, it refuses only the new records.
        Ok(((known, directory.put_external(&new, 0, now)), false))
    });
    let (known, added) = stored.await.map_err(|error| error.to_string())?;
    for (user, record) in known {
        if let Some((_, entry)) = moved.iter().find(|(former, _)| *former == user) {
            tracing::info!(former = user, user = entry.dn.key(), "an LDAP user has a new DN");
        } else if before.external().user(&user).is_some_and(|known| known.is_namesake_of(&record)) {
            tracing::warn!(user, "suspended the credentials of a user whose DN has a new entry");
        } else if record.is_active {
            tracing::info!(user, "an LDAP user's groups or status changed");
        } else {
            tracing::warn!(user, "suspended the credentials of a user who left LDAP or is locked");
        }
    }
    added.map_err(|error| error.to_string())
}
