//! Adapts the documents of bucket settings to what Holdfast supports, and normalizes them for
//! comparison. It does no I/O.

use std::collections::BTreeSet;

use holdfast_remote::s3::XmlElement;
use serde_json::Value;

/// The kinds of notification targets that Holdfast has.
const TARGET_KINDS: [&str; 3] = ["webhook", "kafka", "nats"];

const LIFECYCLE_ACTIONS: [&str; 6] = [
    "AbortIncompleteMultipartUpload",
    "DelMarkerExpiration",
    "Expiration",
    "NoncurrentVersionExpiration",
    "NoncurrentVersionTransition",
    "Transition",
];

/// Removes the transitions to missing tiers, and the rules that do nothing else. Of the remaining
/// transitions, a rule keeps the first of each kind. Returns the tiers of the removed ones.
pub(super) fn remove_transitions(
    lifecycle: &mut XmlElement,
    is_missing: &dyn Fn(&str) -> bool,
) -> BTreeSet<String> {
    let mut removed = BTreeSet::new();
    lifecycle.children.retain_mut(|rule| {
        let mut has_lost_one = false;
        let mut kinds = BTreeSet::new();
        rule.children.retain(|action| {
            if !action.name.ends_with("Transition") {
                return true;
            }
            let tier = action.text_of("StorageClass");
            let is_kept =
                !tier.is_empty() && !is_missing(tier) && kinds.insert(action.name.clone());
            if !is_kept && !tier.is_empty() {
                removed.insert(tier.to_owned());
                has_lost_one = true;
            }
            is_kept
        });
        let is_action =
            |it: &XmlElement| LIFECYCLE_ACTIONS.contains(&&*it.name) && !it.canonical().is_empty();
        !has_lost_one || rule.children.iter().any(is_action)
    });
    removed
}

/// Removes empty elements from a lifecycle rule where S3 allows only one of several alternatives.
/// MinIO accepts the alternatives together, as long as only one of them has a value.
pub(super) fn remove_empty_alternatives(rule: &mut XmlElement) {
    let is_empty = |element: &XmlElement| element.canonical().is_empty();
    if let (Some(prefix), Some(_)) = (rule.child("Prefix"), rule.child("Filter")) {
        let spare = if is_empty(prefix) { "Prefix" } else { "Filter" };
        rule.children.retain(|child| child.name != spare || !is_empty(child));
    }
    for name in ["Filter", "Expiration"] {
        if let Some(choice) = rule.child_mut(name).filter(|choice| !is_empty(choice)) {
            choice.children.retain(|child| child.name == "Tag" || !is_empty(child));
        }
    }
}

/// Removes the bucket tags that only AWS may set. Returns whether there were any.
pub(super) fn remove_system_tags(tagging: &mut XmlElement) -> bool {
    let Some(tags) = tagging.child_mut("TagSet") else { return false };
    let count = tags.children.len();
    tags.children.retain(|tag| !tag.text_of("Key").to_ascii_lowercase().starts_with("aws:"));
    tags.children.len() < count
}

/// Removes rule IDs that an earlier rule already has. MinIO allows repeated IDs, and never shows
/// the IDs in its events.
pub(super) fn remove_repeated_ids(notification: &mut XmlElement) {
    let mut seen = BTreeSet::new();
    for rule in &mut notification.children {
        rule.children.retain(|child| child.name != "Id" || seen.insert(child.text.clone()));
    }
}

/// The KMS key in a default encryption setting.
pub(super) fn kms_key_in(encryption: &mut XmlElement) -> Option<&mut String> {
    let default = encryption.child_mut("Rule")?.child_mut("ApplyServerSideEncryptionByDefault")?;
    Some(&mut default.child_mut("KMSMasterKeyID")?.text).filter(|key| !key.is_empty())
}

/// The ARN that a notification rule sends to, or the name of the rule's XML element if it has no
/// ARN.
pub(super) fn arn_of(rule: &XmlElement) -> &str {
    let arn = ["Queue", "Topic", "CloudFunction"].into_iter().find_map(|name| rule.child(name));
    arn.map_or(&rule.name, |arn| &arn.text)
}

/// The target of a notification rule as `ID:KIND`, if Holdfast has targets of that kind.
pub(super) fn target_of(rule: &XmlElement) -> Option<&str> {
    let (_region, target) =
        rule.text_of("Queue").strip_prefix("arn:minio:sqs:")?.split_once(':')?;
    TARGET_KINDS.contains(&target.rsplit_once(':')?.1).then_some(target)
}

/// Removes the region from a notification rule's ARN, because the servers' regions may differ.
pub(super) fn remove_region(rule: &mut XmlElement) {
    let arn = target_of(rule).map(|target| format!("arn:minio:sqs::{target}"));
    if let Some((queue, arn)) = rule.child_mut("Queue").zip(arn) {
        queue.text = arn;
    }
}

/// A form that is equal for two XML settings with the same meaning, and empty if nothing is set.
pub(super) fn meaning_of_xml(mut setting: XmlElement) -> String {
    if setting.name == "NotificationConfiguration" {
        for rule in &mut setting.children {
            remove_region(rule);
            // A server may invent the ID of a rule, and capitalize the names of its filters.
            rule.children.retain(|child| child.name != "Id");
            let filters = rule.child_mut("Filter").and_then(|filter| filter.child_mut("S3Key"));
            let filters = filters.into_iter().flat_map(|filters| &mut filters.children);
            for filter in filters {
                let name = filter.text_of("Name").to_ascii_lowercase();
                let value = filter.text_of("Value").to_owned();
                let text = if value.is_empty() { value } else { format!("{name}={value}") };
                *filter = XmlElement { name: "FilterRule".to_owned(), text, children: Vec::new() };
            }
        }
    }
    setting.canonical()
}

/// As [`meaning_of_xml`], for a policy. MinIO writes its lists in a different order each time.
pub(super) fn meaning_of_json(value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(meaning_of_json).collect();
            items.sort_by_cached_key(Value::to_string);
            if items.len() == 1 { items.swap_remove(0) } else { Value::Array(items) }
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            members
                .into_iter()
                .map(|(name, value)| (name.clone(), meaning_of_json(value)))
                .collect()
        }
        other => other.clone(),
    }
}

/// Whether an ACL grants anything to somebody other than the owner.
pub(super) fn has_grants(acl: &XmlElement) -> bool {
    let owner = acl.child("Owner").map_or("", |owner| owner.text_of("ID"));
    let mut grantees = acl.items("AccessControlList").iter().filter_map(|it| it.child("Grantee"));
    grantees.any(|grantee| grantee.child("URI").is_some() || grantee.text_of("ID") != owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn xml(text: &str) -> XmlElement {
        XmlElement::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_rule_keeps_its_first_transition_to_an_existing_tier() {
        let [gone, warm, cold] = ["GONE", "WARM", "COLD"]
            .map(|tier| format!("<Transition><StorageClass>{tier}</StorageClass></Transition>"));
        let expires = "<ID>a&amp;b</ID><Filter></Filter><Expiration><Days>9</Days></Expiration>";
        let mut rules = xml(&format!(
            "<L><Rule>{expires}{gone}</Rule><Rule><ID>c</ID><Expiration/>{gone}</Rule>\
             <Rule><Transition/>{gone}{warm}{cold}</Rule></L>"
        ));
        let is_missing = |tier: &str| tier == "GONE";
        assert_eq!(Vec::from_iter(remove_transitions(&mut rules, &is_missing)), ["COLD", "GONE"]);
        assert_eq!(rules.to_xml(), format!("<L><Rule>{expires}</Rule><Rule>{warm}</Rule></L>"));
        assert!(remove_transitions(&mut rules, &is_missing).is_empty());
    }

    #[test]
    fn only_targets_of_known_kinds_are_named() {
        for (rule, target) in [
            ("<Queue>arn:minio:sqs:eu:jobs:webhook</Queue>", Some("jobs:webhook")),
            ("<Queue>arn:minio:sqs::_:kafka</Queue>", Some("_:kafka")),
            ("<Queue>arn:minio:sqs::jobs:amqp</Queue>", None),
            ("<Queue>arn:aws:sqs:eu:1:webhook</Queue>", None),
            ("<Topic>arn:aws:sns:eu:1:t</Topic>", None),
        ] {
            let rule = xml(&format!("<R>{rule}</R>"));
            assert_eq!(target_of(&rule), target);
            assert!(arn_of(&rule).starts_with("arn:"));
        }
    }

    #[test]
    fn notification_rules_are_compared_without_ids_and_regions() {
        let meaning = |id: &str, region: &str, name: &str, value: &str| {
            meaning_of_xml(xml(&format!(
                "<NotificationConfiguration><QueueConfiguration><Id>{id}</Id><Filter><S3Key>\
                 <FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule></S3Key>\
                 </Filter><Queue>arn:minio:sqs:{region}:a:nats</Queue></QueueConfiguration>\
                 </NotificationConfiguration>"
            )))
        };
        assert_eq!(meaning("", "eu", "prefix", "a/"), meaning("1", "", "Prefix", "a/"));
        assert_ne!(meaning("", "", "prefix", "a/"), meaning("", "", "suffix", "a/"));
        assert_ne!(meaning("", "", "prefix", "a/"), meaning("", "", "prefix", "A/"));
    }

    #[test]
    fn a_private_acl_has_no_grants() {
        let acl = |grantee: &str| {
            xml(&format!(
                "<A><Owner><ID>o</ID></Owner><AccessControlList><Grant><Grantee>{grantee}\
                 </Grantee></Grant></AccessControlList></A>"
            ))
        };
        assert!(!has_grants(&acl("<ID>o</ID>")));
        assert!(has_grants(&acl("<ID>p</ID>")) && has_grants(&acl("<URI>all</URI>")));
    }
}
