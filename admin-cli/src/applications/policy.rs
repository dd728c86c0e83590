//! The policies of an application: its user's, which names the bucket, and that of its keys.

use serde_json::{Value, json};

const ARN: &str = "arn:aws:s3:::";

const READ_BUCKET: &[&str] = &["s3:ListBucket", "s3:GetBucketLocation", "s3:GetBucketVersioning"];

const READ_OBJECTS: &[&str] = &["s3:GetObject", "s3:GetObjectAcl", "s3:GetObjectTagging"];

const WRITE_BUCKET: &[&str] = &["s3:ListBucketMultipartUploads"];

/// Many clients send an ACL or tags with uploads and copies, and rclone checks the version that it
/// has uploaded. Deleting a version is left out, so that versioning protects a bucket from its
/// application.
const WRITE_OBJECTS: &[&str] = &[
    "s3:GetObjectVersion",
    "s3:PutObject",
    "s3:PutObjectAcl",
    "s3:PutObjectTagging",
    "s3:DeleteObject",
    "s3:DeleteObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
];

/// The policy of each key. It leaves all of the user's S3 permissions, but a key that has a policy
/// cannot create other keys, which would outlive its removal.
pub(super) const OF_KEYS: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [{ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" }]
}"#;

/// What an application may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BucketGrant {
    pub(super) bucket: String,
    pub(super) is_read_only: bool,
}

impl BucketGrant {
    pub(super) fn document(&self) -> Value {
        let allow = |read: &[&str], write: &[&str], resource: String| {
            let actions = [read, if self.is_read_only { &[] } else { write }].concat();
            json!({ "Effect": "Allow", "Action": actions, "Resource": resource })
        };
        let statements = [
            allow(READ_BUCKET, WRITE_BUCKET, format!("{ARN}{}", self.bucket)),
            allow(READ_OBJECTS, WRITE_OBJECTS, format!("{ARN}{}/*", self.bucket)),
        ];
        json!({ "Version": "2012-10-17", "Statement": statements })
    }

    /// The grant that has this document; `None` if somebody wrote or edited the document.
    pub(super) fn of(document: &str) -> Option<Self> {
        let bucket = bucket_of(document)?;
        let document: Value = serde_json::from_str(document).ok()?;
        let grants =
            [false, true].map(|is_read_only| Self { bucket: bucket.clone(), is_read_only });
        grants.into_iter().find(|grant| grant.document() == document)
    }

    pub(super) const fn access(&self) -> &'static str {
        if self.is_read_only { "read-only" } else { "read-write" }
    }
}

/// The first bucket that a policy names, which stays the application's after most edits.
pub(super) fn bucket_of(document: &str) -> Option<String> {
    let (_, rest) = document.split_once(ARN)?;
    rest.split(['/', '"']).next().filter(|name| !name.contains(['*', '?', '$'])).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use holdfast_iam::{Policy, PolicyKind};

    use super::*;

    #[test]
    fn a_grant_is_recognized_until_its_policy_is_edited() {
        for is_read_only in [false, true] {
            let grant = BucketGrant { bucket: "my.photos".to_owned(), is_read_only };
            let document = format!("{:#}", grant.document());
            Policy::parse(&document, PolicyKind::Identity).expect("a valid policy");
            assert_eq!(BucketGrant::of(&document), Some(grant));
            let edited = document.replace("s3:GetObjectAcl", "s3:GetObjectVersionAcl");
            assert_eq!(BucketGrant::of(&edited), None);
            assert_eq!(bucket_of(&edited).as_deref(), Some("my.photos"));
        }
        assert_eq!(bucket_of(OF_KEYS), None);
    }
}
