//! The routes that `adminctl` calls.
//!
//! A row has the method, the name of the constant, the path, and the action that the caller's
//! policies must allow. `Signed` admits any signed request, and leaves the check to the handler.
//! The formats of the response and of the request's body follow. They default to text and to none.

use std::{collections::BTreeMap, marker::PhantomData};

use bytes::Bytes;
use holdfast_diagnosis::{CacheView, Diagnosis, SiteStatusView};
use holdfast_hub_format::{
    CommitUses, HubStatus, PullRequest, PullView, RepositoryView, StandingPrune,
};
use holdfast_provision::{ApplyReport, Manifest, TierRequest};
use holdfast_types::{moves::LostVersionPage, view::*};
use serde_json::Value;

use crate::{
    bodies::*,
    route::{ApiRoute, AsJson, JsonLines},
};

macro_rules! routes {
    (@action Signed) => { None };
    (@action $action:literal) => { Some($action) };
    ($([accepts_body: $accepts_body:literal] $(
        $method:ident $route:ident $name:literal, $action:tt
            $(-> $response:ty $(, body $request:ty)?)?;
    )+)+) => {$($(
        #[doc = concat!("`", stringify!($method), " ", $name, "`")]
        pub const $route: &ApiRoute<$($response $(, $request)?)?> = &ApiRoute {
            method: stringify!($method),
            name: $name,
            accepts_body: $accepts_body,
            action: routes!(@action $action),
            formats: PhantomData,
        };
    )+)+};
}

routes! {
    [accepts_body: false]
    // The cluster and its nodes.
    GET TICKET "ticket", Signed -> AsJson<TicketView>;
    GET CLUSTER "cluster", "admin:ServerInfo" -> AsJson<ClusterView>;
    GET PROBLEMS "problems", "admin:ServerInfo" -> AsJson<Diagnosis>;
    GET DRIVES "drives", "admin:ServerInfo" -> AsJson<Vec<DriveView>>;
    GET SIZES "sizes", "admin:ServerInfo" -> AsJson<SizesView>;
    GET LEVEL "level", "admin:ServerInfo" -> AsJson<LevelView>;
    POST LEVEL_RAISE "level/raise", "admin:ServerUpdate";
    GET NODES "nodes", "admin:ServerInfo" -> JsonLines<NodeConditionView>;
    GET NODES_COUNTERS "nodes/counters", "admin:ServerInfo" -> JsonLines<CountersView>;
    GET NODES_MACHINE "nodes/machine", "admin:ServerInfo" -> JsonLines<Value>;
    GET NODES_LOG "nodes/log", "admin:ConsoleLog" -> JsonLines<Value>;
    GET NODES_REQUESTS "nodes/requests", "admin:ServerTrace" -> JsonLines<Value>;
    GET REQUESTS "requests", "admin:ServerTrace" -> JsonLines<Value>;
    POST PERF_DRIVE "perf/drive", "admin:OBDInfo" -> JsonLines<DriveSpeedView>;
    POST PERF_NET "perf/net", "admin:OBDInfo" -> JsonLines<Value>;
    POST PERF_OBJECT "perf/object", "admin:OBDInfo" -> JsonLines<ObjectSpeedView>;

    // Buckets and objects.
    GET OBJECT "object", "admin:InspectData" -> AsJson<ObjectView>;
    GET USAGE "usage", "admin:DataUsageInfo" -> AsJson<Vec<BucketUsageView>>;
    POST QUOTA "quota", "admin:SetBucketQuota";
    POST EVICTING_QUOTA "evicting-quota", "admin:SetBucketQuota";
    GET LEADING_SLASH "leading-slash", "admin:ImportBucketMetadata" -> AsJson<String>;
    POST LEADING_SLASH_SET "leading-slash", "admin:ImportBucketMetadata";
    GET IMPORTS "import", "admin:ImportBucketMetadata" -> AsJson<Vec<ImportMarkView>>;
    GET IMPORT_VERSIONS "import/versions", "admin:InspectData" -> AsJson<ImportedPage>;
    POST IMPORT_START "import/start", "admin:ImportBucketMetadata";
    POST IMPORT_FINISH "import/finish", "admin:ImportBucketMetadata";

    // Repair. The status, pause and rate of healing concern only the node that gets the request.
    GET REPAIRS "repairs", "admin:ServerInfo" -> AsJson<Vec<PendingRepairs>>;
    GET HEAL "heal", "admin:Heal" -> AsJson<HealView>;
    POST HEAL_START "heal/start", "admin:Heal";
    POST HEAL_PAUSE "heal/pause", "admin:Heal";
    POST HEAL_RESUME "heal/resume", "admin:Heal";
    POST HEAL_RATE "heal/rate", "admin:Heal";
    GET SCRUB "scrub", "admin:Heal" -> AsJson<ScrubView>;
    POST SCRUB_START "scrub/start", "admin:Heal";
    POST SCRUB_PAUSE "scrub/pause", "admin:Heal";
    POST SCRUB_RESUME "scrub/resume", "admin:Heal";
    POST SCRUB_RATE "scrub/rate", "admin:Heal";
    GET QUARANTINE "quarantine", "admin:Heal" -> AsJson<QuarantineView>;
    POST QUARANTINE_RESTORE "quarantine/restore", "admin:Heal";
    POST DRIVE_OFFLINE "drive/offline", "admin:Decommission";
    POST DRIVE_ONLINE "drive/online", "admin:Decommission";
    POST DRIVE_REPLACE "drive/replace", "admin:Decommission";
    POST DRIVE_CLEAR_FAULTS "drive/clear-faults", "admin:Decommission";
    GET ACCEPT_PLAN "drive/accept", "admin:Decommission" -> AsJson<AcceptPlan>;
    POST ACCEPT_STEP "drive/accept", "admin:Decommission" -> AsJson<AcceptProgress>;
    POST SET_RECOVER "set/recover", "admin:Decommission";

    // Previews of the objects, events and changes that a destructive command would give up.
    GET SET_LOSSES "set/losses", "admin:Decommission" -> AsJson<LossPage>;
    GET KMS_LOSSES "kms/losses", "admin:KMSRestore" -> AsJson<LossPage>;
    GET EVENTS_LOSSES "events/losses", "admin:ConfigUpdate" -> AsJson<LossPage>;
    GET REPLICA_LOSSES "replication/losses", "admin:ReplicationDiff" -> AsJson<LossPage>;
    GET SITE_LOSSES "site/losses", "admin:ReplicationDiff" -> AsJson<LossPage>;

    // Pools.
    GET POOLS "pools", "admin:ServerInfo" -> AsJson<PoolsView>;
    GET LOST_VERSIONS "pool/lost-versions", "admin:Decommission" -> AsJson<LostVersionPage>;
    POST POOL_ADD "pool/add", "admin:Decommission" -> AsJson<PoolPlanView>;
    POST POOL_WIDEN "pool/widen", "admin:Decommission" -> AsJson<PoolPlanView>;
    POST POOL_ABANDON "pool/abandon", "admin:Decommission" -> AsJson<PoolPlanView>;
    POST POOL_DECOMMISSION "pool/decommission", "admin:Decommission" -> AsJson<PoolPlanView>;
    POST POOL_CANCEL "pool/cancel", "admin:Decommission" -> AsJson<PoolPlanView>;
    POST POOL_ACCEPT_LOSS "pool/accept-loss", "admin:Decommission";
    POST POOL_DISCARD "pool/discard", "admin:Decommission";
    POST POOL_REBALANCE "pool/rebalance", "admin:Rebalance" -> AsJson<PoolPlanView>;
    POST POOL_PAUSE "pool/pause", "admin:Rebalance";
    POST POOL_RESUME "pool/resume", "admin:Rebalance";
    POST POOL_RATE "pool/rate", "admin:Rebalance";
    POST BACKUP_START "backup/start", "admin:Rebalance";
    POST BACKUP_FINISH "backup/finish", "admin:Rebalance";
    POST BACKUP_HOLD "backup/hold", "admin:Rebalance";
    POST RESUME_REPLICATION "backup/resume-replication", "admin:SetBucketTarget";

    // The model hub.
    GET HUB "hub", "admin:ServerInfo" -> AsJson<HubStatus>;
    GET HUB_USES "hub/uses", Signed -> AsJson<CommitUses>;
    GET HUB_REPOSITORIES "hub/repositories", Signed -> AsJson<Vec<RepositoryView>>;
    POST HUB_DISALLOW "hub/disallow", "admin:ConfigUpdate";
    POST HUB_LIMIT "hub/limit", "admin:ConfigUpdate";

    // The disks of caches and gateways.
    GET CACHE "cache", "admin:ServerInfo" -> AsJson<CacheView>;
    POST CACHE_WARM "cache/warm", "admin:StartBatchJob" -> AsJson<AcceptedWarm>;
    POST CACHE_FORGET "cache/forget", "admin:CancelBatchJob";

    // Encryption keys.
    GET KMS "kms", "admin:KMSKeyStatus" -> AsJson<KmsView>;
    POST KMS_CREATE "kms/create", "admin:KMSCreateKey";
    POST KMS_ROTATE "kms/rotate", "admin:KMSKeyRotate";
    POST KMS_REWRAP "kms/rewrap", "admin:KMSKeyRotate";
    POST KMS_REWRAP_BUCKET "kms/rewrap-bucket", "admin:KMSKeyRotate" -> AsJson<JobView>;
    GET KMS_REWRAP_JOB "kms/rewrap-bucket", "admin:KMSKeyRotate" -> AsJson<JobView>;
    GET KMS_EXPORT "kms/export", "admin:KMSBackup" -> Bytes;
    GET KMS_USAGE "kms/usage", "admin:KMSRestore" -> AsJson<KeyUsageView>;
    POST KMS_REMOVE "kms/remove", "admin:KMSRestore";
    POST KMS_RESTORE "kms/restore", "admin:KMSRestore";
    POST KMS_RESET "kms/reset", "admin:KMSRestore";

    // Replication and the standby site.
    GET REPLICATION "replication", "admin:ServerInfo" -> AsJson<Vec<DestinationView>>;
    GET WRITERS "replication/writers", "admin:GetBucketTarget" -> AsJson<Vec<String>>;
    POST REPLICATION_ALLOW "replication/allow", "admin:SetBucketTarget";
    POST REPLICATION_RESYNC "replication/resync", "admin:SetBucketTarget";
    POST REPLICATION_UNBLOCK "replication/unblock", "admin:SetBucketTarget";
    POST REPLICATION_REMOVE "replication/remove", "admin:SetBucketTarget";
    GET VERIFY_JOB "replication/verify", "admin:ReplicationDiff" -> AsJson<JobView>;
    POST VERIFY_START "replication/verify", "admin:ReplicationDiff" -> AsJson<Vec<JobView>>;
    GET SITE "site", "admin:ServerInfo" -> AsJson<SiteStatusView>;
    POST SITE_SWITCH "site/switch", "admin:SiteReplicationOperation" -> AsJson<SiteStatusView>;
    POST SITE_PROMOTE "site/promote", "admin:SiteReplicationOperation" -> AsJson<SiteStatusView>;
    POST SITE_REJOIN "site/rejoin", "admin:SiteReplicationOperation" -> AsJson<SiteStatusView>;
    POST SITE_REMOVE "site/remove", "admin:SiteReplicationRemove" -> AsJson<SiteStatusView>;

    // Tiers.
    GET TIERS "tiers", "admin:ListTier" -> AsJson<Vec<TierView>>;
    POST TIER_CHECK "tier/check", "admin:ListTier";
    POST TIER_RECALL "tier/recall", "admin:SetTier" -> AsJson<JobView>;
    GET TIER_RECALL_JOB "tier/recall", "admin:SetTier" -> AsJson<JobView>;
    POST TIER_RESUME "tier/resume", "admin:SetTier";
    POST TIER_REMOVE "tier/remove", "admin:SetTier";

    // Notification targets and bucket jobs.
    GET EVENTS "events", "admin:ServerInfo" -> AsJson<Vec<EventTargetView>>;
    POST EVENTS_REMOVE "events/remove", "admin:ConfigUpdate";
    POST EVENTS_TEST "events/test", "admin:ConfigUpdate";
    POST EVENTS_DROP "events/drop", "admin:ConfigUpdate";
    GET JOBS "jobs", "admin:ListBatchJobs" -> AsJson<JobList>;
    GET JOBS_SHOW "jobs/show", "admin:DescribeBatchJob" -> AsJson<JobWithVerdict>;
    GET LIFECYCLE_SCANS "jobs/lifecycle", "admin:ListBatchJobs" -> AsJson<NextScans>;
    POST LIFECYCLE_START "jobs/lifecycle", "admin:StartBatchJob" -> AsJson<JobView>;
    POST JOBS_CANCEL "jobs/cancel", "admin:CancelBatchJob";
    POST JOBS_PACE "jobs/pace", "admin:ConfigUpdate";

    [accepts_body: true]
    POST APPLY "apply", "admin:ImportIAM" -> AsJson<ApplyReport>, body AsJson<Option<Manifest>>;
    POST HUB_PULL "hub/pull", "admin:ConfigUpdate" -> AsJson<PullView>, body AsJson<PullRequest>;
    POST HUB_PRUNE_RULE "hub/prune-rule", "admin:ConfigUpdate"
        -> String, body AsJson<Option<StandingPrune>>;
    POST KMS_IMPORT "kms/import", "admin:KMSRestore" -> String, body Bytes;
    POST EVENTS_SET "events/set", "admin:ConfigUpdate"
        -> String, body AsJson<BTreeMap<String, String>>;
    POST IMPORT_CHECK "import/check", "admin:ImportBucketMetadata"
        -> AsJson<Option<String>>, body Bytes;
    POST REPLICATION_ADD "replication/add", "admin:SetBucketTarget"
        -> AsJson<DestinationView>, body AsJson<DestinationRequest>;
    POST SITE_ADD "site/add", "admin:SiteReplicationAdd"
        -> AsJson<SiteStatusView>, body AsJson<NewStandby>;
    POST TIER_ADD "tier/add", "admin:SetTier" -> AsJson<TierView>, body AsJson<TierRequest>;
    POST TIER_EDIT "tier/edit", "admin:SetTier" -> AsJson<TierView>, body AsJson<TierRequest>;

    // Users.
    GET USERS "users", "admin:ListUsers" -> AsJson<Vec<UserView>>;
    GET GROUPS "groups", "admin:ListGroups" -> AsJson<Vec<GroupView>>;
    GET POLICIES "policies", "admin:ListUserPolicies" -> AsJson<Vec<PolicyView>>;
    GET ACCESS_KEYS "accesskeys", Signed -> AsJson<Vec<AccessKeyView>>;
    POST DECISION "decision", Signed -> AsJson<DecisionView>, body AsJson<DecisionQuery>;
    POST USERS_CHANGE "users", Signed -> Bytes, body AsJson<UserAdminCommand>;
    POST USERS_IMPORT "users/import", "admin:ImportIAM" -> AsJson<Vec<ImportedView>>, body Bytes;
    POST USERS_RESET "users/reset", "admin:ImportIAM" -> AsJson<Vec<CreatedKeyView>>;
}
