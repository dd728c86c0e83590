//! The entry point for `testbed/fuzz`. Release builds do not have it.

use ldap3::SearchEntry;

use super::account;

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
