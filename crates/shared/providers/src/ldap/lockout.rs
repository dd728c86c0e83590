//! Finds out how long OpenLDAP's password policy (slapo-ppolicy(5)) locks an account.

use ldap3::SearchEntry;

use super::{
    account::{PASSWORD_POLICY, values_of},
    connection::{ANY_ENTRY, LdapConnection},
};

const DURATION: &str = "pwdLockoutDuration";

/// When a lockout after wrong passwords ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LockoutEnd {
    /// At this Unix time. For Active Directory, it is the time to ask again.
    At(i64),
    /// Only an administrator ends it.
    Never,
    /// The cluster's own LDAP account cannot read the policy.
    Unknown,
}

/// The end of the lockout of `user` that began at `since`.
pub(super) async fn find_end(
    connection: &mut LdapConnection,
    user: &SearchEntry,
    since: i64,
) -> Result<LockoutEnd, String> {
    let policies = match values_of(user, PASSWORD_POLICY).first() {
        Some(dn) => Vec::from_iter(connection.read(dn, ANY_ENTRY, &[DURATION]).await?),
        None => possible_defaults(connection, &user.dn).await,
    };
    let seconds = |policy: &SearchEntry| {
        values_of(policy, DURATION).first()?.parse::<i64>().ok().filter(|seconds| *seconds > 0)
    };
    let durations: Option<Vec<i64>> = policies.iter().map(seconds).collect();
    Ok(match durations.map(|all| all.into_iter().max()) {
        Some(Some(longest)) => LockoutEnd::At(since.saturating_add(longest)),
        Some(None) => LockoutEnd::Unknown,
        None => LockoutEnd::Never,
    })
}

/// The policies that may be the default. Only the server's own configuration says which one is the
/// default, so this returns the policies in the user's tree that no account refers to. If every
/// policy is referred to, it returns all of them.
async fn possible_defaults(connection: &mut LdapConnection, user: &str) -> Vec<SearchEntry> {
    // The shortest suffixes of the DN are outside the server's tree, and their searches fail.
    for (at, _) in user.rmatch_indices(',') {
        let base = [user[at + 1..].to_owned()];
        let found = connection.search(&base, "(objectClass=pwdPolicy)", &[DURATION]).await;
        let (all, _) = found.unwrap_or_default();
        if all.len() == 1 {
            return all;
        }
        let mut unnamed = Vec::new();
        for policy in &all {
            let filter = format!("({PASSWORD_POLICY}={})", ldap3::ldap_escape(&policy.dn));
            let naming = connection.search(&base, &filter, &["1.1"]).await;
            if !naming.is_ok_and(|(accounts, _)| !accounts.is_empty()) {
                unnamed.push(policy.clone());
            }
        }
        if !all.is_empty() {
            return if unnamed.is_empty() { all } else { unnamed };
        }
    }
    Vec::new()
}
