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
    /// record of a newer one. A token that changes nothing usually leaves the record as it is.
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
        let is_ordered = !is_workload && user.token_micros > 0;
        let find = |known: &Directory| known.external().of_client(name, user.client()).cloned();
        let Some(first) = self.find(find).await? else {
            // `find` has just read the directory. This is the user's first token, so there is no
            // earlier one to compare it with.
            let directory = self.directory().await?;
            return self.record_sign_in_after(directory, name, user, keep_micros).await;
        };
        let rank = match is_ordered {
            true => Box::pin(self.token_order.add(name, &first, &user)).await,
            false => Ok(TokenRank::Newest { changed_micros: 0 }),
        };
        let directory = self.newest().await?;
        let known = directory.external().of_client(name, user.client());
        let is_same = known.is_some_and(|known| known.grants_same(&user));
        // A token whose issue time is in the future is recorded even if it changes no permissions,
        // so that ending the user's sessions revokes it too.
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
    /// `keep_micros`. Returns the user directory as it is afterwards.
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
            external.sessions_end_micros(name) >= keep_micros && external.is_current(name, &user)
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
            Box::pin(put).await.map_err(store_error)?;
        }
        drop(turn);
        if directory.external().user(name).is_some_and(|known| known.is_namesake_of(&user)) {
            // The name belonged to another LDAP entry before. Until the delay ends, other nodes
            // could give the new session that entry's groups.
            tokio::time::sleep(REVOCATION_DELAY).await;
        }
        self.directory().await
    }

    /// If `user` was moved or renamed at the LDAP server, gives the new DN whatever the directory
    /// has for the former one. `has_signed_in` means that the account is known not to be locked.
    ///
    /// # Errors
    /// When the LDAP server cannot be queried, or the user directory cannot be read or changed.
    #[dyn_async]
    pub async fn follow_move(
        &self,
        server: &dyn LdapDirectory,
        user: &LdapUser,
        has_signed_in: bool,
    ) -> Result<(), StoreError> {
        let former_names = self.directory().await?.external().former_names(user);
        let is_entry = |found: Result<Option<LdapUser>, String>| match found {
            Ok(found) => Ok(found.is_some_and(|found| found.id == user.id)),
            Err(cause) => {
                tracing::warn!("cannot check whether an LDAP user has moved: {cause}");
                let message = "cannot query the LDAP server; see the node's log".to_owned();
                Err(StoreError::Overloaded { message })
            }
        };
        for former in former_names {
            // A copy of an LDAP entry may have the original's ID, and must not take over the
            // original's keys and policies. A locked account is not moved either, because that
            // would enable its keys again. A lookup by DN does not find such an account.
            if is_entry(server.find_user(&former).await)?
                || !(has_signed_in || is_entry(server.find_user(user.dn.as_str()).await)?)
            {
                continue;
            }
            let moved = self.change_at_any_site(|directory, now| {
                directory.follow_move(&former, user, now);
                Ok(((), true))
            });
            moved.await.map_err(store_error)?;
            tracing::info!(former, user = user.dn.key(), "an LDAP user has a new DN");
        }
        Ok(())
    }

    /// Records the ID of an LDAP user who has never signed in, so that they are recognized after a
    /// move. The record admits nobody until a sign-in or a refresh has checked the account.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn record_entry_id(&self, user: &LdapUser) -> Result<(), StoreError> {
        let name = user.dn.key();
        if self.directory().await?.external().user(&name).is_some() {
            return Ok(());
        }
        let mut record = ExternalUser::of_ldap(user);
        record.is_active = false;
        let users = [(name.clone(), record)];
        let put = self.change_at_any_site(|directory, now| {
            if directory.external().user(&name).is_none() {
                directory.put_external(&users, now + RECORD_RESERVE_MICROS, now)?;
            }
            Ok(((), false))
        });
        // The caller may be about to revoke the user's access. A full directory must not block
        // that.
        put.await.or_else(|error| match error {
            UsersError::Store(error) => Err(error),
            UsersError::Refused(_) => Ok(()),
        })
    }
}

fn store_error(error: UsersError) -> StoreError {
    match error {
        UsersError::Store(error) => error,
        UsersError::Refused(error) => StoreError::Internal { message: error.to_string() },
    }
}
