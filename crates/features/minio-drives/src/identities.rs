//! Converts the stored users, groups, policies and access keys into the files of MinIO's export.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Map, Value, json};
use sha2::Sha512;

use crate::{MinioDrives, MinioError, MinioKeyWalk, SYSTEM_BUCKET};

/// Each file of the export, the directory and suffix of its entries, and their conversion.
const FILES: [(&str, &str, &str, fn(Value, &str) -> Option<Value>); 7] = [
    ("policies", "policies", "/policy.json", export_policy),
    ("users", "users", "/identity.json", export_user),
    ("groups", "groups", "/members.json", |stored, _| Some(stored)),
    ("svcaccts", "service-accounts", "/identity.json", export_access_key),
    ("user_mappings", "policydb/users", ".json", |stored, _| Some(stored)),
    ("group_mappings", "policydb/groups", ".json", |stored, _| Some(stored)),
    ("stsuser_mappings", "policydb/sts-users", ".json", |stored, _| Some(stored)),
];

/// The access key with which replicated sites call each other.
const SITE_REPLICATOR: &str = "site-replicator-0";

/// What `mc admin cluster iam export` would write. It contains secret keys.
#[derive(Default)]
pub struct MinioIdentities {
    /// The path and JSON of each file.
    pub files: Vec<(String, String)>,
    /// The entries that were left out as [`MinioError::Leftover`].
    pub leftovers: Vec<MinioError>,
}

impl MinioIdentities {
    /// Reads all entries except temporary credentials and the access key of site replication. Old
    /// releases signed access keys with MinIO's root password, so those keys are verified only if
    /// `root_password` is that password.
    ///
    /// # Errors
    /// If an entry other than a leftover cannot be read. Skipping it would be unsafe, because it
    /// may be a policy that restricts users.
    pub fn read(drives: &MinioDrives, root_password: &str) -> Result<Self, MinioError> {
        let mut identities = Self::default();
        for (file, directory, suffix, convert) in FILES {
            let prefix = format!("config/iam/{directory}/");
            let mut entries = Map::new();
            for found in MinioKeyWalk::new(drives, SYSTEM_BUCKET, &prefix) {
                let key = found.key.clone();
                let bytes = match found.into_bytes() {
                    Err(error @ MinioError::Leftover(_)) => {
                        identities.leftovers.push(error);
                        continue;
                    }
                    bytes => bytes?.unwrap_or_default(),
                };
                let json = serde_json::from_slice(&bytes).map_err(|_| {
                    MinioError::Unsupported("MinIO has encrypted its users".to_owned()).at(&key)
                })?;
                let name = key.strip_prefix(&prefix).and_then(|name| name.strip_suffix(suffix));
                let entry = name.zip(convert(json, root_password));
                let (name, entry) = entry.ok_or_else(|| MinioError::malformed("entry").at(&key))?;
                if name != SITE_REPLICATOR {
                    entries.insert(name.to_owned(), entry);
                }
            }
            let text = Value::Object(entries).to_string();
            identities.files.push((format!("iam-assets/{file}.json"), text));
        }
        Ok(identities)
    }
}

/// MinIO stores a policy's document either alone, or in the field `Policy` beside its dates.
fn export_policy(stored: Value, _: &str) -> Option<Value> {
    stored.get("Policy").cloned().or(Some(stored))
}

fn export_user(stored: Value, _: &str) -> Option<Value> {
    let credentials = &stored["credentials"];
    let status = match credentials["status"].as_str()? {
        "on" => "enabled",
        "off" => "disabled",
        other => other,
    };
    Some(json!({ "secretKey": credentials.get("secretKey")?, "status": status }))
}

/// The key's claims and its own policy are only in its session token, which is a JWT.
fn export_access_key(stored: Value, root_password: &str) -> Option<Value> {
    let mut key = stored["credentials"].as_object()?.clone();
    let token = key.remove("sessionToken")?;
    let payload = URL_SAFE_NO_PAD.decode(token.as_str()?.split('.').nth(1)?).ok()?;
    let mut claims: Value = serde_json::from_slice(&payload).ok()?;
    let secrets = [key.get("secretKey")?.as_str()?, root_password];
    if !secrets.iter().any(|secret| token.as_str().is_some_and(|it| is_signed_with(it, secret))) {
        // The import disables such a key.
        claims.as_object_mut()?.insert("holdfastUnverified".to_owned(), true.into());
    }
    if let Some(policy) = claims["sessionPolicy"].as_str().filter(|policy| !policy.is_empty()) {
        let policy = serde_json::from_slice(&STANDARD.decode(policy).ok()?).ok()?;
        key.insert("sessionPolicy".to_owned(), policy);
    }
    let parent = key.remove("parentUser")?;
    key.insert("parent".to_owned(), parent);
    key.insert("claims".to_owned(), claims);
    Some(Value::Object(key))
}

/// Old releases signed with the root password instead of the key's own secret.
fn is_signed_with(token: &str, secret: &str) -> bool {
    let Some((signed, signature)) = token.rsplit_once('.') else { return false };
    let mac = Hmac::<Sha512>::new_from_slice(secret.as_bytes()).expect("any key length is valid");
    let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
    mac.chain_update(signed).verify_slice(&signature).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_an_earlier_root_password_signed_is_marked() {
        for (signer, mark) in [
            ("own secret", Value::Null),
            ("root password", Value::Null),
            ("earlier password", Value::Bool(true)),
        ] {
            let signed = format!("e30.{}", URL_SAFE_NO_PAD.encode(r#"{"parent":"ann"}"#));
            let mac = Hmac::<Sha512>::new_from_slice(signer.as_bytes()).unwrap();
            let signature =
                URL_SAFE_NO_PAD.encode(mac.chain_update(&signed).finalize().into_bytes());
            let token = format!("{signed}.{signature}");
            let key =
                json!({"secretKey": "own secret", "sessionToken": token, "parentUser": "ann"});
            let exported =
                export_access_key(json!({ "credentials": key }), "root password").unwrap();
            assert_eq!(exported["claims"]["holdfastUnverified"], mark);
        }
    }
}
