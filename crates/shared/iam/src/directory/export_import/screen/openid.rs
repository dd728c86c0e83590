//! The access keys of MinIO's SSO users.
//!
//! A *mapping* is the list of policies that an exported archive attaches to one user or group.
//!
//! MinIO names an SSO user by a hash, under which it stores the policies of their last sign-in.
//! Each key has the claims of the token with which it was created, but Holdfast has one set of
//! claims for all keys of a user. The import takes the claims of the newest token.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;

use super::{ImportedKind, ScreenedFiles, withheld};
use crate::directory::{
    Directory, DistinguishedName, ExternalUser,
    export_import::files::{ExportedKey, Mapping},
    limits::OPENID_KEY_MICROS_MAX,
};

/// Marks a record that an import created. Repeated imports update such a record until a sign-in
/// replaces its claims.
pub(in crate::directory) const IMPORTED_CLAIM: &str = "holdfast:imported";

/// The length limit of a user's name, which is copied for each key. It fits an issuer's URL and the
/// longest subject of OpenID Connect, 255 characters.
const USER_NAME_BYTES_MAX: usize = 2_048;

pub(super) fn convert_keys(screened: &mut ScreenedFiles, directory: &Directory, now: u64) {
    let files = &screened.files;
    let mut by_parent = BTreeMap::<String, Vec<(String, ExportedKey)>>::new();
    for (name, key) in &files.keys {
        if (key.claims.contains_key("sub") || files.federated_policies.contains_key(&key.parent))
            && !files.users.contains_key(&key.parent)
            && DistinguishedName::parse(&key.parent).is_none()
        {
            by_parent.entry(key.parent.clone()).or_default().push((name.clone(), key.clone()));
        }
    }
    for (parent, keys) in by_parent {
        let named = keys.iter().filter_map(|(_, key)| Some((user_name(key)?, key)));
        let newest = named.max_by_key(|(_, key)| key.claims.get("iat").and_then(Value::as_u64));
        let Some((user, newest)) = newest else {
            let why = "not imported, because it belongs to an SSO, certificate or plugin user \
                       whom MinIO does not name; create a new key";
            for (name, _) in &keys {
                screened.files.keys.remove(name);
                screened.withheld.push(withheld(ImportedKind::AccessKey, name, why));
            }
            continue;
        };
        let mapping = screened.files.federated_policies.remove(&parent).unwrap_or_default();
        let owner = Arc::new(record_of(newest, &mapping));
        let signed_in = directory.external().user(&user);
        let signed_in = signed_in.filter(|known| known.claim(IMPORTED_CLAIM).is_none());
        for (name, mut key) in keys {
            let there = record_of(&key, &mapping);
            let doubt = doubt_about(screened, &key, &there, signed_in.unwrap_or(&owner));
            if there.policies.is_empty() {
                let why = format!(
                    "it gets its permissions when the SSO user {user} signs in, because MinIO \
                     has stored no policies for it, as with a role policy"
                );
                screened.withheld.push(withheld(ImportedKind::AccessKey, &name, &why));
            }
            key.parent.clone_from(&user);
            screened.files.sso_owners.insert(name.clone(), owner.clone());
            limit_lifetime(screened, &name, &mut key, directory, now);
            screened.files.keys.insert(name.clone(), key);
            if let Some(why) = doubt {
                screened.disable_key(&name, why);
            }
        }
    }
}

/// Why a key might have more permissions with its owner's record in this cluster (`here`) than it
/// had in MinIO (`there`). `None` if there is no such reason.
fn doubt_about(
    screened: &ScreenedFiles,
    key: &ExportedKey,
    there: &ExternalUser,
    here: &ExternalUser,
) -> Option<&'static str> {
    let names: BTreeSet<&String> = here.policies.iter().collect();
    let documents = names.into_iter().filter_map(|name| screened.files.policies.get(name));
    let text: String = documents.chain([&key.session_policy]).map(Value::to_string).collect();
    // MinIO ignores the prefix of a condition key.
    let is_tested = |claim: &str| claim.strip_prefix("jwt").is_some_and(|it| text.contains(it));
    let awaited_sign_in = there.policies.is_empty() && here.claim(IMPORTED_CLAIM).is_none();
    if text.contains(":username") || text.contains(":userid") {
        Some("its policies use the name of its SSO user, which was a hash in MinIO")
    } else if there.client().is_none() || there.client() != here.client() {
        Some("its SSO user may sign in through another OpenID client")
    } else if awaited_sign_in {
        None
    } else if there.policies != here.policies
        || crate::keys::all().any(|it| is_tested(it) && there.values(it) != here.values(it))
    {
        Some("a newer token of its SSO user has other policies or claims")
    } else {
        None
    }
}

fn limit_lifetime(
    screened: &mut ScreenedFiles,
    name: &str,
    key: &mut ExportedKey,
    here: &Directory,
    now: u64,
) {
    let latest = now + OPENID_KEY_MICROS_MAX;
    if !(1..=latest).contains(&key.expiration.0) {
        key.expiration.0 = here.key(name).map_or(latest, |known| known.expires_micros);
        let why = format!(
            "it expires within 90 days, because it belongs to the SSO user {}; replace it \
             before then",
            key.parent
        );
        screened.withheld.push(withheld(ImportedKind::AccessKey, name, &why));
    }
}

/// `ISSUER/SUBJECT`, as a sign-in names the user.
fn user_name(key: &ExportedKey) -> Option<String> {
    let issuer = claim_text(key, "iss")?;
    let provider = issuer.split_once("://").map_or(issuer.as_str(), |(_, rest)| rest);
    let name = format!("{}/{}", provider.trim_end_matches('/'), claim_text(key, "sub")?);
    (name.len() <= USER_NAME_BYTES_MAX).then_some(name)
}

/// The policies and claims by which MinIO authorizes a key.
fn record_of(key: &ExportedKey, mapping: &Mapping) -> ExternalUser {
    let conditions = crate::keys::all().filter_map(|condition| {
        Some((condition.to_owned(), claim_text(key, condition.strip_prefix("jwt:")?)?))
    });
    let mut claims: BTreeMap<String, String> = conditions.collect();
    let client = claim_text(key, "azp").or_else(|| claim_text(key, "aud"));
    let client = client.filter(|client| !client.contains('\n'));
    claims.extend(client.map(|client| (ExternalUser::CLIENT_CLAIM.to_owned(), client)));
    claims.insert(IMPORTED_CLAIM.to_owned(), "true".to_owned());
    // The policies of a role are in MinIO's configuration, and take the place of the mapping.
    let names = mapping.names().filter(|_| !key.claims.contains_key("roleArn"));
    let mut policies: Vec<String> = names.map(str::to_owned).collect();
    policies.sort_unstable();
    let mut user = ExternalUser::of_openid(&policies, &claims);
    // A token that is older than the user's last sign-in to MinIO must not replace the policies
    // from that sign-in.
    if key.claims.contains_key("iat") {
        user.token_micros = mapping.updated_at.0 / 1_000_000 * 1_000_000;
    }
    user
}

/// The values of a claim, one in each line.
fn claim_text(key: &ExportedKey, name: &str) -> Option<String> {
    let claim = key.claims.get(name)?;
    let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    let texts = values.iter().filter_map(Value::as_str);
    let lines: Vec<String> = texts.map(|text| text.replace(char::is_control, " ")).collect();
    Some(lines.join("\n")).filter(|text| !text.is_empty())
}
