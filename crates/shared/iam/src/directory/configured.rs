//! The identity providers in a node's settings. The credentials of external users are checked
//! against the settings on each request, and lose any access that the settings no longer grant.

use std::collections::BTreeMap;

/// Pairs of a pattern for OpenID subjects (the `sub` claim) and comma-separated policy names. A
/// final `*` in a pattern matches any suffix.
pub type SubjectPolicies = [(String, String)];

/// The identity providers that a node is configured for.
pub trait ConfiguredProviders: Send + Sync + 'static {
    /// Whether there is an LDAP server.
    fn has_ldap(&self) -> bool;

    /// The policies that the settings assign to subjects of the provider that made these claims.
    /// The list is empty if tokens name their own policies. Returns `None` if the provider or
    /// setting that gave this user their policies is no longer configured.
    fn subject_policies(&self, claims: &BTreeMap<String, String>) -> Option<&SubjectPolicies>;
}

/// The names of the policies of all patterns that match `subject`.
pub fn policies_of_subject<'a>(
    all: &'a SubjectPolicies,
    subject: &'a str,
) -> impl Iterator<Item = &'a str> {
    let is_match = move |pattern: &str| {
        pattern.strip_suffix('*').map_or(pattern == subject, |it| subject.starts_with(it))
    };
    let own = all.iter().filter(move |(pattern, _)| is_match(pattern));
    own.flat_map(|(_, names)| names.split(',')).map(str::trim).filter(|name| !name.is_empty())
}
