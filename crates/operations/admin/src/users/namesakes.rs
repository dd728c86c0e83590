//! Keeps a new user or group from inheriting what buckets grant to a removed one of the same name.
//!
//! The directory does not remember removed names, so a grant that was written in advance is
//! treated in the same way.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_iam::directory::{Change, Directory, UserOrGroup};
use holdfast_s3_gateway::{
    admin::error::{AdminResult, invalid},
    bucket_grantees, bucket_names,
};

/// How many buckets are read at a time.
const READS_AT_ONCE: usize = 64;

/// The most buckets that an error names.
const BUCKETS_SHOWN_MAX: usize = 10;

/// For each of `names` that buckets grant access to, those buckets.
pub(crate) async fn buckets_granting(
    store: &dyn ObjectStore,
    names: &BTreeSet<UserOrGroup>,
) -> Result<BTreeMap<UserOrGroup, Vec<String>>, StoreError> {
    let mut granting: BTreeMap<UserOrGroup, Vec<String>> = BTreeMap::new();
    if names.is_empty() {
        return Ok(granting);
    }
    for buckets in bucket_names(store).await?.chunks(READS_AT_ONCE) {
        let settings = buckets.iter().map(|bucket| store.known_settings(bucket));
        for (bucket, settings) in buckets.iter().zip(join_all(settings).await) {
            let settings = match settings {
                // It was removed meanwhile.
                Err(StoreError::NoSuchBucket { .. }) => continue,
                settings => settings?,
            };
            let grantees = BTreeSet::from_iter(bucket_grantees(&settings.texts));
            for name in grantees.into_iter().filter(|name| names.contains(name)) {
                granting.entry(name).or_default().push(bucket.clone());
            }
        }
    }
    Ok(granting)
}

/// Fails if `changes` create a user or group that a bucket already grants access to.
pub(super) async fn check_new_names(
    store: &dyn ObjectStore,
    directory: &Directory,
    changes: &[Change],
) -> AdminResult<()> {
    let named = changes.iter().filter_map(|change| match change {
        Change::PutUser { user, .. } => Some(UserOrGroup::User(user.clone())),
        Change::AddMembers { group, .. } => Some(UserOrGroup::Group(group.clone())),
        _ => None,
    });
    let names = named.filter(|name| is_new(directory, name)).collect();
    match buckets_granting(store, &names).await?.pop_first() {
        Some((name, buckets)) => Err(invalid("InvalidRequest", describe_refusal(&name, &buckets))),
        None => Ok(()),
    }
}

/// Whether the directory has no such user or group.
pub(crate) fn is_new(directory: &Directory, name: &UserOrGroup) -> bool {
    match name {
        UserOrGroup::User(user) => directory.user(user).is_none(),
        UserOrGroup::Group(group) => directory.group(group).is_none(),
    }
}

/// Says why `name` is not created, and how to go on.
pub(crate) fn describe_refusal(name: &UserOrGroup, buckets: &[String]) -> String {
    let mut shown = buckets[..buckets.len().min(BUCKETS_SHOWN_MAX)].join(", ");
    if buckets.len() > BUCKETS_SHOWN_MAX {
        shown.push_str(" and more");
    }
    let kind = if matches!(name, UserOrGroup::User(_)) { "user" } else { "group" };
    format!(
        "a new {name} would inherit the access that these buckets grant to that name: {shown}; \
         remove it from their policies, choose another name, or accept that with \
         `adminctl {kind} add --inherit`"
    )
}
