//! Users of LDAP and OpenID Connect: the interface to LDAP, and the records that sign-ins update.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_iam::directory::{Directory, DistinguishedName, ExternalUser, LdapUser};
use holdfast_macros::dyn_async;

use crate::{
    token_order::TokenRank,
    users::{REVOCATION_DELAY, Users, UsersError},
};

/// A record outlasts a session by a week, so that most sign-ins write nothing.
const RECORD_RESERVE_MICROS: u64 = 7 * 86_400 * 1_000_000;

/// An LDAP server. `Ok(None)` is its definite answer, and an error says why there is no answer.
#[dyn_async]
pub trait LdapDirectory: Send + Sync + 'static {
    /// The user with this login name and password.
    async fn authenticate(&self, name: &str, password: &str) -> Result<Option<LdapUser>, String>;

    /// The user with this login name or DN.
    async fn find_user(&self, name: &str) -> Result<Option<LdapUser>, String>;

    /// The server's name for this group.
    async fn find_group(&self, dn: &DistinguishedName)
    -> Result<Option<DistinguishedName>, String>;
}

impl Users {
    /// As [`Self::record_sign_in`] for an OpenID token. The tokens of a workload need no order,
    /// because all have the same policies. The directory is written only if the permissions change.
    #[dyn_async]
    pub async fn record_token(
        &self,
        name: &str,
        mut user: ExternalUser,
        is_workload: bool,
        keep_micros: u64,
    ) -> Result<Arc<Directory>, StoreError> {
        let rank = match !is_workload && user.token_micros > 0 && self.has_extended_records() {
            true => Box::pin(self.token_order.add(name, &user)).await,
            false => Ok(TokenRank::Newest { changed_micros: 0 }),
        };
        let directory = self.newest().await?;
        let known = directory.external().of_client(name, user.client());
        let is_same = known.is_some_and(|known| known.grants_same(&user));
        // Ending a user's sessions must also revoke a token from a clock that is ahead.
        let is_ahead = !is_workload && user.token_micros > self.clock.wall_micros();
        // A record that is written to keep it longer gets the new time too.
        let is_kept = directory.external().sessions_end_micros(name) >= keep_micros;
        match (&rank, known) {
            (Ok(TokenRank::Older), Some(known)) => user = known.clone(),
            (&Ok(TokenRank::Newest { changed_micros }), Some(known))
                if is_same && is_kept && !is_ahead && known.token_micros >= changed_micros =>
            {
                return Ok(directory);
            }
            (&Ok(TokenRank::Newest { changed_micros }), _) => {
                user.token_micros = user.token_micros.max(changed_micros);
            }
            _ => {}
        }
        let recorded = match rank {
            Ok(_) => self.record_sign_in_after(directory.clone(), name, user, keep_micros).await,
            Err(error) => Err(error),
        };
        match recorded {
            // Reads go on without a write quorum, and so do sign-ins that change nothing.
            Err(StoreError::BelowQuorum { .. }) if is_same => Ok(directory),
            recorded => recorded,
        }
    }

    /// Makes sure that a user's record is at least as new as this sign-in, and is kept until
    /// `keep_micros`. Returns a directory in which that is so.
    #[dyn_async]
    pub async fn record_sign_in(
        &self,
        name: &str,
        user: ExternalUser,
        keep_micros: u64,
    ) -> Result<Arc<Directory>, StoreError> {
        // Another node may just have stored a promotion that this sign-in takes back.
        self.record_sign_in_after(self.newest().await?, name, user, keep_micros).await
    }

    /// `directory` was read after the sign-in began.
    async fn record_sign_in_after(
        &self,
        directory: Arc<Directory>,
        name: &str,
        user: ExternalUser,
        keep_micros: u64,
    ) -> Result<Arc<Directory>, StoreError> {
        let is_recorded = |directory: &Directory| {
            let external = directory.external();
            let is_extended = self.has_extended_records() || external.is_extended();
            // The older format has only the OpenID client to which a user's keys belong.
            if !is_extended && user.client().is_some() {
                return external.of_client(name, user.client()).is_none()
                    || external.is_current(name, &user);
            }
            is_extended == external.is_extended()
                && external.sessions_end_micros(name) >= keep_micros
                && external.is_current(name, &user)
        };
        if is_recorded(&directory) {
            return Ok(directory);
        }
        let turn = self.sign_in_turn.lock().await;
        if !is_recorded(&*self.directory().await?) {
            let users = [(name.to_owned(), user.clone())];
            let put = self.change_at_any_site(|directory, now| {
                directory.put_external(&users, keep_micros + RECORD_RESERVE_MICROS, now)?;
                Ok(((), false))
            });
            put.await.map_err(|error| match error {
                UsersError::Store(error) => error,
                UsersError::Refused(error) => StoreError::Internal { message: error.to_string() },
            })?;
        }
        drop(turn);
        if directory.external().user(name).is_some_and(|known| known.is_namesake_of(&user)) {
            // Until then, other nodes would give a new session the earlier person's groups.
            tokio::time::sleep(REVOCATION_DELAY).await;
        }
        self.directory().await
    }
}
