//! Authorizes admin requests, with the same policy evaluation that S3 requests get.

use std::{fmt::Display, net::IpAddr, sync::Arc};

use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_iam::{
    Dialect, Effect, ExplainedPolicy, PermissionQuery, Policies, Policy, Principal,
    directory::Directory,
};
use holdfast_macros::dyn_async;
use http::Uri;

use super::error::{AdminResult, denied};
use crate::{
    activity::judgement::{DecisionRecord, DecisionRecorder, DecisionSignificance},
    identity::{
        Caller, RequestAuthorizer,
        asks::RequiredAction,
        facts::{Lifetime, RequestFacts},
        verdict::DecisionReason,
    },
};

/// Evaluates policies for one request, and records the decisions for its trace and audit entry.
pub struct Permissions(pub(crate) RequestAuthorizer);

/// The outcome of evaluating one action.
pub struct AdminDecision {
    /// Whether it is allowed, denied, or not mentioned by any policy.
    pub effect: Effect,
    /// The reason, as a sentence.
    pub why: String,
    /// The ARN that was evaluated.
    pub resource: String,
    /// Whether the decision needed facts about the object, but the object does not exist.
    pub is_object_missing: bool,
}

impl AdminDecision {
    /// Whether the action is allowed.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.effect == Effect::Allowed
    }
}

impl Permissions {
    /// The sender.
    #[must_use]
    pub const fn caller(&self) -> &Caller {
        &self.0.caller
    }

    /// The time of the request, in microseconds since 1970.
    #[must_use]
    pub fn now_micros(&self) -> u64 {
        self.0.facts.now_micros()
    }

    /// Checks that the sender may perform an action on the cluster.
    ///
    /// # Errors
    /// `AccessDenied`, which names the action, or the store's error if the users cannot be read.
    #[dyn_async]
    pub async fn check(&self, action: &'static str) -> AdminResult<()> {
        let RequestAuthorizer { authorizer, caller, facts, witness, .. } = &self.0;
        let texts = |why: DecisionReason| DecisionRecord {
            action: action.to_owned(),
            why: why.to_string(),
            ..DecisionRecord::default()
        };
        let is_allowed = match caller {
            Caller::Root => {
                witness
                    .record_decision(DecisionSignificance::Whole, || texts(DecisionReason::Root));
                true
            }
            Caller::Anonymous => {
                witness.record_decision(DecisionSignificance::Refusal, || {
                    texts(DecisionReason::Nothing)
                });
                false
            }
            _ => authorizer.may(caller.clone(), action, facts.clone(), witness.clone()).await?,
        };
        match is_allowed {
            true => Ok(()),
            false => Err(denied(&format!("the user's policies do not allow {action}"))),
        }
    }

    /// Checks that the sender is signed in, and may perform an `s3:` action on a bucket.
    ///
    /// # Errors
    /// `AccessDenied`, `NoSuchBucket`, or the store's error if the bucket or the users cannot be
    /// read.
    #[dyn_async]
    pub async fn check_bucket(&self, action: &'static str, bucket: &str) -> AdminResult<()> {
        if self.caller().is_anonymous() {
            return self.check(action).await;
        }
        let settings = self.0.authorizer.store.settings(bucket).await?;
        Ok(self.0.judge(&RequiredAction::new(action, bucket, ""), &settings).await?)
    }

    /// Checks that the sender may perform a `kms:` action on one key.
    ///
    /// # Errors
    /// `AccessDenied`, which names the action and the key, or the store's error if the users cannot
    /// be read.
    #[dyn_async]
    pub async fn check_key(&self, action: &'static str, name: &str) -> AdminResult<()> {
        let asked = RequiredAction::new(action, name, "");
        match self.0.may(&asked, &BucketSettings::default()).await? {
            true => Ok(()),
            false => Err(denied(&format!("the user's policies do not allow {action} on {name}"))),
        }
    }

    /// Whether the cached policies allow the sender a `kms:` action on one key. The decision is not
    /// recorded.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn allows_key(&self, action: &'static str, name: &str) -> Result<bool, StoreError> {
        let asked = RequiredAction::new(action, name, "");
        Ok(self.0.authorize_cached(&asked, &BucketSettings::default()).await?.is_allowed())
    }

    /// Evaluates an action on a bucket or an object, without recording the decision. The bucket
    /// `*` stands for the cluster.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn evaluate(
        &self,
        action: &'static str,
        (bucket, key): (&str, &str),
        settings: &BucketSettings,
    ) -> Result<AdminDecision, StoreError> {
        let asked = RequiredAction::new(action, bucket, key);
        let (verdict, absence) = self.0.explain(&asked, settings).await?;
        let is_object_missing = absence.is_some();
        let why = verdict.why.to_string();
        Ok(AdminDecision {
            effect: verdict.effect,
            why,
            resource: asked.resource(),
            is_object_missing,
        })
    }

    /// Whether the sender may list an object, and so learn whether it exists.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn may_list(
        &self,
        (bucket, key): (&str, &str),
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        let (verdict, _) = self.0.explain(&RequiredAction::list(bucket, key), settings).await?;
        Ok(verdict.is_allowed())
    }

    /// Records a decision about an action on the cluster.
    pub fn record(&self, action: &'static str, is_allowed: bool, why: &str) {
        self.0.tell(&RequiredAction::new(action, "*", ""), is_allowed, &why);
    }

    /// Whether the sender may read from a bucket, and whether they may write to it.
    #[must_use]
    pub fn bucket_access(
        &self,
        directory: &Directory,
        bucket: &str,
        settings: &BucketSettings,
    ) -> (bool, bool) {
        // The key `*` serves as a sample object key, because most policies treat all keys alike.
        let may = |action, key| {
            self.0.is_allowed_by_directory(
                directory,
                &RequiredAction::new(action, bucket, key),
                settings,
            )
        };
        (may("s3:ListBucket", "") || may("s3:GetObject", "*"), may("s3:PutObject", "*"))
    }

    /// Whether a policy alone would let a user read from a bucket or write to it.
    #[must_use]
    pub fn policy_opens(&self, policy: &Policy, bucket: &str) -> bool {
        let facts = &*self.0.facts;
        let named = [ExplainedPolicy { name: "", policy }];
        let policies = Policies { identity: &named, ..Policies::default() };
        let asked = [("s3:ListBucket", ""), ("s3:GetObject", "*"), ("s3:PutObject", "*")];
        asked.iter().any(|(action, key)| {
            let resource = RequiredAction::new(action, bucket, key).resource();
            let ask = PermissionQuery {
                principal: Principal::User(""),
                action,
                resource: &resource,
                facts,
            };
            holdfast_iam::decide_within(&ask, &policies, &facts.budget).effect == Effect::Allowed
        })
    }

    /// The dialect, AWS's or MinIO's, in which a bucket's policy is evaluated; `None` if the bucket
    /// has no readable policy.
    #[must_use]
    pub fn bucket_policy_dialect(&self, settings: &BucketSettings) -> Option<Dialect> {
        self.0.authorizer.rules.of(settings).policy.as_ref().map(Policy::dialect)
    }

    /// The policy that restricts the sender's access key or session.
    #[must_use]
    pub fn restricting_policy(&self, directory: &Directory) -> Option<String> {
        let caller = self.0.caller.look_up_in(directory, self.now_micros())?;
        Some(caller.limit?.text().to_owned())
    }

    /// The same permissions, with `subject` as the resource of recorded decisions. The request's
    /// earlier decisions are discarded, because they are less specific.
    #[must_use]
    pub fn about(&self, subject: &dyn Display) -> Self {
        self.0.witness.forget();
        let witness = self.0.witness.clone().about(subject);
        self.derived(self.0.caller.clone(), self.0.facts.clone(), witness)
    }

    /// The same permissions for one step of the request. `key_seconds` is the lifetime of the
    /// access key that the step creates or changes.
    #[must_use]
    pub fn for_operation(&self, operation: &'static str, key_seconds: Option<u64>) -> Self {
        let facts = self.0.facts.for_operation(operation, key_seconds.map(Lifetime::AccessKey));
        self.derived(self.0.caller.clone(), facts.into(), self.0.witness.clone())
    }

    /// The permissions that this request would have if `caller` had sent it.
    #[must_use]
    pub fn of_another(&self, caller: Caller) -> Self {
        self.derived(caller, self.0.facts.clone(), DecisionRecorder::default())
    }

    /// The permissions of a hypothetical request for `uri` by `caller`. It has this request's TLS
    /// status and, unless `client` is given, its client address.
    #[must_use]
    pub fn simulated(
        &self,
        caller: Caller,
        uri: Uri,
        client: Option<IpAddr>,
        operation: Option<&'static str>,
    ) -> Self {
        let facts = self.0.facts.simulated(uri, client, !caller.is_anonymous());
        if let Some(operation) = operation {
            facts.set_operation(operation);
        }
        self.derived(caller, facts.into(), DecisionRecorder::default())
    }

    fn derived(&self, caller: Caller, facts: Arc<RequestFacts>, witness: DecisionRecorder) -> Self {
        Self(RequestAuthorizer::new(self.0.authorizer.clone(), caller, Vec::new(), facts, witness))
    }
}
