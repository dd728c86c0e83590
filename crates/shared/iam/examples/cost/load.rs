//! A user with ten policies, the permission checks of one request, and a timer. The example and a
//! test share them.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use holdfast_iam::{
    ConditionFacts, Effect, ExplainedPolicy, PermissionQuery, Policies, decide,
    directory::{Change, Directory, Secret, UserOrGroup},
};

/// The resource of the requests. Only the last policy allows it.
pub const HOME: &str = "arn:aws:s3:::team-9/home/alice/photos/2030/01/31.jpg";

/// A request over TLS from a private address.
pub struct Request;

impl ConditionFacts for Request {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        match key {
            "aws:securetransport" => Some(vec!["true".to_owned()]),
            "aws:sourceip" => Some(vec!["10.1.2.3".to_owned()]),
            _ => None,
        }
    }
}

/// A typical policy: a prefix for each user, a shared bucket to read, and a Deny without TLS.
pub fn usual(number: usize) -> String {
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [
        {{"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
          "Resource": "arn:aws:s3:::team-{number}/home/${{aws:username}}/*"}},
        {{"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"],
          "Resource": ["arn:aws:s3:::shared-{number}", "arn:aws:s3:::shared-{number}/*"]}},
        {{"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::team-{number}/*",
          "Condition": {{"Bool": {{"aws:SecureTransport": "false"}}}}}}]}}"#
    )
}

/// Alice, with ten policies.
pub fn directory() -> Directory {
    let mut directory = Directory::new(&["root"]);
    let (user, secret) = ("alice".to_owned(), Some(Secret::new("alice's secret")));
    let names: Vec<String> = (0..10).map(|number| format!("policy-{number}")).collect();
    let policies = names
        .iter()
        .enumerate()
        .map(|(number, name)| Change::PutPolicy { policy: name.clone(), text: usual(number) });
    let alice = Change::PutUser { user: user.clone(), secret, is_enabled: Some(true) };
    let attached = Change::Attach { holder: UserOrGroup::User(user), policies: names.clone() };
    for change in policies.chain([alice, attached]) {
        directory.change(change, 1).expect("it is allowed");
    }
    directory
}

/// The gateway's work for one request by Alice: it looks up the signer, and authorizes the request.
/// Its second check, after the body of a PUT or at the object of a GET, reuses that decision unless
/// users or settings have changed.
pub fn request(directory: &Directory, action: &str) {
    black_box(directory.caller("alice", 1)).expect("she is there");
    let caller = directory.caller("alice", 1).expect("she is there");
    let identity: Vec<ExplainedPolicy<'_>> = caller.policies.iter().collect();
    let policies = Policies { identity: &identity, ..Policies::default() };
    let ask =
        PermissionQuery { principal: caller.principal(), action, resource: HOME, facts: &Request };
    assert_eq!(black_box(decide(&ask, &policies)).effect, Effect::Allowed);
}

/// The time of one round in the fastest of many batches, because other processes slow some down.
pub fn quickest<T>(rounds: u32, run: impl Fn() -> T) -> Duration {
    let batch = || {
        let start = Instant::now();
        for _ in 0..rounds {
            black_box(run());
        }
        start.elapsed() / rounds
    };
    (0..200).map(|_| batch()).min().expect("a connection exists")
}
