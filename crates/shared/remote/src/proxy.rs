//! The proxy variables, read as Go reads them, so that a setup made for MinIO keeps its meaning.

use std::net::IpAddr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_iam::IpNetwork;
use http::HeaderValue;
use percent_encoding::percent_decode_str;

use crate::origin::UrlOrigin;

/// Which servers are reached through which proxy. The default is no proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxySettings {
    /// An invalid value fails only the requests that need it, because the variable may be meant
    /// for other programs.
    http: Option<Result<ForwardProxy, String>>,
    https: Option<Result<ForwardProxy, String>>,
    /// `NO_PROXY`, in lower case.
    exceptions: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForwardProxy {
    variable: &'static str,
    pub(crate) origin: UrlOrigin,
    pub(crate) authorization: Option<HeaderValue>,
}

impl ProxySettings {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, or else the same names in lower case.
    pub fn read(env: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: [&'static str; 2]| {
            let mut values = names.into_iter().filter_map(|name| Some((name, env(name)?)));
            values.find(|(_, text)| !text.trim().is_empty())
        };
        let proxy = |(name, text): (&'static str, String)| {
            // The value is not shown, because it may hold a password.
            ForwardProxy::parse(name, text.trim()).ok_or_else(|| {
                format!("{name} is not of the form http(s)://[USER:PASSWORD@]HOST:PORT")
            })
        };
        Self {
            http: first(["HTTP_PROXY", "http_proxy"]).map(proxy),
            https: first(["HTTPS_PROXY", "https_proxy"]).map(proxy),
            exceptions: first(["NO_PROXY", "no_proxy"]).unwrap_or_default().1.to_ascii_lowercase(),
        }
    }

    /// For each variable that is set, its proxy without the password, or why it is invalid.
    pub fn describe(&self) -> impl Iterator<Item = Result<String, String>> {
        self.http.iter().chain(&self.https).map(|proxy| proxy.clone().map(|it| it.name()))
    }

    /// The proxy for a server; `None` for a direct connection.
    pub(crate) fn select(&self, server: &UrlOrigin) -> Result<Option<&ForwardProxy>, String> {
        let proxy = if server.has_tls { &self.https } else { &self.http };
        let Some(proxy) = proxy else { return Ok(None) };
        let host = server.host.trim_end_matches('.');
        let mut exceptions = self.exceptions.split(|c: char| c == ',' || c.is_whitespace());
        if is_local(host) || exceptions.any(|entry| is_excepted(entry, host, server.port)) {
            return Ok(None);
        }
        proxy.as_ref().map(Some).map_err(|why| format!("{why}; fix it, or add {host} to NO_PROXY"))
    }
}

impl ForwardProxy {
    fn parse(variable: &'static str, text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (credentials, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let origin = UrlOrigin::of(&format!("{scheme}://{address}").parse().ok()?)?;
        let authorization = (!credentials.is_empty()).then(|| basic_authorization(credentials));
        Some(Self { variable, origin, authorization })
    }

    fn name(&self) -> String {
        format!("the proxy {} ({})", self.origin, self.variable)
    }

    /// The message for a failure to reach `server` through this proxy.
    pub(crate) fn failure(&self, server: &UrlOrigin, why: &str) -> String {
        format!("{}: {why}; to connect directly, add {} to NO_PROXY", self.name(), server.host)
    }
}

fn basic_authorization(credentials: &str) -> HeaderValue {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let pair: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)));
    let mut value = value.expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}

/// Whether the host means "this machine". A proxy would connect to itself for such a host.
fn is_local(host: &str) -> bool {
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

/// Whether one entry of `NO_PROXY` covers a server.
fn is_excepted(entry: &str, host: &str, port: u16) -> bool {
    // The last group of an IPv6 address is not a port.
    let entry = match IpNetwork::read(entry) {
        Some(_) => entry,
        None => entry.strip_suffix(&format!(":{port}")).unwrap_or(entry),
    };
    if entry == "*" {
        return true;
    }
    if let Ok(address) = host.parse() {
        return IpNetwork::read(entry.trim_matches(['[', ']'])).is_some_and(|it| it.has(address));
    }
    let domain = entry.trim_start_matches('*').trim_end_matches('.');
    let Some(before) = host.strip_suffix(domain) else { return false };
    before.is_empty() || before.ends_with('.') || domain.starts_with('.')
}
