//! Converts bucket settings from the form in which Holdfast stores them, which is that of
//! `buckets.jsonl`, to the documents of their S3 operations.

use std::collections::BTreeMap;

use holdfast_iam::{Dialect, StoredPolicy};
use holdfast_remote::s3::XmlElement;
use serde_json::Value;

pub(super) fn is_minio(settings: &BTreeMap<String, String>) -> bool {
    settings.get("policy").is_some_and(|text| StoredPolicy::read(text).dialect() == Dialect::Minio)
}

/// The document of the setting with the query parameter `name`. It is empty if the setting is not
/// set, and `None` if it is not valid.
pub(super) fn document(name: &str, settings: &BTreeMap<String, String>) -> Option<String> {
    let stored_name = match name {
        "publicAccessBlock" => "public-access-block",
        "ownershipControls" => "ownership",
        name => name,
    };
    let Some(text) = settings.get(stored_name) else { return Some(String::new()) };
    let json = || serde_json::from_str::<Value>(text).ok();
    let root = match name {
        "policy" => return Some(StoredPolicy::read(text).document().trim_end().to_owned()),
        "lifecycle" => return Some(text.trim_end().to_owned()),
        "quota" => return Some(format!("{{\"size\":{}}}", text.parse::<u64>().ok()?)),
        "versioning" => parent("VersioningConfiguration", [leaf("Status", text)]),
        "object-lock" => object_lock(text)?,
        "publicAccessBlock" => public_access_block(&json()?),
        "ownershipControls" => {
            parent("OwnershipControls", [parent("Rule", [leaf("ObjectOwnership", text)])])
        }
        "encryption" => encryption(&json()?)?,
        "tagging" => {
            let tags: BTreeMap<String, String> = serde_json::from_str(text).ok()?;
            let tags =
                tags.iter().map(|(key, it)| parent("Tag", [leaf("Key", key), leaf("Value", it)]));
            parent("Tagging", [parent("TagSet", tags)])
        }
        "cors" => parent("CORSConfiguration", json()?.as_array()?.iter().map(cors_rule)),
        "notification" => {
            parent("NotificationConfiguration", json()?.as_array()?.iter().map(notification_rule))
        }
        // These settings are not imported, so their documents only show that they are set.
        "acl" => {
            let grant = parent("Grant", [parent("Grantee", [leaf("URI", text)])]);
            parent("AccessControlPolicy", [parent("AccessControlList", [grant])])
        }
        "replication" => parent("ReplicationConfiguration", [leaf("Rule", text)]),
        "website" => parent("WebsiteConfiguration", [leaf("IndexDocument", text)]),
        _ => return Some(String::new()),
    };
    Some(root.to_xml())
}

/// `text` is `Enabled`, or a default retention such as `GOVERNANCE 30 days`.
fn object_lock(text: &str) -> Option<XmlElement> {
    let retention = match text.split(' ').collect::<Vec<_>>()[..] {
        ["Enabled"] => None,
        [mode, count, "days"] => Some([leaf("Mode", mode), leaf("Days", count)]),
        [mode, count, "years"] => Some([leaf("Mode", mode), leaf("Years", count)]),
        _ => return None,
    };
    let rule = retention.map(|it| parent("Rule", [parent("DefaultRetention", it)]));
    let enabled = leaf("ObjectLockEnabled", "Enabled");
    Some(parent("ObjectLockConfiguration", [enabled].into_iter().chain(rule)))
}

fn public_access_block(stored: &Value) -> XmlElement {
    let switches = [
        ("BlockPublicAcls", "block_acls"),
        ("IgnorePublicAcls", "ignore_acls"),
        ("BlockPublicPolicy", "block_policy"),
        ("RestrictPublicBuckets", "restrict_buckets"),
    ];
    parent("PublicAccessBlockConfiguration", fields(stored, &switches))
}

fn encryption(stored: &Value) -> Option<XmlElement> {
    let algorithm = if stored["is_kms"].as_bool()? { "aws:kms" } else { "AES256" };
    let mut default = fields(stored, &[("KMSMasterKeyID", "key_id")]);
    default.push(leaf("SSEAlgorithm", algorithm));
    let mut rule = fields(stored, &[("BucketKeyEnabled", "bucket_key_enabled")]);
    rule.push(parent("ApplyServerSideEncryptionByDefault", default));
    Some(parent("ServerSideEncryptionConfiguration", [parent("Rule", rule)]))
}

fn cors_rule(stored: &Value) -> XmlElement {
    let names = [
        ("ID", "id"),
        ("AllowedOrigin", "allowed_origins"),
        ("AllowedMethod", "allowed_methods"),
        ("AllowedHeader", "allowed_headers"),
        ("ExposeHeader", "expose_headers"),
        ("MaxAgeSeconds", "max_age_seconds"),
    ];
    parent("CORSRule", fields(stored, &names))
}

fn notification_rule(stored: &Value) -> XmlElement {
    let target = match stored["element"].as_str() {
        Some("topic") => "Topic",
        Some("function") => "CloudFunction",
        _ => "Queue",
    };
    let filter = &stored["filter"];
    let mut children = fields(stored, &[("Id", "id"), (target, "arn")]);
    children.extend(fields(filter, &[("Event", "events")]));
    let key_rule = |name: &str| {
        let value = filter[name].as_str().filter(|value| !value.is_empty())?;
        Some(parent("FilterRule", [leaf("Name", name), leaf("Value", value)]))
    };
    let key_rules: Vec<_> = ["prefix", "suffix"].into_iter().filter_map(key_rule).collect();
    if !key_rules.is_empty() {
        children.push(parent("Filter", [parent("S3Key", key_rules)]));
    }
    parent(&format!("{target}Configuration"), children)
}

/// An element for each value of the named fields. A field that is a list has several.
fn fields(stored: &Value, names: &[(&str, &str)]) -> Vec<XmlElement> {
    let mut elements = Vec::new();
    for (element, field) in names {
        let value = &stored[*field];
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for value in values.iter().filter(|value| !value.is_null()) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            elements.push(leaf(element, &text));
        }
    }
    elements
}

fn parent(name: &str, children: impl IntoIterator<Item = XmlElement>) -> XmlElement {
    XmlElement { children: children.into_iter().collect(), ..leaf(name, "") }
}

fn leaf(name: &str, text: &str) -> XmlElement {
    XmlElement { name: name.to_owned(), text: text.to_owned(), children: Vec::new() }
}
