//! Every admin route, by [`AdminApi`]: its methods, paths, permission, replay guard and handler.
//!
//! A request that matches no row of the table is rejected, even for root. A path that ends with `*`
//! is a prefix, and applies only if no path matches exactly. A handler's value is anything that
//! converts into a [`ResponseForm`]. A row that takes a large body names its [`BodyLimit`] after
//! the guard.

use holdfast_replication::{
    site::{commands, pairing, receiving},
    verify::{REPAIR, VERIFY},
};
use holdfast_s3_gateway::admin::AdminBody;
use holdfast_services::control::{MoveControl::*, PoolCommand::*};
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
    incoming::BodyLimit,
    job_verdict::JobWithVerdict,
    kms_removal::{reset_key_ring, restore_kms_key},
    kms_rewrap::{REWRAP, start_rewrap},
    leading_slash,
    minio::{
        self,
        identity::{account, exchange, groups, keys, ldap, openid, policies, users},
        pools::PoolCall,
        refusals::{self, refuse},
    },
    problems, provision, quota,
    replication::{self, blocking::unblock},
    response::{ResponseForm, json, typed},
    route::{
        AdminApi, AdminRoute, HandlerInput,
        ReplayRule::{self, *},
        RouteAccess::*,
    },
    routes::{
        self, accept,
        cluster::{self, act, drive_id},
        events::admit_target,
        hub, jobs, json_body, kms, losses,
        node_queries::{self, ask_all},
        number, pools, site, verify,
    },
    users::{decision::decide, external::NameScope::*, parsed, reach, views},
};

macro_rules! routes {
    ($input:pat => $([$api:ident] $(
        $($method:ident)|+ $($path:literal)|+, $access:expr, $replay:expr $(, $limit:expr)?
            => $handler:expr;
    )+)+) => {
        &[$($(AdminRoute {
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
    HandlerInput { admin, heals, request, path, bucket, body } =>

    [Query]
    // The cluster and its nodes.
    GET "ticket", Signed, Repeatable =>
        json(&TicketView { ticket: admin.replay_guard.ticket(request.permissions.caller())? });
    GET "cluster", Action("admin:ServerInfo"), Repeatable => json(&admin.cluster().await?);
    GET "problems", Action("admin:ServerInfo"), Repeatable =>
        json(&problems::diagnose(admin, Some(request)).await?);
    GET "drives", Action("admin:ServerInfo"), Repeatable => json(&admin.cluster().await?.drives);
    GET "sizes", Action("admin:ServerInfo"), Repeatable => json(&(admin.sizes)());
    GET "level", Action("admin:ServerInfo"), Repeatable => json(&admin.level()?.view().await?);
    POST "level/raise", Action("admin:ServerUpdate"), Checked =>
        cluster::raise_level(admin, request).await?;
    GET "nodes", Action("admin:ServerInfo"), Repeatable =>
        ask_all(admin, NodeQuery::Condition).await?;
    GET "nodes/counters", Action("admin:ServerInfo"), Repeatable =>
        ask_all(admin, NodeQuery::Counters).await?;
    GET "nodes/machine", Action("admin:ServerInfo"), Repeatable =>
        ask_all(admin, NodeQuery::Machine).await?;
    GET "nodes/log", Action("admin:ConsoleLog"), Repeatable =>
        ask_all(admin, NodeQuery::Log).await?;
    GET "nodes/requests", Action("admin:ServerTrace"), Repeatable =>
        ask_all(admin, NodeQuery::Remembered(request.parameter("id").map(Into::into))).await?;
    GET "requests", Action("admin:ServerTrace"), Repeatable =>
        node_queries::trace(admin, request).await?;
    POST "perf/drive", Action("admin:OBDInfo"), Checked =>
        node_queries::measure(admin, request, NodeQuery::DriveSpeed).await?;
    POST "perf/net", Action("admin:OBDInfo"), Checked =>
        node_queries::measure(admin, request, NodeQuery::LinkSpeed).await?;
    POST "perf/object", Action("admin:OBDInfo"), Checked =>
        node_queries::measure(admin, request, NodeQuery::ObjectSpeed).await?;

    // Buckets and objects.
    GET "object", Action("admin:InspectData"), Repeatable =>
        json(&cluster::locate(admin, request).await?);
    GET "usage", Action("admin:DataUsageInfo"), Repeatable =>
        json(&quota::bucket_usage(admin, request.parameter("bucket")).await?);
    POST "quota", Action("admin:SetBucketQuota"), Checked =>
        cluster::set_quota(admin, request).await?;
    GET "leading-slash", Action("admin:ImportBucketMetadata"), Repeatable =>
        json(&leading_slash::get(admin, request.required("bucket")?).await?);
    POST "leading-slash", Action("admin:ImportBucketMetadata"), Checked =>
        cluster::set_leading_slash(admin, request).await?;
    GET "import", Action("admin:ImportBucketMetadata"), Repeatable =>
        json(&import::list_marks(&*admin.store).await?);
    GET "import/versions", Action("admin:InspectData"), Repeatable =>
        json(&import::versions(admin, routes::import::listing(request)?).await?);
    POST "import/start", Action("admin:ImportBucketMetadata"), Checked =>
        routes::import::start(admin, request).await?;
    POST "import/finish", Action("admin:ImportBucketMetadata"), Checked =>
        routes::import::finish(admin, request).await?;

    // Repair. The status, pause and rate of healing concern only the node that gets the request.
    GET "repairs", Action("admin:ServerInfo"), Repeatable =>
        json(&admin.view()?.repairs_before_stop(request.required("node")?).await);
    GET "heal", Action("admin:Heal"), Repeatable => json(&admin.view()?.heal().await);
    POST "heal/start", Action("admin:Heal"), Checked => act(admin, request, HealStart).await?;
    POST "heal/pause", Action("admin:Heal"), Checked => act(admin, request, HealPause(true)).await?;
    POST "heal/resume", Action("admin:Heal"), Checked =>
        act(admin, request, HealPause(false)).await?;
    POST "heal/rate", Action("admin:Heal"), Checked =>
        act(admin, request, HealRate(number(request, "bytes")?)).await?;
    GET "scrub", Action("admin:Heal"), Repeatable => json(&admin.view()?.scrub().await);
    POST "scrub/start", Action("admin:Heal"), Checked =>
        act(admin, request, Scrub(ScrubOrder::Start)).await?;
    POST "scrub/pause", Action("admin:Heal"), Checked =>
        act(admin, request, Scrub(ScrubOrder::Pause)).await?;
    POST "scrub/resume", Action("admin:Heal"), Checked =>
        act(admin, request, Scrub(ScrubOrder::Resume)).await?;
    POST "scrub/rate", Action("admin:Heal"), Checked =>
        act(admin, request, Scrub(ScrubOrder::Rate(number(request, "bytes")?))).await?;
    GET "quarantine", Action("admin:Heal"), Repeatable => json(&admin.view()?.quarantine().await);
    POST "quarantine/restore", Action("admin:Heal"), Checked =>
        act(admin, request, QuarantineRestore(request.required("register")?.to_owned())).await?;
    POST "drive/offline", Action("admin:Decommission"), Checked =>
        act(admin, request, DriveOffline(drive_id(request.required("drive")?)?)).await?;
    POST "drive/online", Action("admin:Decommission"), Checked =>
        act(admin, request, DriveOnline(drive_id(request.required("drive")?)?)).await?;
    POST "drive/replace", Action("admin:Decommission"), Checked =>
        act(admin, request, DriveReplace(drive_id(request.required("drive")?)?)).await?;
    POST "drive/clear-faults", Action("admin:Decommission"), Checked =>
        act(admin, request, ClearFaults(request.parameter("path").map(Into::into))).await?;
    GET "drive/accept", Action("admin:Decommission"), Repeatable =>
        json(&accept::plan(admin, request.is_true("restored")).await?);
    POST "drive/accept", Action("admin:Decommission"), Once =>
        json(&accept::step(admin, request).await?);
    POST "set/recover", Action("admin:Decommission"), Checked =>
        cluster::recover_set(admin, request).await?;

    // Previews of the objects, events and changes that a destructive command would give up.
    GET "set/losses", Action("admin:Decommission"), Repeatable =>
        json(&losses::of_set(admin, request).await?);
    GET "kms/losses", Action("admin:KMSRestore"), Repeatable =>
        json(&losses::of_key(admin, request).await?);
    GET "events/losses", Action("admin:ConfigUpdate"), Repeatable =>
        json(&losses::of_target(admin, request).await?);
    GET "replication/losses", Action("admin:ReplicationDiff"), Repeatable =>
        json(&losses::of_replica(admin, request).await?);
    GET "site/losses", Action("admin:ReplicationDiff"), Repeatable =>
        json(&losses::of_site(admin, request).await?);

    // Pools.
    GET "pools", Action("admin:ServerInfo"), Repeatable => json(&admin.pools()?.view().await);
    GET "pool/lost-versions", Action("admin:Decommission"), Repeatable =>
        json(&admin.pools()?.lost_versions(request.value("marker")).await?);
    POST "pool/add", Action("admin:Decommission"), Checked => pools::add(admin, request).await?;
    POST "pool/widen", Action("admin:Decommission"), Checked => pools::widen(admin, request).await?;
    POST "pool/abandon", Action("admin:Decommission"), Checked =>
        pools::abandon(admin, request).await?;
    POST "pool/decommission", Action("admin:Decommission"), Checked =>
        pools::command(admin, request, Decommission(request.required("pool")?.to_owned())).await?;
    POST "pool/cancel", Action("admin:Decommission"), Checked =>
        pools::command(admin, request, Cancel(request.parameter("pool").map(Into::into))).await?;
    POST "pool/accept-loss", Action("admin:Decommission"), Checked =>
        pools::control(admin, request, AcceptLoss).await?;
    POST "pool/discard", Action("admin:Decommission"), Checked =>
        pools::control(admin, request, Discard(request.required("pool")?.to_owned())).await?;
    POST "pool/rebalance", Action("admin:Rebalance"), Checked =>
        pools::rebalance(admin, request).await?;
    POST "pool/pause", Action("admin:Rebalance"), Checked =>
        pools::control(admin, request, Pause(true)).await?;
    POST "pool/resume", Action("admin:Rebalance"), Checked =>
        pools::control(admin, request, Pause(false)).await?;
    POST "pool/rate", Action("admin:Rebalance"), Checked =>
        pools::control(admin, request, Rate(number(request, "bytes")?)).await?;
    POST "backup/start", Action("admin:Rebalance"), Checked =>
        pools::start_backup(admin, request).await?;
    POST "backup/finish", Action("admin:Rebalance"), Checked =>
        pools::control(admin, request, FinishBackup).await?;
    POST "backup/hold", Action("admin:Rebalance"), Checked =>
        pools::hold_writes(admin, request).await?;
    POST "backup/resume-replication", Action("admin:SetBucketTarget"), Checked =>
        pools::control(admin, request, ResumeReplication).await?;

    // The model hub.
    GET "hub", Action("admin:ServerInfo"), Repeatable => json(&hub::status(admin).await?);
    GET "hub/uses", Signed, Repeatable => json(&hub::uses(admin, request).await?);
    POST "hub/disallow", Action("admin:ConfigUpdate"), Once => hub::disallow(admin, request).await?;
    POST "hub/limit", Action("admin:ConfigUpdate"), Once => hub::set_limit(admin, request).await?;

    // The disks of caches and gateways.
    GET "cache", Action("admin:ServerInfo"), Repeatable => json(&cache::view(admin).await?);
    POST "cache/warm", Action("admin:StartBatchJob"), Checked => cache::warm(admin, request).await?;
    // An earlier release would ignore the machines in `cache/warm`, and warm every gateway.
    POST "cache/warm-on", Action("admin:StartBatchJob"), Checked =>
        cache::warm(admin, request).await?;
    POST "cache/forget", Action("admin:CancelBatchJob"), Once =>
        cache::forget(admin, request).await?;
    GET "cache/keys", Action("admin:DistJobStatus"), Repeatable =>
        json(&cache::remote::keys(admin, request).await?);

    // Provisioning.
    GET "omitted-grants", Action("admin:ListUsers"), Repeatable =>
        json(&provision::omitted_grants(admin).await?);

    // Encryption keys.
    GET "kms", Action("admin:KMSKeyStatus"), Repeatable => json(&admin.kms_status().await?);
    POST "kms/create", Action("admin:KMSCreateKey"), Once =>
        admin.create_kms_key(request.required("name")?).await?;
    POST "kms/rotate", Action("admin:KMSKeyRotate"), Once =>
        admin.rotate_kms_key(request.required("name")?).await?;
    POST "kms/rewrap", Action("admin:KMSKeyRotate"), Once => admin.rewrap_key_ring().await?;
    POST "kms/rewrap-bucket", Action("admin:KMSKeyRotate"), Once =>
        json(&start_rewrap(admin, request.required("bucket")?).await?);
    GET "kms/rewrap-bucket", Action("admin:KMSKeyRotate"), Repeatable =>
        json(&jobs::find(admin, request, &[REWRAP]).await?);
    GET "kms/export", Action("admin:KMSBackup"), Repeatable =>
        typed("application/json", AdminBody::whole(admin.export_key_ring().await?));
    GET "kms/usage", Action("admin:KMSRestore"), Repeatable =>
        json(&kms::usage(admin, request).await?);
    POST "kms/remove", Action("admin:KMSRestore"), Checked => kms::remove(admin, request).await?;
    POST "kms/restore", Action("admin:KMSRestore"), Once =>
        restore_kms_key(admin, request.required("name")?).await?;
    POST "kms/reset", Action("admin:KMSRestore"), Once =>
        reset_key_ring(admin, request.is_true("ignore-offline"), request.is_true("confirm")).await?;

    // Replication and the standby site.
    GET "replication", Action("admin:ServerInfo"), Repeatable =>
        json(&replication::status(admin, request.parameter("bucket")).await?);
    GET "replication/waits", Action("admin:ServerInfo"), Repeatable =>
        json(&replication::waits::list(admin).await?);
    GET "replication/writers", Action("admin:GetBucketTarget"), Repeatable =>
        json(&replication::writers::list(admin, request.required("bucket")?).await?);
    POST "replication/allow", Action("admin:SetBucketTarget"), Once =>
        routes::replication::allow(admin, request).await?;
    POST "replication/resync", Action("admin:SetBucketTarget"), Once =>
        routes::replication::resync(admin, request).await?;
    POST "replication/unblock", Action("admin:SetBucketTarget"), Once =>
        unblock(admin, request.required("destination")?, request.required("path")?,
            request.is_true("expire")).await?;
    POST "replication/remove", Action("admin:SetBucketTarget"), Once =>
        routes::replication::remove(admin, request).await?;
    GET "replication/verify", Action("admin:ReplicationDiff"), Repeatable =>
        json(&jobs::find(admin, request, &[VERIFY, REPAIR]).await?);
    POST "replication/verify", Action("admin:ReplicationDiff"), Checked =>
        verify::start(admin, request).await?;
    GET "site", Action("admin:ServerInfo"), Repeatable => site::status(admin).await?;
    POST "site/switch", Action("admin:SiteReplicationOperation"), Once =>
        site::switch(admin, request).await?;
    POST "site/promote", Action("admin:SiteReplicationOperation"), Once =>
        site::run(admin, commands::promote(admin.local_site()?)).await?;
    POST "site/rejoin", Action("admin:SiteReplicationOperation"), Once =>
        site::run(admin, commands::rejoin(admin.local_site()?)).await?;
    POST "site/remove", Action("admin:SiteReplicationRemove"), Once =>
        site::run(admin, commands::remove(admin.local_site()?)).await?;

    // Notification targets and bucket jobs.
    GET "events", Action("admin:ServerInfo"), Repeatable => json(&events::status(admin).await?);
    POST "events/remove", Action("admin:ConfigUpdate"), Checked =>
        events::change(admin, &admit_target(admin, request).await?, None).await?;
    POST "events/test", Action("admin:ConfigUpdate"), Checked =>
        events::test(admin, &admit_target(admin, request).await?).await?;
    POST "events/drop", Action("admin:ConfigUpdate"), Checked =>
        events::drop_backlog(admin, &admit_target(admin, request).await?).await?;
    GET "jobs", Action("admin:ListBatchJobs"), Repeatable => jobs::list(admin).await?;
    GET "jobs/show", Action("admin:DescribeBatchJob"), Repeatable =>
        json(&JobWithVerdict::from(jobs::find(admin, request, &[]).await?));
    GET "jobs/lifecycle", Action("admin:ListBatchJobs"), Repeatable =>
        jobs::lifecycle_scans(admin, request).await?;
    POST "jobs/lifecycle", Action("admin:StartBatchJob"), Once =>
        jobs::start_lifecycle(admin, request).await?;
    POST "jobs/cancel", Action("admin:CancelBatchJob"), Once => jobs::cancel(admin, request).await?;
    POST "jobs/pace", Action("admin:ConfigUpdate"), Once => jobs::set_pace(admin, request).await?;

    [Body]
    POST "apply", Action("admin:ImportIAM"), Checked, BodyLimit::LARGE =>
        routes::apply::answer(admin, request, body).await?;
    POST "hub/pull", Action("admin:ConfigUpdate"), Once =>
        json(&hub::pull(admin, request, json_body(body)?).await?);
    POST "cache/report", Action("admin:DistJobStatus"), Repeatable =>
        json(&cache::remote::report(admin, request, json_body(body)?).await?);
    POST "kms/import", Action("admin:KMSRestore"), Once, BodyLimit::LARGE =>
        admin.import_key_ring(body).await?;
    POST "events/set", Action("admin:ConfigUpdate"), Checked =>
        routes::events::set(admin, request, body).await?;
    ANY "import/check", Action("admin:ImportBucketMetadata"), Repeatable =>
        routes::import::check(request, body).await?;
    POST "replication/add", Action("admin:SetBucketTarget"), Once =>
        routes::replication::add(admin, request, body).await?;
    POST "site/add", Action("admin:SiteReplicationAdd"), Once =>
        site::add(admin, request, json_body(body)?).await?;
    POST "site/pair", Action("admin:SiteReplicationAdd"), Once =>
        json(&pairing::accept(admin.local_site()?, json_body(body)?).await?);
    POST "site/link", SiteLink, Repeatable, BodyLimit::SITE_MESSAGE =>
        Response::new(AdminBody::whole(
            receiving::handle_link_request(admin.local_site()?, body).await?,
        ));

    // Users.
    GET "users", Action("admin:ListUsers"), Repeatable =>
        json(&views::users(&*admin.users.directory().await?, request.parameter("name")));
    GET "groups", Action("admin:ListGroups"), Repeatable =>
        json(&views::groups(&*admin.users.directory().await?, request.parameter("name")));
    GET "policies", Action("admin:ListUserPolicies"), Repeatable =>
        json(&views::policies(&*admin.users.directory().await?, request.parameter("name")));
    GET "accesskeys", Signed, Repeatable =>
        routes::users::access_keys(&admin.users, request).await?;
    POST "accesskeys", Signed, Checked =>
        routes::users::add_key(&admin.users, request, parsed(body, "InvalidArgument")?).await?;
    GET "own-buckets", Signed, Repeatable =>
        json(&reach::buckets(&admin.users, &request.permissions).await?);
    GET "own-prefixes", Signed, Repeatable =>
        routes::users::own_prefixes(&admin.users, request).await?;
    POST "decision", Signed, Repeatable =>
        json(&decide(&admin.users, request, &parsed(body, "InvalidArgument")?).await?);
    POST "users", Signed, Checked =>
        routes::users::order(&admin.users, request, parsed(body, "InvalidArgument")?).await?;
    POST "users/import", Action("admin:ImportIAM"), UNLESS_DRY_RUN, BodyLimit::ARCHIVE =>
        routes::users::import(&admin.users, request, body).await?;
    POST "users/reset", Action("admin:ImportIAM"), CheckedIf(|it| it.is_true("confirm")) =>
        json(&admin.users.reset(request).await?);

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
        minio::quota::document(admin.store.settings(request.value("bucket")).await?.quota());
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
    GET "tier" | "tier-stats", Action("admin:ListTier"), Repeatable => json!([]);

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
    ANY "tier", Action("admin:ListTier"), Repeatable => refuse(refusals::TIERS)?;
    ANY "tier/*", Action("admin:SetTier"), Repeatable => refuse(refusals::TIERS)?;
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
        let expected = "cache/report site/link decision background-heal/status service?* \
                        replication/diff kms/v1/status kms/status";
        assert_eq!(paths.join(" "), expected);
    }
}
