//! Converts bucket settings from the JSON that aws-cli takes to the XML of their S3 operations.
//!
//! The tables give only names and types, so that a misplaced field is reported with its line. The
//! node validates the values, as it does for an S3 request.

use humantime::{format_rfc3339, parse_rfc3339_weak};
use quick_xml::escape::escape;

use self::XmlShape::{Date, Flag, Map, Number, Renamed, Repeated, Text, Wrapped};
use crate::{
    manifest::{Located, SettingSpec},
    value::{FileValue, Parsed},
    yaml,
};

/// How one setting is written.
pub(crate) struct SettingFormat {
    /// Its field in a bucket's entry.
    pub(crate) field: &'static str,
    /// See [`SettingSpec::Xml`].
    file: &'static str,
    root: &'static str,
    shape: XmlShape,
}

enum XmlShape {
    Text,
    Number,
    Flag,
    Date,
    Map(&'static [JsonField]),
    /// A value whose XML element is named differently from its JSON field.
    Renamed(&'static str, &'static XmlShape),
    /// A list, with one element of this name for each item.
    Repeated(&'static str, &'static XmlShape),
    /// A list inside an element with the field's name.
    Wrapped(&'static XmlShape),
}

type JsonField = (&'static str, XmlShape);

pub(crate) const VERSIONING: SettingFormat = SettingFormat {
    field: "versioning",
    file: "versioning.xml",
    root: "VersioningConfiguration",
    shape: Map(&[("Status", Text), ("MFADelete", Renamed("MfaDelete", &Text))]),
};

pub(crate) const OBJECT_LOCK: SettingFormat = SettingFormat {
    field: "objectlocking",
    file: "object-lock.xml",
    root: "ObjectLockConfiguration",
    shape: Map(&[("ObjectLockEnabled", Text), ("Rule", Map(&[("DefaultRetention", RETENTION)]))]),
};

/// The settings that the value `none` removes.
pub(crate) const REMOVABLE: &[SettingFormat] = &[
    SettingFormat {
        field: "lifecycle",
        file: "lifecycle.xml",
        root: "LifecycleConfiguration",
        shape: Map(&[("Rules", Repeated("Rule", &LIFECYCLE_RULE))]),
    },
    SettingFormat {
        field: "cors",
        file: "cors.xml",
        root: "CORSConfiguration",
        shape: Map(&[("CORSRules", Repeated("CORSRule", &CORS_RULE))]),
    },
    SettingFormat {
        field: "website",
        file: "website.xml",
        root: "WebsiteConfiguration",
        shape: Map(&[
            ("IndexDocument", Map(&[("Suffix", Text)])),
            ("ErrorDocument", Map(&[("Key", Text)])),
            ("RedirectAllRequestsTo", Map(&[("HostName", Text), ("Protocol", Text)])),
        ]),
    },
    SettingFormat {
        field: "encryption",
        file: "bucket-encryption.xml",
        root: "ServerSideEncryptionConfiguration",
        shape: Map(&[("Rules", Repeated("Rule", &ENCRYPTION_RULE))]),
    },
    SettingFormat {
        field: "tagging",
        file: "tagging.xml",
        root: "Tagging",
        shape: Map(&[("TagSet", Wrapped(&TAGS))]),
    },
    SettingFormat {
        field: "notification",
        file: "notification.xml",
        root: "NotificationConfiguration",
        shape: Map(&[
            ("QueueConfigurations", Repeated("QueueConfiguration", &QUEUE)),
            ("TopicConfigurations", Repeated("TopicConfiguration", &TOPIC)),
            ("LambdaFunctionConfigurations", Repeated("CloudFunctionConfiguration", &FUNCTION)),
        ]),
    },
    SettingFormat {
        field: "publicAccessBlock",
        file: "public-access-block.xml",
        root: "PublicAccessBlockConfiguration",
        shape: Map(&[
            ("BlockPublicAcls", Flag),
            ("IgnorePublicAcls", Flag),
            ("BlockPublicPolicy", Flag),
            ("RestrictPublicBuckets", Flag),
        ]),
    },
    SettingFormat {
        field: "ownershipControls",
        file: "ownership-controls.xml",
        root: "OwnershipControls",
        shape: Map(&[("Rules", Repeated("Rule", &Map(&[("ObjectOwnership", Text)])))]),
    },
];

const RETENTION: XmlShape = Map(&[("Mode", Text), ("Days", Number), ("Years", Number)]);
const TAG: XmlShape = Map(&[("Key", Text), ("Value", Text)]);
const TAGS: XmlShape = Repeated("Tag", &TAG);

const PREFIX: JsonField = ("Prefix", Text);
const LARGER: JsonField = ("ObjectSizeGreaterThan", Number);
const SMALLER: JsonField = ("ObjectSizeLessThan", Number);
const AND: JsonField = ("And", Map(&[PREFIX, ("Tags", TAGS), LARGER, SMALLER]));
const EXPIRATION: XmlShape = Map(&[
    ("Days", Number),
    ("Date", Date),
    ("ExpiredObjectDeleteMarker", Flag),
    ("ExpiredObjectAllVersions", Flag),
]);
const NONCURRENT: XmlShape =
    Map(&[("NoncurrentDays", Number), ("NewerNoncurrentVersions", Number)]);
const TIER: JsonField = ("StorageClass", Text);
const TRANSITION: XmlShape = Map(&[("Days", Number), ("Date", Date), TIER]);
const NONCURRENT_TRANSITION: XmlShape =
    Map(&[("NoncurrentDays", Number), ("NewerNoncurrentVersions", Number), TIER]);
const LIFECYCLE_RULE: XmlShape = Map(&[
    ("ID", Text),
    ("Status", Text),
    PREFIX,
    ("Filter", Map(&[PREFIX, ("Tag", TAG), LARGER, SMALLER, AND])),
    ("Expiration", EXPIRATION),
    ("NoncurrentVersionExpiration", NONCURRENT),
    ("Transitions", Repeated("Transition", &TRANSITION)),
    (
        "NoncurrentVersionTransitions",
        Repeated("NoncurrentVersionTransition", &NONCURRENT_TRANSITION),
    ),
    ("DelMarkerExpiration", Map(&[("Days", Number)])),
    ("AbortIncompleteMultipartUpload", Map(&[("DaysAfterInitiation", Number)])),
]);

const CORS_RULE: XmlShape = Map(&[
    ("ID", Text),
    ("AllowedOrigins", Repeated("AllowedOrigin", &Text)),
    ("AllowedMethods", Repeated("AllowedMethod", &Text)),
    ("AllowedHeaders", Repeated("AllowedHeader", &Text)),
    ("ExposeHeaders", Repeated("ExposeHeader", &Text)),
    ("MaxAgeSeconds", Number),
]);

const ALGORITHM: XmlShape = Map(&[("SSEAlgorithm", Text), ("KMSMasterKeyID", Text)]);
const ENCRYPTION_RULE: XmlShape =
    Map(&[("ApplyServerSideEncryptionByDefault", ALGORITHM), ("BucketKeyEnabled", Flag)]);

const ID: JsonField = ("Id", Text);
const EVENTS: JsonField = ("Events", Repeated("Event", &Text));
const KEY_RULES: XmlShape =
    Map(&[("FilterRules", Repeated("FilterRule", &Map(&[("Name", Text), ("Value", Text)])))]);
const KEYS: JsonField = ("Filter", Map(&[("Key", Renamed("S3Key", &KEY_RULES))]));
const QUEUE: XmlShape = Map(&[ID, ("QueueArn", Renamed("Queue", &Text)), EVENTS, KEYS]);
const TOPIC: XmlShape = Map(&[ID, ("TopicArn", Renamed("Topic", &Text)), EVENTS, KEYS]);
const FUNCTION: XmlShape =
    Map(&[ID, ("LambdaFunctionArn", Renamed("CloudFunction", &Text)), EVENTS, KEYS]);

/// The fields whose presence is checked here, because S3 reports a missing one only as malformed
/// XML.
const REQUIRED: [&str; 13] = [
    "Rules",
    "CORSRules",
    "TagSet",
    "AllowedOrigins",
    "AllowedMethods",
    "SSEAlgorithm",
    "ObjectOwnership",
    "Events",
    "QueueArn",
    "TopicArn",
    "LambdaFunctionArn",
    "Suffix",
    "HostName",
];

impl SettingFormat {
    pub(crate) fn read(&self, field: &FileValue) -> Parsed<SettingSpec> {
        let text = to_xml(self.root, &self.shape, &yaml::embedded(field)?)?;
        Ok(SettingSpec::Xml { file: self.file.to_owned(), text: Some(text) })
    }

    /// Reads this setting from a bucket's entry, where it may also be `true` or `false`.
    pub(crate) fn read_or_flag(
        &self,
        entry: &FileValue,
        of_flag: fn(bool) -> SettingSpec,
    ) -> Parsed<Option<Located<SettingSpec>>> {
        let Some(field) = entry.get(self.field) else { return Ok(None) };
        let value = yaml::embedded(field)?;
        let setting = if value.map().is_ok() { self.read(&value)? } else { of_flag(value.flag()?) };
        Ok(Some(field.locate(setting)))
    }

    pub(crate) fn removal(&self) -> SettingSpec {
        SettingSpec::Xml { file: self.file.to_owned(), text: None }
    }
}

fn to_xml(name: &str, shape: &XmlShape, value: &FileValue) -> Parsed<String> {
    let content = match shape {
        Renamed(element, inner) => return to_xml(element, inner, value),
        Repeated(element, inner) => {
            return value.list()?.iter().map(|item| to_xml(element, inner, item)).collect();
        }
        Wrapped(inner) => to_xml(name, inner, value)?,
        Map(fields) => fields_to_xml(fields, value)?,
        Flag => value.flag()?.to_string(),
        Number => {
            let wrong = |_| value.error(format!("{name} must be a whole number, without a unit"));
            value.text()?.parse::<u64>().map_err(wrong)?.to_string()
        }
        Date => timestamp(value)?,
        Text => escape(value.text()?).into_owned(),
    };
    Ok(format!("<{name}>{content}</{name}>"))
}

/// Like aws-cli, this accepts a day or a time in UTC.
fn timestamp(value: &FileValue) -> Parsed<String> {
    let text = value.text()?.trim_end_matches("+00:00");
    let time =
        parse_rfc3339_weak(text).or_else(|_| parse_rfc3339_weak(&format!("{text}T00:00:00")));
    let time = time.map_err(|_| value.error("expected a date in UTC, such as 2030-12-31"))?;
    Ok(format_rfc3339(time).to_string())
}

fn fields_to_xml(fields: &[JsonField], value: &FileValue) -> Parsed<String> {
    value.check_fields(&fields.iter().map(|(name, _)| *name).collect::<Vec<_>>())?;
    let mut xml = String::new();
    for (name, shape) in fields {
        if REQUIRED.contains(name) {
            value.required(name)?;
        }
        // A field without a value is an error: a rule without its prefix would expire everything.
        if let Some(field) = value.map()?.get(*name) {
            xml += &to_xml(name, shape, field)?;
        }
    }
    Ok(xml)
}
