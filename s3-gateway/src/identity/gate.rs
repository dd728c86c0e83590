//! Who comes in at all: strangers to what may be public, and administrators by the actions of their policies.

use std::sync::Arc;

use holdfast_engine::{StoreError, settings::BucketSettings};
use http::{Method, StatusCode, Uri, request::Parts};
use s3s::{S3Error, S3Result};

use crate::{
    activity::{
        RequestActivity, Requester,
        judgement::{JudgementTexts, Weight, Witness},
    },
    error::{coded, denied, invalid, not_implemented, s3_error},
    identity::{
        Authority, Caller, asks::AskedAction, authority::Authorizer, facts::RequestFacts,
        verdict::Why,
    },
    request::{
        context::Resource,
        query::{self, Pair},
    },
};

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
    ("kms*", "admin:KMSKeyStatus"),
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
    ("idp/*", "admin:ConfigUpdate"),
    ("idp-config/*", "admin:ConfigUpdate"),
    ("set-user-or-group-policy", "admin:AttachUserOrGroupPolicy"),
    ("v1/users/import", "admin:ImportIAM"),
];

/// Calls that everybody who signs may make: what they need depends on whom they are about, and is checked there
/// (`admin::identity::rights`). Those that begin with `v1` are adminctl's.
const OWN: &[&str] = &[
    "v1/users",
    "v1/groups",
    "v1/policies",
    "v1/accesskeys",
    "v1/decision",
    "revoke-tokens/builtin",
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
];

/// Actions of `/_admin/v1/...`, by all that follows. What has no row is not there, as with [`CALLS`].
const PATHS: &[(&str, &str)] = &[
    ("cluster", "admin:ServerInfo"),
    ("drives", "admin:ServerInfo"),
    ("sizes", "admin:ServerInfo"),
    ("nodes", "admin:ServerInfo"),
    ("nodes/counters", "admin:ServerInfo"),
    ("nodes/machine", "admin:ServerInfo"),
    ("nodes/log", "admin:ConsoleLog"),
    ("nodes/requests", "admin:ServerTrace"),
    ("requests", "admin:ServerTrace"),
    ("object", "admin:InspectData"),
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
    ("set/recover", "admin:Decommission"),
    ("perf/drive", "admin:OBDInfo"),
    ("perf/net", "admin:OBDInfo"),
    ("perf/object", "admin:OBDInfo"),
];

impl Authorizer {
    /// Tells who sends a request. His name is looked up for listeners alone.
    pub(crate) async fn introduce(
        &self,
        activity: &RequestActivity,
        caller: &Caller,
        access_key: &str,
    ) {
        activity.sign(access_key);
        if !activity.is_heard() {
            return;
        }
        let signer = match caller {
            Caller::Root => {
                Some(Requester { identity: "root", user: self.users.root().to_owned() })
            }
            _ => self.users.directory().await.ok().and_then(|known| caller.introduction(&known)),
        };
        signer.into_iter().for_each(|signer| activity.introduce(signer));
    }

    /// Lets an anonymous request in to what may be public. It is decided here, before any of its body is read.
    pub(crate) async fn admit_stranger(
        &self,
        method: &Method,
        resource: &Resource,
        query: &[Pair<'_>],
        witness: &Witness,
    ) -> S3Result<()> {
        if query.iter().any(|(name, _)| name.starts_with("response-")) {
            let message =
                "Request specific response headers cannot be used for anonymous GET requests.";
            return Err(invalid("InvalidRequest", message));
        }
        let Some(bucket) = resource.bucket().filter(|_| !resource.is_admin()) else {
            return Err(unsigned(witness));
        };
        let is_open = |settings: &BucketSettings| {
            let rules = self.rules.of(settings);
            rules.policy.is_some() || rules.acl.is_public()
        };
        let known = self.store.known_settings(bucket).await.map_err(s3_error)?;
        let reads_object =
            resource.key().is_some() && (method == Method::GET || method == Method::HEAD);
        // Who is refused here comes to no drive that would know of newer settings.
        let may_be_public = reads_object
            || is_open(&known)
            || is_open(&*self.store.newest_settings(bucket).await.map_err(s3_error)?);
        if self.allows_public && may_be_public { Ok(()) } else { Err(unsigned(witness)) }
    }

    /// Whether a caller may do something to the cluster.
    pub(crate) async fn may(
        self: &Arc<Self>,
        caller: Caller,
        action: &'static str,
        facts: Arc<RequestFacts>,
        witness: Witness,
    ) -> Result<bool, StoreError> {
        let authority = Authority::new(self.clone(), caller, Vec::new(), facts, witness);
        authority.may(&AskedAction::new(action, "*", ""), &BucketSettings::default()).await
    }

    async fn check(
        self: &Arc<Self>,
        caller: &Caller,
        action: &'static str,
        facts: Arc<RequestFacts>,
        witness: Witness,
    ) -> S3Result<()> {
        let texts = |why: Why| JudgementTexts {
            action: action.to_owned(),
            why: why.to_string(),
            ..JudgementTexts::default()
        };
        let allowed = match caller {
            Caller::Root => {
                witness.hear(Weight::Whole, || texts(Why::Root));
                true
            }
            Caller::Anonymous => {
                witness.hear(Weight::Refusal, || texts(Why::Nothing));
                false
            }
            caller => self.may(caller.clone(), action, facts, witness).await.map_err(s3_error)?,
        };
        let detail = format!("the user's policies do not allow {action}");
        if allowed { Ok(()) } else { Err(denied("AccessDenied", None, &[("Detail", &detail)])) }
    }

    /// Checks a call of MinIO's administrative API.
    pub(crate) async fn check_call(
        self: &Arc<Self>,
        caller: &Caller,
        path: &str,
        facts: Arc<RequestFacts>,
        witness: Witness,
    ) -> S3Result<()> {
        let name = name_of(path);
        if OWN.contains(&name) && !caller.is_anonymous() {
            return Ok(());
        }
        let action = action_of(&order_of(name, &facts.uri)).ok_or_else(|| {
            let sentence =
                format!("{name} is not supported; adminctl --help lists the available commands");
            coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, sentence)
        })?;
        self.check(caller, action, facts, witness).await
    }

    /// Checks a request to `/_admin/v1/...`.
    pub(crate) async fn check_path(
        self: &Arc<Self>,
        parts: &Parts,
        facts: Arc<RequestFacts>,
        witness: Witness,
    ) -> S3Result<()> {
        let caller = parts.extensions.get::<Caller>().cloned().unwrap_or_default();
        let path = parts.uri.path().strip_prefix("/_admin/v1/").unwrap_or_default();
        // A ticket is for an order, which is checked when it comes.
        if path == "ticket" && !caller.is_anonymous() {
            return Ok(());
        }
        let row = PATHS.iter().find(|(known, _)| *known == path);
        let (_, action) = row.ok_or_else(|| not_implemented("this admin API path"))?;
        self.check(&caller, action, facts, witness).await
    }
}

/// The call that a path names: `/minio/admin/v3/NAME`. Those of the key management are one.
fn name_of(path: &str) -> &str {
    match path.starts_with("/minio/kms/") {
        true => "kms",
        false => path.splitn(5, '/').nth(4).unwrap_or_default().trim_end_matches('/'),
    }
}

/// A call with the order that it brings in its query, where each order needs another action.
fn order_of(name: &str, uri: &Uri) -> String {
    let query = query::pairs(uri.query().unwrap_or_default());
    match query::value(&query, "action") {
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

/// The error for who should have signed.
fn unsigned(witness: &Witness) -> S3Error {
    witness.hear(Weight::Refusal, || JudgementTexts {
        why: Why::Nothing.to_string(),
        ..JudgementTexts::default()
    });
    let detail = "this resource is not public; sign the request";
    denied("AccessDenied", None, &[("Detail", detail)])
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
