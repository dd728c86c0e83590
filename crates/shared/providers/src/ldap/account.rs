//! Reads an account's ID, and whether it is locked or has expired, from its LDAP attributes.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use ldap3::SearchEntry;
use time::OffsetDateTime;

/// The attributes that identify an entry for its whole life, in the order of preference.
const ID_ATTRIBUTES: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];

/// Whether an attribute's value blocks the account at a Unix time.
type BlockTest = fn(&str, i64) -> bool;

const BLOCK_TESTS: [(&str, BlockTest); 8] = [
    ("userAccountControl", has_blocking_flag),
    ("msDS-User-Account-Control-Computed", has_blocking_flag),
    ("accountExpires", is_past_file_time),
    ("shadowExpire", is_past_day),
    ("nsAccountLock", |value, _| value.eq_ignore_ascii_case("true")),
    ("pwdAccountLockedTime", |_, _| true),
    ("pwdEndTime", is_past_time),
    ("krbPrincipalExpiration", is_past_time),
];

/// The attributes to request. Servers ignore those that they do not know.
pub(super) fn attributes() -> Vec<&'static str> {
    ID_ATTRIBUTES.into_iter().chain(BLOCK_TESTS.map(|(name, _)| name)).collect()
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
    const DISABLED: i64 = 0x2;
    const LOCKED_OUT: i64 = 0x10;
    value.parse::<i64>().is_ok_and(|flags| flags & (DISABLED | LOCKED_OUT) != 0)
}

/// Active Directory counts steps of 100 ns since 1601, and 0 means never.
fn is_past_file_time(value: &str, now: i64) -> bool {
    const SECONDS_TO_1970: i64 = 11_644_473_600;
    value.parse::<i64>().is_ok_and(|steps| steps > 0 && steps / 10_000_000 <= now + SECONDS_TO_1970)
}

/// Days since 1970. Tools write 0 or -1 for never.
fn is_past_day(value: &str, now: i64) -> bool {
    value.parse::<i64>().is_ok_and(|day| day > 0 && day <= now / 86_400)
}

/// A generalized time in UTC, such as `20300131235959Z`, sorts like its text.
fn is_past_time(value: &str, now: i64) -> bool {
    let now = OffsetDateTime::from_unix_timestamp(now).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = now.to_calendar_date();
    let month = u8::from(month);
    let (hour, minute, second) = now.to_hms();
    let now = format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}");
    value.trim_end_matches('Z') <= now.as_str()
}
