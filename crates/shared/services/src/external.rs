//! Users who sign in through LDAP or OpenID Connect: the interface to LDAP, and their *records*. A
//! record is the entry in the user directory that holds such a user's groups, policies and claims.
//! Sign-ins update it.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_iam::directory::{Directory, DistinguishedName, ExternalUser, LdapUser};
use holdfast_macros::dyn_async;

use crate::{
    token_order::TokenRank,
    users::{REVOCATION_DELAY, Users, UsersError},
};

/// A record is kept a week longer than its session needs, so that most sign-ins write nothing.
const RECORD_RESERVE_MICROS: u64 = 7 * 86_400 * 1_000_000;

/// An LDAP server. `Ok(None)` means that the server found no match, and an error says why the query
/// failed.
#[dyn_async]
pub trait LdapDirectory: Send + Sync + 'static {
    /// The user with this login name and password.
    async fn authenticate(&self, name: &str, password: &str) -> Result<Option<LdapUser>, String>;

    /// The user with this login name or DN.
    async fn find_user(&self, name: &str) -> Result<Option<LdapUser>, String>;

    /// The DN of this group as the server spells it.
    async fn find_group(&self, dn: &DistinguishedName)
    -> Result<Option<DistinguishedName>, String>;
}

impl Users {
    /// Like [`Self::record_sign_in`], for an OpenID token. An older token does not replace the
    /// record of a newer one, and the directory is not rewritten for a token that changes nothing.
    ///
    /// The tokens of a workload (a pod or CI job) are not ordered, because all have the same
    /// policies.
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
        // A token from a clock that is ahead is always recorded, so that ending the user's sessions
        // revokes it too.
        let is_ahead = !is_workload && user.token_micros > self.clock.wall_micros();
        // A record that expires too early is rewritten, and then also gets the token's time.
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
            // Reads work without a write quorum, so sign-ins that change nothing must work too.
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
        // Start from the newest directory, because another node may just have stored wider
        // permissions that this sign-in takes back.
        self.record_sign_in_after(self.newest().await?, name, user, keep_micros).await
    }

    /// `directory` must have been read after the sign-in began.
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
            // The format below cluster level 5 records only the one OpenID client that the user's
            // access keys belong to.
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
        let turn = self.sign_in_lock.lock().await;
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
            // The name belonged to another LDAP entry before. Until the delay ends, other nodes
            // could give the new session that entry's groups.
            tokio::time::sleep(REVOCATION_DELAY).await;
        }
        self.directory().await
    }
}
