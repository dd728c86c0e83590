//! Event names, and the rules by which a bucket selects events.
//!
//! A *listener* is a client that follows events live, such as `mc watch`.

use serde::{Deserialize, Serialize};

/// The families of event names that rules and listeners may select. Events about replication and
/// MinIO's scanner never occur. Their names are accepted because MinIO's clients ask for them by
/// default.
const FAMILIES: [(&str, &str); 11] = [
    (
        "s3:ObjectCreated",
        "Put Post Copy CompleteMultipartUpload PutTagging DeleteTagging PutRetention PutLegalHold",
    ),
    ("s3:ObjectRemoved", "Delete DeleteMarkerCreated DeleteAllVersions NoOP"),
    ("s3:ObjectAccessed", "Get Head Attributes GetRetention GetLegalHold"),
    ("s3:ObjectTagging", "Put Delete"),
    ("s3:ObjectAcl", "Put"),
    ("s3:LifecycleExpiration", "Delete DeleteMarkerCreated"),
    ("s3:LifecycleDelMarkerExpiration", "Delete"),
    ("s3:ObjectRestore", "Post Completed Delete"),
    ("s3:ObjectTransition", "Failed Complete"),
    ("s3:Scanner", "ManyVersions LargeVersions BigPrefix"),
    (
        "s3:Replication",
        "OperationFailedReplication OperationCompletedReplication OperationMissedThreshold \
         OperationReplicatedAfterThreshold OperationNotTracked",
    ),
];

/// Names without a family.
const SINGLES: [&str; 5] = [
    "s3:BucketCreated:*",
    "s3:BucketRemoved:*",
    "s3:IntelligentTiering",
    "s3:LifecycleTransition",
    "s3:ReducedRedundancyLostObject",
];

/// The events that S3 and MinIO name differently: S3's name, which is stored, and MinIO's.
const MINIO_NAMES: [(&str, &str); 5] = [
    ("s3:ObjectTagging:Put", "s3:ObjectCreated:PutTagging"),
    ("s3:ObjectTagging:Delete", "s3:ObjectCreated:DeleteTagging"),
    ("s3:LifecycleExpiration:Delete", "s3:ObjectRemoved:Delete"),
    ("s3:LifecycleExpiration:DeleteMarkerCreated", "s3:ObjectRemoved:DeleteMarkerCreated"),
    ("s3:LifecycleTransition", "s3:ObjectTransition:Complete"),
];

/// Whether a rule or a listener may select this name or wildcard.
#[must_use]
pub fn is_event_name(pattern: &str) -> bool {
    let in_family = |(family, last): (&str, &str)| {
        let members = FAMILIES.iter().find(|(name, _)| *name == family);
        members.is_some_and(|(_, all)| last == "*" || all.split(' ').any(|one| one == last))
    };
    SINGLES.contains(&pattern) || pattern.rsplit_once(':').is_some_and(in_family)
}

pub(crate) fn is_lock_event(name: &str) -> bool {
    name.ends_with(":PutRetention") || name.ends_with(":PutLegalHold")
}

/// The two vocabularies of event names, and the JSON that goes with each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EventFormat {
    /// MinIO's, in which a change of tags is a creation and an expiry is a removal.
    #[default]
    Minio,
    /// S3's.
    Aws,
}

impl EventFormat {
    /// What this format calls an event.
    pub(crate) fn name(self, name: &str) -> &str {
        let renamed = MINIO_NAMES.iter().find(|(aws, _)| self == Self::Minio && *aws == name);
        renamed.map_or(name, |(_, minio)| minio)
    }

    /// Whether a name or wildcard selects an event. S3's names work in both formats.
    fn selects(self, pattern: &str, name: &str) -> bool {
        let matches = |name: &str| {
            pattern.strip_suffix('*').map_or(pattern == name, |family| name.starts_with(family))
        };
        // In S3, a wildcard for creations never means a change to an existing version.
        let is_lock = is_lock_event(name);
        match self {
            Self::Minio => matches(name) || matches(self.name(name)),
            Self::Aws if is_lock => pattern == name,
            Self::Aws => matches(name),
        }
    }
}

/// Which events a rule or a listener wants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventFilter {
    /// Event names and wildcards.
    pub events: Vec<String>,
    /// What the key starts with.
    pub prefix: String,
    /// What the key ends with.
    pub suffix: String,
}

impl EventFilter {
    /// Whether the filter selects an event, for a receiver with this format.
    #[must_use]
    pub fn selects(&self, format: EventFormat, name: &str, key: &[u8]) -> bool {
        self.events.iter().any(|pattern| format.selects(pattern, name))
            && self.selects_key(format, key)
    }

    /// S3 takes `*` and `?` literally. MinIO matches the key with the pattern `PREFIX*SUFFIX`.
    fn selects_key(&self, format: EventFormat, key: &[u8]) -> bool {
        let Self { prefix, suffix, .. } = self;
        if key.starts_with(prefix.as_bytes()) && key.ends_with(suffix.as_bytes()) {
            return true;
        }
        format == EventFormat::Minio
            && [prefix, suffix].iter().any(|text| text.contains(['*', '?']))
            && has_pieces(key, prefix.split('*').chain(suffix.split('*')))
    }
}

/// Whether a key starts with the first piece, ends with the last, and has the others in between
/// in their order. In a piece, `?` stands for any byte.
fn has_pieces<'a>(key: &[u8], mut pieces: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    let fits = |piece: &str, text: &[u8]| {
        piece.bytes().zip(text).all(|(wanted, byte)| wanted == b'?' || wanted == *byte)
    };
    let first = pieces.next().unwrap_or_default();
    let last = pieces.next_back().unwrap_or_default();
    let Some(between) = key.len().checked_sub(first.len() + last.len()) else { return false };
    let (mut rest, end) = key[first.len()..].split_at(between);
    if !fits(first, key) || !fits(last, end) {
        return false;
    }
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        let Some(at) = rest.windows(piece.len()).position(|it| fits(piece, it)) else {
            return false;
        };
        rest = &rest[at + piece.len()..];
    }
    true
}

/// The XML element in which the client wrote a rule. Each kind names a notification target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleElement {
    /// `QueueConfiguration`.
    #[default]
    Queue,
    /// `TopicConfiguration`.
    Topic,
    /// `CloudFunctionConfiguration`.
    Function,
}

/// One rule. A bucket's setting is a JSON array of these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationRule {
    /// The client's name for it; may be empty.
    pub id: String,
    /// Its element.
    pub element: RuleElement,
    /// The ARN as the client wrote it.
    pub arn: String,
    /// The target that the ARN names, as `ID:KIND`.
    pub target: String,
    /// The events that it selects.
    pub filter: EventFilter,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: filters mean `PREFIX*SUFFIX`. Method: all short texts, against a recursive matcher.
    #[test]
    fn key_filters_have_wildcards_only_in_minios_format() {
        fn matches(pattern: &[u8], key: &[u8]) -> bool {
            match (pattern, key) {
                ([b'*', rest @ ..], _) => (0..=key.len()).any(|at| matches(rest, &key[at..])),
                ([wanted, rest @ ..], [byte, key @ ..]) => {
                    (*wanted == b'?' || wanted == byte) && matches(rest, key)
                }
                _ => pattern.is_empty() && key.is_empty(),
            }
        }
        let text = |number: usize| -> String {
            (0..3).map(|at| ["", "a", "b", "*", "?"][number / 5_usize.pow(at) % 5]).collect()
        };
        for number in 0..125 * 125 {
            let filter =
                EventFilter { events: vec![], prefix: text(number), suffix: text(number / 125) };
            let pattern = format!("{}*{}", filter.prefix, filter.suffix);
            for key in ["", "a", "ab", "aab", "abba", "babab"] {
                let is_literal = key.starts_with(&filter.prefix) && key.ends_with(&filter.suffix);
                let expected =
                    [is_literal, is_literal || matches(pattern.as_bytes(), key.as_bytes())];
                let formats = [EventFormat::Aws, EventFormat::Minio];
                let selected = formats.map(|format| filter.selects_key(format, key.as_bytes()));
                assert_eq!(selected, expected, "{pattern} {key}");
            }
        }
    }

    #[test]
    fn wildcards_follow_the_format_of_the_target() {
        for (pattern, name, minio, aws) in [
            ("s3:ObjectCreated:*", "s3:ObjectCreated:Copy", true, true),
            ("s3:ObjectCreated:Put", "s3:ObjectCreated:PutLegalHold", false, false),
            ("s3:ObjectCreated:*", "s3:ObjectCreated:PutLegalHold", true, false),
            ("s3:ObjectCreated:*", "s3:ObjectTagging:Put", true, false),
            ("s3:ObjectTagging:*", "s3:ObjectTagging:Put", true, true),
            ("s3:ObjectRemoved:*", "s3:LifecycleExpiration:Delete", true, false),
            ("s3:LifecycleExpiration:*", "s3:ObjectRemoved:Delete", false, false),
        ] {
            assert!(is_event_name(pattern) && is_event_name(name));
            assert_eq!(EventFormat::Minio.selects(pattern, name), minio, "{pattern} {name}");
            assert_eq!(EventFormat::Aws.selects(pattern, name), aws, "{pattern} {name}");
        }
        for wrong in ["", "*", "s3:*", "s3:ObjectCreated:", "s3:ObjectCreated:P*"] {
            assert!(!is_event_name(wrong), "{wrong}");
        }
    }
}
