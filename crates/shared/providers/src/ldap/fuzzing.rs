//! The entry points for `testbed/fuzz`. Release builds do not have them.

use ldap3::SearchEntry;

use super::{account, queries::login_names, settings::LdapSearch};

/// Reads an account with one attribute, and returns whether that gives it an ID or blocks it.
///
/// # Panics
/// If the ID results in an invalid search filter.
pub fn parse_attribute(name: &str, value: &[u8]) -> bool {
    let mut entry = SearchEntry { dn: String::new(), attrs: [].into(), bin_attrs: [].into() };
    if let Ok(text) = str::from_utf8(value) {
        entry.attrs.insert(name.to_owned(), vec![text.to_owned()]);
    } else {
        entry.bin_attrs.insert(name.to_owned(), vec![value.to_vec()]);
    }
    let id = account::id_of(&entry);
    assert!(id.is_empty() || ldap3::parse_filter(account::id_filter(&id)).is_ok());
    let is_locked = account::is_locked_out(&entry) || account::locked_since(&entry).is_some();
    account::is_blocked(&entry, 1_700_000_000) || is_locked || !id.is_empty()
}

/// Reads an entry with one attribute, and returns whether that gives it a login name.
///
/// # Panics
/// If the name makes the user filter invalid, or adds a comparison or a wildcard to it.
pub fn parse_login_names(attribute: &str, value: &str) -> bool {
    let filter = "(|(uid=%s)(proxyAddresses=smtp:%s@corp.test))".to_owned();
    let users = LdapSearch { bases: Vec::new(), filter };
    let attrs = [(attribute.to_owned(), vec![value.to_owned()])].into();
    let entry = SearchEntry { dn: String::new(), attrs, bin_attrs: [].into() };
    let names = login_names(&users, &entry);
    for name in &names {
        let filter = users.filter_for(name, "");
        assert!(ldap3::parse_filter(&filter).is_ok(), "{filter}");
        assert!(filter.matches(['(', '*']).eq(users.filter.matches('(')), "{filter}");
    }
    !names.is_empty()
}
