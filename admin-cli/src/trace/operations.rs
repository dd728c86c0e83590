//! The operation names that `adminctl trace --call` accepts.

use std::ffi::OsStr;

use clap::{
    Arg, Command,
    builder::{PossibleValuesParser, TypedValueParser},
};
use holdfast_types::view::{RequestFilter, RequestView};

/// The operations of S3 and STS, and the names under which other requests are counted.
const OPERATIONS: [&str; 95] = [
    "AbortMultipartUpload",
    "Admin",
    "AssumeRole",
    "AssumeRoleWithLDAPIdentity",
    "AssumeRoleWithWebIdentity",
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateBucket",
    "CreateMultipartUpload",
    "DeleteBucket",
    "DeleteBucketAnalyticsConfiguration",
    "DeleteBucketCors",
    "DeleteBucketEncryption",
    "DeleteBucketIntelligentTieringConfiguration",
    "DeleteBucketInventoryConfiguration",
    "DeleteBucketLifecycle",
    "DeleteBucketMetricsConfiguration",
    "DeleteBucketOwnershipControls",
    "DeleteBucketPolicy",
    "DeleteBucketReplication",
    "DeleteBucketTagging",
    "DeleteBucketWebsite",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjects",
    "DeletePublicAccessBlock",
    "GetBucketAccelerateConfiguration",
    "GetBucketAcl",
    "GetBucketAnalyticsConfiguration",
    "GetBucketCors",
    "GetBucketEncryption",
    "GetBucketIntelligentTieringConfiguration",
    "GetBucketInventoryConfiguration",
    "GetBucketLifecycleConfiguration",
    "GetBucketLocation",
    "GetBucketLogging",
    "GetBucketMetricsConfiguration",
    "GetBucketNotificationConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketReplication",
    "GetBucketRequestPayment",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetBucketWebsite",
    "GetCallerIdentity",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectLockConfiguration",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetPublicAccessBlock",
    "HeadBucket",
    "HeadObject",
    "ListBucketAnalyticsConfigurations",
    "ListBucketIntelligentTieringConfigurations",
    "ListBucketInventoryConfigurations",
    "ListBucketMetricsConfigurations",
    "ListBuckets",
    "ListMultipartUploads",
    "ListObjectVersions",
    "ListObjects",
    "ListObjectsV2",
    "ListParts",
    "ListenBucketNotification",
    "ListenNotification",
    "NotImplemented",
    "Preflight",
    "PutBucketAcl",
    "PutBucketCors",
    "PutBucketEncryption",
    "PutBucketLifecycleConfiguration",
    "PutBucketLogging",
    "PutBucketNotificationConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketReplication",
    "PutBucketRequestPayment",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutBucketWebsite",
    "PutObject",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectLockConfiguration",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutPublicAccessBlock",
    "Rejected",
    "RestoreObject",
    "UploadPart",
    "UploadPartCopy",
];

/// Parses an operation name or pattern, and refuses one that matches no operation.
#[derive(Clone)]
pub(super) struct OperationsParser;

impl TypedValueParser for OperationsParser {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        match value.to_str().and_then(pattern) {
            Some(pattern) => Ok(pattern),
            // This parser fails too, with an error that suggests the most similar name.
            None => PossibleValuesParser::new(OPERATIONS).parse_ref(command, argument, value),
        }
    }
}

/// Converts a `--call` value to a pattern. It accepts `GetObject`, `s3.GetObject` as in MinIO's
/// client, and a prefix such as `get`.
fn pattern(text: &str) -> Option<String> {
    let name = text.strip_prefix("s3.").unwrap_or(text);
    let fits = |pattern: &String| {
        let operations = vec![pattern.clone()];
        let filter = RequestFilter { operations, ..RequestFilter::default() };
        let of = |name: &str| RequestView { operation: name.to_owned(), ..RequestView::default() };
        OPERATIONS.iter().any(|name| filter.takes(&of(name)))
    };
    let patterns = [name.to_owned(), format!("{name}*")];
    patterns.into_iter().filter(|_| !name.is_empty()).find(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Operations can be named in several spellings. A name that matches none is refused, with a
    /// suggestion if it is a typo.
    #[test]
    fn operations_are_named_as_people_do() {
        for (text, expected) in [
            ("GetObject", "GetObject"),
            ("s3.PutObject", "PutObject"),
            ("putobject", "putobject"),
            ("put", "put*"),
            ("*Acl", "*Acl"),
        ] {
            assert_eq!(pattern(text).as_deref(), Some(expected));
        }
        let read =
            |text: &str| OperationsParser.parse_ref(&Command::new("trace"), None, OsStr::new(text));
        for (slip, nearest) in [("PutObjct", "'PutObject'"), ("GetObjects", "'GetObject'")] {
            let refused = read(slip).expect_err(slip).to_string();
            assert!(refused.contains(&format!("similar value exists: {nearest}")), "{refused}");
        }
        assert!(read("").is_err() && read("*nothing").is_err());
    }

    /// `OPERATIONS` has every operation in the gateway's table.
    #[test]
    fn every_operation_is_known() {
        let served = include_str!("../../../s3-gateway/src/ops/mod.rs");
        let names = served.lines().filter(|line| !line.starts_with("//"));
        let names = names.filter_map(|line| line.split_once("Input => ")?.0.rsplit(' ').next());
        let names: Vec<&str> = names.collect();
        assert!(names.len() > 50, "{names:?}");
        assert!(names.iter().all(|name| OPERATIONS.contains(name)), "{names:?}");
    }
}
