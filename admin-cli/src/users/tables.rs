//! Formats users, groups, policies and access keys as text tables.

use comfy_table::{Cell, ContentArrangement};
use holdfast_types::view::{
    AccessKeyView, CreatedKeyView, DecisionView, GroupView, ImportedView, PolicyView, UserView,
};

use super::input;
use crate::tables::{format_timestamp, number, table};

pub(super) fn users(users: &[UserView]) -> String {
    if users.is_empty() {
        return "there are no users except root; create one with `adminctl user add NAME --policy \
             readwrite`"
            .to_owned();
    }
    let mut rows = table(&["USER", "STATE", "POLICIES", "GROUPS", "ACCESS KEYS", "CREATED"]);
    for user in users {
        rows.add_row([
            Cell::new(&user.user),
            Cell::new(state(user.is_enabled)),
            Cell::new(user.policies.join(", ")),
            Cell::new(user.groups.join(", ")),
            number(user.access_keys),
            Cell::new(format_timestamp(user.created_at)),
        ]);
    }
    rows.to_string()
}

pub(super) fn groups(groups: &[GroupView]) -> String {
    if groups.is_empty() {
        return "there are no groups; create one with `adminctl group add NAME USER`".to_owned();
    }
    let mut rows = table(&["GROUP", "STATE", "POLICIES", "MEMBERS"]);
    for group in groups {
        rows.add_row([
            Cell::new(&group.group),
            Cell::new(state(group.is_enabled)),
            Cell::new(group.policies.join(", ")),
            Cell::new(group.members.join(", ")),
        ]);
    }
    rows.to_string()
}

pub(super) fn policies(policies: &[PolicyView]) -> String {
    let mut rows = table(&["POLICY", "BUILT IN", "USERS", "GROUPS", "RULES"]);
    for policy in policies {
        rows.add_row([
            Cell::new(&policy.policy),
            Cell::new(if policy.is_built_in { "yes" } else { "" }),
            Cell::new(policy.users.join(", ")),
            Cell::new(policy.groups.join(", ")),
            Cell::new(if policy.is_minio { "MinIO" } else { "AWS" }),
        ]);
    }
    rows.to_string()
}

/// Prepares JSON for the terminal. adminctl escapes unprintable characters in its output, but its
/// escapes are not valid JSON, so this function replaces those characters first. Raw tabs and
/// carriage returns can only be white space between tokens, and become spaces or are dropped. The
/// other unprintable characters can only be inside strings, and become JSON escapes.
pub(super) fn printable_json(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for character in json.chars() {
        let mut buffer = [0; 4];
        let text = &*character.encode_utf8(&mut buffer);
        match character {
            '\r' => {}
            '\t' => shown.push_str("  "),
            _ if holdfast_preflight::text::printable(text) == text => shown.push(character),
            _ => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    shown.push_str(&format!("\\u{unit:04x}"));
                }
            }
        }
    }
    shown
}

pub(super) fn access_keys(keys: &[AccessKeyView]) -> String {
    if keys.is_empty() {
        return "no access keys; create one with `adminctl accesskey create USER --name PURPOSE`"
            .to_owned();
    }
    let mut rows = table(&["ACCESS KEY", "USER", "STATE", "LIMITED", "NAME", "EXPIRES"]);
    let now = input::now();
    for key in keys {
        let ends =
            if key.expires_at == 0 { "never".to_owned() } else { format_timestamp(key.expires_at) };
        rows.add_row([
            Cell::new(&key.access_key),
            Cell::new(&key.user),
            Cell::new(state_of(key, now)),
            Cell::new(if key.policy.is_empty() { "" } else { "by a policy" }),
            Cell::new(&key.name),
            Cell::new(ends),
        ]);
    }
    rows.to_string()
}

/// A new key with its secret.
pub(super) fn format_new_key(made: &CreatedKeyView) -> String {
    format!(
        "access key: {}\nsecret key: {}\nsave the secret key now; it will not be shown again",
        made.access_key, made.secret_key.0
    )
}

pub(super) fn new_secrets(keys: &[CreatedKeyView]) -> String {
    let mut rows = table(&["USER", "ACCESS KEY", "SECRET KEY"]);
    // A secret key that is broken across lines could not be copied.
    rows.set_content_arrangement(ContentArrangement::Disabled);
    for key in keys {
        rows.add_row([&key.user, &key.access_key, &key.secret_key.0].map(Cell::new));
    }
    format!("{rows}\nsave the secret keys now; they will not be shown again")
}

pub(super) fn decision(decision: &DecisionView) -> String {
    let DecisionView { user, action, resource, why, note, .. } = decision;
    let verdict = if decision.is_allowed { "allowed" } else { "refused" };
    let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
    format!("{verdict}: {user}, {action} on {resource}{note}\n{why}")
}

pub(super) fn imported(entries: &[ImportedView]) -> String {
    let count = |outcome: &str| entries.iter().filter(|entry| entry.outcome == outcome).count();
    let mut rows = table(&["KIND", "NAME", "OUTCOME", "REASON"]);
    for entry in entries.iter().filter(|entry| entry.outcome != "added") {
        rows.add_row([&entry.kind, &entry.name, &entry.outcome, &entry.why]);
    }
    let counts = format!(
        "{} added, {} skipped, {} failed",
        count("added"),
        count("skipped"),
        count("failed")
    );
    if rows.is_empty() { counts } else { format!("{rows}\n{counts}") }
}

const fn state(is_enabled: bool) -> &'static str {
    if is_enabled { "enabled" } else { "disabled" }
}

/// The state of an access key at `now`, in seconds since 1970.
const fn state_of(key: &AccessKeyView, now: u64) -> &'static str {
    let has_ended = key.expires_at != 0 && key.expires_at <= now;
    if has_ended { "expired" } else { state(key.is_enabled) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key is shown as expired from its expiry time on, whether or not it is enabled.
    #[test]
    fn keys_that_have_ended_are_shown_so() {
        for (expires_at, is_enabled, expected) in [
            (0, true, "enabled"),
            (0, false, "disabled"),
            (101, true, "enabled"),
            (100, true, "expired"),
            (100, false, "expired"),
        ] {
            let key = AccessKeyView { expires_at, is_enabled, ..AccessKeyView::default() };
            assert_eq!(state_of(&key, 100), expected, "{key:?}");
        }
    }
}
