//! Which bucket settings two sites share, and the rule that only the primary changes them.

use std::collections::BTreeMap;

use crate::{
    error::StoreError,
    replication::SiteSetting,
    settings::{REPLICATION, SITE},
};

/// The setting with a random ID that identifies a bucket at both sites. The bucket's name is not
/// enough, because names are reused.
pub const SITE_BUCKET: &str = "site-bucket";

/// The setting in which a standby's bucket stores the ID of the settings copied from the primary.
pub const SITE_SOURCE: &str = "site-source";

/// The setting of a bucket that has no site role and is not copied to the other site.
pub const SITE_LOCAL: &str = "site-local";

/// Whether a setting is the same at both sites. Each cluster has its own destinations.
#[must_use]
pub fn is_shared(name: &str) -> bool {
    ![SITE, SITE_SOURCE, REPLICATION].contains(&name)
}

/// Those of a bucket's settings that are the same at both sites.
#[must_use]
pub fn shared_settings(texts: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut shared = texts.clone();
    shared.retain(|name, _| is_shared(name));
    shared
}

/// The settings of a new bucket that is not copied to the other site.
#[must_use]
pub fn local_bucket_settings() -> BTreeMap<String, String> {
    [(SITE_LOCAL.to_owned(), "true".to_owned())].into()
}

/// Checks that clients may change a bucket.
///
/// # Errors
/// When its site is read-only.
pub fn check_writable(texts: &BTreeMap<String, String>) -> Result<(), StoreError> {
    if SiteSetting::of(texts).is_none_or(|site| site.accepts_writes()) {
        return Ok(());
    }
    let message = "the bucket is read-only at this site; use the primary site".to_owned();
    Err(StoreError::InvalidBucketState { message })
}

/// Checks that the shared settings of a read-only bucket change only together with [`SITE`] or
/// [`SITE_SOURCE`], which shows that the change does not come from a client.
pub(crate) fn check_origin(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    let is_by_site = [SITE, SITE_SOURCE].iter().any(|name| before.get(*name) != after.get(*name));
    if is_by_site || shared_settings(before) == shared_settings(after) {
        return Ok(());
    }
    check_writable(before)
}
