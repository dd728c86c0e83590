//! Adds a destination to a bucket, or changes the one that has the same ID or address.
//!
//! A *resync* compares all objects with the destination, and sends those that it lacks.

use std::collections::BTreeMap;

use holdfast_admin_api::DestinationRequest;
use holdfast_engine_api::{
    replication::{BucketDestination, MirrorScope, ReplicationConfig, ReplicationRule},
    settings::{BucketSettings, OBJECT_LOCK, Versioning},
};
use holdfast_s3_gateway::admin::{
    Permissions,
    error::{AdminResult, denied},
};
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use holdfast_types::view::NodeQuery;

use super::{bucket_id, overlap, probe::probe, unusable};
use crate::{operations::Admin, read_access::may_read_prefix};

const ENDPOINTS_MAX: usize = 32;

/// The lowest bandwidth limit that is accepted, in bytes per second. A smaller value is almost
/// certainly a number that lacks its unit.
const BANDWIDTH_MIN: u64 = 10_000;

/// Checks that the destination works, and stores it.
pub(crate) async fn add(
    admin: &Admin,
    permissions: &Permissions,
    request: &DestinationRequest,
) -> AdminResult<RemoteDestination> {
    validate(request).map_err(unusable)?;
    let bucket = &request.bucket;
    // The request's prefix is not enough, because any later rule can name the destination.
    if !may_read_prefix(&*admin.store, permissions, (bucket, "")).await? {
        let why = format!("a destination needs s3:ListBucket and s3:GetObject for {bucket}/*");
        permissions.record("s3:GetObject", false, &why);
        return Err(denied(&why));
    }
    let settings = admin.store.settings(bucket).await?;
    if settings.is_importing() {
        let fix = "run `adminctl import finish` first";
        return Err(unusable(format!("bucket {bucket} is being imported; {fix}")));
    }
    if !request.mirror && settings.versioning() != Versioning::Enabled {
        return Err(unusable(format!(
            "versioning is not enabled on bucket {bucket}; enable it with `mc version enable`, or \
             use `adminctl replicate mirror`"
        )));
    }
    let (old, mut new) = describe(admin, request, &settings).await?;
    if request.take_over {
        new.taken_over_micros = admin.clock.wall_micros();
    }
    // The old recovery point is not valid for another remote bucket. The resync starts both before
    // and after the change, so that the old recovery point is discarded even if the command is
    // interrupted.
    let has_moved = old.as_ref().is_some_and(|old| {
        old.remote_bucket_id != new.remote_bucket_id || !old.has_same_buckets(&new)
    });
    if has_moved {
        admin.verifier()?.resync(&new.id).await?;
    }
    admin.destinations.insert(&new).await?;
    admin.query_all_nodes(&NodeQuery::Destinations).await;
    if has_moved {
        admin.verifier()?.resync(&new.id).await?;
    }
    let edit = |texts: &mut BTreeMap<String, String>| {
        let mut config = ReplicationConfig::of(texts);
        configure(request, &mut config, &new);
        config.store(texts);
        Ok(())
    };
    admin.store.configure(bucket, &edit).await?;
    tracing::info!(%bucket, url = %new.url(), "stored a replication destination");
    if let Err(error) = admin.verifier()?.start_due_repairs().await {
        tracing::warn!(%bucket, %error, "cannot start the first copy yet; will retry");
    }
    Ok(new)
}

/// Returns the stored destination that the request changes, if there is one, and the destination to
/// store, after a probe has shown that it works.
async fn describe(
    admin: &Admin,
    request: &DestinationRequest,
    settings: &BucketSettings,
) -> AdminResult<(Option<RemoteDestination>, RemoteDestination)> {
    let fresh = applied_to(
        request,
        &RemoteDestination {
            id: admin.destinations.new_id(),
            kind: if request.mirror { DestinationKind::Mirror } else { DestinationKind::Holdfast },
            bucket: request.bucket.clone(),
            bucket_id: bucket_id(admin, &request.bucket).await?,
            remote_bucket: request.remote_bucket.clone(),
            region: "us-east-1".to_owned(),
            created_micros: admin.clock.wall_micros(),
            ..RemoteDestination::default()
        },
    );
    admin.destinations.refresh().await?;
    let mut stored = admin.destinations.all();
    stored.retain(|it| it.bucket_id == fresh.bucket_id && it.remote_bucket == fresh.remote_bucket);
    let mut old = match &request.id {
        Some(id) => Some(stored.iter().find(|it| it.id == *id).ok_or_else(|| {
            unusable(format!(
                "{} has no destination with ID {id} whose bucket is named {}; see `adminctl \
                 replicate list`, or leave out --id to add a destination",
                fresh.bucket, fresh.remote_bucket
            ))
        })?),
        None => stored.iter().find(|it| it.has_same_buckets(&fresh)),
    };
    if old.is_some_and(|old| (old.kind == DestinationKind::Mirror) != request.mirror) {
        return Err(unusable(format!(
            "{} cannot be both a mirror and a replica; run `adminctl replicate remove` first",
            fresh.url()
        )));
    }
    let unprobed = old.map_or(fresh, |old| applied_to(request, old));
    let config = ReplicationConfig::of(&settings.texts);
    let prefixes = config.prefixes(&unprobed.id);
    let prefix = request.prefix.as_deref().or(prefixes.first().copied()).unwrap_or_default();
    // Skip the check for an unchanged prefix, so that an existing overlap does not prevent a change
    // of the access key.
    if !(prefixes.contains(&prefix) && old.is_some_and(|old| old.has_same_buckets(&unprobed))) {
        overlap::check(admin, &unprobed, prefix).await?;
    }
    let needs_lock = settings.get(OBJECT_LOCK).is_some();
    let mut new = Box::pin(probe(admin, unprobed, prefix, needs_lock)).await.map_err(unusable)?;
    // Only the probe can tell that a new address leads to a known bucket.
    if old.is_none() {
        old = stored.iter().find(|it| it.has_same_buckets(&new));
        if let Some(old) = old {
            new = RemoteDestination {
                is_virtual_hosted: new.is_virtual_hosted,
                ..applied_to(request, old)
            };
        }
    }
    Ok((old.map(|old| RemoteDestination::clone(old)), new))
}

fn validate(request: &DestinationRequest) -> Result<(), String> {
    let is_word = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if !(1..=ENDPOINTS_MAX).contains(&request.endpoints.len()) {
        return Err(format!("a destination has 1 to {ENDPOINTS_MAX} endpoints"));
    }
    // The error does not include the URL, because it may contain a secret.
    if request.endpoints.iter().any(|url| url.contains(['@', '?', '#'])) {
        return Err("a URL must not contain credentials or a query".to_owned());
    }
    if !is_word(&request.remote_bucket) {
        return Err(format!("{:?} is not a bucket name", request.remote_bucket));
    }
    if !request.remote_prefix.is_empty() && !request.mirror {
        return Err("only a mirror can have a prefix after its bucket".to_owned());
    }
    if !request.remote_prefix.split_terminator('/').all(is_word) {
        let rule = "start with a letter or digit, and have only those, `-`, `_` and `.`";
        return Err(format!("each directory of a mirror's prefix must {rule}"));
    }
    if let Some(region) = request.region.as_ref().filter(|region| !is_word(region)) {
        return Err(format!("{region:?} is not a region"));
    }
    if request.access_key.is_empty() || request.secret_key.is_empty() {
        return Err("the destination's access key or secret key is empty".to_owned());
    }
    if request.bandwidth.is_some_and(|limit| (1..BANDWIDTH_MIN).contains(&limit)) {
        return Err(format!("the bandwidth must be at least {BANDWIDTH_MIN} bytes per second"));
    }
    Ok(())
}

fn applied_to(request: &DestinationRequest, old: &RemoteDestination) -> RemoteDestination {
    let mut endpoints: Vec<String> = request.endpoints.iter().map(|url| normalized(url)).collect();
    // `mc` can name only one endpoint, so naming a known one keeps the others.
    if request.leaves_rules && endpoints.iter().all(|url| old.endpoints.contains(url)) {
        endpoints.clone_from(&old.endpoints);
    }
    RemoteDestination {
        endpoints,
        remote_prefix: request
            .remote_prefix
            .split_terminator('/')
            .flat_map(|it| [it, "/"])
            .collect(),
        access_key: request.access_key.clone(),
        secret_key: request.secret_key.clone(),
        region: request.region.as_ref().unwrap_or(&old.region).clone(),
        is_virtual_hosted: request.virtual_hosted.unwrap_or(old.is_virtual_hosted),
        bandwidth: request.bandwidth.unwrap_or(old.bandwidth),
        deletes: request.deletes.unwrap_or(old.deletes),
        excludes_sse_c: request.exclude_sse_c.unwrap_or(old.excludes_sse_c),
        allows_unencrypted: request.allow_unencrypted.unwrap_or(old.allows_unencrypted),
        ..old.clone()
    }
}

fn configure(
    request: &DestinationRequest,
    config: &mut ReplicationConfig,
    destination: &RemoteDestination,
) {
    let id = &destination.id;
    if config.destination(id).is_none() {
        let bucket = destination.remote_bucket.clone();
        let entry = BucketDestination { id: id.clone(), bucket, ..Default::default() };
        config.destinations.push(entry);
    }
    let entry =
        config.destinations.iter_mut().find(|it| it.id == *id).expect("the destination was added");
    entry.skips_sse_c = destination.excludes_sse_c;
    if request.mirror {
        let old = entry.mirror.take().unwrap_or_default();
        let prefix = request.prefix.clone().unwrap_or(old.prefix);
        entry.mirror = Some(MirrorScope { prefix, deletes: destination.deletes });
    } else if !request.leaves_rules {
        configure_rules(request, &mut config.rules, id);
    }
}

/// Adds a rule for the destination unless one matches the request's prefix. Without a prefix,
/// any rule of the destination matches, so that changing the access key does not widen what is
/// replicated. Also applies `no_deletes` to the matching rules.
fn configure_rules(request: &DestinationRequest, rules: &mut Vec<ReplicationRule>, id: &str) {
    let is_meant = |rule: &ReplicationRule| {
        rule.destination == id && request.prefix.as_ref().is_none_or(|it| *it == rule.prefix)
    };
    if !rules.iter().any(is_meant) {
        // Priority 0 stays free, because it is the default of `mc`.
        let priority = rules.iter().map(|rule| rule.priority).fold(0, i32::max).saturating_add(1);
        let deletes = rules.iter().all(|rule| rule.destination != id || rule.deletes);
        rules.push(ReplicationRule {
            id: format!("{id}-{priority}"),
            destination: id.to_owned(),
            is_enabled: true,
            priority,
            prefix: request.prefix.clone().unwrap_or_default(),
            delete_markers: true,
            deletes,
            existing_objects: true,
            replica_changes: true,
            ..ReplicationRule::default()
        });
    }
    if let Some(no_deletes) = request.no_deletes {
        for rule in rules.iter_mut().filter(|rule| is_meant(rule)) {
            rule.deletes = !no_deletes;
        }
    }
}

/// One spelling for each endpoint, so that a repeated command finds its destination.
fn normalized(url: &str) -> String {
    let url = url.trim_end_matches('/').to_ascii_lowercase();
    let default_port = if url.starts_with("https:") { ":443" } else { ":80" };
    url.strip_suffix(default_port).unwrap_or(&url).to_owned()
}
