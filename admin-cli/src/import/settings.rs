//! The settings of a bucket: compared by their meaning, and set through their S3 operations.

use bytes::Bytes;
use http::Method;
use md5::{Digest as _, Md5};
use serde_json::Value;

use super::{
    destination::{DestinationBucket, parse_json, with_md5},
    report::{FindingSubject, ImportReport, PassMode},
    source::SourceBucket,
    xml::XmlElement,
};
use crate::client::pool::{CallError, S3Call, ServerRole};

/// The settings that are imported, by their query parameter and root element. Those that close a
/// bucket come before the policy, which may open it.
const DOCUMENTS: [(&str, &str); 8] = [
    ("object-lock", "ObjectLockConfiguration"),
    ("publicAccessBlock", "PublicAccessBlockConfiguration"),
    ("ownershipControls", "OwnershipControls"),
    ("encryption", "ServerSideEncryptionConfiguration"),
    ("tagging", "Tagging"),
    ("cors", "CORSConfiguration"),
    ("lifecycle", "LifecycleConfiguration"),
    (POLICY, ""),
];

/// The settings that are only reported.
const LEFT_BEHIND: [(&str, &str); 4] = [
    ("notification", "NotificationConfiguration"),
    ("replication", "ReplicationConfiguration"),
    ("website", "WebsiteConfiguration"),
    ("logging", "BucketLoggingStatus"),
];

const POLICY: &str = "policy";
const QUOTA_PATH: &str = "/minio/admin/v3/get-bucket-quota";

/// A setting as one side has it. Both fields are empty if it is not set.
#[derive(Default)]
struct SettingDocument {
    text: Bytes,
    meaning: String,
}

pub(super) struct SettingsPass<'a> {
    pub(super) source: &'a SourceBucket<'a>,
    pub(super) destination: DestinationBucket<'a>,
    pub(super) report: &'a ImportReport,
}

impl SettingsPass<'_> {
    /// Fails only if a server is unavailable.
    pub(super) async fn run(&self) -> Result<(), CallError> {
        self.record("versioning", self.versioning().await)?;
        for (name, root) in DOCUMENTS {
            self.record(name, self.document(name, root).await)?;
        }
        if self.source.server.is_minio {
            self.record("quota", self.quota().await)?;
        }
        for (name, root) in LEFT_BEHIND {
            let found = self.of_source(name, root).await.ok().flatten();
            if found.is_some_and(|document| !document.meaning.is_empty()) {
                self.report.warn(self.subject(), &format!("its {name} setting is not imported"));
            }
        }
        Ok(())
    }

    const fn subject(&self) -> FindingSubject<'_> {
        FindingSubject::bucket(self.source.name)
    }

    fn record(&self, name: &str, outcome: Result<(), CallError>) -> Result<(), CallError> {
        match outcome {
            Err(error) if !error.is_transient() => {
                self.report.problem(self.subject(), &format!("{name} setting: {error}"));
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Runs `change` if the pass removes differences.
    async fn differs(
        &self,
        name: &str,
        change: impl Future<Output = Result<(), CallError>>,
    ) -> Result<(), CallError> {
        if self.report.difference(self.subject(), &format!("different {name} setting")) {
            change.await?;
        }
        self.report.count(self.source.name, |counts| counts.settings_changed += 1);
        Ok(())
    }

    async fn versioning(&self) -> Result<(), CallError> {
        let source = &self.source.versioning;
        if source.child("ExcludedPrefixes").is_some() || source.text_of("ExcludeFolders") == "true"
        {
            let message = "its exclusions from versioning are not imported; all keys get versions";
            self.report.warn(self.subject(), message);
        }
        let status = source.text_of("Status");
        let stored = self.of_destination("versioning", "VersioningConfiguration").await?;
        let stored = XmlElement::parse(&stored.text).unwrap_or_default();
        if stored.text_of("Status") == status {
            return Ok(());
        }
        if status.is_empty() {
            let message = "the source has none, and it cannot be turned off; recreate the bucket";
            return Err(CallError::Invalid(message.to_owned()));
        }
        let xml =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.differs("versioning", self.put("versioning", xml.into())).await
    }

    async fn document(&self, name: &'static str, root: &str) -> Result<(), CallError> {
        let Some(wanted) = self.of_source(name, root).await? else { return Ok(()) };
        if self.report.mode == PassMode::Plan && name == "lifecycle" && has_transition(&wanted.text)
        {
            let message = "its lifecycle rules move objects to tiers, which Holdfast does not \
                           have; remove those actions at the source";
            self.report.problem(self.subject(), message);
        }
        if wanted.meaning == self.of_destination(name, root).await?.meaning {
            return Ok(());
        }
        let change = async {
            if wanted.meaning.is_empty() {
                let call = self.destination.call(Method::DELETE).query(name, "");
                self.destination.http.fetch(&call, Bytes::new()).await.map(drop)
            } else if name == POLICY && self.source.server.is_minio {
                self.policy_of_minio().await
            } else {
                self.put(name, wanted.text.clone()).await
            }
        };
        self.differs(name, change).await
    }

    async fn put(&self, name: &'static str, text: Bytes) -> Result<(), CallError> {
        let call = self.destination.call(Method::PUT).query(name, "");
        let call = with_md5(call, Md5::digest(&text).into());
        self.destination.http.fetch(&call, text).await.map(drop)
    }

    /// Only a policy that arrives in MinIO's archive keeps the meaning that it has in MinIO.
    async fn policy_of_minio(&self) -> Result<(), CallError> {
        let bucket = self.source.name;
        let export = "/minio/admin/v3/export-bucket-metadata";
        let archive = self.source.server.get(export, &[("bucket", bucket)]).await?;
        let call = S3Call::new(Method::PUT, "/minio/admin/v3/import-bucket-metadata");
        let result = self.destination.http.fetch(&call.query("bucket", bucket), archive).await?;
        let result: Value = parse_json(&result)?;
        match result["buckets"][bucket][POLICY]["error"].as_str() {
            Some(error) => Err(CallError::Invalid(error.to_owned())),
            None => Ok(()),
        }
    }

    async fn quota(&self) -> Result<(), CallError> {
        let bucket = self.source.name;
        let wanted = self.source.server.get(QUOTA_PATH, &[("bucket", bucket)]).await;
        let wanted = quota_in(wanted, ServerRole::Source)?;
        let call = S3Call::new(Method::GET, QUOTA_PATH).query("bucket", bucket);
        let stored = self.destination.http.fetch(&call, Bytes::new()).await;
        if wanted == quota_in(stored, ServerRole::Destination)? {
            return Ok(());
        }
        let change = async {
            let bytes = wanted.to_string();
            let query = [("bucket", bucket), ("bytes", bytes.as_str())];
            let set = self.destination.http.client.post("/_admin/v1/quota", &query).await;
            set.map(drop).map_err(|error| CallError::Invalid(error.to_string()))
        };
        self.differs("quota", change).await
    }

    /// `None` if the source does not support the setting.
    async fn of_source(
        &self,
        name: &'static str,
        root: &str,
    ) -> Result<Option<SettingDocument>, CallError> {
        match self.source.server.get(&format!("/{}", self.source.name), &[(name, "")]).await {
            Ok(text) => Ok(read_document(text, root)),
            Err(error) => match error.status_from(ServerRole::Source) {
                Some(404) => Ok(Some(SettingDocument::default())),
                Some(405 | 501) => Ok(None),
                _ => Err(error),
            },
        }
    }

    async fn of_destination(
        &self,
        name: &'static str,
        root: &str,
    ) -> Result<SettingDocument, CallError> {
        let call = self.destination.call(Method::GET).query(name, "");
        match self.destination.http.fetch(&call, Bytes::new()).await {
            Err(error) if error.status_from(ServerRole::Destination) == Some(404) => {
                Ok(SettingDocument::default())
            }
            text => Ok(read_document(text?, root).unwrap_or_default()),
        }
    }
}

/// Reads XML with this root, or JSON without one. A server that does not know a setting may send
/// something else, such as a listing.
fn read_document(text: Bytes, root: &str) -> Option<SettingDocument> {
    let meaning = match root {
        "" => canonical_json(&serde_json::from_slice(&text).ok()?).to_string(),
        _ => XmlElement::parse(&text).ok().filter(|xml| xml.name == root)?.canonical(),
    };
    Some(SettingDocument { text, meaning })
}

/// MinIO writes the lists in a policy in a different order each time.
fn canonical_json(value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(canonical_json).collect();
            items.sort_by_cached_key(Value::to_string);
            if items.len() == 1 { items.swap_remove(0) } else { Value::Array(items) }
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            members.into_iter().map(|(name, value)| (name.clone(), canonical_json(value))).collect()
        }
        other => other.clone(),
    }
}

fn has_transition(lifecycle: &[u8]) -> bool {
    let rules = XmlElement::parse(lifecycle).unwrap_or_default().children;
    let mut actions = rules.iter().flat_map(|rule| &rule.children);
    actions.any(|action| action.name.ends_with("Transition") && !action.canonical().is_empty())
}

/// The bytes in MinIO's quota document, which has two fields for them; 0 if there is no quota.
fn quota_in(response: Result<Bytes, CallError>, from: ServerRole) -> Result<u64, CallError> {
    let document: Value = match response {
        Err(error) if error.status_from(from) == Some(404) => return Ok(0),
        json => parse_json(&json?)?,
    };
    let mut fields = ["size", "quota"].into_iter().filter_map(|name| document[name].as_u64());
    Ok(fields.find(|bytes| *bytes > 0).unwrap_or(0))
}
