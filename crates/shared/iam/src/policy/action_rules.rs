//! Requests that can be allowed or denied through an action other than their own.
//!
//! Sources: `cmd/auth-handler.go` and the handlers in minio/minio.

use crate::{
    actions::{self, Action},
    ask::PermissionQuery,
    dialect::writes_object,
};

/// How MinIO authorizes a request that AWS authorizes differently.
pub(crate) struct MinioRule {
    /// The action that MinIO checks.
    pub deciding: &'static Action,
    /// Whether an Allow that spells out the request's own action is enough, too.
    pub own_name_allows: bool,
    /// Whether an Allow must cover the request's own action too, although MinIO does not need that.
    pub needs_own_action: bool,
}

/// Operations that have a specific action, in addition to the general action that the request is
/// checked for. An Allow of the general action covers the operation, and a Deny that names the
/// specific one blocks it, in both dialects (AWS's rules and MinIO's).
const SPECIFIC: [(&str, &str); 5] = [
    ("HeadBucket", "s3:HeadBucket"),
    ("DeleteBucketCors", "s3:DeleteBucketCors"),
    ("ChangeMyPassword", "admin:ChangeMyPassword"),
    ("DisableUser", "admin:DisableUser"),
    ("RemoveUserFromGroup", "admin:RemoveUserFromGroup"),
];

/// The actions that disable a group or user, each paired with the action that MinIO checks instead.
/// A Deny of either action blocks the request.
pub(super) const DISABLING: [(&str, &str); 2] =
    [("admin:DisableGroup", "admin:EnableGroup"), ("admin:DisableUser", "admin:EnableUser")];

/// The other action whose Deny applies to `action`, in both dialects.
pub(crate) fn also_denied_by(action: &Action) -> Option<&'static Action> {
    actions::find(DISABLING.iter().find(|(own, _)| *own == action.name)?.1)
}

/// The specific action of a request's operation, if it has one.
pub(crate) fn specific_action(ask: &PermissionQuery<'_>) -> Option<&'static Action> {
    let operation = ask.facts.operation();
    let (_, name) = SPECIFIC.iter().find(|(known, _)| *known == operation)?;
    actions::find(name)
}

/// MinIO's rule for a request; `None` if MinIO authorizes the request as AWS does.
pub(crate) fn minio_rule(action: &Action, operation: &str) -> Option<MinioRule> {
    let is_upload = writes_object(operation) && operation != "CopyObject";
    let is_part = matches!(operation, "UploadPart" | "UploadPartCopy");
    let (deciding, own_name_allows) = match action.name.as_str() {
        "s3:GetObjectVersion" => ("s3:GetObject", true),
        "s3:DeleteObjectVersion" => ("s3:DeleteObject", true),
        "s3:ListBucketVersions" => ("s3:ListBucket", true),
        "s3:GetObjectVersionTagging" => ("s3:GetObjectTagging", false),
        "s3:PutObjectVersionTagging" => ("s3:PutObjectTagging", false),
        "s3:DeleteObjectVersionTagging" => ("s3:DeleteObjectTagging", false),
        "s3:ListBucket" if operation == "HeadBucket" => ("s3:ListBucket", true),
        "s3:PutBucketCORS" if operation == "DeleteBucketCors" => ("s3:DeleteBucketCors", false),
        // MinIO requires no extra permission for the tags or the `If-Match` header of a write, or
        // for copying an object's tags.
        "s3:PutObjectTagging" if is_part || writes_object(operation) => ("s3:PutObject", true),
        "s3:GetObjectTagging" if operation == "CopyObject" => ("s3:GetObject", true),
        "s3:GetObject" if is_upload => ("s3:PutObject", true),
        // An ACL or a lock has no effect on a part, and a bypass has none on any upload.
        "s3:PutObjectAcl" | "s3:PutObjectLegalHold" | "s3:PutObjectRetention" if is_part => {
            ("s3:PutObject", true)
        }
        "s3:BypassGovernanceRetention" if is_part || writes_object(operation) => {
            ("s3:PutObject", true)
        }
        // MinIO has no actions for these. The `Put` actions can make a bucket public, so a user who
        // may not set the bucket's policy must not get them through a wildcard.
        "s3:PutBucketAcl"
        | "s3:PutObjectAcl"
        | "s3:PutObjectVersionAcl"
        | "s3:PutBucketOwnershipControls"
        | "s3:PutBucketPublicAccessBlock" => ("s3:PutBucketPolicy", true),
        "s3:GetBucketAcl"
        | "s3:GetObjectAcl"
        | "s3:GetObjectVersionAcl"
        | "s3:GetAccelerateConfiguration"
        | "s3:GetBucketLogging"
        | "s3:GetBucketRequestPayment"
        | "s3:GetBucketWebsite" => ("s3:GetBucketPolicy", true),
        _ => return None,
    };
    // The permission to add a delete marker must not be enough to destroy a version.
    let needs_own_action = action.name == "s3:DeleteObjectVersion";
    Some(MinioRule { deciding: actions::find(deciding)?, own_name_allows, needs_own_action })
}
