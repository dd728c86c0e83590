//! The built-in policies: MinIO's five, with the same names and permissions, and one for tenants.

use std::sync::LazyLock;

use crate::{Dialect, Policy, PolicyKind};

const TEXTS: [(&str, &str); 6] = [
    (
        "readwrite",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    { "Sid": "AllOfS3", "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" }
  ]
}"#,
    ),
    (
        "readonly",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    {
      "Sid": "ReadKnownObjects",
      "Effect": "Allow",
      "Action": ["s3:GetBucketLocation", "s3:GetObject"],
      "Resource": "arn:aws:s3:::*"
    }
  ]
}"#,
    ),
    (
        "writeonly",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    { "Sid": "WriteObjects", "Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::*" }
  ]
}"#,
    ),
    (
        "diagnostics",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    {
      "Sid": "LookAtServers",
      "Effect": "Allow",
      "Action": [
        "admin:BandwidthMonitor",
        "admin:ConsoleLog",
        "admin:OBDInfo",
        "admin:Profiling",
        "admin:Prometheus",
        "admin:ServerInfo",
        "admin:ServerTrace",
        "admin:TopLocksInfo"
      ]
    }
  ]
}"#,
    ),
    (
        "consoleAdmin",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    { "Sid": "Administer", "Effect": "Allow", "Action": ["admin:*", "kms:*"] },
    { "Sid": "AllOfS3", "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" }
  ]
}"#,
    ),
    // For tenants, who share a cluster and must not see each other's buckets. For a request without
    // a bucket, `s3:ResourceAccount` is root, so the condition does not match such a request.
    (
        "ownbuckets",
        r#"{
  "Version": "2012-10-17",
  "Statement": [
    { "Sid": "MakeBuckets", "Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "arn:aws:s3:::*" },
    {
      "Sid": "AllOfOwnBuckets",
      "Effect": "Allow",
      "Action": "s3:*",
      "Resource": "arn:aws:s3:::*",
      "Condition": { "StringEquals": { "s3:ResourceAccount": "${aws:username}" } }
    }
  ]
}"#,
    ),
];

static POLICIES: LazyLock<Vec<(&str, Policy)>> = LazyLock::new(|| {
    let read = |(name, text)| {
        let dialect = if name == "ownbuckets" { Dialect::Aws } else { Dialect::Minio };
        let policy = Policy::parse_as(dialect, text, PolicyKind::Identity);
        (name, policy.expect("the built-in policies are valid"))
    };
    TEXTS.into_iter().map(read).collect()
});

/// The names and documents of the built-in policies.
#[must_use]
pub fn canned() -> &'static [(&'static str, Policy)] {
    &POLICIES
}
