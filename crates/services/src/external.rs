//! Users of LDAP and OpenID Connect: the interface to LDAP, and the records that sign-ins update.

use std::collections::BTreeMap;

use holdfast_engine::StoreError;
use holdfast_iam::directory::{Directory, DistinguishedName, ExternalUser, LdapUser};
use holdfast_macros::dyn_async;

use crate::users::{Users, UsersError};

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
    /// Gives the access keys of an OpenID user the policies and claims of this sign-in, unless they
    /// were created through another client.
    #[dyn_async]
    pub async fn record_openid_login(
        &self,
        name: &str,
        policies: &[String],
        claims: &BTreeMap<String, String>,
    ) -> Result<(), StoreError> {
        let user = ExternalUser::of_openid(policies, claims);
        let is_outdated = |directory: &Directory| {
            let known = directory.external().user(name);
            known.is_some_and(|known| known.client() == user.client() && *known != user)
        };
        let directory = self.directory().await?;
        if !is_outdated(&directory) {
            return Ok(());
        }
        self.put_external_if(name, user.clone(), 0, is_outdated).await
    }

    /// Makes sure that an LDAP user's record is current, and is kept until a session expires.
    #[dyn_async]
    pub async fn record_ldap_login(
        &self,
        name: &str,
        user: ExternalUser,
        expires_micros: u64,
    ) -> Result<(), StoreError> {
        let current = |directory: &Directory| {
            let external = directory.external();
            let is_kept = external.sessions_end_micros(name) >= expires_micros;
            (is_kept && external.user(name) == Some(&user)).then_some(())
        };
        if self.find(current).await?.is_some() {
            return Ok(());
        }
        self.put_external_if(name, user, expires_micros + RECORD_RESERVE_MICROS, |_| true).await
    }

    async fn put_external_if(
        &self,
        name: &str,
        user: ExternalUser,
        sessions_end_micros: u64,
        is_needed: impl Fn(&Directory) -> bool + Send + Sync,
    ) -> Result<(), StoreError> {
        let users = [(name.to_owned(), user)];
        let put = self.change_at_any_site(|directory, now| {
            if is_needed(directory) {
                directory.put_external(&users, sessions_end_micros, now)?;
            }
            Ok(((), false))
        });
        put.await.map_err(|error| match error {
            UsersError::Store(error) => error,
            UsersError::Refused(error) => StoreError::Internal { message: error.to_string() },
        })
    }
}
