//! Measures the time of policy decisions: `cargo run --release -p holdfast-iam --example cost`.
//! Fails if the decisions of a typical request exceed `REQUEST_MAX`.

mod load;

use std::{process::ExitCode, time::Duration};

use holdfast_iam::{
    ExplainedPolicy, IDENTITY_POLICY_BYTES_MAX, PermissionQuery, Policies, Policy, PolicyKind,
    Principal, decide,
};
use load::{HOME, Request, directory, quickest, request, usual};

/// The limit for all decisions of one request, so that clients do not notice their policies' cost.
const REQUEST_MAX: Duration = Duration::from_micros(2);

fn read(text: &str) -> Policy {
    Policy::parse(text, PolicyKind::Identity).expect("it is faultless")
}

fn print<T>(what: &str, rounds: u32, run: impl Fn() -> T) -> Duration {
    let time = quickest(rounds, run);
    println!("{:>12} ns {what}", time.as_nanos());
    time
}

fn main() -> ExitCode {
    let ten: Vec<Policy> = (0..10).map(|number| read(&usual(number))).collect();
    let ask = |policies: &[Policy], resource: &str| {
        let named: Vec<_> =
            policies.iter().map(|policy| ExplainedPolicy { name: "policy", policy }).collect();
        let policies = Policies { identity: &named, ..Policies::default() };
        let principal = Principal::User("alice");
        decide(
            &PermissionQuery { principal, action: "s3:GetObject", resource, facts: &Request },
            &policies,
        )
    };
    let rounds = 500;
    print("allowed by the last of ten policies", rounds, || ask(&ten, HOME));
    print("allowed by none of ten", rounds, || ask(&ten, "arn:aws:s3:::other/photos/31.jpg"));
    let text = usual(1);
    print("to read one of them", 50, || read(&text));

    let pattern = format!("\"arn:aws:s3:::{}b\"", "*a?a".repeat(50));
    let patterns = vec![pattern.as_str(); (IDENTITY_POLICY_BYTES_MAX - 200) / (pattern.len() + 1)];
    let patterns = patterns.join(",");
    let text = format!(
        r#"{{"Statement": {{"Effect": "Allow", "Action": "s3:*", "Resource": [{patterns}]}}}}"#
    );
    let (largest, key) = ([read(&text)], format!("arn:aws:s3:::{}", "a".repeat(1_024)));
    print("for the largest policy, made to be slow", 1, || ask(&largest, &key));

    let directory = directory();
    let of = |method: &str, action: &str| {
        let what = format!("for all of a {method} by a user with ten policies");
        print(&what, rounds, || request(&directory, action))
    };
    let slowest = of("GET", "s3:GetObject").max(of("PUT", "s3:PutObject"));
    if slowest > REQUEST_MAX {
        eprintln!("the decisions of a request may take {} ns", REQUEST_MAX.as_nanos());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
