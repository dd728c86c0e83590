//! The client for LDAP and Active Directory.
//!
//! Each sign-in and each lookup opens its own connection, because they are rare and a bind changes
//! the identity of a connection. Searches run as the *lookup account*, the cluster's own account at
//! the LDAP server.
//!
//! | module | holds |
//! |---|---|
//! | `account` | an entry's ID, and whether it is locked or expired |
//! | `connection` | binds and searches, with timeouts |
//! | `lockout` | when a lockout after wrong passwords ends |
//! | `queries` | finding users and groups |
//! | `refresh` | the task that keeps the records of LDAP users current |
//! | `settings` | the servers, the lookup account and the searches |

mod account;
mod connection;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod lockout;
mod queries;
mod refresh;
mod settings;

use std::{net::SocketAddr, sync::Arc};

use holdfast_iam::directory::{DistinguishedName, LdapUser};
use holdfast_macros::dyn_async;
use holdfast_remote::Connector;
use holdfast_services::LdapDirectory;
use holdfast_types::seam::Clock;
use parking_lot::Mutex;

use self::{
    connection::{LdapConnection, guarded},
    queries::LdapQueries,
};
pub use self::{
    refresh::{keep_refreshing, refresh_once},
    settings::{LdapSearch, LdapSettings, LdapTransport},
};

/// Longer login names are refused without a query.
const NAME_BYTES_MAX: usize = 512;

/// Signs users in at an LDAP server, and looks up users and groups there.
pub struct LdapClient {
    settings: LdapSettings,
    connector: Connector,
    clock: Arc<dyn Clock>,
    /// Tried first, so that a dead server delays only one sign-in.
    last_reached: Mutex<Option<SocketAddr>>,
}

impl LdapClient {
    /// A client that has not connected yet.
    pub fn new(settings: LdapSettings, connector: Connector, clock: Arc<dyn Clock>) -> Self {
        Self { settings, connector, clock, last_reached: Mutex::default() }
    }

    /// Connects to the first server that accepts the lookup account.
    async fn connect(&self) -> Result<LdapQueries<'_>, String> {
        let mut failures = Vec::new();
        let mut servers = Vec::new();
        for (host, port) in &self.settings.servers {
            match guarded(self.connector.resolve(host.trim_matches(['[', ']']), *port)).await {
                Ok(addresses) => servers.extend(addresses.into_iter().map(|it| (host, it))),
                Err(cause) => failures.push(format!("{host}: {cause}")),
            }
        }
        let last_reached = *self.last_reached.lock();
        servers.sort_by_key(|(_, address)| Some(*address) != last_reached);
        for (host, address) in servers {
            match LdapConnection::open(&self.settings, &self.connector, host, address).await {
                Ok(connection) => {
                    *self.last_reached.lock() = Some(address);
                    let now_seconds = (self.clock.wall_micros() / 1_000_000).cast_signed();
                    return Ok(LdapQueries {
                        connection,
                        settings: &self.settings,
                        now_seconds,
                        missing_group_bases: None,
                        lockout: None,
                    });
                }
                Err(cause) => failures.push(format!("{host} ({address}): {cause}")),
            }
        }
        Err(format!("cannot use the LDAP server {}", failures.join("; ")))
    }
}

#[dyn_async]
impl LdapDirectory for LdapClient {
    async fn authenticate(&self, name: &str, password: &str) -> Result<Option<LdapUser>, String> {
        // Servers accept an empty password as an anonymous bind, and some stop reading at a NUL.
        let is_password = !password.is_empty() && !password.contains('\0');
        if !is_password || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
            return Ok(None);
        }
        self.connect().await?.authenticate(name, password).await
    }

    async fn find_user(&self, name: &str) -> Result<Option<LdapUser>, String> {
        let mut queries = self.connect().await?;
        match DistinguishedName::parse(name) {
            Some(dn) => queries.user_by_dn(&dn, "").await,
            None => queries.user_by_name(name).await,
        }
    }

    async fn find_group(
        &self,
        dn: &DistinguishedName,
    ) -> Result<Option<DistinguishedName>, String> {
        self.connect().await?.group(dn).await
    }
}
