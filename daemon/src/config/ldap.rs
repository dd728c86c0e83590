//! The LDAP server whose users may sign in. The settings have MinIO's names and meanings.

use std::time::Duration;

use holdfast_node::failure::FatalError;
use holdfast_providers::ldap::{LdapSearch, LdapSettings, LdapTransport};
use holdfast_services::NodeSecret;
use holdfast_types::amount::parse_duration;
use http::uri::Authority;

use super::openid::parse_switch;

const SERVER_ADDR: &str = "HOLDFAST_LDAP_SERVER_ADDR";
const STARTTLS: &str = "HOLDFAST_LDAP_SERVER_STARTTLS";
const INSECURE: &str = "HOLDFAST_LDAP_SERVER_INSECURE";
const SKIP_VERIFY: &str = "HOLDFAST_LDAP_TLS_SKIP_VERIFY";
const BIND_DN: &str = "HOLDFAST_LDAP_LOOKUP_BIND_DN";
const BIND_PASSWORD: &str = "HOLDFAST_LDAP_LOOKUP_BIND_PASSWORD";
const USER_BASE: &str = "HOLDFAST_LDAP_USER_DN_SEARCH_BASE_DN";
const USER_FILTER: &str = "HOLDFAST_LDAP_USER_DN_SEARCH_FILTER";
const GROUP_BASE: &str = "HOLDFAST_LDAP_GROUP_SEARCH_BASE_DN";
const GROUP_FILTER: &str = "HOLDFAST_LDAP_GROUP_SEARCH_FILTER";
const REFRESH: &str = "HOLDFAST_LDAP_REFRESH_INTERVAL";

const REFRESH_DEFAULT: Duration = Duration::from_secs(300);

/// Reads the settings; `None` without a server address.
pub(super) fn read<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<LdapSettings>, FatalError> {
    let Some(addresses) = env(SERVER_ADDR) else { return Ok(None) };
    let is_on = |name| env(name).map_or(Ok(false), |text| parse_switch(name, text));
    let transport = match (is_on(STARTTLS)?, is_on(INSECURE)?) {
        (true, _) => LdapTransport::StartTls,
        (false, true) => LdapTransport::Plain,
        (false, false) => LdapTransport::Tls,
    };
    let servers = addresses.split(',').map(|address| parse_server(address.trim(), transport));
    let users = read_search(&env, USER_BASE, USER_FILTER, "(uid=%s)")?;
    if users.filter.contains("%d") {
        return Err(invalid(USER_FILTER, "contains %d", "write %s for the login name"));
    }
    let groups = match env(GROUP_BASE).or(env(GROUP_FILTER)) {
        Some(_) => read_search(&env, GROUP_BASE, GROUP_FILTER, "(member=%d)")?,
        None => LdapSearch::default(),
    };
    let refresh_interval = env(REFRESH).map_or(Some(REFRESH_DEFAULT), parse_duration);
    let refresh_interval = refresh_interval.filter(|interval| interval.as_secs() >= 1);
    Ok(Some(LdapSettings {
        servers: servers.collect::<Result<_, _>>()?,
        transport,
        skips_verification: is_on(SKIP_VERIFY)?,
        bind_dn: env(BIND_DN).unwrap_or_default().to_owned(),
        bind_password: env(BIND_PASSWORD).map(|password| NodeSecret(password.to_owned())),
        users,
        groups,
        refresh_interval: refresh_interval.ok_or_else(|| {
            invalid(REFRESH, "is not a duration of at least 1s", "write, for example, 5m")
        })?,
    }))
}

/// The settings by their variable names, without the password.
pub(super) fn redacted(settings: &LdapSettings) -> [(&'static str, Option<String>); 10] {
    let switch = |is_on| if is_on { "on" } else { "off" }.to_owned();
    let servers = settings.servers.iter().map(|(host, port)| format!("{host}:{port}"));
    let all = [
        (SERVER_ADDR, servers.collect::<Vec<_>>().join(",")),
        (STARTTLS, switch(settings.transport == LdapTransport::StartTls)),
        (INSECURE, switch(settings.transport == LdapTransport::Plain)),
        (SKIP_VERIFY, switch(settings.skips_verification)),
        (BIND_DN, settings.bind_dn.clone()),
        (USER_BASE, settings.users.bases.join(";")),
        (USER_FILTER, settings.users.filter.clone()),
        (GROUP_BASE, settings.groups.bases.join(";")),
        (GROUP_FILTER, settings.groups.filter.clone()),
        (REFRESH, format!("{:?}", settings.refresh_interval)),
    ];
    all.map(|(name, value)| (name, Some(value).filter(|value| !value.is_empty())))
}

/// The settings that must be the same on all nodes, because the nodes' periodic refreshes of LDAP
/// users would otherwise undo each other's changes.
pub(super) fn shared(settings: &LdapSettings) -> String {
    let search = |it: &LdapSearch| format!("{} {}", it.bases.join(";"), it.filter);
    format!("{} {}", search(&settings.users), search(&settings.groups))
}

fn read_search<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    base_name: &str,
    filter_name: &str,
    example: &str,
) -> Result<LdapSearch, FatalError> {
    let bases = env(base_name).unwrap_or_default().split(';').map(str::trim);
    let bases: Vec<_> = bases.filter(|base| !base.is_empty()).map(str::to_owned).collect();
    if bases.is_empty() || !bases.iter().all(|base| base.contains('=')) {
        let fix = "write a DN such as dc=example,dc=org, or several separated by `;`";
        return Err(invalid(base_name, "is missing or is not a DN", fix));
    }
    let search =
        LdapSearch { bases, filter: env(filter_name).unwrap_or_default().trim().to_owned() };
    let fix = format!("write a filter such as {example}");
    if !search.has_valid_filter() {
        return Err(invalid(filter_name, "is missing or is not an LDAP filter", &fix));
    }
    if search.filter_for("name", "cn=name") == search.filter {
        return Err(invalid(filter_name, "would find the same entries for every user", &fix));
    }
    Ok(search)
}

fn parse_server(text: &str, transport: LdapTransport) -> Result<(String, u16), FatalError> {
    let default_port = if transport == LdapTransport::Tls { 636 } else { 389 };
    let server = text.parse::<Authority>().ok().and_then(|address| {
        let port = match text.strip_prefix(address.host())? {
            "" => default_port,
            rest => rest.strip_prefix(':')?.parse().ok()?,
        };
        (!address.host().is_empty()).then(|| (address.host().to_owned(), port))
    });
    let fix = "write, for example, ldap.example.org:636, without ldap:// or ldaps://";
    server.ok_or_else(|| invalid(SERVER_ADDR, "is not of the form HOST:PORT", fix))
}

fn invalid(name: &str, problem: &str, fix: &str) -> FatalError {
    FatalError::new(format!("invalid settings: {name} {problem}"), fix)
}
