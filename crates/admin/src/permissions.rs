//! The policy action that each admin request needs. It is checked before the body is read.

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, coded, denied, not_implemented},
};
use http::StatusCode;

/// Actions of calls to `/minio/admin/v3/NAME`. What has no row is not there, for root neither: a new call begins with one.
/// A row with `*` is for all that begins so, and has none of its own.
const CALLS: &[(&str, &str)] = &[
    ("info", "admin:ServerInfo"),
    ("storageinfo", "admin:StorageInfo"),
    ("datausageinfo", "admin:DataUsageInfo"),
    ("metrics", "admin:ServerInfo"),
    ("healthinfo", "admin:OBDInfo"),
    ("obdinfo", "admin:OBDInfo"),
    ("speedtest*", "admin:OBDInfo"),
    ("inspect-data", "admin:InspectData"),
    ("background-heal/status", "admin:Heal"),
    ("heal", "admin:Heal"),
    ("heal/*", "admin:Heal"),
    ("service?action=restart", "admin:ServiceRestart"),
    ("service?action=stop", "admin:ServiceStop"),
    ("service?action=freeze", "admin:ServiceFreeze"),
    ("service?action=unfreeze", "admin:ServiceFreeze"),
    ("service*", "admin:ServerUpdate"),
    ("update", "admin:ServerUpdate"),
    ("pools/list", "admin:ServerInfo"),
    ("pools/*", "admin:Decommission"),
    ("rebalance/*", "admin:Rebalance"),
    ("trace", "admin:ServerTrace"),
    ("log", "admin:ConsoleLog"),
    ("profil*", "admin:Profiling"),
    ("top/locks", "admin:TopLocksInfo"),
    ("force-unlock", "admin:ForceUnlock"),
    ("get-config-kv", "admin:ConfigUpdate"),
    ("set-config-kv", "admin:ConfigUpdate"),
    ("del-config-kv", "admin:ConfigUpdate"),
    ("help-config-kv", "admin:ConfigUpdate"),
    ("config", "admin:ConfigUpdate"),
    ("list-config-history-kv", "admin:ConfigUpdate"),
    ("clear-config-history-kv", "admin:ConfigUpdate"),
    ("restore-config-history-kv", "admin:ConfigUpdate"),
    ("get-bucket-quota", "admin:GetBucketQuota"),
    ("set-bucket-quota", "admin:SetBucketQuota"),
    ("export-iam", "admin:ExportIAM"),
    ("import-iam", "admin:ImportIAM"),
    ("import-iam-v2", "admin:ImportIAM"),
    ("export-bucket-metadata", "admin:ExportBucketMetadata"),
    ("import-bucket-metadata", "admin:ImportBucketMetadata"),
    ("list-remote-targets", "admin:GetBucketTarget"),
    ("set-remote-target", "admin:SetBucketTarget"),
    ("remove-remote-target", "admin:SetBucketTarget"),
    ("v1/replication/add", "admin:SetBucketTarget"),
    ("bandwidth", "admin:BandwidthMonitor"),
    ("replication/*", "admin:ReplicationDiff"),
    ("site-replication/info", "admin:SiteReplicationInfo"),
    ("site-replication/*", "admin:SiteReplicationOperation"),
    ("generate-job", "admin:StartBatchJob"),
    ("start-job", "admin:StartBatchJob"),
    ("list-jobs", "admin:ListBatchJobs"),
    ("describe-job", "admin:DescribeBatchJob"),
    ("status-job", "admin:DescribeBatchJob"),
    ("cancel-job", "admin:CancelBatchJob"),
    ("tier", "admin:ListTier"),
    ("tier-stats", "admin:ListTier"),
    ("tier/*", "admin:SetTier"),
    ("kms/v1/status", "kms:Status"),
    ("kms/key/create", "admin:KMSCreateKey"),
    ("kms*", "admin:KMSKeyStatus"),
    ("v1/kms/import", "admin:KMSRestore"),
    ("v1/events/set", "admin:ConfigUpdate"),
    ("v1/apply", "admin:ImportIAM"),
    ("add-user", "admin:CreateUser"),
    ("list-users", "admin:ListUsers"),
    ("user-info", "admin:GetUser"),
    ("set-user-status", "admin:EnableUser"),
    ("remove-user", "admin:DeleteUser"),
    ("update-group-members", "admin:AddUserToGroup"),
    ("groups", "admin:ListGroups"),
    ("group", "admin:GetGroup"),
    ("set-group-status", "admin:EnableGroup"),
    ("add-canned-policy", "admin:CreatePolicy"),
    ("list-canned-policies", "admin:ListUserPolicies"),
    ("info-canned-policy", "admin:GetPolicy"),
    ("remove-canned-policy", "admin:DeletePolicy"),
    ("idp/builtin/policy/attach", "admin:UpdatePolicyAssociation"),
    ("idp/builtin/policy/detach", "admin:UpdatePolicyAssociation"),
    ("idp/builtin/policy-entities", "admin:ListGroups"),
    ("idp/ldap/policy/attach", "admin:UpdatePolicyAssociation"),
    ("idp/ldap/policy/detach", "admin:UpdatePolicyAssociation"),
    ("idp/ldap/policy-entities", "admin:ListGroups"),
    ("idp/*", "admin:ConfigUpdate"),
    ("idp-config/*", "admin:ConfigUpdate"),
    ("set-user-or-group-policy", "admin:AttachUserOrGroupPolicy"),
    ("v1/import/check", "admin:ImportBucketMetadata"),
    ("v1/users/import", "admin:ImportIAM"),
    ("v1/users/reset", "admin:ImportIAM"),
    ("v1/site/add", "admin:SiteReplicationAdd"),
    ("v1/site/pair", "admin:SiteReplicationAdd"),
];

/// Calls that everybody who signs may make: what they need depends on whom they are about, and is checked there
/// (`users::rights`). Those that begin with `v1` are adminctl's.
const OWN: &[&str] = &[
    "v1/users",
    "v1/groups",
    "v1/policies",
    "v1/accesskeys",
    "v1/decision",
    "v1/own-buckets",
    "v1/own-prefixes",
    "revoke-tokens/builtin",
    "revoke-tokens/ldap",
    "idp/ldap/add-service-account",
    "idp/ldap/list-access-keys",
    "idp/ldap/list-access-keys-bulk",
    "idp/openid/list-access-keys-bulk",
    "accountinfo",
    "add-user",
    "user-info",
    "add-service-account",
    "update-service-account",
    "delete-service-account",
    "info-service-account",
    "info-access-key",
    "list-service-accounts",
    "list-access-keys-bulk",
    "temporary-account-info",
    // These depend on the key, and `minio::kms` checks them.
    "kms/v1/key/create",
    "kms/v1/key/list",
    "kms/v1/key/status",
];

/// Actions of `/_admin/v1/...`, by all that follows. What has no row is not there, as with [`CALLS`].
const PATHS: &[(&str, &str)] = &[
    ("cluster", "admin:ServerInfo"),
    ("drives", "admin:ServerInfo"),
    ("repairs", "admin:ServerInfo"),
    ("sizes", "admin:ServerInfo"),
    ("nodes", "admin:ServerInfo"),
    ("nodes/counters", "admin:ServerInfo"),
    ("nodes/machine", "admin:ServerInfo"),
    ("nodes/log", "admin:ConsoleLog"),
    ("nodes/requests", "admin:ServerTrace"),
    ("requests", "admin:ServerTrace"),
    ("object", "admin:InspectData"),
    ("usage", "admin:DataUsageInfo"),
    ("quota", "admin:SetBucketQuota"),
    ("import", "admin:ImportBucketMetadata"),
    ("import/start", "admin:ImportBucketMetadata"),
    ("import/finish", "admin:ImportBucketMetadata"),
    ("import/versions", "admin:InspectData"),
    ("heal", "admin:Heal"),
    ("heal/start", "admin:Heal"),
    ("heal/pause", "admin:Heal"),
    ("heal/resume", "admin:Heal"),
    ("heal/rate", "admin:Heal"),
    ("scrub", "admin:Heal"),
    ("scrub/start", "admin:Heal"),
    ("scrub/pause", "admin:Heal"),
    ("scrub/resume", "admin:Heal"),
    ("scrub/rate", "admin:Heal"),
    ("quarantine", "admin:Heal"),
    ("quarantine/restore", "admin:Heal"),
    // These take drives out of the cluster, with what is on them.
    ("drive/offline", "admin:Decommission"),
    ("drive/online", "admin:Decommission"),
    ("drive/replace", "admin:Decommission"),
    ("drive/accept", "admin:Decommission"),
    ("set/recover", "admin:Decommission"),
    ("pools", "admin:ServerInfo"),
    ("pool/add", "admin:Decommission"),
    ("pool/abandon", "admin:Decommission"),
    ("pool/cancel-pool", "admin:Decommission"),
    ("pool/decommission", "admin:Decommission"),
    ("pool/cancel", "admin:Decommission"),
    ("pool/lost-versions", "admin:Decommission"),
    ("pool/accept-loss", "admin:Decommission"),
    ("pool/discard", "admin:Decommission"),
    ("pool/rebalance", "admin:Rebalance"),
    ("pool/pause", "admin:Rebalance"),
    ("pool/resume", "admin:Rebalance"),
    ("pool/rate", "admin:Rebalance"),
    ("backup/start", "admin:Rebalance"),
    ("backup/finish", "admin:Rebalance"),
    ("site", "admin:ServerInfo"),
    ("site/switch", "admin:SiteReplicationOperation"),
    ("site/promote", "admin:SiteReplicationOperation"),
    ("site/rejoin", "admin:SiteReplicationOperation"),
    ("site/remove", "admin:SiteReplicationRemove"),
    ("level", "admin:ServerInfo"),
    ("level/raise", "admin:ServerUpdate"),
    ("kms", "admin:KMSKeyStatus"),
    ("kms/create", "admin:KMSCreateKey"),
    ("kms/rotate", "admin:KMSKeyRotate"),
    ("kms/rewrap", "admin:KMSKeyRotate"),
    ("kms/rewrap-objects", "admin:KMSKeyRotate"),
    ("kms/rewrap-bucket", "admin:KMSKeyRotate"),
    ("kms/export", "admin:KMSBackup"),
    ("kms/usage", "admin:KMSRestore"),
    ("kms/remove", "admin:KMSRestore"),
    ("kms/restore", "admin:KMSRestore"),
    ("kms/reset", "admin:KMSRestore"),
    ("replication", "admin:ServerInfo"),
    ("replication/writers", "admin:GetBucketTarget"),
    ("replication/allow", "admin:SetBucketTarget"),
    ("replication/resync", "admin:SetBucketTarget"),
    ("replication/unblock", "admin:SetBucketTarget"),
    ("replication/remove", "admin:SetBucketTarget"),
    ("events", "admin:ServerInfo"),
    ("events/remove", "admin:ConfigUpdate"),
    ("events/test", "admin:ConfigUpdate"),
    ("events/drop", "admin:ConfigUpdate"),
    ("jobs", "admin:ListBatchJobs"),
    ("jobs/show", "admin:DescribeBatchJob"),
    ("jobs/cancel", "admin:CancelBatchJob"),
    ("jobs/pace", "admin:ConfigUpdate"),
    ("replication/verify", "admin:ReplicationDiff"),
    ("perf/drive", "admin:OBDInfo"),
    ("perf/net", "admin:OBDInfo"),
    ("perf/object", "admin:OBDInfo"),
];

/// Checks a call of MinIO's admin API, or one of adminctl that concerns users.
pub(crate) async fn check_call(request: &AdminRequest<'_>) -> AdminResult<()> {
    let name = name_of(request.path);
    if request.permissions.caller().is_site() {
        let why = "the link key of a site is not an administrator's";
        return if name == "v1/site/link" { Ok(()) } else { Err(denied(why)) };
    }
    if OWN.contains(&name) && !request.permissions.caller().is_anonymous() {
        return Ok(());
    }
    let action = action_of(&order_of(name, request)).ok_or_else(|| {
        let sentence =
            format!("{name} is not supported; adminctl --help lists the available commands");
        coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, sentence)
    })?;
    request.permissions.check(action).await
}

/// Checks a request to `/_admin/v1/PATH`.
pub(crate) async fn check_path(request: &AdminRequest<'_>, path: &str) -> AdminResult<()> {
    // A ticket is for a later request, which is checked when it arrives.
    if path == "ticket" && !request.permissions.caller().is_anonymous() {
        return Ok(());
    }
    let row = PATHS.iter().find(|(known, _)| *known == path);
    let (_, action) = row.ok_or_else(|| not_implemented("this admin API path"))?;
    request.permissions.check(action).await
}

/// The call that a path names: `/minio/admin/v3/NAME`. Those of the KMS API start with `kms`.
fn name_of(path: &str) -> &str {
    match path.starts_with("/minio/kms/") {
        true => &path["/minio/".len()..],
        false => path.splitn(5, '/').nth(4).unwrap_or_default().trim_end_matches('/'),
    }
}

/// A call with the order that it brings in its query, where each order needs another action.
fn order_of(name: &str, request: &AdminRequest<'_>) -> String {
    match request.parameter("action") {
        Some(order) if name == "service" => format!("{name}?action={order}"),
        _ => name.to_owned(),
    }
}

/// The action that a call needs.
fn action_of(call: &str) -> Option<&'static str> {
    let begins = |row: &str| row.strip_suffix('*').is_some_and(|begins| call.starts_with(begins));
    let own = CALLS.iter().find(|(known, _)| *known == call);
    let row = own.or_else(|| CALLS.iter().find(|(known, _)| begins(known)));
    row.map(|(_, action)| *action)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the tables name actions that policies can name. Method: each row.
    #[test]
    fn rows_name_actions() {
        for (name, action) in CALLS.iter().chain(PATHS) {
            assert!(holdfast_iam::actions::find(action).is_some(), "{name}: {action}");
        }
    }
}
