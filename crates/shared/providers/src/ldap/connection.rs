//! One connection to an LDAP server. Result codes are those of RFC 4511, appendix A.

use std::{fmt::Display, net::SocketAddr, panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt as _;
use holdfast_remote::{Connector, within};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, SearchResult,
    StdStream,
    controls::{ControlType, PagedResults},
};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

use crate::ldap::settings::{LdapSettings, LdapTransport};

/// The time for each step. Active Directory can take seconds to expand nested groups.
const TIMEOUT: Duration = Duration::from_secs(10);

const SUCCESS: u32 = 0;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;
const NO_SUCH_OBJECT: u32 = 32;

/// The number of entries in one page of a search. It is within the default limits of OpenLDAP and
/// Active Directory.
const PAGE_ENTRIES: i32 = 500;

/// Ends a search at a server that never sends the last page.
const PAGES_MAX: usize = 1_000;

pub(super) const ANY_ENTRY: &str = "(objectClass=*)";

/// referral, noSuchObject and invalidDNSyntax: this server does not have the entry.
const NO_ENTRY: [u32; 3] = [10, 32, 34];

/// invalidCredentials (49), and the codes with which servers refuse locked and expired accounts.
const BIND_REFUSED: [u32; 6] = [19, 32, 48, 49, 50, 53];

pub(super) struct LdapConnection {
    ldap: Ldap,
    _driver: AbortOnDropHandle<Result<(), LdapError>>,
}

impl LdapConnection {
    /// Connects, and binds as the *lookup account*, with which the cluster searches.
    pub(super) async fn open(
        settings: &LdapSettings,
        connector: &Connector,
        host: &str,
        address: SocketAddr,
    ) -> Result<Self, String> {
        let stream = guarded(TcpStream::connect(address)).await?;
        let stream = stream.set_nodelay(true).and_then(|()| stream.into_std());
        let mut options = LdapConnSettings::new()
            .set_std_stream(StdStream::Tcp(stream.map_err(|error| error.to_string())?))
            .set_starttls(settings.transport == LdapTransport::StartTls)
            .set_no_tls_verify(settings.skips_verification);
        if settings.transport != LdapTransport::Plain && !settings.skips_verification {
            options = options.set_config(connector.tls_config().map_err(|it| it.to_string())?);
        }
        let scheme = if settings.transport == LdapTransport::Tls { "ldaps" } else { "ldap" };
        let url = format!("{scheme}://{host}:{}", address.port());
        let opened = guarded(LdapConnAsync::with_settings(options, &url)).await;
        let (driver, ldap) = opened.map_err(|cause| {
            let fix = match cause.contains("certificate") {
                true => {
                    "use a host name in its certificate, and name its CA in SSL_CERT_FILE or \
                         put it into CAs/"
                }
                false => {
                    "check the port, HOLDFAST_LDAP_SERVER_STARTTLS and \
                          HOLDFAST_LDAP_SERVER_INSECURE"
                }
            };
            format!("start TLS: {cause}; {fix}")
        })?;
        let mut connection =
            Self { ldap, _driver: AbortOnDropHandle::new(tokio::spawn(driver.drive())) };
        connection.bind_for_lookups(settings).await?;
        Ok(connection)
    }

    pub(super) async fn bind_for_lookups(&mut self, settings: &LdapSettings) -> Result<(), String> {
        let password = settings.bind_password.as_ref().map_or("", |password| &password.0);
        match self.bind(&settings.bind_dn, password).await? {
            true => Ok(()),
            false => Err("it refuses the lookup account; check HOLDFAST_LDAP_LOOKUP_BIND_DN and \
                          HOLDFAST_LDAP_LOOKUP_BIND_PASSWORD"
                .to_owned()),
        }
    }

    /// Whether the server accepts the password.
    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<bool, String> {
        match guarded(self.ldap.simple_bind(dn, password)).await {
            Ok(result) if result.rc == SUCCESS => Ok(true),
            Ok(result) if BIND_REFUSED.contains(&result.rc) => Ok(false),
            Ok(result) => Err(format!("bind as `{dn}`: {result}")),
            Err(cause) => Err(format!("bind as `{dn}`: {cause}")),
        }
    }

    /// The matching entries in all subtrees, and the bases that are missing. Any other incomplete
    /// result is an error.
    pub(super) async fn search(
        &mut self,
        bases: &[String],
        filter: &str,
        attributes: &[&str],
    ) -> Result<(Vec<SearchEntry>, Vec<String>), String> {
        let mut missing = Vec::new();
        let mut all = Vec::new();
        for base in bases {
            let (entries, result) = self.all_pages(base, filter, attributes).await?;
            if result.rc == NO_SUCH_OBJECT {
                missing.push(base.clone());
            } else if result.rc != SUCCESS {
                return Err(search_failure(base, &result));
            }
            all.extend(entries);
        }
        // The subtrees may overlap.
        all.sort_by(|one, other| one.dn.cmp(&other.dn));
        all.dedup_by(|one, other| one.dn == other.dn);
        Ok((all, missing))
    }

    /// Fails if the base is missing, or hidden from the lookup account.
    pub(super) async fn check_base(&mut self, base: &str, filter: &str) -> Result<(), String> {
        let (_, result) = self.query(base, Scope::Subtree, filter, &["1.1"]).await?;
        if result.rc == SUCCESS { Ok(()) } else { Err(search_failure(base, &result)) }
    }

    /// A paged search (RFC 2696), with the result of its last page.
    async fn all_pages(
        &mut self,
        base: &str,
        filter: &str,
        attributes: &[&str],
    ) -> Result<(Vec<SearchEntry>, LdapResult), String> {
        let mut all = Vec::new();
        let mut cookie = Vec::new();
        let mut size = PAGE_ENTRIES;
        for _ in 0..PAGES_MAX {
            if size > 0 {
                self.ldap.with_controls(PagedResults { size, cookie: cookie.clone() });
            }
            let (entries, result) = self.query(base, Scope::Subtree, filter, attributes).await?;
            // OpenLDAP refuses a page size above its limit, and may not allow paging at all. Retry
            // with smaller pages, and finally without paging.
            if result.rc == ADMIN_LIMIT_EXCEEDED && cookie.is_empty() && size > 0 {
                size /= 5;
                continue;
            }
            all.extend(entries);
            cookie = guarded(async { Ok::<_, String>(next_cookie(&result)) }).await?;
            if result.rc != SUCCESS || cookie.is_empty() {
                return Ok((all, result));
            }
        }
        Err(format!("search below `{base}`: more than {PAGES_MAX} pages; narrow the filter"))
    }

    /// The entry with this DN, if it matches the filter.
    pub(super) async fn read(
        &mut self,
        dn: &str,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Option<SearchEntry>, String> {
        let (mut entries, result) = self.query(dn, Scope::Base, filter, attributes).await?;
        match result.rc {
            SUCCESS => Ok(entries.pop()),
            code if NO_ENTRY.contains(&code) => Ok(None),
            _ => Err(format!("read `{dn}`: {result}")),
        }
    }

    /// Runs one search. Referrals are dropped, because following them would send the password to
    /// another server.
    async fn query(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
    ) -> Result<(Vec<SearchEntry>, LdapResult), String> {
        let attributes: Vec<String> = attributes.iter().copied().map(str::to_owned).collect();
        let search = async {
            let SearchResult(entries, result) =
                self.ldap.search(base, scope, filter, attributes).await?;
            Ok::<_, LdapError>((entries.into_iter().map(SearchEntry::construct).collect(), result))
        };
        guarded(search).await.map_err(|cause| format!("search below `{base}`: {cause}"))
    }
}

/// The cookie with which to request the next page of a search. It is empty after the last page.
fn next_cookie(result: &LdapResult) -> Vec<u8> {
    let paging = result.ctrls.iter().find(|it| matches!(it.0, Some(ControlType::PagedResults)));
    paging.map(|control| control.1.parse::<PagedResults>().cookie).unwrap_or_default()
}

fn search_failure(base: &str, result: &LdapResult) -> String {
    format!(
        "search below `{base}`: {result}; check that this base DN exists, and the permissions and \
         limits of the lookup account"
    )
}

/// Runs a step with a timeout, and catches the panics with which ldap3 reports malformed replies.
pub(super) async fn guarded<T, E: Display>(
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let caught = AssertUnwindSafe(step).catch_unwind().map(|caught| match caught {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Err("the reply is not valid LDAP".to_owned()),
    });
    within(TIMEOUT, caught).await
}
