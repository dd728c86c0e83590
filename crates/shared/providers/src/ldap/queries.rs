//! Finds users and their groups. Binds and group searches use the server's own spelling of a DN.

use std::collections::BTreeSet;

use holdfast_iam::directory::{DistinguishedName, ExternalUser, LdapUser};
use ldap3::SearchEntry;

use super::{
    account,
    connection::{ANY_ENTRY, LdapConnection},
    lockout::{self, LockoutEnd},
};
use crate::ldap::settings::{LdapSearch, LdapSettings};

/// Asks for no attribute (RFC 4511, section 4.5.1.8).
const NO_ATTRIBUTE: &str = "1.1";

/// How often Active Directory is asked whether a lockout has ended.
const LOCKOUT_CHECK_SECONDS: i64 = 15;

/// A connection that is bound as the *lookup account*, with which the cluster searches.
pub(super) struct LdapQueries<'a> {
    pub(super) connection: LdapConnection,
    pub(super) settings: &'a LdapSettings,
    pub(super) now_seconds: i64,
    /// Collects the missing group base DNs during a *refresh*, the periodic check of known users.
    /// Outside a refresh this is `None`, and a missing base DN is an error.
    pub(super) missing_group_bases: Option<Vec<String>>,
    /// Set when an account is found to be locked after wrong passwords.
    pub(super) lockout: Option<LockoutEnd>,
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
        // The bind may have cleared a lockout that had run out.
        self.usable_user(&entry.dn, name).await
    }

    pub(super) async fn user_by_name(&mut self, name: &str) -> Result<Option<LdapUser>, String> {
        let Some(entry) = self.only_entry(name).await? else { return Ok(None) };
        self.with_groups(&entry, name).await.map(Some)
    }

    /// The user at `dn`, if they may sign in under `last_name`, their last known login name, or
    /// under a current one. This reads their entry directly, without searching the user base DNs.
    pub(super) async fn user_by_dn(
        &mut self,
        dn: &DistinguishedName,
        last_name: &str,
    ) -> Result<Option<LdapUser>, String> {
        if !self.settings.users.bases.iter().any(|base| dn.is_within(base)) {
            return Ok(None);
        }
        if let Some(user) = self.usable_user(dn.as_str(), last_name).await? {
            return Ok(Some(user));
        }
        let attributes = user_attributes(&self.settings.users);
        let entry = self.connection.read(dn.as_str(), ANY_ENTRY, &attributes).await?;
        let names =
            entry.map(|entry| login_names(&self.settings.users, &entry)).unwrap_or_default();
        for name in names {
            if let Some(user) = self.usable_user(dn.as_str(), &name).await? {
                return Ok(Some(user));
            }
        }
        Ok(None)
    }

    /// The refreshed record of a user. If a group base DN is missing, the user's groups below it
    /// are not dropped, because they may have Deny policies. The record then stays as it is, or is
    /// suspended if anything else about the user changed.
    pub(super) async fn refreshed(
        &mut self,
        dn: &DistinguishedName,
        known: Option<&ExternalUser>,
    ) -> Result<Option<ExternalUser>, String> {
        let last_name = known.and_then(ExternalUser::login_name).unwrap_or_default();
        self.missing_group_bases = Some(Vec::new());
        let found = self.user_by_dn(dn, last_name).await;
        let missing = self.missing_group_bases.take().unwrap_or_default();
        let found = found?.as_ref().map(ExternalUser::of_ldap);
        if found.is_some() && missing.is_empty() {
            return Ok(found);
        }
        if found.is_none() && known.is_none_or(|known| known.entry_id().is_empty()) {
            // A locked account needs its ID too, because it may be moved before it is unlocked.
            let id = self.id_at(dn).await?;
            if !id.is_empty() {
                let username = last_name.to_owned();
                let user = LdapUser { dn: dn.clone(), username, groups: Vec::new(), id };
                let mut record = ExternalUser::of_ldap(&user);
                record.is_active = false;
                return Ok(Some(record));
            }
        }
        let Some(mut record) = known.cloned() else { return Ok(None) };
        let is_unchanged = found.zip(record.to_ldap()).is_some_and(|(found, mut last)| {
            last.groups.retain(|group| !missing.iter().any(|base| group.is_within(base)));
            found.grants_same(&ExternalUser::of_ldap(&last)) && !found.is_namesake_of(&record)
        });
        record.is_active &= is_unchanged;
        Ok(Some(record))
    }

    /// The user with this ID, if their entry is no longer at `dn` and they may sign in.
    pub(super) async fn moved_user(
        &mut self,
        dn: &DistinguishedName,
        id: &str,
    ) -> Result<Option<LdapUser>, String> {
        if id.is_empty() || self.id_at(dn).await? == id {
            return Ok(None);
        }
        let bases = &self.settings.users.bases;
        let filter = account::id_filter(id);
        let (mut entries, _) =
            self.connection.search(bases, &filter, &account::attributes()).await?;
        entries.retain(|entry| account::id_of(entry) == id);
        let [entry] = entries.as_slice() else { return Ok(None) };
        self.user_by_dn(&dn_of(entry)?, "").await
    }

    /// The ID of the entry at `dn`; empty if there is none.
    async fn id_at(&mut self, dn: &DistinguishedName) -> Result<String, String> {
        let entry = self.connection.read(dn.as_str(), ANY_ENTRY, &account::attributes()).await?;
        Ok(entry.as_ref().map(account::id_of).unwrap_or_default())
    }

    pub(super) async fn group(
        &mut self,
        dn: &DistinguishedName,
    ) -> Result<Option<DistinguishedName>, String> {
        let entry = self.connection.read(dn.as_str(), ANY_ENTRY, &[NO_ATTRIBUTE]).await?;
        let bases = &self.settings.groups.bases;
        let found = entry.as_ref().map(dn_of).transpose()?;
        Ok(found.filter(|dn| bases.iter().any(|base| dn.is_within(base))))
    }

    /// An error for each base DN that the lookup account cannot search.
    pub(super) async fn failing_bases(&mut self, search: &LdapSearch) -> Vec<String> {
        let filter = search.filter_for("holdfast-check", "cn=holdfast-check");
        let mut failures = Vec::new();
        for base in &search.bases {
            let outcome = self.connection.check_base(base, &filter).await;
            failures.extend(outcome.err());
        }
        failures
    }

    /// The user at `dn`, if they match the filter and are neither locked nor expired.
    async fn usable_user(&mut self, dn: &str, name: &str) -> Result<Option<LdapUser>, String> {
        if name.is_empty() {
            return Ok(None);
        }
        let filter = self.settings.users.filter_for(name, "");
        let attributes = user_attributes(&self.settings.users);
        let entry = self.connection.read(dn, &filter, &attributes).await?;
        let Some(entry) = entry else { return Ok(None) };
        if account::is_locked_out(&entry) {
            self.lockout = Some(LockoutEnd::At(self.now_seconds + LOCKOUT_CHECK_SECONDS));
        }
        if account::is_blocked(&entry, self.now_seconds) {
            return Ok(None);
        }
        if let Some(since) = account::locked_since(&entry) {
            let end = lockout::find_end(&mut self.connection, &entry, since).await?;
            if !matches!(end, LockoutEnd::At(end) if end <= self.now_seconds) {
                self.lockout = Some(end);
                return Ok(None);
            }
        }
        self.with_groups(&entry, name).await.map(Some)
    }

    /// The entry that the user filter finds for the name `typed`, unless another entry has the same
    /// login name. A filter that also accepts a mail address would otherwise give two people one
    /// `ldap:username`.
    async fn only_entry(&mut self, typed: &str) -> Result<Option<SearchEntry>, String> {
        let mut entries = self.entries_named(typed).await?;
        if entries.is_empty() {
            // If no base DN can be searched, the settings are at fault and not the name.
            let users = &self.settings.users;
            let failures = self.failing_bases(users).await;
            if failures.len() == users.bases.len() {
                return Err(failures.join("; "));
            }
        }
        if let [entry] = entries.as_slice()
            && let Some(name) = login_names(&self.settings.users, entry)
                .into_iter()
                .next()
                .filter(|name| name != typed)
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
        let attributes = user_attributes(users);
        let filter = users.filter_for(name, "");
        let (entries, _) = self.connection.search(&users.bases, &filter, &attributes).await?;
        Ok(entries)
    }

    async fn with_groups(&mut self, entry: &SearchEntry, typed: &str) -> Result<LdapUser, String> {
        // The login name comes from the entry if possible. Servers ignore case and spaces, so a
        // user could type a spelling that evades a policy's condition.
        let names = login_names(&self.settings.users, entry);
        let username = names.first().cloned().unwrap_or_else(|| typed.trim().to_lowercase());
        let search = &self.settings.groups;
        let mut filters = BTreeSet::from([search.filter_for(&username, &entry.dn)]);
        // A group can list any name that the user can sign in with, and `memberUid` is
        // case-sensitive. A name that also finds somebody else is not this user's.
        let lower_case: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
        for name in [names, lower_case].concat() {
            let filter = search.filter_for(&name, &entry.dn);
            if !filters.contains(&filter) {
                let named = self.entries_named(&name).await?;
                if matches!(named.as_slice(), [only] if only.dn == entry.dn) {
                    filters.insert(filter);
                }
            }
        }
        let mut groups = Vec::new();
        for filter in filters {
            let (found, missing) =
                self.connection.search(&search.bases, &filter, &[NO_ATTRIBUTE]).await?;
            if let Some(bases) = &mut self.missing_group_bases {
                bases.extend(missing);
            } else if let Some(base) = missing.first() {
                return Err(format!(
                    "cannot search groups below `{base}`; check that this base DN exists"
                ));
            }
            for group in found {
                groups.push(dn_of(&group)?);
            }
        }
        groups.sort_by_cached_key(DistinguishedName::key);
        groups.dedup_by_key(|group| group.key());
        Ok(LdapUser { dn: dn_of(entry)?, username, groups, id: account::id_of(entry) })
    }
}

fn user_attributes(users: &LdapSearch) -> Vec<&str> {
    let mut attributes: Vec<&str> = account::attributes();
    attributes.extend(login_attributes(users).iter().map(|login| login.attribute));
    attributes
}

fn login_attributes(users: &LdapSearch) -> Vec<LoginAttribute<'_>> {
    users.filter.split('(').filter_map(LoginAttribute::of).collect()
}

/// The entry's login names, in the order of the user filter.
pub(super) fn login_names(users: &LdapSearch, entry: &SearchEntry) -> Vec<String> {
    // A server returns an attribute under its primary name, even if the filter has an alias.
    let asked = user_attributes(users);
    let is_asked = |name: &str| asked.iter().any(|it| it.eq_ignore_ascii_case(name));
    let aliased = entry.attrs.iter().filter(|(name, _)| !is_asked(name)).min();
    let mut names = Vec::new();
    for login in login_attributes(users) {
        let values = match (account::values_of(entry, login.attribute), aliased) {
            ([], Some((_, values))) => values.as_slice(),
            (values, _) => values,
        };
        names.extend(values.iter().filter_map(|value| login.name_in(value)));
    }
    names
}

/// A comparison with the login name in the user filter: `(ATTRIBUTE=PREFIX%sSUFFIX)`.
struct LoginAttribute<'a> {
    attribute: &'a str,
    prefix: &'a str,
    suffix: &'a str,
}

impl<'a> LoginAttribute<'a> {
    fn of(comparison: &'a str) -> Option<Self> {
        let (before, after) = comparison.split_once("%s")?;
        let (attribute, prefix) = before.split_once('=')?;
        let attribute = attribute.split(':').next().filter(|name| !name.is_empty())?;
        Some(Self { attribute, prefix, suffix: after.split(')').next()? })
    }

    /// The login name in a value of this attribute.
    fn name_in(&self, value: &str) -> Option<String> {
        let (prefix, rest) = value.split_at_checked(self.prefix.len())?;
        let (name, suffix) = rest.split_at_checked(rest.len().checked_sub(self.suffix.len())?)?;
        let fits =
            prefix.eq_ignore_ascii_case(self.prefix) && suffix.eq_ignore_ascii_case(self.suffix);
        fits.then(|| name.to_owned())
    }
}

fn dn_of(entry: &SearchEntry) -> Result<DistinguishedName, String> {
    let unreadable = || format!("the LDAP server returned `{}`, which is not a full DN", entry.dn);
    DistinguishedName::parse(&entry.dn).ok_or_else(unreadable)
}
