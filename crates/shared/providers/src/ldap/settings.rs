//! The settings of the LDAP client.

use std::time::Duration;

use holdfast_services::NodeSecret;
use ldap3::ldap_escape;

/// How to reach the server, and how to find users and groups in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LdapSettings {
    /// The hosts and ports of equivalent servers.
    pub servers: Vec<(String, u16)>,
    /// How connections are protected.
    pub transport: LdapTransport,
    /// Whether the server's certificate is accepted without a check.
    pub skips_verification: bool,
    /// The lookup account; empty for anonymous searches.
    pub bind_dn: String,
    /// The lookup account's password.
    pub bind_password: Option<NodeSecret>,
    /// The search for a user by login name.
    pub users: LdapSearch,
    /// The search for a user's groups.
    pub groups: LdapSearch,
    /// How often the records of LDAP users are checked against the server.
    pub refresh_interval: Duration,
}

/// How connections to the server are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LdapTransport {
    /// TLS from the first byte.
    Tls,
    /// TLS after the StartTLS operation.
    StartTls,
    /// No encryption.
    Plain,
}

/// A search in any number of subtrees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LdapSearch {
    /// The DNs of the subtrees.
    pub bases: Vec<String>,
    /// `%s` stands for the login name, and `%d` for the user's DN.
    pub filter: String,
}

impl LdapSearch {
    /// The filter for one user. The values are escaped, and are not searched for placeholders.
    pub fn filter_for(&self, name: &str, dn: &str) -> String {
        let parts = self.filter.split("%s").map(|part| part.replace("%d", &ldap_escape(dn)));
        parts.collect::<Vec<_>>().join(&*ldap_escape(name))
    }

    /// Whether the filter has a valid syntax.
    pub fn has_valid_filter(&self) -> bool {
        ldap3::parse_filter(self.filter_for("name", "cn=name")).is_ok()
    }
}
