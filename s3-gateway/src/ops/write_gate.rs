//! Which writers a bucket accepts (INV-REPLICA-2). Policies cannot decide this, because `s3:*`
//! includes the replication actions, and a replica write can forge history.
//!
//! A *replica write* stores a version under the ID and time that it has in another store. A
//! *switch* is a planned exchange of the roles of a primary and its standby. The *other site* is
//! this cluster's peer in such a pair.
//!
//! | Bucket | Clients' writes | Replica writes |
//! |---|---|---|
//! | At a standby, or during a switch | Refused | Only from the other site |
//! | Being imported | Refused | Only from the importer |
//! | Any other | Accepted | Only with the access keys that an operator has named |

use holdfast_engine_api::{
    StoreError, api::ReplicaSender, replication::SiteSetting, settings::BucketSettings,
};

use crate::{
    headers::replica,
    identity::{Caller, RequestAuthorizer, asks::RequiredAction},
};

const IMPORTING: &str = "is being imported, and is read-only until `adminctl import finish`";

/// Fails if the request writes objects, and the bucket does not accept such writes from the
/// request's sender. `decided` are the actions that the handler has authorized itself, such as
/// those of a bulk delete.
pub(super) fn check(
    authority: &RequestAuthorizer,
    decided: &[RequiredAction],
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    // A replica write names one bucket, and its replication action comes first.
    let replicates = authority.asked.first().is_some_and(RequiredAction::replicates);
    let mut asked = authority.asked.iter().chain(decided);
    let changes = asked.any(|one| one.changes_object() && one.bucket == bucket);
    // Replica writes from the other site need no check here, because `identity::site::access`
    // already restricts that site to standby buckets.
    if !(replicates || changes) || (replicates && authority.caller.is_site()) {
        return Ok(());
    }
    if SiteSetting::of(&settings.texts).is_some_and(|site| !site.accepts_writes()) {
        let problem = "is read-only at this site; write to the primary (`adminctl site status`)";
        return Err(refusal(bucket, problem));
    }
    let facts = &authority.facts;
    let is_import = replicates
        && matches!(
            replica::sender(&facts.uri, &facts.headers, facts.now_micros()),
            Ok(ReplicaSender::Importer)
        );
    if settings.is_importing() {
        return if is_import && !changes { Ok(()) } else { Err(refusal(bucket, IMPORTING)) };
    }
    // An UploadPart request does not show which kind of sender it comes from.
    if is_import && facts.routed_operation() != "UploadPart" {
        return Err(refusal(bucket, "accepts an import's writes only while it is being imported"));
    }
    if replicates { check_replica_writer(authority, bucket, settings) } else { Ok(()) }
}

/// Fails unless the request is signed by the other site of a primary and standby pair, or with an
/// access key that an operator has named as one of the bucket's replica writers.
pub(super) fn check_replica_writer(
    authority: &RequestAuthorizer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let key = match &authority.caller {
        Caller::Site { .. } => return Ok(()),
        Caller::Root => authority.authorizer.users.root(),
        Caller::Key(key) => key,
        Caller::Anonymous | Caller::Session(_) => {
            return Err(refusal(bucket, "accepts replicas only from permanent access keys"));
        }
    };
    if settings.replica_writers().any(|named| named == key) {
        return Ok(());
    }
    let problem = format!(
        "does not accept replicas from this access key; at the destination, run `adminctl \
         replicate allow {bucket} {key}`"
    );
    Err(refusal(bucket, &problem))
}

fn refusal(bucket: &str, problem: &str) -> StoreError {
    StoreError::InvalidBucketState { message: format!("bucket {bucket} {problem}") }
}
