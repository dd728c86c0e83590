//! The decision.
//!
//! 1. A Deny that applies refuses, in whichever policy it is.
//! 2. Each of the limits must allow.
//! 3. One Allow suffices, by an identity's policy or the bucket's. Root needs none.
//!
//! Root has no policies of his own. A bucket's may refuse him, but never the look at that policy, its replacement and
//! its removal: "the root user can always use this operation" (S3 API, PutBucketPolicy), or nobody could mend it.

use std::fmt;

use crate::{
    ask::{Ask, Principal},
    policy::{Policy, PolicyQuestion, Statement},
};

/// By which an owner mends a bucket's policy.
const REPAIRS: [&str; 3] = ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"];

/// A policy and what it is called when a decision is explained: `policy readwrite`, `bucket policy`.
#[derive(Debug, Clone, Copy)]
pub struct ExplainedPolicy<'a> {
    /// What reasons call it.
    pub name: &'a str,
    /// The document.
    pub policy: &'a Policy,
}

/// All that has a say.
#[derive(Debug, Clone, Copy, Default)]
pub struct Policies<'a> {
    /// Of the user and of the groups that he is in.
    pub identity: &'a [ExplainedPolicy<'a>],
    /// Of the session and of the access key: each must allow as well.
    pub limits: &'a [ExplainedPolicy<'a>],
    /// Of the bucket that is asked for.
    pub bucket: Option<ExplainedPolicy<'a>>,
}

/// What came out, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyDecision {
    /// What came out.
    pub effect: Effect,
    /// Who says so; `None` when no policy does: for root, who needs none, and for what nothing allows.
    pub by: Option<Reason>,
}

/// What can come out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Go on.
    Allowed,
    /// A statement denies it.
    Denied,
    /// Nothing allows it, or a limit does not.
    Unmentioned,
}

/// A policy, and its statement if it has one for this. Reads as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// What the policy is called.
    pub policy: String,
    /// `statement 2 "Uploads"`; `None` when a limit has none that allows.
    pub statement: Option<String>,
    denies: bool,
}

/// Judges a request. Whoever asks for an action that [`crate::actions`] does not have is refused.
#[must_use]
pub fn decide(ask: &Ask<'_>, policies: &Policies<'_>) -> PolicyDecision {
    let unmentioned = |by| PolicyDecision { effect: Effect::Unmentioned, by };
    let Some(question) = PolicyQuestion::new(ask) else { return unmentioned(None) };
    let is_root = ask.principal == Principal::Root;
    let identity = if is_root { &[] } else { policies.identity };
    let is_repair = is_root && REPAIRS.contains(&question.action.name.as_str());
    let bucket = policies.bucket.as_ref().filter(|_| !is_repair);

    let find = |named: &ExplainedPolicy<'_>, denies| {
        let statement = named.policy.find(&question, denies);
        statement.map(|statement| Reason::new(named, Some(statement)))
    };
    let mut all = identity.iter().chain(policies.limits).chain(bucket);
    if let Some(by) = all.find_map(|named| find(named, true)) {
        return PolicyDecision { effect: Effect::Denied, by: Some(by) };
    }
    let silent = policies.limits.iter().find(|limit| limit.policy.find(&question, false).is_none());
    if let Some(limit) = silent {
        return unmentioned(Some(Reason::new(limit, None)));
    }
    let by = identity.iter().chain(bucket).find_map(|named| find(named, false));
    if by.is_some() || is_root {
        PolicyDecision { effect: Effect::Allowed, by }
    } else {
        unmentioned(None)
    }
}

impl Reason {
    fn new(named: &ExplainedPolicy<'_>, statement: Option<&Statement>) -> Self {
        Self {
            policy: named.name.to_owned(),
            statement: statement.map(|statement| statement.name.clone()),
            denies: statement.is_some_and(|statement| statement.denies),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.denies { "denies" } else { "allows" };
        match &self.statement {
            Some(statement) => write!(to, "{statement} of {} {verb} it", self.policy),
            None => write!(to, "no statement of {} allows it", self.policy),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConditionFacts, IDENTITY_POLICY_BYTES_MAX, PolicyKind, pattern::tests::work_of};

    struct Nothing;

    impl ConditionFacts for Nothing {
        fn values(&self, _: &str) -> Option<Vec<String>> {
            None
        }
    }

    /// Ten policies as people write them: a folder of somebody's own, a bucket to read, and no way without TLS.
    fn usual(number: usize) -> Policy {
        let text = format!(
            r#"{{"Version": "2012-10-17", "Statement": [
            {{"Sid": "Own", "Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
              "Resource": "arn:aws:s3:::team-{number}/home/${{aws:username}}/*"}},
            {{"Sid": "Shared", "Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"],
              "Resource": ["arn:aws:s3:::shared-{number}", "arn:aws:s3:::shared-{number}/*"]}},
            {{"Sid": "Tls", "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::team-{number}/*",
              "Condition": {{"Bool": {{"aws:SecureTransport": "false"}}}}}}]}}"#
        );
        Policy::parse(&text, PolicyKind::Identity).expect("it is faultless")
    }

    fn work(policies: &[Policy], resource: &str) -> (PolicyDecision, usize) {
        let named: Vec<_> =
            policies.iter().map(|policy| ExplainedPolicy { name: "policy", policy }).collect();
        let policies = Policies { identity: &named, ..Policies::default() };
        let principal = Principal::User("alice");
        let ask = Ask { principal, action: "s3:GetObject", resource, facts: &Nothing };
        work_of(|| decide(&ask, &policies))
    }

    /// Goal: a request costs little, and none can be made to cost much. Method: bytes compared for ten policies of usual
    /// size, and for the largest one full of patterns that nearly fit. `examples/cost` tells the time.
    #[test]
    fn decisions_take_little_work() {
        let ten: Vec<Policy> = (0..10).map(usual).collect();
        let (decision, bytes) = work(&ten, "arn:aws:s3:::team-9/home/alice/photos/2030/01/31.jpg");
        let by = decision.by.map(|reason| reason.to_string());
        assert_eq!(by.as_deref(), Some("statement 1 \"Own\" of policy allows it"));
        assert!(bytes < 5_000, "{bytes} bytes were compared");

        let pattern = format!("\"arn:aws:s3:::{}b\",", "*a?a".repeat(50));
        let count = (IDENTITY_POLICY_BYTES_MAX - 200) / pattern.len();
        let patterns = pattern.repeat(count);
        let text = format!(
            r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:*", "Resource": [{}]}}}}"#,
            patterns.trim_end_matches(',')
        );
        let largest = Policy::parse(&text, PolicyKind::Identity).expect("it is faultless");
        let resource = format!("arn:aws:s3:::{}", "a".repeat(1_024));
        let (decision, bytes) = work(&[largest], &resource);
        assert_eq!(decision.effect, Effect::Unmentioned);
        assert!(bytes < text.len() * resource.len() / 10, "{bytes} bytes were compared");
    }
}
