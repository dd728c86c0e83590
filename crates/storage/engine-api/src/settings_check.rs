//! The rules that every change of a bucket's settings must follow.

use std::collections::BTreeMap;

use crate::{
    bucket_lock,
    error::StoreError,
    eviction,
    replication::{ReplicationConfig, SiteRole, SiteSetting},
    settings::{BucketSettings, OBJECT_LOCK, SETTINGS_BYTES_MAX, VERSIONING, Versioning},
    shared_settings::check_origin,
};

/// Checks that a bucket's settings may change from `before`, which is empty for a new bucket.
///
/// # Errors
/// The error that the store returns for this change.
pub fn check_change(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    check_origin(before, after)?;
    eviction::check_change(before, after)?;
    let none = BTreeMap::new();
    let binding = if ends_rejoin(before, after) { &none } else { before };
    bucket_lock::check_settings(binding.contains_key(OBJECT_LOCK), after)?;
    check_transition(Versioning::of(binding), after)?;
    ReplicationConfig::check(Versioning::of(before), after)?;
    check_size(after)
}

/// Whether the change ends a rejoin, in which a former primary becomes the new primary's standby.
/// The bucket's versions that differ from the new primary's have been removed by then, so the
/// change may also undo versioning and object lock (INV-LOCK-3).
fn ends_rejoin(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> bool {
    let standby_term =
        |texts| SiteSetting::of(texts).filter(|it| it.role == SiteRole::Standby).map(|it| it.term);
    standby_term(before) == Some(0) && standby_term(after) > Some(0)
}

/// Fails unless a bucket's versioning may change from `before` to what `settings` say.
fn check_transition(
    before: Versioning,
    settings: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    match (before, Versioning::of(settings)) {
        (Versioning::Unversioned, Versioning::Unversioned)
            if !settings.contains_key(VERSIONING) =>
        {
            Ok(())
        }
        (_, Versioning::Unversioned) => Err(StoreError::InvalidArgument {
            message: "a bucket's versioning can only be set to Enabled or Suspended".to_owned(),
        }),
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
