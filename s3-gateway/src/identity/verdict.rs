//! What comes of a decision, and what it rests on.

use std::fmt;

use holdfast_engine_api::StoreError;
use holdfast_iam::{Effect, ExplainedPolicy, Reason};

use crate::identity::{Caller, asks::AskedAction, rules::Acl};

/// What came of a decision.
pub(crate) struct AccessVerdict {
    pub(crate) effect: Effect,
    pub(crate) why: Why,
    /// Whether the object's tags have a say, and were not known.
    pub(super) wants_tags: bool,
}

/// What a decision rests on. Reads as a sentence.
#[derive(Clone)]
pub(crate) enum Why {
    /// A statement of a policy, or a limit that has none.
    Policy(Reason),
    /// The bucket's policy, and none of the user's own.
    BucketPolicy(Reason),
    /// An access control list: of the bucket, or of the object.
    List(&'static str, Acl),
    /// The object is his who asks for it.
    Writer,
    /// Root needs no policy.
    Root,
    /// No policy and no list has anything for it.
    Nothing,
    /// Something else.
    Text(String),
}

impl Why {
    /// What a decision of policies rests on. `identity` are the user's own.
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

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(reason) | Self::BucketPolicy(reason) => reason.fmt(f),
            Self::List(of, acl) => write!(f, "the {of}'s ACL is {}", acl.name()),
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
    pub(super) const fn new(effect: Effect, why: Why) -> Self {
        Self { effect, why, wants_tags: false }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.effect == Effect::Allowed
    }

    /// Combines two decisions that must both allow a request.
    pub(super) fn stricter(self, other: Self) -> Self {
        let wants_tags = self.wants_tags || other.wants_tags;
        let rank = |it: &Self| (it.effect == Effect::Denied, !it.is_allowed(), !it.is_open());
        let stricter = if rank(&other) > rank(&self) { other } else { self };
        Self { wants_tags, ..stricter }
    }

    /// Whether nothing but the bucket allows it, by its policy or its list.
    pub(super) fn is_by_bucket(&self) -> bool {
        let is_buckets = matches!(self.why, Why::BucketPolicy(_) | Why::List("bucket", _));
        self.is_allowed() && is_buckets
    }

    /// Whether something else than policies may still allow it. A limit of a key or a session leaves nothing open.
    pub(super) fn is_open(&self) -> bool {
        self.effect == Effect::Unmentioned && !matches!(self.why, Why::Policy(_))
    }

    /// Fails with what whoever asked is told.
    pub(super) fn result(&self, asked: &AskedAction, caller: &Caller) -> Result<(), StoreError> {
        if self.is_allowed() {
            return Ok(());
        }
        let message = match caller {
            // Strangers learn nothing of policies.
            Caller::Anonymous => String::new(),
            _ => format!("{} on {}: {}", asked.action, asked.resource(), self.why),
        };
        Err(StoreError::AccessDenied { message })
    }
}
