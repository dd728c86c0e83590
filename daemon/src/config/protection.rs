//! Refuses settings that ask for a protection which the node would not give.

use std::collections::HashMap;

use holdfast_node::failure::FatalError;
use holdfast_s3_gateway::config::DefaultEncryption;

use super::{audit::AuditSettings, kms::KmsSettings};

/// The words with which MinIO's settings are turned off.
const OFF: [&str; 6] = ["off", "false", "0", "f", "no", "disabled"];

/// Fails if new objects are to be encrypted, but nothing outside the drives would protect the keys.
pub(super) fn check_root_key(kms: &KmsSettings, has_secret: bool) -> Result<(), FatalError> {
    let has_root_key = has_secret || kms.key.is_some() || kms.vault.is_some();
    if kms.mode == DefaultEncryption::Off || has_root_key {
        return Ok(());
    }
    Err(FatalError::new(
        "invalid settings: HOLDFAST_ENCRYPTION or MINIO_KMS_AUTO_ENCRYPTION asks for encryption, \
         but no root key is set",
        "set HOLDFAST_KMS_KEY to the output of `echo my-key:$(openssl rand -base64 32)`, and back \
         it up",
    ))
}

/// Fails if a MinIO variable that Holdfast does not read restricts or records access.
pub(super) fn check_minio(
    variables: &HashMap<String, String>,
    audit: &AuditSettings,
) -> Result<(), FatalError> {
    let is_audited = audit.file.is_some() || audit.webhook.is_some();
    let unmet = variables.iter().filter_map(|(name, value)| {
        Some((name, missing_protection(name.strip_prefix("MINIO_")?, value, is_audited)?))
    });
    let Some((name, (problem, fix))) = unmet.min() else { return Ok(()) };
    Err(FatalError::new(
        format!("invalid settings: {name} is set, but {problem}"),
        format!("{fix}, then unset {name}"),
    ))
}

/// What the node would fail to do, and what to do instead. `name` is without `MINIO_`.
fn missing_protection(
    name: &str,
    value: &str,
    is_audited: bool,
) -> Option<(&'static str, &'static str)> {
    let value = value.trim_matches(['"', '\'', ' ']);
    let is_off = OFF.iter().any(|off| value.eq_ignore_ascii_case(off));
    let enables_audit = name.starts_with("AUDIT_") && name.contains("_ENABLE") && !is_off;
    match name {
        _ if value.is_empty() => None,
        "API_ROOT_ACCESS" if is_off => Some((
            "the root credentials cannot be disabled",
            "give root a long random password that no client has",
        )),
        "POLICY_PLUGIN_URL" | "POLICY_OPA_URL" => {
            Some(("no authorization plugin would be asked", "write the plugin's rules as policies"))
        }
        _ if name.starts_with("IDENTITY_OPENID_CLAIM_PREFIX") => Some((
            "policies would be read from the claim without that prefix",
            "add the prefix to the claim's name",
        )),
        _ if name.starts_with("IDENTITY_OPENID_KEYCLOAK_ADMIN_URL") => Some((
            "access keys would keep working after Keycloak removes their owner",
            "run `adminctl user remove` whenever someone leaves, or deny \
             admin:CreateServiceAccount to SSO users",
        )),
        _ if enables_audit && !is_audited => Some((
            "no audit log would be written",
            "set HOLDFAST_AUDIT_WEBHOOK or HOLDFAST_AUDIT_FILE, whose format differs from MinIO's",
        )),
        _ => None,
    }
}
