//! An event, and its JSON.
//!
//! A *listener* is a client that follows events live, such as `mc watch`.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize, Serializer, ser::SerializeMap as _};

use crate::rules::{EventFormat, is_lock_event};

/// The characters that are escaped in a key. A space then becomes `+`.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// An [`EventOrigin`] is stored with the object, so each of its fields is cut to this length.
const FIELD_BYTES_MAX: usize = 128;

/// What events say about the cluster.
#[derive(Debug, Clone, Default)]
pub struct EventSite {
    /// The region.
    pub region: String,
    /// The cluster's ID, as `mc admin info` shows it.
    pub deployment_id: String,
    /// The URL at which a receiver can fetch the object.
    pub endpoint: String,
}

/// The request that caused an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventOrigin {
    /// The access key; empty for an anonymous client.
    pub principal: String,
    /// The client's address.
    pub address: String,
    /// The request ID.
    pub request_id: String,
    /// The client's `User-Agent`.
    pub user_agent: String,
}

impl EventOrigin {
    /// The stored form: one field on each line.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let fields = [&self.principal, &self.address, &self.request_id, &self.user_agent];
        let line =
            |text: &String| text[..text.floor_char_boundary(FIELD_BYTES_MAX)].replace('\n', " ");
        fields.map(line).join("\n").into()
    }

    /// Reads the stored form. Missing fields are empty.
    #[must_use]
    pub fn decode(stored: &[u8]) -> Self {
        let text = String::from_utf8_lossy(stored);
        let mut lines = text.split('\n');
        let mut next = || lines.next().unwrap_or_default().to_owned();
        Self { principal: next(), address: next(), request_id: next(), user_agent: next() }
    }
}

/// Something that happened to an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectEvent {
    /// The name of the event, such as `s3:ObjectCreated:Put`. It is S3's name if S3 has this event.
    pub name: String,
    /// The ID of the rule that selected it.
    pub rule: String,
    /// When it happened, in microseconds since 1970.
    pub time_micros: u64,
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The version; empty in an unversioned bucket.
    pub version_id: String,
    /// Orders the writes of one key. For an event that is not stored in the feed, it is derived
    /// from a timestamp alone.
    pub sequencer: String,
    /// The object's size.
    pub size: u64,
    /// The object's ETag; empty for a deletion.
    pub etag: String,
    /// The object's content type.
    pub content_type: String,
    /// The user metadata, without `x-amz-meta-`.
    pub metadata: BTreeMap<String, String>,
    /// The object's other content headers, and its lock.
    pub headers: BTreeMap<String, String>,
    /// The `Range` header of a read.
    pub range: String,
    /// The `Content-Length` of the response to a GET or HEAD.
    pub response_bytes: Option<u64>,
    /// The request.
    pub origin: EventOrigin,
}

impl ObjectEvent {
    /// `BUCKET/KEY`, which is also the key of a Kafka record.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.bucket, self.key)
    }

    /// The message that a target receives.
    pub(crate) fn message(&self, format: EventFormat, site: &EventSite) -> Bytes {
        let key = utf8_percent_encode(&self.key, ESCAPED).to_string().replace(' ', "+");
        let key = if format == EventFormat::Aws { key.replace("%2F", "/") } else { key };
        let is_minio = format == EventFormat::Minio;
        let message = EventMessage {
            name: is_minio.then(|| format.name(&self.name)),
            path: is_minio.then(|| self.path()),
            records: [self.record(format, site, &key)],
        };
        to_json(&message).into()
    }

    /// The line that a listener receives. As in MinIO, its key is not escaped.
    #[must_use]
    pub fn listener_line(&self, site: &EventSite) -> Bytes {
        let records = [self.record(EventFormat::Minio, site, &self.key)];
        let mut line = to_json(&EventMessage { name: None, path: None, records });
        line.push(b'\n');
        line.into()
    }

    /// The `Content-Length` that the event reports for the response to its request. It is `None`
    /// for a plain upload, as in MinIO. It is also `None` for an XML response, whose length is not
    /// known yet when the event is created.
    fn response_length(&self) -> Option<u64> {
        let has_no_body = ["s3:ObjectRemoved:", "s3:ObjectTagging:"]
            .iter()
            .any(|family| self.name.starts_with(family));
        self.response_bytes.or((has_no_body || is_lock_event(&self.name)).then_some(0))
    }

    fn record<'a>(
        &'a self,
        format: EventFormat,
        site: &'a EventSite,
        key: &'a str,
    ) -> EventJson<'a> {
        let region = &*site.region;
        let is_minio = format == EventFormat::Minio;
        let has_object = !self.etag.is_empty();
        let filled = |text: &'a str| (!text.is_empty()).then_some(text);
        let principal_id = &*self.origin.principal;
        let time = UNIX_EPOCH + Duration::from_micros(self.time_micros);
        let name = format.name(&self.name);
        let object = ObjectJson {
            key,
            size: has_object.then_some(self.size),
            e_tag: filled(&self.etag),
            content_type: filled(&self.content_type).filter(|_| is_minio),
            user_metadata: (is_minio && has_object).then_some(MetadataJson(self)),
            version_id: filled(&self.version_id),
            sequencer: filled(&self.sequencer),
        };
        let bucket = BucketJson {
            name: &self.bucket,
            owner_identity: PrincipalJson { principal_id },
            arn: format!("arn:aws:s3:::{}", self.bucket),
        };
        let configuration_id = filled(&self.rule).unwrap_or("Config");
        let host = &*self.origin.address;
        EventJson {
            event_version: if is_minio { "2.0" } else { "2.1" },
            event_source: if is_minio { "minio:s3" } else { "aws:s3" },
            aws_region: region,
            event_time: humantime::format_rfc3339_millis(time).to_string(),
            event_name: if is_minio { name } else { name.trim_start_matches("s3:") },
            user_identity: PrincipalJson { principal_id },
            request_parameters: RequestJson {
                principal_id: is_minio.then_some(principal_id),
                region: is_minio.then_some(region),
                range: filled(&self.range).filter(|_| is_minio),
                address: host,
            },
            response_elements: ResponseJson {
                request_id: &self.origin.request_id,
                host_id: "",
                length: self.response_length().filter(|_| is_minio).map(|it| it.to_string()),
                deployment_id: is_minio.then_some(&*site.deployment_id),
                endpoint: is_minio.then_some(&*site.endpoint),
            },
            s3: S3Json { s3_schema_version: "1.0", configuration_id, bucket, object },
            source: is_minio.then_some(SourceJson {
                host,
                port: "",
                user_agent: &self.origin.user_agent,
            }),
        }
    }
}

fn to_json(message: &EventMessage<'_>) -> Vec<u8> {
    // A typical message fits.
    let mut json = Vec::with_capacity(1280);
    serde_json::to_writer(&mut json, message).expect("the event serializes to JSON");
    json
}

#[derive(Serialize)]
struct EventMessage<'a> {
    #[serde(rename = "EventName", skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(rename = "Key", skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    #[serde(rename = "Records")]
    records: [EventJson<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventJson<'a> {
    event_version: &'a str,
    event_source: &'a str,
    aws_region: &'a str,
    event_time: String,
    event_name: &'a str,
    user_identity: PrincipalJson<'a>,
    request_parameters: RequestJson<'a>,
    response_elements: ResponseJson<'a>,
    s3: S3Json<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<SourceJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PrincipalJson<'a> {
    principal_id: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RequestJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    principal_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    range: Option<&'a str>,
    #[serde(rename = "sourceIPAddress")]
    address: &'a str,
}

#[derive(Serialize)]
struct ResponseJson<'a> {
    #[serde(rename = "x-amz-request-id")]
    request_id: &'a str,
    #[serde(rename = "x-amz-id-2")]
    host_id: &'a str,
    #[serde(rename = "content-length", skip_serializing_if = "Option::is_none")]
    length: Option<String>,
    #[serde(rename = "x-minio-deployment-id", skip_serializing_if = "Option::is_none")]
    deployment_id: Option<&'a str>,
    #[serde(rename = "x-minio-origin-endpoint", skip_serializing_if = "Option::is_none")]
    endpoint: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct S3Json<'a> {
    s3_schema_version: &'a str,
    configuration_id: &'a str,
    bucket: BucketJson<'a>,
    object: ObjectJson<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BucketJson<'a> {
    name: &'a str,
    owner_identity: PrincipalJson<'a>,
    arn: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ObjectJson<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    e_tag: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_metadata: Option<MetadataJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequencer: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SourceJson<'a> {
    host: &'a str,
    port: &'a str,
    user_agent: &'a str,
}

/// Metadata under the names that MinIO gives it: `X-Amz-Meta-Camera-Id`, and `content-type`.
struct MetadataJson<'a>(&'a ObjectEvent);

impl Serialize for MetadataJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in &self.0.metadata {
            let mut header = "X-Amz-Meta-".to_owned();
            for character in name.chars() {
                let starts_word = header.ends_with('-');
                header.push(if starts_word { character.to_ascii_uppercase() } else { character });
            }
            map.serialize_entry(&header, value)?;
        }
        for (name, value) in &self.0.headers {
            map.serialize_entry(name, value)?;
        }
        map.serialize_entry("content-type", &self.0.content_type)?;
        map.end()
    }
}
