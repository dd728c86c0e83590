//! Finds users and their groups. Binds and group searches use the server's own spelling of a DN.

use holdfast_iam::directory::{DistinguishedName, LdapUser};
use ldap3::SearchEntry;

use super::connection::LdapConnection;
use crate::config::ldap::LdapSettings;

/// Asks for no attribute (RFC 4511, section 4.5.1.8).
const NO_ATTRIBUTE: &str = "1.1";

/// A connection that is bound as the lookup account.
pub(super) struct LdapQueries<'a> {
    pub(super) connection: LdapConnection,
    pub(super) settings: &'a LdapSettings,
}

impl<'a> LdapQueries<'a> {
    pub(super) async fn authenticate(
        mut self,
        name: &str,
        password: &str,
    ) -> Result<Option<LdapUser>, String> {
        let Some(entry) = self.only_entry(name).await? else { return Ok(None) };
        if !self.connection.bind(&entry.dn, password).await? {
            return Ok(None);
        }
        self.connection.bind_for_lookups(self.settings).await?;
        self.with_groups(&entry, name).await.map(Some)
    }

    pub(super) async fn user_by_name(&mut self, name: &str) -> Result<Option<LdapUser>, String> {
        let Some(entry) = self.only_entry(name).await? else { return Ok(None) };
        self.with_groups(&entry, name).await.map(Some)
    }

    /// The user at `dn`, if the user filter finds them under `last_name` or their current name.
    pub(super) async fn user_by_dn(
        &mut self,
        dn: &DistinguishedName,
        last_name: &str,
    ) -> Result<Option<LdapUser>, String> {
        if let Some(user) = self.user_by_both(dn, last_name).await? {
            return Ok(Some(user));
        }
        let login = self.login_attribute();
        let entry = self.connection.read(dn.as_str(), login.attribute).await?;
        match entry.and_then(|entry| login.name_in(&entry)) {
            Some(name) if name != last_name => self.user_by_both(dn, &name).await,
            _ => Ok(None),
        }
    }

    pub(super) async fn group(
        &mut self,
        dn: &DistinguishedName,
    ) -> Result<Option<DistinguishedName>, String> {
        let entry = self.connection.read(dn.as_str(), NO_ATTRIBUTE).await?;
        let bases = &self.settings.groups.bases;
        let found = entry.as_ref().map(dn_of).transpose()?;
        Ok(found.filter(|dn| bases.iter().any(|base| dn.is_within(base))))
    }

    /// Fails if the lookup account cannot search one of the base DNs.
    pub(super) async fn check_bases(&mut self) -> Result<(), String> {
        for search in [&self.settings.users, &self.settings.groups] {
            let filter = search.filter_for("holdfast-check", "cn=holdfast-check");
            self.connection.search(&search.bases, &filter, NO_ATTRIBUTE).await?;
        }
        Ok(())
    }

    async fn user_by_both(
        &mut self,
        dn: &DistinguishedName,
        name: &str,
    ) -> Result<Option<LdapUser>, String> {
        for entry in self.entries_named(name).await? {
            if dn_of(&entry)?.key() == dn.key() {
                return self.with_groups(&entry, name).await.map(Some);
            }
        }
        Ok(None)
    }

    /// The entry that `typed` finds, unless another one has the same login name. A filter that also
    /// accepts a mail address would otherwise give two people one `ldap:username`.
    async fn only_entry(&mut self, typed: &str) -> Result<Option<SearchEntry>, String> {
        let mut entries = self.entries_named(typed).await?;
        if let [entry] = entries.as_slice()
            && let Some(name) = self.login_attribute().name_in(entry).filter(|name| name != typed)
        {
            let mut others = self.entries_named(&name).await?;
            others.retain(|other| other.dn != entry.dn);
            entries.extend(others);
        }
        if let [first, second, ..] = entries.as_slice() {
            tracing::warn!(
                "the LDAP users `{}` and `{}` have the same login name, so neither can sign in; \
                 narrow HOLDFAST_LDAP_USER_DN_SEARCH_FILTER",
                first.dn,
                second.dn
            );
            return Ok(None);
        }
        Ok(entries.pop())
    }

    async fn entries_named(&mut self, name: &str) -> Result<Vec<SearchEntry>, String> {
        if name.is_empty() {
            return Ok(Vec::new());
        }
        let users = &self.settings.users;
        let attribute = self.login_attribute().attribute;
        self.connection.search(&users.bases, &users.filter_for(name, ""), attribute).await
    }

    async fn with_groups(&mut self, entry: &SearchEntry, typed: &str) -> Result<LdapUser, String> {
        // Servers ignore case and spaces, so the typed name could evade a policy's condition.
        let username = self.login_attribute().name_in(entry);
        let username = username.unwrap_or_else(|| typed.trim().to_lowercase());
        let search = &self.settings.groups;
        let filter = search.filter_for(&username, &entry.dn);
        let groups = self.connection.search(&search.bases, &filter, NO_ATTRIBUTE).await?;
        let groups = groups.iter().map(dn_of).collect::<Result<_, _>>()?;
        Ok(LdapUser { dn: dn_of(entry)?, username, groups })
    }

    fn login_attribute(&self) -> LoginAttribute<'a> {
        let unknown = LoginAttribute { attribute: NO_ATTRIBUTE, prefix: "", suffix: "" };
        LoginAttribute::of(&self.settings.users.filter).unwrap_or(unknown)
    }
}

/// The first comparison with the login name in the user filter: `(ATTRIBUTE=PREFIX%sSUFFIX)`.
struct LoginAttribute<'a> {
    attribute: &'a str,
    prefix: &'a str,
    suffix: &'a str,
}

impl<'a> LoginAttribute<'a> {
    fn of(filter: &'a str) -> Option<Self> {
        let (before, after) = filter.split_once("%s")?;
        let (attribute, prefix) = before.rsplit('(').next()?.split_once('=')?;
        let attribute = attribute.split(':').next().filter(|name| !name.is_empty())?;
        Some(Self { attribute, prefix, suffix: after.split(')').next()? })
    }

    /// The login name in an entry that was read with this attribute alone.
    fn name_in(&self, entry: &SearchEntry) -> Option<String> {
        let mut attributes = entry.attrs.iter();
        let named = attributes.find(|(name, _)| name.eq_ignore_ascii_case(self.attribute));
        // A server returns an attribute under its primary name, even if the filter has an alias.
        let (_, values) = named.or_else(|| entry.attrs.iter().min())?;
        values.iter().find_map(|value| {
            let (prefix, rest) = value.split_at_checked(self.prefix.len())?;
            let (name, suffix) =
                rest.split_at_checked(rest.len().checked_sub(self.suffix.len())?)?;
            let fits = prefix.eq_ignore_ascii_case(self.prefix)
                && suffix.eq_ignore_ascii_case(self.suffix);
            fits.then(|| name.to_owned())
        })
    }
}

fn dn_of(entry: &SearchEntry) -> Result<DistinguishedName, String> {
    let unreadable = || format!("the LDAP server returned `{}`, which is not a full DN", entry.dn);
    DistinguishedName::parse(&entry.dn).ok_or_else(unreadable)
}
