//! Lists the permissions that a request needs: the action of its operation in [`crate::ops`], and
//! the further actions that its headers imply.

use holdfast_iam::actions;
use holdfast_sigv4::text;
use holdfast_types::VersionId;
use http::{HeaderMap, header};

use crate::{
    context::Resource,
    headers::minio_extensions,
    identity::rules::Acl,
    query::{Pair, value},
};

/// One action on one bucket or object, for which a request needs permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequiredAction {
    pub(crate) action: &'static str,
    pub(crate) bucket: String,
    /// Empty for the bucket itself.
    pub(crate) key: String,
    /// The `s3:prefix` of a hypothetical listing (see [`Self::list`]).
    pub(crate) prefix: Option<String>,
    /// In a bulk delete, the ETag that this key's object must have in order to be deleted.
    pub(crate) if_match: Option<String>,
    /// The version that the request names, in the spelling that responses use.
    pub(crate) version: Option<String>,
}

impl RequiredAction {
    pub(crate) fn new(action: &'static str, bucket: &str, key: &str) -> Self {
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        Self { action, bucket, key, prefix: None, if_match: None, version: None }
    }

    /// An action on a version of an object, or on the current one if `version` is empty.
    pub(crate) fn on_version(action: &'static str, bucket: &str, key: &str, version: &str) -> Self {
        // Normalize the version ID, so that a client cannot avoid a policy that denies an ID by
        // spelling that ID differently.
        let spelled =
            || version.parse().map_or_else(|_| version.to_owned(), |id: VersionId| id.to_string());
        let version = (!version.is_empty()).then(spelled);
        let action = versioned(action, version.is_some());
        Self { version, ..Self::new(action, bucket, key) }
    }

    /// A hypothetical listing of `prefix`. A caller who may run that listing may also learn whether
    /// an object with `prefix` as its key exists.
    pub(crate) fn list(bucket: &str, prefix: &str) -> Self {
        let prefix = Some(prefix.to_owned());
        Self { prefix, ..Self::new("s3:ListBucket", bucket, "") }
    }

    /// The ARN of the resource.
    pub(crate) fn resource(&self) -> String {
        match self.key.as_str() {
            // For an action on a KMS key, `bucket` holds the key's name.
            "" if self.action.starts_with("kms:") && self.bucket != "*" => {
                format!("{}{}", actions::KEY_ARN_PREFIX, self.bucket)
            }
            "" => format!("arn:aws:s3:::{}", self.bucket),
            key => format!("arn:aws:s3:::{}/{key}", self.bucket),
        }
    }

    /// Whether the action is a *replica write*, which stores a version as another store has it.
    pub(crate) fn replicates(&self) -> bool {
        matches!(self.action, "s3:ReplicateObject" | "s3:ReplicateDelete")
    }

    /// Whether the action is a client's write or deletion of an object, or of its tags, ACL or
    /// lock.
    pub(crate) fn changes_object(&self) -> bool {
        self.action.starts_with("s3:PutObject") || self.action.starts_with("s3:DeleteObject")
    }

    /// Whether the action sets the ACL of an object's current version, or of a new object.
    pub(crate) fn sets_object_acl(&self) -> bool {
        self.action == "s3:PutObjectAcl"
    }

    /// Whether the action only reads an object, which the object's own ACL may allow.
    pub(crate) fn reads_object(&self) -> bool {
        matches!(self.action, "s3:GetObject" | "s3:GetObjectVersion")
    }
}

/// Actions that have another name when a version is named.
const OF_VERSIONS: [(&str, &str); 8] = [
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
    ("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
    ("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"),
];

/// Headers of a new object that need a further permission, each with its action.
const MORE: [(&str, &str); 5] = [
    // The response reveals whether the object has this ETag.
    ("if-match", "s3:GetObject"),
    ("x-amz-tagging", "s3:PutObjectTagging"),
    ("x-amz-object-lock-mode", "s3:PutObjectRetention"),
    ("x-amz-object-lock-legal-hold", "s3:PutObjectLegalHold"),
    ("x-amz-bypass-governance-retention", "s3:BypassGovernanceRetention"),
];

/// The actions that a request's operation and headers need, including the read of a copy's source.
/// The operation's action comes first. A handler may add others.
pub(crate) fn of(
    action: &'static str,
    resource: &Resource,
    query: &[Pair<'_>],
    headers: &HeaderMap,
) -> Vec<RequiredAction> {
    let (bucket, key) = (resource.bucket().unwrap_or_default(), resource.key().unwrap_or_default());
    let version = value(query, "versionId").unwrap_or_default();
    if let Some(action) = of_replica(action, headers) {
        // The replication action covers the version's tags and lock, but not an ACL.
        let list =
            sets_granting_acl(headers).then(|| RequiredAction::new("s3:PutObjectAcl", bucket, key));
        return [RequiredAction::on_version(action, bucket, key, version)]
            .into_iter()
            .chain(list)
            .collect();
    }
    let mut asked = vec![RequiredAction::on_version(action, bucket, key, version)];
    if action == "s3:PutObject" {
        asked.extend(of_new_object(headers, bucket, key));
    }
    if action == "s3:CreateBucket" && sets_granting_acl(headers) {
        asked.push(RequiredAction::new("s3:PutBucketAcl", bucket, ""));
    }
    if action == "s3:CreateBucket" && headers.contains_key("x-amz-object-ownership") {
        asked.push(RequiredAction::new("s3:PutBucketOwnershipControls", bucket, ""));
    }
    let lock = headers.get("x-amz-bucket-object-lock-enabled");
    let enables_lock = lock.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));
    if action == "s3:CreateBucket" && enables_lock {
        asked.push(RequiredAction::new("s3:PutBucketObjectLockConfiguration", bucket, ""));
        asked.push(RequiredAction::new("s3:PutBucketVersioning", bucket, ""));
    }
    if action == "s3:DeleteObject" && headers.contains_key(header::IF_MATCH) {
        // As with a conditional PUT, the response reveals whether the object has this ETag.
        asked.push(RequiredAction::on_version("s3:GetObject", bucket, key, version));
    }
    if action == "s3:GetObjectAttributes" {
        // The attributes reveal as much as HEAD does (S3 API, GetObjectAttributes, "Permissions").
        asked.push(RequiredAction::on_version("s3:GetObject", bucket, key, version));
    }
    let deletes = matches!(action, "s3:DeleteBucket" | "s3:DeleteObject");
    if deletes && minio_extensions::is_forced(headers) {
        asked.push(RequiredAction::new("s3:ForceDeleteBucket", bucket, ""));
    }
    asked.extend(copied(headers).filter(|_| action == "s3:PutObject"));
    asked
}

/// The action that takes the place of `action` if the request is a replica write.
fn of_replica(action: &str, headers: &HeaderMap) -> Option<&'static str> {
    let replica = match action {
        "s3:PutObject" => "s3:ReplicateObject",
        "s3:DeleteObject" => "s3:ReplicateDelete",
        _ => return None,
    };
    minio_extensions::is_replica_write(headers).then_some(replica)
}

/// The actions that the headers of a new object need besides `s3:PutObject`.
pub(crate) fn of_new_object(
    headers: &HeaderMap,
    bucket: &str,
    key: &str,
) -> impl Iterator<Item = RequiredAction> {
    let says = move |name: &str| headers.get(name).is_some_and(|value| !value.is_empty());
    let more = MORE.iter().filter(move |(name, _)| says(name)).map(|(_, action)| *action);
    let list = sets_granting_acl(headers).then_some("s3:PutObjectAcl");
    more.chain(list).map(move |action| RequiredAction::new(action, bucket, key))
}

/// Whether the headers set an ACL that may grant access to others: explicit grants, or a canned ACL
/// that is public or unknown.
fn sets_granting_acl(headers: &HeaderMap) -> bool {
    let name = headers.get("x-amz-acl").and_then(|value| value.to_str().ok());
    let grants = headers.keys().any(|name| name.as_str().starts_with("x-amz-grant-"));
    grants || name.is_some_and(|name| Acl::named(name).is_none_or(Acl::is_public))
}

/// The action that reads the source of a copy.
pub(crate) fn copied(headers: &HeaderMap) -> Option<RequiredAction> {
    let text = headers.get("x-amz-copy-source")?.to_str().ok()?;
    let (path, version) = text.split_once("?versionId=").unwrap_or((text, ""));
    let path = String::from_utf8(text::decode_path(path).into_owned()).ok()?;
    let (bucket, key) = path.trim_start_matches('/').split_once('/')?;
    Some(RequiredAction::on_version("s3:GetObject", bucket, key, version))
}

fn versioned(action: &'static str, has_version: bool) -> &'static str {
    let of_version = OF_VERSIONS.iter().find(|(plain, _)| has_version && *plain == action);
    of_version.map_or(action, |(_, versioned)| versioned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::pairs;

    /// A request also needs the actions that its headers and parameters imply, besides that of its
    /// operation.
    #[test]
    fn every_part_of_a_request_is_asked_for() {
        let object = Resource::of("b", "k/1");
        let of = |action, resource: &Resource, query: &str, headers: &[(&'static str, &str)]| {
            let headers = headers.iter().map(|(name, value)| {
                let value = http::HeaderValue::from_bytes(value.as_bytes());
                (http::HeaderName::from_static(name), value.expect("a value"))
            });
            let asked = of(action, resource, &pairs(query), &headers.collect());
            let shown = asked.iter().map(|one| format!("{} {}", one.action, one.resource()));
            shown.collect::<Vec<_>>().join(", ").replace("arn:aws:s3:::", "").replace("s3:", "")
        };
        let put = |headers| of("s3:PutObject", &object, "", headers);
        assert_eq!(put(&[]), "PutObject b/k/1");
        assert_eq!(put(&[("x-amz-acl", "bucket-owner-full-control")]), "PutObject b/k/1");
        let public = put(&[("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b")]);
        assert_eq!(public, "PutObject b/k/1, PutObjectTagging b/k/1, PutObjectAcl b/k/1");
        assert_eq!(put(&[("x-amz-grant-read", "id=x")]), "PutObject b/k/1, PutObjectAcl b/k/1");
        let copy = put(&[("x-amz-copy-source", "/other/a%20b/c?versionId=7")]);
        assert_eq!(copy, "PutObject b/k/1, GetObjectVersion other/a b/c");
        assert_eq!(of("s3:GetObject", &object, "versionId=7", &[]), "GetObjectVersion b/k/1");
        let bucket = Resource::of("b", "");
        let tagged = put(&[("x-amz-tagging", "a=\u{e9}"), ("if-match", "\"tag\"")]);
        assert_eq!(tagged, "PutObject b/k/1, GetObject b/k/1, PutObjectTagging b/k/1");
        let deleted = of("s3:DeleteObject", &object, "versionId=7", &[("if-match", "*")]);
        assert_eq!(deleted, "DeleteObjectVersion b/k/1, GetObjectVersion b/k/1");
        let made = of("s3:CreateBucket", &bucket, "", &[("x-amz-acl", "public-read")]);
        assert_eq!(made, "CreateBucket b, PutBucketAcl b");
        assert_eq!(of("s3:ListBucket", &bucket, "prefix=x", &[]), "ListBucket b");
        let owned =
            of("s3:CreateBucket", &bucket, "", &[("x-amz-object-ownership", "ObjectWriter")]);
        assert_eq!(owned, "CreateBucket b, PutBucketOwnershipControls b");
        let forced = of("s3:DeleteObject", &object, "", &[("x-minio-force-delete", "true")]);
        assert_eq!(forced, "DeleteObject b/k/1, ForceDeleteBucket b");
        let reported = of("s3:GetObjectAttributes", &object, "versionId=7&attributes", &[]);
        assert_eq!(reported, "GetObjectVersionAttributes b/k/1, GetObjectVersion b/k/1");
    }
}
