//! Writes and reads the LDAP or OpenID user that owns an exported access key. An export describes
//! this user in the key's own entry.

use serde_json::{Value, json};

use super::files::ExportedKey;
use crate::directory::{DistinguishedName, ExternalUser, LdapUser};

/// MinIO's claims for the login name and the DN.
const USERNAME: &str = "ldapUsername";
const USER: &str = "ldapUser";

/// Holdfast's own claims, for information that MinIO's format has no field for.
const INACTIVE: &str = "holdfastInactive";
const ENTRY_ID: &str = "holdfastId";
const OPENID: &str = "holdfastOpenId";
const TOKEN_TIME: &str = "holdfastTokenMicros";

pub(super) fn describe_owner(key: &mut ExportedKey, owner: &ExternalUser) {
    let Some(user) = owner.to_ldap() else {
        key.claims.insert(OPENID.to_owned(), json!([owner.policies, owner.all_claims()]));
        let time = (owner.token_micros > 0).then_some(owner.token_micros);
        key.claims.extend(time.map(|micros| (TOKEN_TIME.to_owned(), json!(micros))));
        return;
    };
    key.parent = user.dn.to_string();
    key.groups = user.groups.iter().map(ToString::to_string).collect();
    key.claims.insert(USER.to_owned(), json!(key.parent));
    key.claims.insert(USERNAME.to_owned(), json!(user.username));
    key.claims.extend((!user.id.is_empty()).then(|| (ENTRY_ID.to_owned(), json!(user.id))));
    key.claims.extend((!owner.is_active).then(|| (INACTIVE.to_owned(), json!(true))));
}

/// The owner's name and record; `None` if the entry describes no external user. `of_sso` is the
/// record of a key's owner who was an SSO user of MinIO.
pub(super) fn owner_of(
    key: &ExportedKey,
    of_sso: Option<&ExternalUser>,
) -> Option<(String, ExternalUser)> {
    let Some(dn) = DistinguishedName::parse(&key.parent) else {
        if let Some(user) = of_sso {
            return Some((key.parent.clone(), user.clone()));
        }
        let stored = key.claims.get(OPENID).filter(|_| key.parent.contains('/'))?;
        let (policies, claims) = serde_json::from_value(stored.clone()).ok()?;
        let mut user = ExternalUser::new(true, policies, claims);
        user.token_micros = key.claims.get(TOKEN_TIME).and_then(Value::as_u64).unwrap_or_default();
        return Some((key.parent.clone(), user));
    };
    // Old keys lack the login name. The next refresh from the LDAP server finds it.
    let username = key.claims.get(USERNAME).and_then(Value::as_str).unwrap_or_default().to_owned();
    let groups = key.groups.iter().filter_map(|group| DistinguishedName::parse(group)).collect();
    let id = key.claims.get(ENTRY_ID).and_then(Value::as_str).unwrap_or_default().to_owned();
    let name = dn.key();
    let mut user = ExternalUser::of_ldap(&LdapUser { dn, username, groups, id });
    user.is_active = !key.claims.contains_key(INACTIVE);
    Some((name, user))
}
