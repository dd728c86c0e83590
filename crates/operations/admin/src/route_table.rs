//! Every admin route with its replay guard and handler. A request that matches no row is rejected,
//! even for root. A row that takes a large body names its [`BodyLimit`] after the guard.
//!
//! The first rows name a route of [`api`]. Their handlers return that route's response type, and
//! get its request type from `read_body`.
//!
//! The rows below each [`AdminApi`] have their own methods, paths and permission. A path that ends
//! with `*` is a prefix, and applies only if no path matches exactly. Their handlers return
//! anything that converts into a [`ResponseForm`].

use holdfast_admin_api::routes as api;
use holdfast_notify::settings::TargetSettings;
use holdfast_replication::{
    site::{commands, pairing, receiving},
    verify::{REPAIR, VERIFY},
};
use holdfast_s3_gateway::{admin::AdminBody, lifecycle::start_lifecycle_job};
use holdfast_services::{
    control::{MoveControl::*, PoolCommand::*},
    tiers::RECALL_JOB,
};
use holdfast_types::{
    ScrubOrder,
    view::{NodeQuery, TicketView},
};
use http::Response;
use serde_json::json;

use crate::{
    cache,
    cluster::AdminAction::*,
    events, import,
    incoming::{BodyLimit, decode},
    job_verdict::with_verdict,
    kms_removal::{reset_key_ring, restore_kms_key},
    kms_rewrap::{REWRAP, start_rewrap},
    minio::{
        self,
        identity::{account, exchange, groups, keys, ldap, openid, policies, users},
        pools::PoolCall,
        refusals::{self, refuse},
    },
    problems, provision, quota,
    replication::{self, blocking::unblock},
    response::{ResponseForm, json, respond, typed},
    route::{
        AdminApi, AdminRoute, HandlerInput,
        ReplayRule::{self, *},
        RouteAccess::*,
    },
    routes::{
        self, accept,
        cluster::{self, act, drive_id},
        events::admit_target,
        hub, jobs, kms, losses,
        node_queries::{self, ask_all},
        number, pools, site, verify,
    },
    tiers,
    users::{decision::decide, external::NameScope::*, parsed, reach, views},
};

macro_rules! routes {
    ($input:pat, $read_body:ident => $(
        $route:ident, $guard:expr $(, $large:expr)? => $value:expr;
    )+ $([$api:ident] $(
        $($method:ident)|+ $($path:literal)|+, $access:expr, $replay:expr $(, $limit:expr)?
            => $handler:expr;
    )+)+) => {
        &[$(AdminRoute {
            api: if api::$route.accepts_body { AdminApi::Body } else { AdminApi::Query },
            methods: &[api::$route.method],
            paths: &[api::$route.name],
            access: match api::$route.action { Some(it) => Action(it), None => Signed },
            replay: $guard,
            body_limit: [$($large,)? BodyLimit::DEFAULT][0],
            handler: |input| Box::pin(async move {
                let $read_body = || decode(api::$route, input.body);
                let $input = input;
                Ok(respond(api::$route, $value))
            }),
        },)+ $($(AdminRoute {
            api: AdminApi::$api,
            methods: &[$(stringify!($method)),+],
            paths: &[$($path),+],
            access: $access,
            replay: $replay,
            body_limit: [$($limit,)? BodyLimit::DEFAULT][0],
            handler: |$input| Box::pin(async move { Ok(ResponseForm::from($handler)) }),
        },)+)+]
    };
}

const UNLESS_DRY_RUN: ReplayRule = CheckedIf(|request| !request.is_true("dry-run"));

#[allow(unused_variables, clippy::useless_conversion, reason = "all rows share one expansion")]
pub(crate) static ROUTES: &[AdminRoute] = routes! {
    HandlerInput { admin, heals, request, path, bucket, body }, read_body =>

    TICKET, Repeatable =>
        TicketView { ticket: admin.replay_guard.ticket(request.permissions.caller())? };
    CLUSTER, Repeatable => admin.cluster().await?;
    PROBLEMS, Repeatable => problems::diagnose(admin, Some(request)).await?;
    DRIVES, Repeatable => admin.cluster().await?.drives;
    SIZES, Repeatable => (admin.sizes)();
    LEVEL, Repeatable => admin.level()?.view().await?;
    LEVEL_RAISE, Checked => cluster::raise_level(admin, request).await?;
    NODES, Repeatable => ask_all(admin, NodeQuery::Condition).await?;
    NODES_COUNTERS, Repeatable => ask_all(admin, NodeQuery::Counters).await?;
    NODES_MACHINE, Repeatable => ask_all(admin, NodeQuery::Machine).await?;
    NODES_LOG, Repeatable => ask_all(admin, NodeQuery::Log).await?;
    NODES_REQUESTS, Repeatable =>
        ask_all(admin, NodeQuery::Remembered(request.parameter("id").map(Into::into))).await?;
    REQUESTS, Repeatable => node_queries::trace(admin, request).await?;
    PERF_DRIVE, Checked => node_queries::measure(admin, request, NodeQuery::DriveSpeed).await?;
    PERF_NET, Checked => node_queries::measure(admin, request, NodeQuery::LinkSpeed).await?;
    PERF_OBJECT, Checked => node_queries::measure(admin, request, NodeQuery::ObjectSpeed).await?;

    OBJECT, Repeatable => admin.view()?
        .locate(request.required("bucket")?, request.required("key")?.as_bytes(), None).await?;
    USAGE, Repeatable => quota::bucket_usage(admin, request.parameter("bucket")).await?;
    QUOTA, Checked => cluster::set_quota(admin, request).await?;
    EVICTING_QUOTA, Checked => cluster::set_evicting_quota(admin, request).await?;
    LEADING_SLASH, Repeatable => {
        let settings = admin.store.settings(request.required("bucket")?).await?;
        String::from(if settings.drops_leading_slash() { "drop" } else { "keep" })
    };
    LEADING_SLASH_SET, Checked => cluster::set_leading_slash(admin, request).await?;
    IMPORTS, Repeatable => import::import_marks(&*admin.store).await?;
    IMPORT_VERSIONS, Repeatable =>
        import::versions(admin, routes::import::listing(request)?).await?;
    IMPORT_START, Checked => routes::import::start(admin, request).await?;
    IMPORT_FINISH, Checked => routes::import::finish(admin, request).await?;

    REPAIRS, Repeatable => admin.view()?.repairs_before_stop(request.required("node")?).await;
    HEAL, Repeatable => admin.view()?.heal().await;
    HEAL_START, Checked => act(admin, request, HealStart).await?;
    HEAL_PAUSE, Checked => act(admin, request, HealPause(true)).await?;
    HEAL_RESUME, Checked => act(admin, request, HealPause(false)).await?;
    HEAL_RATE, Checked => act(admin, request, HealRate(number(request, "bytes")?)).await?;
    SCRUB, Repeatable => admin.view()?.scrub().await;
    SCRUB_START, Checked => act(admin, request, Scrub(ScrubOrder::Start)).await?;
    SCRUB_PAUSE, Checked => act(admin, request, Scrub(ScrubOrder::Pause)).await?;
    SCRUB_RESUME, Checked => act(admin, request, Scrub(ScrubOrder::Resume)).await?;
    SCRUB_RATE, Checked =>
        act(admin, request, Scrub(ScrubOrder::Rate(number(request, "bytes")?))).await?;
    QUARANTINE, Repeatable => admin.view()?.quarantine().await;
    QUARANTINE_RESTORE, Checked =>
        act(admin, request, QuarantineRestore(request.required("register")?.to_owned())).await?;
    DRIVE_OFFLINE, Checked =>
        act(admin, request, DriveOffline(drive_id(request.required("drive")?)?)).await?;
    DRIVE_ONLINE, Checked =>
        act(admin, request, DriveOnline(drive_id(request.required("drive")?)?)).await?;
    DRIVE_REPLACE, Checked =>
        act(admin, request, DriveReplace(drive_id(request.required("drive")?)?)).await?;
    DRIVE_CLEAR_FAULTS, Checked =>
        act(admin, request, ClearFaults(request.parameter("path").map(Into::into))).await?;
    ACCEPT_PLAN, Repeatable => accept::plan(admin, request.is_true("restored")).await?;
    ACCEPT_STEP, Once => accept::step(admin, request).await?;
    SET_RECOVER, Checked => cluster::recover_set(admin, request).await?;

    SET_LOSSES, Repeatable => losses::of_set(admin, request).await?;
    KMS_LOSSES, Repeatable => losses::of_key(admin, request).await?;
    EVENTS_LOSSES, Repeatable => losses::of_target(admin, request).await?;
    REPLICA_LOSSES, Repeatable => losses::of_replica(admin, request).await?;
    SITE_LOSSES, Repeatable => losses::of_site(admin, request).await?;

    POOLS, Repeatable => admin.pools()?.view().await;
    LOST_VERSIONS, Repeatable => admin.pools()?.lost_versions(request.value("marker")).await?;
    POOL_ADD, Checked => pools::extend(admin, request, Add).await?;
    POOL_WIDEN, Checked => pools::extend(admin, request, Widen).await?;
    POOL_ABANDON, Checked => pools::abandon(admin, request).await?;
    POOL_DECOMMISSION, Checked =>
        pools::command(admin, request, Decommission(request.required("pool")?.to_owned())).await?;
    POOL_CANCEL, Checked =>
        pools::command(admin, request, Cancel(request.parameter("pool").map(Into::into))).await?;
    POOL_ACCEPT_LOSS, Checked => pools::control(admin, request, AcceptLoss).await?;
    POOL_DISCARD, Checked =>
        pools::control(admin, request, Discard(request.required("pool")?.to_owned())).await?;
    POOL_REBALANCE, Checked =>
        pools::command(admin, request, Rebalance(pools::weights(request.value("weights"))?)).await?;
    POOL_PAUSE, Checked => pools::control(admin, request, Pause(true)).await?;
    POOL_RESUME, Checked => pools::control(admin, request, Pause(false)).await?;
    POOL_RATE, Checked => pools::control(admin, request, Rate(number(request, "bytes")?)).await?;
    BACKUP_START, Checked => pools::start_backup(admin, request).await?;
    BACKUP_FINISH, Checked => pools::control(admin, request, FinishBackup).await?;
    BACKUP_HOLD, Checked => pools::hold_writes(admin, request).await?;
    RESUME_REPLICATION, Checked => pools::control(admin, request, ResumeReplication).await?;

    HUB, Repeatable => hub::status(admin).await?;
    HUB_USES, Repeatable => hub::uses(admin, request).await?;
    HUB_REPOSITORIES, Repeatable => hub::repositories(admin, request).await?;
    HUB_DISALLOW, Once => hub::disallow(admin, request).await?;
    HUB_LIMIT, Once => hub::set_limit(admin, request).await?;

    CACHE, Repeatable => cache::view(admin).await?;
    CACHE_WARM, Checked => cache::warm(admin, request).await?;
    CACHE_FORGET, Once => cache::forget(admin, request).await?;

    KMS, Repeatable => admin.kms_status().await?;
    KMS_CREATE, Once => admin.create_kms_key(request.required("name")?).await?;
    KMS_ROTATE, Once => admin.rotate_kms_key(request.required("name")?).await?;
    KMS_REWRAP, Once => admin.rewrap_key_ring().await?;
    KMS_REWRAP_BUCKET, Once => start_rewrap(admin, request.required("bucket")?).await?;
    KMS_REWRAP_JOB, Repeatable => jobs::find(admin, request, &[REWRAP]).await?;
    KMS_EXPORT, Repeatable =>
        typed("application/json", AdminBody::whole(admin.export_key_ring().await?));
    KMS_USAGE, Repeatable => kms::usage(admin, request).await?;
    KMS_REMOVE, Checked => kms::remove(admin, request).await?;
    KMS_RESTORE, Once => restore_kms_key(admin, request.required("name")?).await?;
    KMS_RESET, Once =>
        reset_key_ring(admin, request.is_true("ignore-offline"), request.is_true("confirm")).await?;

    REPLICATION, Repeatable => replication::status(admin, request.parameter("bucket")).await?;
    WRITERS, Repeatable => replication::writers::list(admin, request.required("bucket")?).await?;
    REPLICATION_ALLOW, Once => routes::replication::allow(admin, request).await?;
    REPLICATION_RESYNC, Once => routes::replication::resync(admin, request).await?;
    REPLICATION_UNBLOCK, Once =>
        unblock(admin, request.required("destination")?, request.required("path")?,
            request.is_true("expire")).await?;
    REPLICATION_REMOVE, Once => routes::replication::remove(admin, request).await?;
    VERIFY_JOB, Repeatable => jobs::find(admin, request, &[VERIFY, REPAIR]).await?;
    VERIFY_START, Checked => verify::start(admin, request).await?;
    SITE, Repeatable => site::status(admin).await?;
    SITE_SWITCH, Once => site::switch(admin, request).await?;
    SITE_PROMOTE, Once => site::run(admin, commands::promote(admin.local_site()?)).await?;
    SITE_REJOIN, Once => site::run(admin, commands::rejoin(admin.local_site()?)).await?;
    SITE_REMOVE, Once => site::run(admin, commands::remove(admin.local_site()?)).await?;

    TIERS, Repeatable => tiers::list(admin).await?;
    TIER_CHECK, Once => tiers::check(admin, request.required("name")?).await?;
    TIER_RECALL, Once => tiers::recall(admin, request.required("name")?).await?;
    TIER_RECALL_JOB, Repeatable => jobs::find(admin, request, &[RECALL_JOB]).await?;
    TIER_RESUME, Once => tiers::resume(admin, request.required("name")?).await?;
    TIER_REMOVE, Once =>
        tiers::remove(admin, request.required("name")?, request.is_true("abandon")).await?;

    EVENTS, Repeatable => events::status(admin).await?;
    EVENTS_REMOVE, Checked =>
        events::change(admin, &admit_target(admin, request).await?, None).await?;
    EVENTS_TEST, Checked => events::test(admin, &admit_target(admin, request).await?).await?;
    EVENTS_DROP, Checked =>
        events::drop_backlog(admin, &admit_target(admin, request).await?).await?;
    JOBS, Repeatable => jobs::list(admin).await?;
    JOBS_SHOW, Repeatable => with_verdict(jobs::find(admin, request, &[]).await?);
    LIFECYCLE_SCANS, Repeatable => jobs::lifecycle_scans(admin, request).await?;
    LIFECYCLE_START, Once =>
        start_lifecycle_job(&admin.jobs, admin.lifecycle_day, request.required("bucket")?).await?;
    JOBS_CANCEL, Once => jobs::cancel(admin, request).await?;
    JOBS_PACE, Once => jobs::set_pace(admin, request).await?;

    APPLY, Checked, BodyLimit::LARGE => routes::apply::answer(admin, request, read_body()).await?;
    HUB_PULL, Once => hub::pull(admin, request, read_body()?).await?;
    HUB_PRUNE_RULE, Once => hub::set_prune_rule(admin, request, read_body()?).await?;
    KMS_IMPORT, Once, BodyLimit::LARGE => admin.import_key_ring(&read_body()?).await?;
    EVENTS_SET, Checked => events::change(admin, &admit_target(admin, request).await?,
        Some(&TargetSettings(read_body()?))).await?;
    IMPORT_CHECK, Repeatable => routes::import::check(request, &read_body()?).await?;
    REPLICATION_ADD, Once => routes::replication::add(admin, request, read_body()?).await?;
    SITE_ADD, Once => site::run(admin,
        pairing::add(admin.local_site()?, read_body()?, request.is_true("give-up-other"))).await?;
    TIER_ADD, Once => tiers::add(admin, &read_body()?).await?;
    TIER_EDIT, Once => tiers::edit(admin, &read_body()?).await?;

    USERS, Repeatable => views::users(&*admin.users.directory().await?, request.parameter("name"));
    GROUPS, Repeatable =>
        views::groups(&*admin.users.directory().await?, request.parameter("name"));
    POLICIES, Repeatable =>
        views::policies(&*admin.users.directory().await?, request.parameter("name"));
    ACCESS_KEYS, Repeatable => routes::users::access_keys(&admin.users, request).await?;
    DECISION, Repeatable => decide(&admin.users, request, &read_body()?).await?;
    USERS_CHANGE, Checked => routes::users::order(&admin.users, request, read_body()?).await?;
    USERS_IMPORT, UNLESS_DRY_RUN, BodyLimit::ARCHIVE =>
        routes::users::import(&admin.users, request, read_body()?).await?;
    USERS_RESET, CheckedIf(|it| it.is_true("confirm")) => admin.users.reset(request).await?;

    [Query]
    // Routes that only the console, a cache or the other site calls.
    GET "cache/keys", Action("admin:DistJobStatus"), Repeatable =>
        json(&cache::remote::keys(admin, request).await?);
    GET "omitted-grants", Action("admin:ListUsers"), Repeatable =>
        json(&provision::omitted_grants(admin).await?);
    GET "replication/waits", Action("admin:ServerInfo"), Repeatable =>
        json(&replication::waits::list(admin).await?);

    [Body]
    POST "cache/peers", Action("admin:DistJobStatus"), Repeatable =>
        cache::sharing::announce(admin.sharing()?, request, parsed(body, "InvalidArgument")?)
            .await?;
    POST "cache/hashes", Action("admin:DistJobStatus"), Repeatable =>
        cache::sharing::hashes(admin.sharing()?, parsed(body, "InvalidArgument")?).await?;
    POST "cache/report", Action("admin:DistJobStatus"), Repeatable =>
        json(&cache::remote::report(admin, request, parsed(body, "InvalidArgument")?).await?);
    POST "site/pair", Action("admin:SiteReplicationAdd"), Once =>
        json(&pairing::accept(admin.local_site()?, parsed(body, "InvalidArgument")?).await?);
    POST "site/link", SiteLink, Repeatable, BodyLimit::SITE_MESSAGE =>
        Response::new(AdminBody::whole(
            receiving::handle_link_request(admin.local_site()?, body).await?,
        ));
    POST "accesskeys", Signed, Checked =>
        routes::users::add_key(&admin.users, request, parsed(body, "InvalidArgument")?).await?;
    GET "own-buckets", Signed, Repeatable =>
        json(&reach::buckets(&admin.users, &request.permissions).await?);
    GET "own-prefixes", Signed, Repeatable =>
        json(&reach::prefixes(&admin.users, &request.permissions, request.required("bucket")?)
            .await?);

    [Minio]
    // The cluster and its nodes.
    GET "info", Action("admin:ServerInfo"), Repeatable => minio::cluster::info(admin).await?;
    GET "storageinfo", Action("admin:StorageInfo"), Repeatable =>
        minio::cluster::storage(&admin.cluster().await?);
    GET "datausageinfo", Action("admin:DataUsageInfo"), Repeatable =>
        minio::usage::answer(admin).await?;
    GET "trace", Action("admin:ServerTrace"), Repeatable =>
        minio::trace::follow(admin, request).await?;
    GET "log", Action("admin:ConsoleLog"), Repeatable => minio::logs::follow(admin, request).await?;
    POST "background-heal/status", Action("admin:Heal"), Repeatable =>
        minio::heal::status(admin).await?;
    POST "heal" | "heal/*", Action("admin:Heal"), OnceIf(minio::heal::has_effect) =>
        minio::heal::call(admin, heals, request, path, body).await?;
    POST "service?action=restart", Action("admin:ServiceRestart"), UNLESS_DRY_RUN =>
        minio::service::order(admin, request, "restart").await?;
    POST "service?action=stop", Action("admin:ServiceStop"), UNLESS_DRY_RUN =>
        minio::service::order(admin, request, "stop").await?;
    POST "service?*", Action("admin:ServerUpdate"), Repeatable =>
        minio::service::reject_action(request)?;
    GET "pools/list", Action("admin:ServerInfo"), Repeatable => minio::pools::list(admin).await?;
    GET "pools/status", Action("admin:Decommission"), Repeatable =>
        minio::pools::status(admin, request).await?;
    POST "pools/decommission", Action("admin:Decommission"), Checked =>
        minio::pools::change(admin, request, PoolCall::Decommission).await?;
    POST "pools/cancel", Action("admin:Decommission"), Checked =>
        minio::pools::change(admin, request, PoolCall::Cancel).await?;
    GET "rebalance/status", Action("admin:Rebalance"), Repeatable =>
        minio::pools::rebalance_status(admin).await?;
    POST "rebalance/start", Action("admin:Rebalance"), Checked =>
        minio::pools::change(admin, request, PoolCall::StartRebalance).await?;
    POST "rebalance/stop", Action("admin:Rebalance"), Checked =>
        minio::pools::change(admin, request, PoolCall::StopRebalance).await?;

    // Settings.
    GET "help-config-kv", Action("admin:ConfigUpdate"), Repeatable =>
        minio::settings::help(request)?;
    PUT "set-config-kv", Action("admin:ConfigUpdate"), Checked =>
        minio::settings::change(admin, request, body.clone()).await?;
    DELETE "del-config-kv", Action("admin:ConfigUpdate"), Checked =>
        minio::settings::change(admin, request, body.clone()).await?;

    // Buckets and replication.
    GET "get-bucket-quota", Action("admin:GetBucketQuota"), Repeatable =>
        minio::quota::describe(&*admin.store.settings(request.value("bucket")).await?);
    PUT "set-bucket-quota", Action("admin:SetBucketQuota"), Checked =>
        minio::quota::set(admin, request, body).await?;
    GET "export-bucket-metadata", Action("admin:ExportBucketMetadata"), Repeatable =>
        minio::buckets::export(admin, request).await?;
    PUT "import-bucket-metadata", Action("admin:ImportBucketMetadata"), Checked,
        BodyLimit::ARCHIVE => minio::buckets::import(admin, request, body).await?;
    GET "list-remote-targets", Action("admin:GetBucketTarget"), Repeatable =>
        minio::remote_targets::list(admin, request.value("bucket")).await?;
    PUT "set-remote-target", Action("admin:SetBucketTarget"), Checked =>
        minio::remote_targets::set(admin, request, body.clone()).await?;
    DELETE "remove-remote-target", Action("admin:SetBucketTarget"), Checked =>
        minio::remote_targets::remove(admin, request).await?;
    GET "replication/mrf", Action("admin:ReplicationDiff"), Repeatable =>
        minio::replication::backlog(admin, request).await?;
    POST "replication/diff", Action("admin:ReplicationDiff"), Repeatable =>
        minio::replication::backlog(admin, request).await?;
    GET "site-replication/info", Action("admin:SiteReplicationInfo"), Repeatable =>
        json!({ "enabled": false });

    // Tiers.
    GET "tier", Action("admin:ListTier"), Repeatable => minio::tiers::list(admin).await?;
    GET "tier-stats", Action("admin:ListTier"), Repeatable => minio::tiers::stats(admin).await?;
    PUT "tier", Action("admin:SetTier"), Checked => minio::tiers::add(admin, request, body).await?;
    GET "tier/*", Action("admin:ListTier"), Repeatable => minio::tiers::check(admin, path).await?;
    POST "tier/*", Action("admin:SetTier"), Checked =>
        minio::tiers::edit(admin, request, path, body).await?;
    DELETE "tier/*", Action("admin:SetTier"), Once =>
        minio::tiers::remove(admin, request, path).await?;

    // Encryption keys. The handlers of `kms/v1/key/` check a `kms:` action on each key.
    GET | POST "kms/v1/status", Action("kms:Status"), Repeatable =>
        minio::kms::status(admin).await?;
    GET "kms/v1/key/list", Signed, Repeatable =>
        minio::kms::list(admin, Some(&request.permissions), request.value("pattern")).await?;
    GET "kms/v1/key/status", Signed, Repeatable =>
        minio::kms::key_status(admin, Some(&request.permissions), request.value("key-id")).await?;
    POST "kms/v1/key/create", Signed, Checked =>
        minio::kms::create(admin, Some(&request.permissions), request).await?;
    GET | POST "kms/status", Action("admin:KMSKeyStatus"), Repeatable =>
        minio::kms::status(admin).await?;
    GET "kms/key/list", Action("admin:KMSKeyStatus"), Repeatable =>
        minio::kms::list(admin, None, request.value("pattern")).await?;
    GET "kms/key/status", Action("admin:KMSKeyStatus"), Repeatable =>
        minio::kms::key_status(admin, None, request.value("key-id")).await?;
    POST "kms/key/create", Action("admin:KMSCreateKey"), Checked =>
        minio::kms::create(admin, None, request).await?;

    [MinioExact]
    // Settings that may contain secrets.
    GET "config", Action("admin:ConfigUpdate"), Repeatable =>
        admin.seal(request, minio::settings::export(admin).await?).await?;
    GET "get-config-kv", Action("admin:ConfigUpdate"), Repeatable =>
        admin.seal(request, minio::settings::get(admin, request).await?).await?;
    GET "idp-config/*", Action("admin:ConfigUpdate"), Repeatable =>
        admin.seal(request, minio::settings::providers(admin, path).await?).await?;
    GET "list-config-history-kv", Action("admin:ConfigUpdate"), Repeatable =>
        ResponseForm::Sealed(json!([]));

    // Users and groups.
    GET "accountinfo", Signed, Repeatable => account::info(admin, request).await?;
    PUT "add-user", Signed, Checked => users::add(admin, request, body).await?;
    GET "user-info", Signed, Repeatable => users::info(admin, request).await?;
    GET "list-users", Action("admin:ListUsers"), Repeatable => users::list(admin, request).await?;
    PUT "set-user-status", Signed, Checked =>
        users::set_status(admin, request).await?;
    DELETE "remove-user", Action("admin:DeleteUser"), Checked =>
        users::remove(admin, request).await?;
    POST "revoke-tokens/builtin", Signed, Checked =>
        users::end_sessions(admin, request, Any).await?;
    POST "revoke-tokens/ldap", Signed, Checked => users::end_sessions(admin, request, Ldap).await?;
    PUT "update-group-members", Action("admin:AddUserToGroup"), Checked =>
        groups::update(admin, request, body).await?;
    GET "groups", Action("admin:ListGroups"), Repeatable => groups::list(admin).await?;
    GET "group", Action("admin:GetGroup"), Repeatable => groups::info(admin, request).await?;
    PUT "set-group-status", Signed, Checked =>
        groups::set_status(admin, request).await?;
    GET "export-iam", Action("admin:ExportIAM"), Repeatable =>
        exchange::export(admin, request).await?;
    PUT "import-iam" | "import-iam-v2", Action("admin:ImportIAM"), Checked, BodyLimit::ARCHIVE =>
        exchange::import(admin, request, path, body).await?;

    // Policies.
    PUT "add-canned-policy", Action("admin:CreatePolicy"), Checked =>
        policies::add(admin, request, body).await?;
    GET "list-canned-policies", Action("admin:ListUserPolicies"), Repeatable =>
        policies::list(admin, request).await?;
    GET "info-canned-policy", Action("admin:GetPolicy"), Repeatable =>
        policies::info(admin, request).await?;
    DELETE "remove-canned-policy", Action("admin:DeletePolicy"), Checked =>
        policies::remove(admin, request).await?;
    PUT "set-user-or-group-policy", Action("admin:AttachUserOrGroupPolicy"), Checked =>
        policies::set(admin, request).await?;
    POST "idp/builtin/policy/attach", Action("admin:UpdatePolicyAssociation"), Checked =>
        policies::attach(admin, request, body, true, Any).await?;
    POST "idp/builtin/policy/detach", Action("admin:UpdatePolicyAssociation"), Checked =>
        policies::attach(admin, request, body, false, Any).await?;
    POST "idp/ldap/policy/attach", Action("admin:UpdatePolicyAssociation"), Checked =>
        policies::attach(admin, request, body, true, Ldap).await?;
    POST "idp/ldap/policy/detach", Action("admin:UpdatePolicyAssociation"), Checked =>
        policies::attach(admin, request, body, false, Ldap).await?;
    GET "idp/builtin/policy-entities", Action("admin:ListGroups"), Repeatable =>
        policies::entities(admin, request).await?;
    GET "idp/ldap/policy-entities", Action("admin:ListGroups"), Repeatable =>
        ldap::entities(admin, request).await?;

    // Access keys.
    PUT "add-service-account", Signed, Checked => keys::add(admin, request, body, Any).await?;
    PUT "idp/ldap/add-service-account", Signed, Checked =>
        keys::add(admin, request, body, Ldap).await?;
    POST "update-service-account", Signed, Checked => keys::update(admin, request, body).await?;
    DELETE "delete-service-account", Signed, Checked => keys::remove(admin, request).await?;
    GET "info-service-account" | "info-access-key", Signed, Repeatable =>
        keys::info(admin, request, path).await?;
    GET "temporary-account-info", Signed, Repeatable => keys::session(admin, request).await?;
    GET "list-service-accounts", Signed, Repeatable => keys::list(admin, request).await?;
    GET "list-access-keys-bulk", Signed, Repeatable => keys::list_many(admin, request).await?;
    GET "idp/ldap/list-access-keys", Signed, Repeatable => ldap::keys_of_one(admin, request).await?;
    GET "idp/ldap/list-access-keys-bulk", Signed, Repeatable =>
        ldap::keys_of_many(admin, request).await?;
    GET "idp/openid/list-access-keys-bulk", Signed, Repeatable =>
        openid::list_keys(admin, request).await?;

    [Minio]
    // Calls that Holdfast does not support.
    ANY "metrics", Action("admin:ServerInfo"), Repeatable => refuse(refusals::METRICS_ALTERNATIVE)?;
    ANY "healthinfo" | "obdinfo", Action("admin:OBDInfo"), Repeatable => refuse(refusals::FACTS)?;
    ANY "speedtest*", Action("admin:OBDInfo"), Repeatable => refuse(refusals::SPEED)?;
    ANY "profil*", Action("admin:Profiling"), Repeatable => refuse(refusals::FACTS)?;
    ANY "inspect-data", Action("admin:InspectData"), Repeatable => refuse(refusals::INSPECT)?;
    ANY "update", Action("admin:ServerUpdate"), Repeatable => refuse(refusals::UPDATE)?;
    ANY "service?action=freeze" | "service?action=unfreeze", Action("admin:ServiceFreeze"),
        Repeatable => refuse(refusals::FREEZE)?;
    ANY "top/locks", Action("admin:TopLocksInfo"), Repeatable => refuse(refusals::LOCKS)?;
    ANY "force-unlock", Action("admin:ForceUnlock"), Repeatable => refuse(refusals::UNLOCK)?;
    ANY "idp-config/ldap*", Action("admin:ConfigUpdate"), Repeatable => refuse(refusals::LDAP)?;
    ANY "config" | "idp/*" | "idp-config/*", Action("admin:ConfigUpdate"), Repeatable =>
        refuse(refusals::SETTINGS)?;
    ANY "clear-config-history-kv", Action("admin:ConfigUpdate"), Repeatable =>
        refuse(refusals::SETTINGS)?;
    ANY "restore-config-history-kv", Action("admin:ConfigUpdate"), Repeatable =>
        refuse(refusals::SETTINGS)?;
    ANY "bandwidth", Action("admin:BandwidthMonitor"), Repeatable => refuse(refusals::BANDWIDTH)?;
    ANY "site-replication/*", Action("admin:SiteReplicationOperation"), Repeatable =>
        refuse(refusals::SITES)?;
    ANY "generate-job" | "start-job", Action("admin:StartBatchJob"), Repeatable =>
        refuse(refusals::BATCH)?;
    ANY "list-jobs", Action("admin:ListBatchJobs"), Repeatable => refuse(refusals::BATCH)?;
    ANY "describe-job" | "status-job", Action("admin:DescribeBatchJob"), Repeatable =>
        refuse(refusals::BATCH)?;
    ANY "cancel-job", Action("admin:CancelBatchJob"), Repeatable => refuse(refusals::BATCH)?;
    ANY "kms*", Action("admin:KMSKeyStatus"), Repeatable => refuse(refusals::KMS)?;

    [Bucket]
    GET "replication-metrics", OnBucket("s3:GetReplicationConfiguration"), Repeatable =>
        minio::replication::versioned_metrics(admin, request, bucket).await?;
    GET "replication-reset-status", OnBucket("s3:ResetBucketReplicationState"), Repeatable =>
        minio::replication::resync_status(admin, bucket, request.parameter("arn")).await?;
    PUT "replication-reset", OnBucket("s3:ResetBucketReplicationState"), Once =>
        minio::replication::resync(admin, bucket, request.parameter("arn")).await?;
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_can_be_named_in_a_policy() {
        for route in ROUTES {
            if let Action(action) | OnBucket(action) = route.access {
                assert!(holdfast_iam::actions::find(action).is_some(), "{action}");
            }
        }
    }

    #[test]
    fn only_reads_are_repeatable() {
        let unguarded = ROUTES.iter().filter(|route| {
            matches!(route.replay, Repeatable) && !matches!(route.methods, ["GET" | "ANY"])
        });
        let paths: Vec<_> = unguarded.map(|route| route.paths.join(" ")).collect();
        // The messages of a cache and of the other site are not an operator's commands.
        let expected = "import/check decision cache/peers cache/hashes cache/report site/link \
                        background-heal/status service?* replication/diff kms/v1/status kms/status";
        assert_eq!(paths.join(" "), expected);
    }
}
