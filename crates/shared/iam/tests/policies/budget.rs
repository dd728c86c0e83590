//! No policy or request can make decisions expensive, and large realistic policies still work. The
//! tests count steps and copied bytes, so the machine's speed does not matter.

use std::cell::Cell;

use holdfast_iam::{
    Budget, ConditionFacts, DECISION_STEPS_MAX, Effect, ExplainedPolicy, PermissionQuery, Policies,
    Policy, PolicyDecision, PolicyKind, Principal, REQUEST_STEPS_MAX, decide_within,
};
use serde_json::{Value, json};

/// A request whose `Referer` and `User-Agent` have 30,000 bytes. It counts the bytes it hands out.
#[derive(Default)]
struct LongHeaders(Cell<usize>);

impl ConditionFacts for LongHeaders {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        matches!(key, "aws:referer" | "aws:useragent").then(|| {
            self.0.set(self.0.get() + 30_000);
            vec!["a".repeat(30_000)]
        })
    }
}

fn policy(statements: Value) -> Policy {
    let text = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    Policy::parse(&text, PolicyKind::Identity).expect("valid")
}

/// Allows everything, except where the `Referer` meets a condition.
fn denying(operator: &str, values: Value) -> Policy {
    policy(json!([{"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": "s3:*", "Resource": "*",
         "Condition": {operator: {"aws:Referer": values}}}]))
}

fn decide(policy: &Policy, key: &str, facts: &LongHeaders, budget: &Budget) -> PolicyDecision {
    let resource = &format!("arn:aws:s3:::b/{key}");
    let ask = PermissionQuery {
        principal: Principal::User("ann"),
        action: "s3:DeleteObject",
        resource,
        facts,
    };
    let identity = &[ExplainedPolicy { name: "the policy", policy }];
    decide_within(&ask, &Policies { identity, ..Policies::default() }, budget)
}

#[test]
fn expensive_decision_is_denied_with_its_reason() {
    for (operator, values) in [
        ("StringLike", json!(format!("*{}b*", "?".repeat(9_000)))),
        ("StringLike", json!(format!("*{}b*", "a?".repeat(4_000)))),
        ("StringLike", json!(vec!["*b*"; 3_000])),
        ("StringEquals", json!(vec!["${aws:UserAgent}b"; 900])),
        ("StringEqualsIgnoreCase", json!("${aws:UserAgent}".repeat(1_200))),
    ] {
        let facts = LongHeaders::default();
        let budget = Budget::default();
        let decision = decide(&denying(operator, values), "k", &facts, &budget);
        assert_eq!(decision.effect, Effect::Denied, "{operator}");
        assert!(decision.by.is_some_and(|by| by.to_string().contains("too expensive")));
        assert!(budget.spent() <= DECISION_STEPS_MAX);
        assert!(facts.0.get() <= DECISION_STEPS_MAX + 30_000, "{} bytes", facts.0.get());
    }
}

#[test]
fn variables_are_not_expanded_beyond_the_text_they_must_match() {
    let facts = LongHeaders::default();
    let policy = denying("StringLike", json!("${aws:UserAgent}".repeat(1_200)));
    assert_eq!(decide(&policy, "k", &facts, &Budget::default()).effect, Effect::Allowed);
    assert_eq!(facts.0.get(), 3 * 30_000);
}

#[test]
fn decisions_of_a_request_share_a_reserve_but_cheap_ones_never_starve() {
    let facts = LongHeaders::default();
    let budget = Budget::default();
    let costly = denying("StringLike", json!(vec!["*b*"; 30]));
    let is_allowed = |policy| decide(policy, "k", &facts, &budget).effect == Effect::Allowed;
    let allowed = (0..1_000).filter(|_| is_allowed(&costly)).count();
    assert!((1..30).contains(&allowed), "{allowed} were allowed");
    assert!(budget.spent() <= REQUEST_STEPS_MAX);
    let cheap = policy(json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"}));
    assert!(is_allowed(&cheap));
}

#[test]
fn bulk_delete_under_a_large_honest_policy_is_allowed() {
    let statement = |number| {
        let resource = format!("arn:aws:s3:::b/team-{number}/${{aws:username}}/*.parquet");
        json!({"Effect": "Allow", "Action": "s3:DeleteObject", "Resource": resource})
    };
    let large = policy((0..2_000).map(statement).collect());
    let budget = Budget::default();
    for number in 0..1_000 {
        let key = format!("team-1999/ann/{number:0900}.parquet");
        let decision = decide(&large, &key, &LongHeaders::default(), &budget);
        assert_eq!(decision.effect, Effect::Allowed, "key {number}");
    }
}

/// A bulk delete holds the reasons of a thousand decisions.
#[test]
fn reason_has_only_the_start_of_a_long_sid() {
    let sid = "\u{20ac}".repeat(5_000);
    let long = policy(json!([{"Sid": sid, "Effect": "Deny", "Action": "s3:*", "Resource": "*"}]));
    let reason = decide(&long, "k", &LongHeaders::default(), &Budget::default()).by;
    let expected = format!("statement 1 {:?} of the policy denies it", &sid[..255]);
    assert_eq!(reason.expect("a statement denies it").to_string(), expected);
}
