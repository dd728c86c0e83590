//! The outcome of an authorization decision, and its reason.

use std::fmt;

use holdfast_engine_api::StoreError;
use holdfast_iam::{Effect, ExplainedPolicy, Reason};

use crate::identity::{Caller, asks::RequiredAction, rules::Acl};

/// The outcome of one authorization decision.
#[derive(Clone)]
pub(crate) struct AccessVerdict {
    pub(crate) effect: Effect,
    pub(crate) why: DecisionReason,
    /// Whether a policy tested the object's tags, which had not been read yet.
    pub(super) wants_tags: bool,
    /// See [`holdfast_iam::PolicyDecision::is_by_minio_rules`].
    pub(super) is_by_minio_rules: bool,
}

/// The reason for a decision. It is displayed as a sentence.
#[derive(Clone)]
pub(crate) enum DecisionReason {
    /// A policy statement, or a policy of the access key or session that has no matching Allow.
    Policy(Reason),
    /// The bucket's policy allows the action, and none of the user's own policies does.
    BucketPolicy(Reason),
    /// An ACL. The string is `bucket` or `object`.
    List(&'static str, Acl),
    /// An ACL would allow the action, but the bucket ignores it.
    IgnoredAcl,
    /// The sender owns the object.
    Writer,
    /// Root needs no policy.
    Root,
    /// No policy or ACL mentions the action.
    Nothing,
    /// Any other reason.
    Text(String),
}

impl DecisionReason {
    /// The reason for a policy decision. `identity` holds the user's own policies.
    pub(super) fn of(effect: Effect, by: Option<Reason>, identity: &[ExplainedPolicy<'_>]) -> Self {
        let is_own = |reason: &Reason| identity.iter().any(|named| named.name == reason.policy);
        match by {
            Some(by) if effect == Effect::Allowed && !is_own(&by) => Self::BucketPolicy(by),
            Some(by) => Self::Policy(by),
            None if effect == Effect::Allowed => Self::Root,
            None => Self::Nothing,
        }
    }
}

impl fmt::Display for DecisionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(reason) | Self::BucketPolicy(reason) => reason.fmt(f),
            Self::List(of, acl) => write!(f, "the {of}'s ACL is {}", acl.name()),
            Self::IgnoredAcl => f.write_str(
                "public ACLs are ignored; set a bucket policy, or turn off the bucket's \
                 IgnorePublicAcls",
            ),
            Self::Writer => f.write_str(
                "the user uploaded the object with write access granted only by the bucket",
            ),
            Self::Root => f.write_str("root needs no policy"),
            Self::Nothing => f.write_str("nothing allows it"),
            Self::Text(why) => f.write_str(why),
        }
    }
}

impl AccessVerdict {
    pub(super) const fn new(effect: Effect, why: DecisionReason) -> Self {
        Self { effect, why, wants_tags: false, is_by_minio_rules: false }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.effect == Effect::Allowed
    }

    /// Combines two decisions that must both allow a request.
    pub(super) fn stricter(self, other: Self) -> Self {
        let wants_tags = self.wants_tags || other.wants_tags;
        let is_by_minio_rules = self.is_by_minio_rules && other.is_by_minio_rules;
        let rank = |it: &Self| (it.effect == Effect::Denied, !it.is_allowed(), !it.is_open());
        let stricter = if rank(&other) > rank(&self) { other } else { self };
        Self { wants_tags, is_by_minio_rules, ..stricter }
    }

    /// Whether the action is allowed only by the bucket's policy or ACL.
    pub(super) fn is_by_bucket(&self) -> bool {
        let is_buckets =
            matches!(self.why, DecisionReason::BucketPolicy(_) | DecisionReason::List("bucket", _));
        self.is_allowed() && is_buckets
    }

    /// Whether the action is not allowed yet, but something other than a policy may still allow it.
    /// This is false if a policy denies the action, or if the policy of the access key or session
    /// has no Allow for it.
    pub(super) fn is_open(&self) -> bool {
        self.effect == Effect::Unmentioned && !matches!(self.why, DecisionReason::Policy(_))
    }

    /// Converts a refusal into the error that the client gets.
    pub(super) fn result(&self, asked: &RequiredAction, caller: &Caller) -> Result<(), StoreError> {
        if self.is_allowed() {
            return Ok(());
        }
        let message = match caller {
            // Anonymous clients must learn nothing about policies.
            Caller::Anonymous => String::new(),
            _ => format!("{} on {}: {}", asked.action, asked.resource(), self.why),
        };
        Err(StoreError::AccessDenied { message })
    }
}
