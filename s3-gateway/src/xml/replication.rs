//! The XML of replication rules. s3s knows neither MinIO's `DeleteReplication` nor the empty
//! elements that `mc` sends.

use holdfast_engine_api::replication::{ReplicationConfig, ReplicationRule};
use holdfast_remote::s3::XmlElement;
use quick_xml::{Reader, escape::escape, events::Event};
use s3s::{S3Error, S3Result};

use crate::error::{invalid, not_implemented};

/// A valid body that s3s parses instead of the request's real one.
pub(crate) const PLACEHOLDER: &[u8] = b"<ReplicationConfiguration><Role></Role><Rule>\
    <Status>Disabled</Status><Destination><Bucket></Bucket></Destination></Rule>\
    </ReplicationConfiguration>";

const XML_BYTES_MAX: usize = 1 << 20;

const ROOT: &str = "ReplicationConfiguration";

// S3's limits.
const RULES_MAX: usize = 1000;
const ID_BYTES_MAX: usize = 255;

/// The children that an element may have. Elements without an entry here hold only text.
fn children_of(name: &str) -> &'static [&'static str] {
    match name {
        ROOT => &["Role", "Rule"],
        "Rule" => &[
            "DeleteMarkerReplication",
            "DeleteReplication",
            "Destination",
            "ExistingObjectReplication",
            "Filter",
            "ID",
            "Prefix",
            "Priority",
            "SourceSelectionCriteria",
            "Status",
        ],
        "Destination" => &["Bucket", "StorageClass"],
        "Filter" => &["And", "Prefix", "Tag"],
        "And" => &["Prefix", "Tag"],
        "Tag" => &["Key", "Value"],
        "SourceSelectionCriteria" => &["ReplicaModifications", "SseKmsEncryptedObjects"],
        "DeleteMarkerReplication"
        | "DeleteReplication"
        | "ExistingObjectReplication"
        | "ReplicaModifications"
        | "SseKmsEncryptedObjects" => &["Status"],
        _ => &[],
    }
}

/// Reads the `Role` element and the rules, which name their destinations only by ARN.
pub(crate) fn read(xml: &[u8]) -> S3Result<ReplicationConfig> {
    // The tree of a longer document would take far more memory than the request has reserved.
    if xml.len() > XML_BYTES_MAX {
        return Err(invalid("MaxMessageLengthExceeded", "replication rules can have 1 MiB"));
    }
    let root = XmlElement::parse(xml).ok().filter(|root| root.name == ROOT);
    let root = root.ok_or_else(|| malformed(format!("the body is not a {ROOT}")))?;
    if !str::from_utf8(xml).is_ok_and(has_one_root) {
        return Err(malformed(format!("the body must be a single {ROOT} in UTF-8")));
    }
    check_elements(&root)?;
    let rules = root.children.iter().filter(|child| child.name == "Rule").zip(1..);
    let rules: Vec<_> = rules.map(read_rule).collect::<S3Result<_>>()?;
    if !(1..=RULES_MAX).contains(&rules.len()) {
        return Err(malformed(format!("specify 1 to {RULES_MAX} rules")));
    }
    Ok(ReplicationConfig { rules, role: root.text_of("Role").to_owned(), destinations: Vec::new() })
}

/// Whether the document has exactly one root element. [`XmlElement::parse`] does not check this: it
/// ignores everything after the first one.
fn has_one_root(xml: &str) -> bool {
    let mut reader = Reader::from_str(xml);
    let mut roots = 0;
    loop {
        match reader.read_event() {
            Ok(Event::Start(root)) if reader.read_to_end(root.name()).is_ok() => roots += 1,
            Ok(Event::Start(_) | Event::Empty(_)) | Err(_) => return false,
            Ok(Event::Eof) => return roots == 1,
            Ok(_) => {}
        }
    }
}

/// Refuses elements and text that would otherwise be ignored (INV-GATE-3).
fn check_elements(element: &XmlElement) -> S3Result<()> {
    let parent = element.name.as_str();
    let known = children_of(parent);
    if !known.is_empty() && !element.text.trim().is_empty() {
        return Err(malformed(format!("{parent} has text where elements are expected")));
    }
    for (index, child) in element.children.iter().enumerate() {
        let name = child.name.as_str();
        if !known.contains(&name) {
            return Err(not_implemented(&format!("element {name:?} of {parent}")));
        }
        let is_list = matches!((parent, name), (ROOT, "Rule") | ("And", "Tag"));
        if !is_list && element.children[..index].iter().any(|other| other.name == name) {
            return Err(malformed(format!("{parent} has more than one {name}")));
        }
        check_elements(child)?;
    }
    Ok(())
}

fn read_rule((xml, number): (&XmlElement, usize)) -> S3Result<ReplicationRule> {
    let missing = |name: &str| malformed(format!("rule {number} has no {name}"));
    let destination = xml.child("Destination").ok_or_else(|| missing("Destination"))?;
    let criterion = |name: &str| status(xml.child("SourceSelectionCriteria")?.child(name));
    if criterion("SseKmsEncryptedObjects").transpose()? == Some(false) {
        return Err(not_implemented("excluding SSE-KMS objects from replication"));
    }
    let option = |name: &str, default: bool| status(xml.child(name)).unwrap_or(Ok(default));
    let priority = xml.child("Priority").map_or(Ok(0), |element| element.text.parse());
    let mut rule = ReplicationRule {
        id: xml.text_of("ID").to_owned(),
        is_enabled: status(Some(xml)).ok_or_else(|| missing("Status"))??,
        priority: priority.map_err(|_| missing("number as its Priority"))?,
        // S3 replicates delete markers by default if a rule has the old format, without `Filter`.
        delete_markers: option("DeleteMarkerReplication", xml.child("Filter").is_none())?,
        deletes: option("DeleteReplication", false)?,
        existing_objects: option("ExistingObjectReplication", false)?,
        replica_changes: criterion("ReplicaModifications").unwrap_or(Ok(false))?,
        storage_class: destination.text_of("StorageClass").to_owned(),
        arn: destination.text_of("Bucket").to_owned(),
        ..ReplicationRule::default()
    };
    if !matches!(rule.storage_class.as_str(), "" | "STANDARD") {
        return Err(not_implemented("replication to a storage class other than STANDARD"));
    }
    if rule.id.len() > ID_BYTES_MAX {
        return Err(invalid("InvalidArgument", format!("a rule ID can have {ID_BYTES_MAX} bytes")));
    }
    if rule.id.is_empty() {
        rule.id = format!("rule-{number}");
    }
    read_filter(xml, &mut rule)?;
    Ok(rule)
}

/// Collects the prefix and the tags of a rule, wherever they are.
fn read_filter(xml: &XmlElement, rule: &mut ReplicationRule) -> S3Result<()> {
    for child in &xml.children {
        let is_repeated = match child.name.as_str() {
            "Filter" | "And" => read_filter(child, rule).map(|()| false)?,
            "Prefix" if !child.text.is_empty() => {
                let other = std::mem::replace(&mut rule.prefix, child.text.clone());
                !other.is_empty() && other != rule.prefix
            }
            "Tag" => match (child.text_of("Key"), child.text_of("Value")) {
                ("", "") => false,
                ("", _) => return Err(malformed("a Tag has no Key".to_owned())),
                (key, value) => rule.tags.insert(key.to_owned(), value.to_owned()).is_some(),
            },
            _ => false,
        };
        if is_repeated {
            return Err(malformed(format!("rule {:?} has a conflicting {}", rule.id, child.name)));
        }
    }
    Ok(())
}

/// Whether an element's `Status` is `Enabled`, if it has one.
fn status(element: Option<&XmlElement>) -> Option<S3Result<bool>> {
    match element?.text_of("Status") {
        "" => None,
        "Enabled" => Some(Ok(true)),
        "Disabled" => Some(Ok(false)),
        other => Some(Err(malformed(format!("Status must be Enabled or Disabled, not {other:?}")))),
    }
}

fn malformed(message: String) -> S3Error {
    invalid("MalformedXML", message)
}

/// The response to GetBucketReplication.
pub(crate) fn write(config: &ReplicationConfig) -> String {
    let rules: String = config.rules.iter().map(|rule| write_rule(config, rule)).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><{ROOT} \
         xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{}{rules}</{ROOT}>",
        text("Role", &config.role)
    )
}

fn write_rule(config: &ReplicationConfig, rule: &ReplicationRule) -> String {
    let state = |is_on: bool| text("Status", if is_on { "Enabled" } else { "Disabled" });
    let tag = |(key, value): (&String, &String)| {
        element("Tag", &[text("Key", key), text("Value", value)].concat())
    };
    let has_prefix = !rule.prefix.is_empty() || rule.tags.is_empty();
    let prefix = has_prefix.then(|| text("Prefix", &rule.prefix));
    let terms: Vec<String> = prefix.into_iter().chain(rule.tags.iter().map(tag)).collect();
    let filter = if terms.len() > 1 { element("And", &terms.concat()) } else { terms.concat() };
    let mut destination = match config.destination(&rule.destination) {
        Some(destination) if rule.arn.is_empty() => text("Bucket", &destination.arn()),
        _ => text("Bucket", &rule.arn),
    };
    if !rule.storage_class.is_empty() {
        destination.push_str(&text("StorageClass", &rule.storage_class));
    }
    let criteria = element("ReplicaModifications", &state(rule.replica_changes));
    let parts = [
        text("ID", &rule.id),
        state(rule.is_enabled),
        text("Priority", &rule.priority.to_string()),
        element("Filter", &filter),
        element("Destination", &destination),
        element("DeleteMarkerReplication", &state(rule.delete_markers)),
        element("DeleteReplication", &state(rule.deletes)),
        element("ExistingObjectReplication", &state(rule.existing_objects)),
        element("SourceSelectionCriteria", &criteria),
    ];
    element("Rule", &parts.concat())
}

fn element(name: &str, xml: &str) -> String {
    format!("<{name}>{xml}</{name}>")
}

fn text(name: &str, text: &str) -> String {
    element(name, &escape(text))
}
