//! The XML of lifecycle rules. s3s rejects MinIO's extensions, so the elements that contain them
//! are read and written here.

use std::{collections::BTreeSet, io::Write};

use s3s::{
    dto::{
        AbortIncompleteMultipartUpload, LifecycleRuleFilter, NoncurrentVersionExpiration,
        NoncurrentVersionTransition, Timestamp, TimestampFormat, Transition,
    },
    xml::{
        DeError, DeResult, Deserialize, DeserializeContent, Deserializer, SerResult, Serialize,
        SerializeContent, Serializer,
    },
};

const ROOT: &str = "LifecycleConfiguration";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// A bucket's lifecycle rules.
#[derive(Debug, Default)]
pub(crate) struct LifecycleRules(pub(crate) Vec<WrittenRule>);

/// A rule as the client wrote it.
#[derive(Debug, Default)]
pub(crate) struct WrittenRule {
    pub(super) id: Option<String>,
    pub(super) status: Option<String>,
    pub(super) prefix: Option<String>,
    pub(super) filter: Option<LifecycleRuleFilter>,
    pub(super) expiration: Option<WrittenExpiration>,
    pub(super) noncurrent: Option<NoncurrentVersionExpiration>,
    /// MinIO's `DelMarkerExpiration`.
    pub(super) deleted: Option<DeletedExpiration>,
    pub(super) uploads: Option<AbortIncompleteMultipartUpload>,
    pub(super) transitions: Vec<Transition>,
    pub(super) noncurrent_transitions: Vec<NoncurrentVersionTransition>,
}

impl LifecycleRules {
    /// The tiers that the rules name, also the disabled ones.
    pub(crate) fn tiers(&self) -> BTreeSet<String> {
        let classes = self.0.iter().flat_map(|rule| {
            let noncurrent = rule.noncurrent_transitions.iter().map(|it| &it.storage_class);
            rule.transitions.iter().map(|it| &it.storage_class).chain(noncurrent)
        });
        classes.flatten().map(|class| class.as_str().to_owned()).collect()
    }
}

/// The `Expiration` of a rule.
#[derive(Debug, Default)]
pub(super) struct WrittenExpiration {
    pub(super) date: Option<Timestamp>,
    pub(super) days: Option<i32>,
    /// `ExpiredObjectDeleteMarker`.
    pub(super) markers: Option<bool>,
    /// MinIO's `ExpiredObjectAllVersions`.
    pub(super) all_versions: Option<bool>,
}

/// Deletes all versions of a key whose current version has been a delete marker for `days`.
#[derive(Debug, Default)]
pub(super) struct DeletedExpiration {
    pub(super) days: Option<i32>,
}

/// Reads an element that may appear only once.
fn once<T>(field: &mut Option<T>, value: DeResult<T>) -> DeResult {
    match field.replace(value?) {
        None => Ok(()),
        Some(_) => Err(DeError::DuplicateField),
    }
}

fn optional<W: Write>(
    output: &mut Serializer<W>,
    name: &str,
    value: Option<&impl SerializeContent>,
) -> SerResult {
    value.map_or(Ok(()), |value| output.content(name, value))
}

impl<'xml> Deserialize<'xml> for LifecycleRules {
    fn deserialize(input: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut rules = Vec::new();
        input.named_element(ROOT, |input| {
            input.for_each_element(|input, name| match name {
                b"Rule" => input.content().map(|rule| rules.push(rule)),
                // MinIO's archives say when the rules last changed.
                b"ExpiryUpdatedAt" => input.content::<String>().map(drop),
                _ => Err(DeError::UnexpectedTagName),
            })
        })?;
        Ok(Self(rules))
    }
}

impl Serialize for LifecycleRules {
    fn serialize<W: Write>(&self, output: &mut Serializer<W>) -> SerResult {
        output.element_with_ns(ROOT, NAMESPACE, |output| output.flattened_list("Rule", &self.0))
    }
}

impl<'xml> DeserializeContent<'xml> for WrittenRule {
    fn deserialize_content(input: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut rule = Self::default();
        input.for_each_element(|input, name| match name {
            b"AbortIncompleteMultipartUpload" => once(&mut rule.uploads, input.content()),
            b"DelMarkerExpiration" => once(&mut rule.deleted, input.content()),
            b"Expiration" => once(&mut rule.expiration, input.content()),
            b"Filter" => once(&mut rule.filter, input.content()),
            b"ID" => once(&mut rule.id, input.content()),
            b"NoncurrentVersionExpiration" => once(&mut rule.noncurrent, input.content()),
            b"NoncurrentVersionTransition" => {
                input.content().map(|action| rule.noncurrent_transitions.push(action))
            }
            b"Prefix" => once(&mut rule.prefix, input.content()),
            b"Status" => once(&mut rule.status, input.content()),
            b"Transition" => input.content().map(|action| rule.transitions.push(action)),
            _ => Err(DeError::UnexpectedTagName),
        })?;
        Ok(rule)
    }
}

impl SerializeContent for WrittenRule {
    fn serialize_content<W: Write>(&self, output: &mut Serializer<W>) -> SerResult {
        optional(output, "AbortIncompleteMultipartUpload", self.uploads.as_ref())?;
        optional(output, "DelMarkerExpiration", self.deleted.as_ref())?;
        optional(output, "Expiration", self.expiration.as_ref())?;
        optional(output, "Filter", self.filter.as_ref())?;
        optional(output, "ID", self.id.as_ref())?;
        optional(output, "NoncurrentVersionExpiration", self.noncurrent.as_ref())?;
        output.flattened_list("NoncurrentVersionTransition", &self.noncurrent_transitions)?;
        optional(output, "Prefix", self.prefix.as_ref())?;
        optional(output, "Status", self.status.as_ref())?;
        output.flattened_list("Transition", &self.transitions)
    }
}

impl<'xml> DeserializeContent<'xml> for WrittenExpiration {
    fn deserialize_content(input: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut read = Self::default();
        input.for_each_element(|input, name| match name {
            b"Date" => once(&mut read.date, input.timestamp(TimestampFormat::DateTime)),
            b"Days" => once(&mut read.days, input.content()),
            b"ExpiredObjectAllVersions" => once(&mut read.all_versions, input.content()),
            b"ExpiredObjectDeleteMarker" => once(&mut read.markers, input.content()),
            _ => Err(DeError::UnexpectedTagName),
        })?;
        // MinIO's clients send the default, `false`, which must not count as a use of the
        // extension.
        read.all_versions.take_if(|all| !*all);
        Ok(read)
    }
}

impl SerializeContent for WrittenExpiration {
    fn serialize_content<W: Write>(&self, output: &mut Serializer<W>) -> SerResult {
        if let Some(date) = &self.date {
            output.timestamp("Date", date, TimestampFormat::DateTime)?;
        }
        optional(output, "Days", self.days.as_ref())?;
        optional(output, "ExpiredObjectAllVersions", self.all_versions.as_ref())?;
        optional(output, "ExpiredObjectDeleteMarker", self.markers.as_ref())
    }
}

impl<'xml> DeserializeContent<'xml> for DeletedExpiration {
    fn deserialize_content(input: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut read = Self::default();
        input.for_each_element(|input, name| match name {
            b"Days" => once(&mut read.days, input.content()),
            _ => Err(DeError::UnexpectedTagName),
        })?;
        Ok(read)
    }
}

impl SerializeContent for DeletedExpiration {
    fn serialize_content<W: Write>(&self, output: &mut Serializer<W>) -> SerResult {
        optional(output, "Days", self.days.as_ref())
    }
}
