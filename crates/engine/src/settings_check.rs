//! The rules that every change of a bucket's settings must follow.

use std::collections::BTreeMap;

use holdfast_types::ClusterLevel;

use crate::{
    bucket_lock,
    error::StoreError,
    replication::ReplicationConfig,
    settings::{
        BucketSettings, OBJECT_LOCK, REPLICATION, SETTINGS_BYTES_MAX, SITE, VERSIONING, Versioning,
    },
    shared_settings::check_origin,
};

/// Checks that a bucket's settings may change from `before`, which is empty for a new bucket.
///
/// # Errors
/// The error that the store returns for this change.
pub fn check_change(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    level: ClusterLevel,
) -> Result<(), StoreError> {
    check_origin(before, after)?;
    bucket_lock::check_settings(before.contains_key(OBJECT_LOCK), after)?;
    check_transition(Versioning::of(before), after, level)?;
    let needed = ClusterLevel::RECOVERY;
    let is_new = |name: &str| after.contains_key(name) && !before.contains_key(name);
    if level < needed && (is_new(REPLICATION) || is_new(SITE)) {
        return Err(StoreError::LevelTooLow { feature: REPLICATION, needed, current: level });
    }
    ReplicationConfig::check(Versioning::of(before), after)?;
    check_size(after)
}

/// Fails unless a bucket's versioning may change from `before` to what `settings` say.
fn check_transition(
    before: Versioning,
    settings: &BTreeMap<String, String>,
    level: ClusterLevel,
) -> Result<(), StoreError> {
    let needed = ClusterLevel::VERSIONS;
    match (before, Versioning::of(settings)) {
        (Versioning::Unversioned, Versioning::Unversioned)
            if !settings.contains_key(VERSIONING) =>
        {
            Ok(())
        }
        (_, Versioning::Unversioned) => Err(StoreError::InvalidArgument {
            message: "a bucket's versioning can only be set to Enabled or Suspended".to_owned(),
        }),
        (Versioning::Unversioned, _) if level < needed => {
            Err(StoreError::LevelTooLow { feature: VERSIONING, needed, current: level })
        }
        _ => Ok(()),
    }
}

fn check_size(texts: &BTreeMap<String, String>) -> Result<(), StoreError> {
    let bytes = BucketSettings { texts: texts.clone(), ..BucketSettings::default() }.bytes();
    if bytes <= SETTINGS_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the bucket's settings would take {bytes} bytes, but the limit is {SETTINGS_BYTES_MAX}"
    );
    Err(StoreError::InvalidRequest { message })
}
