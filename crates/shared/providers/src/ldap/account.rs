//! Reads an account's ID, and whether it is locked or has expired, from its LDAP attributes.

use std::fmt::Write as _;

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use ldap3::SearchEntry;
use time::{Date, OffsetDateTime};

/// The attributes that identify an entry for its whole life, in the order of preference.
const ID_ATTRIBUTES: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];

/// Whether an attribute's value blocks the account at a Unix time.
type BlockTest = fn(&str, i64) -> bool;

/// The attribute with the time at which OpenLDAP locked the account. OpenLDAP keeps it until the
/// next sign-in, even after the lockout has ended.
const LOCKED_TIME: &str = "pwdAccountLockedTime";

/// The DN of the account's password policy, unless the server's default applies.
pub(super) const PASSWORD_POLICY: &str = "pwdPolicySubentry";

/// The attribute with the account flags that Active Directory computes. The server clears
/// [`LOCKED_OUT`] in it when a lockout ends.
const COMPUTED_FLAGS: &str = "msDS-User-Account-Control-Computed";
const DISABLED: i64 = 0x2;
const LOCKED_OUT: i64 = 0x10;

const BLOCK_TESTS: [(&str, BlockTest); 8] = [
    ("userAccountControl", has_blocking_flag),
    (COMPUTED_FLAGS, has_blocking_flag),
    ("accountExpires", is_past_file_time),
    ("shadowExpire", is_past_day),
    ("nsAccountLock", |value, _| value.eq_ignore_ascii_case("true")),
    // The value `000001010000Z` is not a time, and locks the account for good.
    (LOCKED_TIME, |value, _| parse_time(value).is_none()),
    ("pwdEndTime", is_past_time),
    ("krbPrincipalExpiration", is_past_time),
];

/// The attributes to request. Servers ignore those that they do not know.
pub(super) fn attributes() -> Vec<&'static str> {
    let tested = BLOCK_TESTS.map(|(name, _)| name);
    ID_ATTRIBUTES.into_iter().chain(tested).chain([PASSWORD_POLICY]).collect()
}

/// A filter that finds at least the entry with this ID.
pub(super) fn id_filter(id: &str) -> String {
    let mut filter = "(|".to_owned();
    let mut add = |attribute: &str, value: &[u8]| {
        let escaped = value.iter().fold(String::new(), |mut text, byte| {
            write!(text, "\\{byte:02x}").expect("writing to a string does not fail");
            text
        });
        filter.extend(["(", attribute, "=", &escaped, ")"]);
    };
    ID_ATTRIBUTES.into_iter().for_each(|attribute| add(attribute, id.as_bytes()));
    if let Ok(binary) = STANDARD_NO_PAD.decode(id) {
        add(ID_ATTRIBUTES[0], &binary);
    }
    filter + ")"
}

/// When OpenLDAP locked the account after wrong passwords, in Unix seconds.
pub(super) fn locked_since(entry: &SearchEntry) -> Option<i64> {
    parse_time(values_of(entry, LOCKED_TIME).first()?)
}

/// Whether Active Directory has locked the account after wrong passwords.
pub(super) fn is_locked_out(entry: &SearchEntry) -> bool {
    let mut flags = values_of(entry, COMPUTED_FLAGS).iter().filter_map(|it| it.parse::<i64>().ok());
    flags.any(|flags| flags & LOCKED_OUT != 0)
}

/// Parses a generalized time in UTC that has seconds, such as `20300131235959Z`.
fn parse_time(value: &str) -> Option<i64> {
    let two = |at: usize| value.get(at..at + 2)?.parse::<u8>().ok();
    let year = value.get(..4)?.parse().ok().filter(|year| *year >= 1970)?;
    let date = Date::from_calendar_date(year, two(4)?.try_into().ok()?, two(6)?).ok()?;
    Some(date.with_hms(two(8)?, two(10)?, two(12)?).ok()?.assume_utc().unix_timestamp())
}

/// The entry's ID; empty if the server shows none.
pub(super) fn id_of(entry: &SearchEntry) -> String {
    let id = ID_ATTRIBUTES.into_iter().find_map(|attribute| {
        // A binary value arrives as text if it happens to be valid UTF-8.
        values_of(entry, attribute).first().cloned().or_else(|| {
            let mut binary = entry.bin_attrs.iter();
            let (_, values) = binary.find(|(name, _)| name.eq_ignore_ascii_case(attribute))?;
            Some(STANDARD_NO_PAD.encode(values.first()?))
        })
    });
    id.unwrap_or_default()
}

pub(super) fn is_blocked(entry: &SearchEntry, now_seconds: i64) -> bool {
    BLOCK_TESTS.into_iter().any(|(attribute, blocks)| {
        values_of(entry, attribute).iter().any(|value| blocks(value, now_seconds))
    })
}

pub(super) fn values_of<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    let found = entry.attrs.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
    found.map(|(_, values)| values.as_slice()).unwrap_or_default()
}

fn has_blocking_flag(value: &str, _: i64) -> bool {
    value.parse::<i64>().is_ok_and(|flags| flags & (DISABLED | LOCKED_OUT) != 0)
}

/// Active Directory counts steps of 100 ns since 1601, and 0 means never.
fn is_past_file_time(value: &str, now: i64) -> bool {
    const SECONDS_TO_1970: i64 = 11_644_473_600;
    value.parse::<i64>().is_ok_and(|steps| steps > 0 && steps / 10_000_000 <= now + SECONDS_TO_1970)
}

/// Whether the day in `value`, counted from 1970, has begun. Tools write 0 or -1 for never.
fn is_past_day(value: &str, now: i64) -> bool {
    value.parse::<i64>().is_ok_and(|day| day > 0 && day <= now / 86_400)
}

/// Whether a time such as `20300131235959Z` has passed. Such UTC times can be compared as text.
fn is_past_time(value: &str, now: i64) -> bool {
    let now = OffsetDateTime::from_unix_timestamp(now).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = now.to_calendar_date();
    let month = u8::from(month);
    let (hour, minute, second) = now.to_hms();
    let now = format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}");
    value.trim_end_matches('Z') <= now.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_id_is_searched_by_its_bytes() {
        let filter = id_filter(&STANDARD_NO_PAD.encode([0xff, b'*', 0]));
        assert!(filter.ends_with(r"(objectGUID=\ff\2a\00))"), "{filter}");
        assert!(ldap3::parse_filter(filter).is_ok());
    }
}
