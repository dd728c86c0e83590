//! The permissions of the other site of a primary and standby pair.
//!
//! That site signs with the pair's *link key*. The site may only read and replicate, and only in
//! standby buckets that have the same *term* as the site. The term is a number that increases when
//! the primary changes. No policy applies to the other site, because that site also copies the
//! policies, and a copied policy must not block replication.

use std::time::Duration;

use holdfast_engine_api::{
    ObjectStore, StoreError,
    replication::{SiteRole, SiteSetting},
    settings::BucketSettings,
    shared_settings::{SITE_SOURCE, check_writable},
};
use holdfast_iam::Effect;
use http::{HeaderMap, Method};

use crate::identity::{
    Caller, RequestAuthorizer, Users,
    asks::RequiredAction,
    verdict::{AccessVerdict, DecisionReason},
};

const REVISION_HEADER: &str = "x-holdfast-bucket-revision";

/// How many times a request checks whether the primary's bucket settings have arrived. The checks
/// span three seconds, and the primary sends its settings every second.
const REVISION_POLLS: u32 = 15;
const REVISION_POLL_EVERY: Duration = Duration::from_millis(200);

/// The prefixes of the allowed actions. A replica write with an ACL needs `PutObjectAcl`.
const LINK_ACTIONS: [&str; 5] =
    ["s3:Get", "s3:List", "s3:Replicate", "s3:AbortMultipartUpload", "s3:PutObjectAcl"];

/// The header that makes a standby wait until it has these settings of the primary's bucket.
#[must_use]
pub fn revision_header(settings: &BucketSettings) -> (&'static str, String) {
    (REVISION_HEADER, settings.id.to_string())
}

/// The decision about one action of the other site.
pub(crate) fn authorize(asked: &RequiredAction) -> AccessVerdict {
    let is_allowed = LINK_ACTIONS.iter().any(|start| asked.action.starts_with(start));
    let why = DecisionReason::Text(
        "the link key of a site can read and replicate, and nothing else".into(),
    );
    AccessVerdict::new(if is_allowed { Effect::Allowed } else { Effect::Denied }, why)
}

/// Fails if the cluster's role, such as standby, forbids an S3 request. Reads by root and by the
/// other site always pass this check.
pub(crate) async fn admit(
    users: &Users,
    caller: &Caller,
    method: &Method,
) -> Result<(), StoreError> {
    match caller {
        Caller::Root | Caller::Site { .. } if method.is_safe() => Ok(()),
        Caller::Site { .. } if users.site.recent().await?.refuses_primary => {
            // A 503 makes the primary pause instead of trying every change.
            let why =
                "the standby refuses a primary that has lost data; see `adminctl site status`";
            Err(crate::error::rejected("ServiceUnavailable", why))
        }
        Caller::Site { .. } => Ok(()),
        _ => users.site.admit(caller.is_root()).await,
    }
}

/// Fails if a bucket's role forbids a request of the other site, or a client's deletion of the
/// bucket. The other site is also refused if [`REVISION_HEADER`] does not match the bucket's
/// settings. `ops::write_gate` checks writes of objects.
pub(crate) fn check_role(
    authority: &RequestAuthorizer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let Caller::Site { term } = authority.caller else {
        let deletes = authority.asked.iter().any(|asked| asked.action.ends_with("DeleteBucket"));
        return if deletes { check_writable(&settings.texts) } else { Ok(()) };
    };
    let role = SiteSetting::of(&settings.texts);
    if !role.is_some_and(|it| it.role == SiteRole::Standby && it.term == term) {
        let message = format!(
            "bucket {bucket} is not a standby bucket of term {term}; see `adminctl site status`"
        );
        return Err(StoreError::InvalidBucketState { message });
    }
    if has_revision(&authority.facts.headers, settings) { Ok(()) } else { Err(other_revision()) }
}

/// Waits until a bucket exists and has the version of the primary's settings that the request names
/// in [`REVISION_HEADER`] (INV-SITE-2).
pub(crate) async fn wait_for_revision(
    store: &dyn ObjectStore,
    bucket: &str,
    headers: &HeaderMap,
) -> Result<(), StoreError> {
    if !headers.contains_key(REVISION_HEADER)
        || store.known_settings(bucket).await.is_ok_and(|known| has_revision(headers, &known))
    {
        return Ok(());
    }
    for _ in 0..REVISION_POLLS {
        match store.newest_settings(bucket).await {
            Ok(settings) if has_revision(headers, &settings) => return Ok(()),
            Ok(_) | Err(StoreError::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(REVISION_POLL_EVERY).await;
    }
    Err(other_revision())
}

fn has_revision(headers: &HeaderMap, settings: &BucketSettings) -> bool {
    let stored = settings.get(SITE_SOURCE);
    headers.get(REVISION_HEADER).is_none_or(|named| stored.is_some_and(|stored| named == stored))
}

fn other_revision() -> StoreError {
    let reason = "the standby does not have this revision of the bucket's settings".to_owned();
    StoreError::StaleReplica { reason }
}
