//! CreateBucket, HeadBucket, GetBucketLocation, DeleteBucket and ListBuckets.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    StoreError, api::BucketPage, bucket_lock::BucketLock, settings::OBJECT_LOCK,
};
use holdfast_types::{ClusterLevel, limits::PAGE_KEYS_MAX};
use http::HeaderMap;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    config::REGION_DEFAULT,
    context::is_bucket_name,
    dates::timestamp,
    error::{bucket_name, coded, denied, invalid, not_implemented, s3_error},
    headers::minio_extensions,
    hub_bucket::{HUB, WITHOUT_PRIVATE},
    identity::{
        RequestAuthorizer,
        asks::RequiredAction,
        denial::denial,
        rules::{BucketRules, names},
    },
    ops::{
        Gateway, delete, grants::NamedAcl, object_lock, public_access, replica_headers::LOSSES,
        tagging,
    },
    xml::bucket_tags::NewBucketTags,
};

/// S3 returns at most 10,000 buckets in a page.
const BUCKETS_PAGE_MAX: usize = 10_000;

/// The longest location constraint that is accepted. Every region's name is shorter.
const LOCATION_BYTES_MAX: usize = 64;

/// A bucket name that is reserved, because MinIO's clients use paths below `/minio/` for other
/// APIs. A bucket of this name that an earlier release created remains valid.
const MINIO: &str = "minio";

/// Whether `name` is allowed for a new bucket.
#[must_use]
pub fn is_new_bucket_name(name: &str) -> bool {
    is_bucket_name(name) && !is_reserved(name) && name != MINIO
}

pub(crate) async fn create(
    gateway: &Gateway,
    request: S3Request<CreateBucketInput>,
) -> S3Result<S3Response<CreateBucketOutput>> {
    let input = request.input;
    if !is_bucket_name(&input.bucket) {
        return Err(bucket_name(&input.bucket));
    }
    if is_reserved(&input.bucket) {
        let message = "the bucket name has a prefix or suffix that S3 reserves";
        return Err(invalid("InvalidBucketName", message));
    }
    if input.bucket == MINIO && gateway.store.bucket(MINIO).await.is_err() {
        let message = "the bucket name minio is reserved for paths such as /minio/health/live; \
                       choose another name";
        return Err(invalid("InvalidBucketName", message));
    }
    let configuration = input.create_bucket_configuration;
    if configuration
        .as_ref()
        .is_some_and(|asked| asked.bucket.is_some() || asked.location.is_some())
    {
        return Err(not_implemented("directory buckets"));
    }
    let location = configuration
        .and_then(|configuration| configuration.location_constraint)
        .map(|location| location.as_str().to_owned())
        .unwrap_or_default();
    if location.len() > LOCATION_BYTES_MAX || !location.is_ascii() {
        return Err(invalid(
            "InvalidLocationConstraint",
            "the location constraint is not a valid region",
        ));
    }
    let ownership = input.object_ownership;
    let mut settings = first_settings(gateway, &input.bucket, &request.headers, ownership).await?;
    if let Some(NewBucketTags(tags)) = request.extensions.get() {
        let text = tagging::bucket_setting(Tagging { tag_set: tags.clone() })?;
        settings.insert(names::TAGGING.to_owned(), text);
    }
    if input.object_lock_enabled_for_bucket == Some(true) {
        object_lock::bucket::enable(&mut settings, BucketLock::default());
    }
    let site = &gateway.authority.authorizer.users.site;
    match site.create_bucket(&input.bucket, &location, settings.clone()).await {
        Ok(()) => {
            gateway.events.announce_bucket(&gateway.authority, "s3:BucketCreated:*", &input.bucket);
        }
        Err(StoreError::BucketExists { .. }) => {
            check_own(gateway, &input.bucket, &settings).await?;
        }
        Err(error) => return Err(s3_error(error)),
    }
    let location = Some(format!("/{}", input.bucket));
    Ok(S3Response::new(CreateBucketOutput { location }))
}

/// The user who sent the request; `None` for root and for root's other access keys.
async fn user(gateway: &Gateway) -> S3Result<Option<String>> {
    let RequestAuthorizer { authorizer, caller, facts, .. } = &*gateway.authority;
    if caller.is_root() {
        return Ok(None);
    }
    let directory = authorizer.users.directory().await.map_err(s3_error)?;
    let known = caller.look_up_in(&directory, facts.now_micros());
    // Returning `None` for an unknown caller would make root the owner of the caller's new bucket.
    let known = known.ok_or_else(|| denied("AccessDenied", None, &[]))?;
    Ok((!known.is_root_child).then(|| known.user.to_owned()))
}

/// The owner, ACL, object ownership and public access block of a new bucket, as settings.
async fn first_settings(
    gateway: &Gateway,
    bucket: &str,
    headers: &HeaderMap,
    ownership: Option<ObjectOwnership>,
) -> S3Result<BTreeMap<String, String>> {
    let is_of_root = gateway.authority.authorizer.is_kept_for_root(bucket);
    let user = user(gateway).await?.filter(|_| !is_of_root);
    let owner = gateway.authority.authorizer.owner_id(user.as_deref().unwrap_or_default());
    let named = NamedAcl::of_headers(headers, &owner).map_err(s3_error)?;
    let rules = BucketRules::default();
    let block = gateway.authority.block(&rules);
    named.map_or(Ok(()), |named| named.check(&rules, block)).map_err(s3_error)?;
    let acl = named.map(|named| named.acl).unwrap_or_default();
    let since = match &user {
        Some(user) => {
            let directory =
                gateway.authority.authorizer.users.directory().await.map_err(s3_error)?;
            directory.user(user).map(|user| user.created_micros.to_string())
        }
        None => None,
    };
    let is_hub = is_of_root && gateway.authority.authorizer.store.level() >= ClusterLevel::RECORDS;
    let settings = [
        (HUB, is_hub.then(|| WITHOUT_PRIVATE.to_owned())),
        (names::OWNER, user),
        (names::OWNER_SINCE, since),
        (names::ACL, acl.is_public().then(|| acl.name().to_owned())),
        (names::OWNERSHIP, public_access::of_new_bucket(ownership, acl)?),
    ];
    let mut all = public_access::new_bucket_settings(gateway.authority.authorizer.ignored_acls);
    all.extend(settings.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))));
    Ok(all)
}

/// Decides the response to CreateBucket for a bucket that exists. As in us-east-1, creating one's
/// own bucket again succeeds and changes nothing (S3 API, CreateBucket, `BucketAlreadyOwnedByYou`).
/// It fails if the bucket has another owner, or lacks a requested setting.
async fn check_own(
    gateway: &Gateway,
    bucket: &str,
    asked: &BTreeMap<String, String>,
) -> S3Result<()> {
    let has = gateway.store.newest_settings(bucket).await.map_err(s3_error)?;
    let exists = |detail| coded("BucketAlreadyExists", http::StatusCode::CONFLICT, detail);
    let differs = |name: &str| has.get(name) != asked.get(name).map(String::as_str);
    // A new user with the name of a deleted one does not inherit that user's buckets.
    let is_later_user = has.get(names::OWNER_SINCE).is_some() && differs(names::OWNER_SINCE);
    let is_of_root = gateway.authority.authorizer.is_kept_for_root(bucket);
    if !is_of_root && (differs(names::OWNER) || is_later_user) {
        return Err(exists(String::new()));
    }
    if asked.contains_key(OBJECT_LOCK) && has.get(OBJECT_LOCK).is_none() {
        return Err(exists("you already own the bucket, and it has no object lock".to_owned()));
    }
    let lacks = |name: &&str| asked.get(*name).is_some_and(|text| has.get(name) != Some(text));
    match [names::ACL, names::OWNERSHIP, names::TAGGING].into_iter().find(lacks) {
        None => Ok(()),
        Some(name) => {
            Err(exists(format!("you already own the bucket, and it has a different {name}")))
        }
    }
}

/// Whether the name has a prefix or suffix that S3 reserves for aliases and other kinds of buckets
/// (S3 user guide, "Bucket naming rules").
fn is_reserved(name: &str) -> bool {
    let starts = ["xn--", "sthree-", "amzn-s3-demo-"];
    let ends = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];
    starts.iter().any(|start| name.starts_with(start)) || ends.iter().any(|end| name.ends_with(end))
}

/// The region of a bucket: the location constraint that it was created with, or else the cluster's
/// region.
fn region_of(gateway: &Gateway, location: String) -> String {
    if location.is_empty() { gateway.names.region.clone() } else { location }
}

pub(crate) async fn head(
    gateway: &Gateway,
    request: S3Request<HeadBucketInput>,
) -> S3Result<S3Response<HeadBucketOutput>> {
    let bucket = gateway.store.bucket(&request.input.bucket).await.map_err(s3_error)?;
    let bucket_region = Some(region_of(gateway, bucket.location));
    let output = HeadBucketOutput { bucket_region, ..Default::default() };
    Ok(S3Response::new(output))
}

pub(crate) async fn location(
    gateway: &Gateway,
    request: S3Request<GetBucketLocationInput>,
) -> S3Result<S3Response<GetBucketLocationOutput>> {
    let bucket = gateway.store.bucket(&request.input.bucket).await.map_err(s3_error)?;
    // API reference, GetBucketLocation: "Buckets in Region us-east-1 have a LocationConstraint of
    // null."
    let is_null = bucket.location.is_empty() && gateway.names.region == REGION_DEFAULT;
    let location = if is_null { String::new() } else { region_of(gateway, bucket.location) };
    let location_constraint = Some(BucketLocationConstraint::from(location));
    Ok(S3Response::new(GetBucketLocationOutput { location_constraint }))
}

pub(crate) async fn delete(
    gateway: &Gateway,
    request: S3Request<DeleteBucketInput>,
) -> S3Result<S3Response<DeleteBucketOutput>> {
    if minio_extensions::is_forced(&request.headers) {
        delete::below(gateway, &request.input.bucket, Bytes::new()).await?;
    }
    let site = &gateway.authority.authorizer.users.site;
    site.delete_bucket(&*gateway.store, &request.input.bucket).await.map_err(s3_error)?;
    gateway.events.announce_bucket(&gateway.authority, "s3:BucketRemoved:*", &request.input.bucket);
    Ok(S3Response::with_status(DeleteBucketOutput {}, http::StatusCode::NO_CONTENT))
}

/// Serves ListBuckets. The continuation token is the last bucket name in plain text, because the
/// caller has already seen that name.
pub(crate) async fn list(
    gateway: &Gateway,
    request: S3Request<ListBucketsInput>,
) -> S3Result<S3Response<ListBucketsOutput>> {
    let input = request.input;
    let limit = match input.max_buckets {
        None => BUCKETS_PAGE_MAX,
        Some(count) => usize::try_from(count)
            .ok()
            .filter(|count| (1..=BUCKETS_PAGE_MAX).contains(count))
            .ok_or_else(|| {
                invalid(
                    "InvalidArgument",
                    "Argument max-buckets must be an integer between 1 and 10000",
                )
            })?,
    };
    let prefix = input.prefix.clone().unwrap_or_default();
    let after = input.continuation_token.unwrap_or_default();
    let page = visible(gateway, &prefix, after, limit).await.map_err(s3_error)?;
    let buckets = page.buckets.into_iter().map(|bucket| Bucket {
        bucket_region: Some(region_of(gateway, bucket.location)),
        creation_date: Some(timestamp(bucket.created_micros)),
        name: Some(bucket.name),
    });
    // A page may be short, as with S3; the token says whether more follow.
    let wanted = |bucket: &Bucket| {
        input.bucket_region.is_none() || bucket.bucket_region == input.bucket_region
    };
    let buckets = buckets.filter(wanted);
    let owner = gateway.owner_for_user(&user(gateway).await?.unwrap_or_default());
    let mut response = S3Response::new(ListBucketsOutput {
        buckets: Some(buckets.collect()),
        continuation_token: page.next,
        owner: Some(owner),
        prefix: input.prefix,
    });
    // A cluster that mirrors into this one then sends its objects again.
    if gateway.store.losses() > 0 {
        response.headers.insert(LOSSES, gateway.store.losses().into());
    }
    Ok(response)
}

/// A page of the buckets that the caller may see.
///
/// With `s3:ListAllMyBuckets`, these are all buckets. If a policy explicitly denies that action,
/// the request fails. Otherwise they are the buckets for which the caller has `s3:ListBucket` or
/// `s3:GetBucketLocation`. MinIO does the same, and its clients start with this request.
async fn visible(
    gateway: &Gateway,
    prefix: &str,
    mut after: String,
    limit: usize,
) -> Result<BucketPage, StoreError> {
    let Gateway { authority, store, .. } = gateway;
    let asked = RequiredAction::new("s3:ListAllMyBuckets", "*", "");
    if authority.may_in_service(asked.action).await? {
        return store.list_buckets(prefix, &after, limit).await;
    }
    let RequestAuthorizer { authorizer, caller, facts, .. } = &**authority;
    if let Some(why) = denial(&authorizer.users, caller, asked.action, facts).await? {
        authority.tell(&asked, false, &why);
        let message = format!("{} on {}: {why}", asked.action, asked.resource());
        return Err(StoreError::AccessDenied { message });
    }
    // The failed check of `s3:ListAllMyBuckets` has just refreshed the user directory, so the
    // checks below need not refresh it for each bucket.
    let directory = authorizer.users.directory().await?;
    let mut seen = BucketPage::default();
    loop {
        let page = store.list_buckets(prefix, &after, PAGE_KEYS_MAX).await?;
        let settings = page.buckets.iter().map(|bucket| store.known_settings(&bucket.name));
        let settings = join_all(settings).await;
        for (bucket, settings) in page.buckets.into_iter().zip(settings) {
            let settings = match settings {
                Err(StoreError::NoSuchBucket { .. }) => continue,
                settings => settings?,
            };
            // Yield regularly, because other tenants control how expensive their bucket policies
            // are.
            tokio::task::coop::consume_budget().await;
            let place = RequiredAction::new("s3:GetBucketLocation", &bucket.name, "");
            let mut asked = [RequiredAction::list(&bucket.name, ""), place].into_iter();
            if !asked.any(|asked| authority.is_allowed_by_directory(&directory, &asked, &settings))
            {
                continue;
            }
            if seen.buckets.len() == limit {
                seen.next = seen.buckets.last().map(|last| last.name.clone());
                return Ok(seen);
            }
            seen.buckets.push(bucket);
        }
        match page.next {
            Some(next) => after = next,
            None => return Ok(seen),
        }
    }
}
