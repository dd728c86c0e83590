//! The checks that need no S3 operation: recording the sender, refusing anonymous requests early,
//! and authorizing actions on the cluster.

use std::sync::Arc;

use holdfast_engine_api::{StoreError, settings::BucketSettings};
use http::Method;
use s3s::{S3Error, S3Result};

use crate::{
    activity::{
        RequestActivity, Requester,
        judgement::{DecisionRecord, DecisionRecorder, DecisionSignificance},
    },
    context::Resource,
    error::{denied, invalid, s3_error},
    identity::{
        Caller, RequestAuthorizer, asks::RequiredAction, authority::Authorizer,
        facts::RequestFacts, verdict::DecisionReason,
    },
    query::Pair,
};

impl Authorizer {
    /// Records the sender of a request, for listeners such as the audit log, and so that upload
    /// capacity can be shared between users.
    pub(crate) async fn introduce(
        &self,
        activity: &RequestActivity,
        caller: &Caller,
        access_key: &str,
    ) {
        activity.sign(access_key);
        let known = match caller {
            Caller::Anonymous | Caller::Root => None,
            Caller::Site { .. } if !activity.has_listener() => None,
            _ => self.users.directory().await.ok(),
        };
        let signer = match caller {
            Caller::Root => Some(("root", self.users.root())),
            _ => known.as_ref().and_then(|known| caller.kind_and_user(known)),
        };
        activity.timers.drives.set_user(signer.map_or(access_key, |(_, user)| user));
        if let Some((identity, user)) = signer.filter(|_| activity.has_listener()) {
            activity.introduce(Requester { identity, user: user.to_owned() });
        }
    }

    /// Refuses an anonymous request early, before its object or XML is read, unless its resource
    /// may be public. A request that passes is still authorized later.
    pub(crate) async fn admit_anonymous(
        &self,
        method: &Method,
        resource: &Resource,
        query: &[Pair<'_>],
        witness: &DecisionRecorder,
    ) -> S3Result<()> {
        let reads_object =
            resource.key().is_some() && (method == Method::GET || method == Method::HEAD);
        if reads_object && query.iter().any(|(name, _)| name.starts_with("response-")) {
            let message =
                "Request specific response headers cannot be used for anonymous GET requests.";
            return Err(invalid("InvalidRequest", message));
        }
        let Some(bucket) = resource.bucket().filter(|_| !resource.is_admin()) else {
            return Err(unsigned(witness));
        };
        let is_open = |settings: &BucketSettings| {
            let rules = self.rules.of(settings);
            rules.policy.is_some() || rules.acl.is_public()
        };
        let may_create_bucket = method == Method::PUT && resource.key().is_none();
        let known = self.store.known_settings(bucket).await.map_err(|error| match error {
            StoreError::NoSuchBucket { .. } if may_create_bucket => unsigned(witness),
            error => s3_error(error),
        })?;
        // A request that is refused here never reaches a drive that could report newer settings, so
        // they are fetched before refusing.
        let may_be_public = reads_object
            || is_open(&known)
            || is_open(&*self.store.newest_settings(bucket).await.map_err(s3_error)?);
        if self.allows_public && may_be_public { Ok(()) } else { Err(unsigned(witness)) }
    }

    /// Whether a caller may perform an action on the cluster.
    pub(crate) async fn may(
        self: &Arc<Self>,
        caller: Caller,
        action: &'static str,
        facts: Arc<RequestFacts>,
        witness: DecisionRecorder,
    ) -> Result<bool, StoreError> {
        let authority = RequestAuthorizer::new(self.clone(), caller, Vec::new(), facts, witness);
        authority.may(&RequiredAction::new(action, "*", ""), &BucketSettings::default()).await
    }
}

/// Records the refusal of an anonymous request, and returns its error.
fn unsigned(witness: &DecisionRecorder) -> S3Error {
    witness.record_decision(DecisionSignificance::Refusal, || DecisionRecord {
        why: DecisionReason::Nothing.to_string(),
        ..DecisionRecord::default()
    });
    let detail = "this resource is not public; sign the request";
    denied("AccessDenied", None, &[("Detail", detail)])
}
