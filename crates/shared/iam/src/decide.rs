//! Evaluates the policies that apply to a request.
//!
//! 1. A matching Deny in any policy denies the request.
//! 2. Every *limit* must allow the request. A limit is the policy of the session or access key that
//!    signed it.
//! 3. One matching Allow is then enough, in an identity policy or in the bucket policy. Root needs
//!    no Allow.
//! 4. A decision that exceeds its [`Budget`] is a denial.
//!
//! Root has no identity policies. A bucket policy can deny root any action except reading,
//! replacing and deleting that policy, because otherwise nobody could fix it. AWS does the same:
//! "the root user can always use this operation" (S3 API, PutBucketPolicy).

use std::fmt;

use crate::{
    Dialect,
    ask::{PermissionQuery, Principal},
    budget::{Budget, StepMeter},
    policy::{Policy, ResolvedQuery, Statement},
};

/// The actions that root needs to fix a bucket policy. The bucket policy cannot deny them to root.
const BUCKET_POLICY_ACTIONS: [&str; 3] =
    ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"];

/// A policy with the name that explanations use for it, such as `bucket policy`.
#[derive(Debug, Clone, Copy)]
pub struct ExplainedPolicy<'a> {
    /// The name that appears in a [`Reason`].
    pub name: &'a str,
    /// The document.
    pub policy: &'a Policy,
}

/// All policies that apply to a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Policies<'a> {
    /// The policies of the user and of the user's groups.
    pub identity: &'a [ExplainedPolicy<'a>],
    /// The policy of the session or access key. Each of these must also allow the request.
    pub limits: &'a [ExplainedPolicy<'a>],
    /// The policy of the bucket that the request addresses.
    pub bucket: Option<ExplainedPolicy<'a>>,
}

/// The result of an evaluation, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyDecision {
    /// Whether the request is allowed.
    pub effect: Effect,
    /// The policy that decided. `None` if root needed no Allow, if the action is unknown, or if no
    /// identity or bucket policy allows the request. A limit that lacks an Allow is named here.
    pub by: Option<Reason>,
    /// Whether policies with MinIO's rules are enough to allow the request, or are the only ones
    /// that deny it.
    pub is_by_minio_rules: bool,
}

/// Whether a request is allowed, denied explicitly or denied implicitly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The request may proceed.
    Allowed,
    /// A statement denies the request, or the evaluation exceeded its budget.
    Denied,
    /// Implicit denial: no policy allows the request, or one of the limits does not allow it.
    Unmentioned,
}

/// The policy and statement behind a decision. `Display` formats it as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The policy's name.
    pub policy: String,
    /// Such as `statement 2 "Uploads"`. `None` if a limit has no matching Allow, or if the
    /// evaluation exceeded its budget.
    pub statement: Option<String>,
    kind: ReasonKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReasonKind {
    Allows,
    Denies,
    /// The decision exceeded its budget in this policy.
    TooExpensive,
}

/// Decides a request that needs only this one decision. An action that [`crate::actions`] does not
/// list is refused.
#[must_use]
pub fn decide(ask: &PermissionQuery<'_>, policies: &Policies<'_>) -> PolicyDecision {
    decide_within(ask, policies, &Budget::default())
}

/// Makes one of the decisions that share a request's budget.
#[must_use]
pub fn decide_within(
    ask: &PermissionQuery<'_>,
    policies: &Policies<'_>,
    budget: &Budget,
) -> PolicyDecision {
    let meter = budget.meter();
    let decision = evaluate(ask, policies, &meter)
        .unwrap_or_else(|by| PolicyDecision::new(Effect::Denied, Some(by), false));
    budget.charge(&meter);
    decision
}

/// Returns `Err` with the reason if the budget is exceeded.
fn evaluate(
    ask: &PermissionQuery<'_>,
    policies: &Policies<'_>,
    meter: &StepMeter,
) -> Result<PolicyDecision, Reason> {
    let unmentioned = |by| Ok(PolicyDecision::new(Effect::Unmentioned, by, false));
    let Some(mut query) = ResolvedQuery::new(ask, meter) else { return unmentioned(None) };
    let is_root = ask.principal == Principal::Root;
    let identity = if is_root { &[] } else { policies.identity };
    let is_repair = is_root && BUCKET_POLICY_ACTIONS.contains(&query.action.name.as_str());
    let bucket = policies.bucket.as_ref().filter(|_| !is_repair);

    let find = |named: &ExplainedPolicy<'_>, query: &ResolvedQuery<'_>, denies| {
        let statement = named.policy.find(query, denies);
        if meter.is_exhausted() {
            return Err(Reason::new(named, None, ReasonKind::TooExpensive));
        }
        let kind = if denies { ReasonKind::Denies } else { ReasonKind::Allows };
        Ok(statement.map(|statement| Reason::new(named, Some(statement), kind)))
    };
    let all = identity.iter().chain(policies.limits).chain(bucket);
    for named in dialect_first(all.clone(), Dialect::Aws) {
        if let Some(reason) = find(named, &query, true)? {
            return Ok(PolicyDecision::new(Effect::Denied, Some(reason), is_minio(named)));
        }
    }
    for limit in policies.limits {
        if find(limit, &query, false)?.is_none() {
            return unmentioned(Some(Reason::new(limit, None, ReasonKind::Allows)));
        }
    }
    // In a MinIO policy, an Allow of `s3:GetObject` extends to versions, but in an AWS policy a
    // Deny of that action does not. A user with both policies could therefore get around the Deny
    // by naming a version. So if an AWS policy denies the general action, the request needs an
    // Allow of the specific action, such as `s3:GetObjectVersion`.
    if identity.iter().any(is_minio)
        && let Some(general) = query.with_minio_action()
    {
        for named in all.filter(|named| named.policy.dialect() == Dialect::Aws) {
            query.needs_own_action |= find(named, &general, true)?.is_some();
        }
    }
    let are_limits_minio = policies.limits.iter().all(is_minio);
    for named in dialect_first(identity.iter().chain(bucket), Dialect::Minio) {
        if let Some(reason) = find(named, &query, false)? {
            let is_by_minio_rules = is_minio(named) && are_limits_minio;
            return Ok(PolicyDecision::new(Effect::Allowed, Some(reason), is_by_minio_rules));
        }
    }
    if is_root {
        Ok(PolicyDecision::new(
            Effect::Allowed,
            None,
            are_limits_minio && !policies.limits.is_empty(),
        ))
    } else {
        unmentioned(None)
    }
}

fn is_minio(named: &ExplainedPolicy<'_>) -> bool {
    named.policy.dialect() == Dialect::Minio
}

/// Orders the policies so that [`PolicyDecision::is_by_minio_rules`] follows from the first match.
fn dialect_first<'a, 'p: 'a>(
    policies: impl Iterator<Item = &'a ExplainedPolicy<'p>> + Clone,
    dialect: Dialect,
) -> impl Iterator<Item = &'a ExplainedPolicy<'p>> {
    let first = policies.clone().filter(move |named| named.policy.dialect() == dialect);
    first.chain(policies.filter(move |named| named.policy.dialect() != dialect))
}

impl Policies<'_> {
    /// Whether the sender of an allowed read may be refused other objects whose ARNs start with
    /// `prefix`, because of their keys. It is true in case of doubt.
    #[must_use]
    pub fn divide_reads(&self, read: &PermissionQuery<'_>, prefix: &str, budget: &Budget) -> bool {
        let meter = budget.meter();
        let Some(query) = ResolvedQuery::new(read, &meter) else { return true };
        let mut all = self.identity.iter().chain(self.limits).chain(&self.bucket);
        let is_divided = all.any(|named| named.policy.divides_reads(&query, prefix));
        budget.charge(&meter);
        is_divided
    }
}

impl PolicyDecision {
    const fn new(effect: Effect, by: Option<Reason>, is_by_minio_rules: bool) -> Self {
        Self { effect, by, is_by_minio_rules }
    }
}

impl Reason {
    fn new(named: &ExplainedPolicy<'_>, statement: Option<&Statement>, kind: ReasonKind) -> Self {
        let statement = statement.map(|statement| statement.name.clone());
        Self { policy: named.name.to_owned(), statement, kind }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let policy = &self.policy;
        match (&self.statement, self.kind) {
            (_, ReasonKind::TooExpensive) => write!(
                to,
                "evaluating {policy} for this request is too expensive; simplify its wildcards \
                 and variables, or send shorter headers or fewer keys"
            ),
            (Some(statement), ReasonKind::Denies) => {
                write!(to, "{statement} of {policy} denies it")
            }
            (Some(statement), ReasonKind::Allows) => {
                write!(to, "{statement} of {policy} allows it")
            }
            (None, _) => write!(to, "no statement of {policy} allows it"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConditionFacts, IDENTITY_POLICY_BYTES_MAX, PolicyKind};

    struct Nothing;

    impl ConditionFacts for Nothing {
        fn values(&self, _: &str) -> Option<Vec<String>> {
            None
        }
    }

    /// A typical policy: a prefix for each user, a shared bucket to read, and a Deny without TLS.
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
        let ask = PermissionQuery { principal, action: "s3:GetObject", resource, facts: &Nothing };
        let meter = StepMeter::unlimited();
        (evaluate(&ask, &policies, &meter).expect("the meter has no limit"), meter.used())
    }

    /// Realistic policies take few steps: ten of typical size, and one of the maximum size that is
    /// full of patterns that almost match. `examples/cost` measures the time.
    #[test]
    fn decisions_take_little_work() {
        let ten: Vec<Policy> = (0..10).map(usual).collect();
        let (decision, steps) = work(&ten, "arn:aws:s3:::team-9/home/alice/photos/2030/01/31.jpg");
        let by = decision.by.map(|reason| reason.to_string());
        assert_eq!(by.as_deref(), Some("statement 1 \"Own\" of policy allows it"));
        assert!(steps < 1_000, "{steps} steps were taken");

        let pattern = format!("\"arn:aws:s3:::{}b\",", "*a?a".repeat(50));
        let count = (IDENTITY_POLICY_BYTES_MAX - 200) / pattern.len();
        let patterns = pattern.repeat(count);
        let text = format!(
            r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:*", "Resource": [{}]}}}}"#,
            patterns.trim_end_matches(',')
        );
        let largest = Policy::parse(&text, PolicyKind::Identity).expect("it is faultless");
        let resource = format!("arn:aws:s3:::{}", "a".repeat(1_024));
        let (decision, steps) = work(&[largest], &resource);
        assert_eq!(decision.effect, Effect::Unmentioned);
        assert!(steps < crate::DECISION_STEPS_MAX, "{steps} steps were taken");
    }
}
