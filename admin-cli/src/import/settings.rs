//! Imports the settings of a bucket. They are compared by their meaning instead of their text. Most
//! are set through their S3 operations; quotas and MinIO's policies use admin requests.

use bytes::Bytes;
use holdfast_remote::s3::{CallError, S3Call, ServerRole, XmlElement, expect_root};
use http::Method;
use md5::{Digest as _, Md5};
use serde_json::Value;

use super::{
    destination::{DestinationBucket, parse_json, with_md5},
    documents::{
        arn_of, has_grants, kms_key_in, meaning_of_json, meaning_of_xml, remove_empty_alternatives,
        remove_region, remove_repeated_ids, remove_system_tags, remove_transitions, target_of,
    },
    identity::check_unchanged,
    prerequisites::ImportPrerequisites,
    refusals::check_at_destination,
    report::{FindingSubject, ImportReport, PassMode},
    source::SourceBucket,
};
use crate::{
    buckets::LEADING_SLASH,
    client::{Client, routes},
};

/// The XML settings that are imported, by their query parameter and root element.
const DOCUMENTS: [(&str, &str); 8] = [
    ("object-lock", "ObjectLockConfiguration"),
    (PUBLIC_ACCESS_BLOCK, "PublicAccessBlockConfiguration"),
    ("ownershipControls", "OwnershipControls"),
    ("encryption", "ServerSideEncryptionConfiguration"),
    ("tagging", "Tagging"),
    ("cors", "CORSConfiguration"),
    ("lifecycle", "LifecycleConfiguration"),
    (NOTIFICATION, "NotificationConfiguration"),
];

/// The settings that are not imported. A bucket that has one gets a warning.
const UNIMPORTED_SETTINGS: [(&str, &str); 4] = [
    ("acl", "AccessControlPolicy"),
    ("replication", "ReplicationConfiguration"),
    ("website", "WebsiteConfiguration"),
    ("logging", "BucketLoggingStatus"),
];

/// The settings for which it is not an error if MinIO does not implement the operation.
const NOT_IN_MINIO: [&str; 2] = ["ownershipControls", "cors"];

const NOTIFICATION: &str = "notification";
const PUBLIC_ACCESS_BLOCK: &str = "publicAccessBlock";
const IGNORE_ACLS: &str = "IgnorePublicAcls";
const POLICY: &str = "policy";
const QUOTA: &str = "quota";
const QUOTA_PATH: &str = "/minio/admin/v3/get-bucket-quota";

/// The names of the settings that a pass can leave out.
pub(super) fn optional_settings() -> impl Iterator<Item = &'static str> {
    DOCUMENTS.into_iter().map(|(name, _)| name).chain([POLICY, QUOTA, LEADING_SLASH])
}

pub(super) struct SettingsPass<'a> {
    pub(super) admin: &'a Client,
    pub(super) source: &'a SourceBucket<'a>,
    pub(super) destination: DestinationBucket<'a>,
    pub(super) prerequisites: &'a ImportPrerequisites,
    pub(super) skipped: &'a [String],
    pub(super) report: &'a ImportReport,
}

impl SettingsPass<'_> {
    /// Imports or compares the bucket's settings. Fails if a server is unavailable, or if the
    /// versioning setting cannot be compared or imported, because the objects depend on it.
    pub(super) async fn run(&self) -> Result<(), CallError> {
        let is_wanted = |name: &str| !self.skipped.iter().any(|skipped| skipped == name);
        self.versioning().await?;
        let mut lacks_block = false;
        for (name, root) in DOCUMENTS.into_iter().filter(|(name, _)| is_wanted(name)) {
            let outcome = self.document(name, root).await;
            lacks_block |= name == PUBLIC_ACCESS_BLOCK && outcome.is_err();
            self.record(name, outcome)?;
        }
        // A policy may make the bucket public, so it is set after the settings that restrict
        // access.
        if is_wanted(POLICY) {
            self.record(POLICY, self.policy(lacks_block).await)?;
        }
        if is_wanted(QUOTA) && (self.source.server.is_minio || self.source.local.is_some()) {
            self.record(QUOTA, self.quota().await)?;
        }
        for (name, root) in UNIMPORTED_SETTINGS {
            let text = self.of_source(name).await.unwrap_or_else(|error| {
                let message = format!("its {name} setting is unknown, and not imported: {error}");
                self.report.warn(self.subject(), &message);
                None
            });
            let found = XmlElement::parse(&text.unwrap_or_default()).unwrap_or_default();
            let is_set =
                if name == "acl" { has_grants(&found) } else { !found.canonical().is_empty() };
            if is_set && found.name == root {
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
                let message = format!("{name} setting: {error}; --skip-setting {name} omits it");
                self.report.problem(self.subject(), &message);
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Records that a setting differs, and runs `change` if this pass is a `run`.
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
        let stored = self.of_destination("versioning").await?;
        let stored = XmlElement::parse(&stored).unwrap_or_default();
        if stored.text_of("Status") == status {
            return Ok(());
        }
        if status.is_empty() {
            let message = "the source shows no versioning, which cannot be turned off here, so no \
                           object was changed. `finish --force` keeps the copy; to start again, \
                           delete the bucket after that";
            return Err(CallError::Invalid(message.to_owned()));
        }
        let xml =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.differs("versioning", self.put("versioning", xml.into())).await
    }

    async fn document(&self, name: &'static str, root: &str) -> Result<(), CallError> {
        if name == PUBLIC_ACCESS_BLOCK && self.source.server.is_minio {
            return self.ignore_public_acls(root).await;
        }
        let Some(found) = self.of_source(name).await? else { return self.unsupported(name) };
        let mut wanted = match found.is_empty() {
            true => XmlElement { name: root.to_owned(), ..XmlElement::default() },
            false => expect_root(&found, root)?,
        };
        if name == "lifecycle" {
            self.adapt_lifecycle(&mut wanted).await;
        } else if !self.adapt(name, &mut wanted) {
            return Ok(());
        }
        let stored = XmlElement::parse(&self.of_destination(name).await?).unwrap_or_default();
        if stored.text_of(IGNORE_ACLS) == "true" && wanted.child(IGNORE_ACLS).is_none() {
            // A source that does not mention the switch may ignore ACLs, as MinIO does.
            wanted.children.push(ignore_acls_element());
        }
        let text = wanted.to_xml();
        let meaning = meaning_of_xml(wanted);
        if meaning == meaning_of_xml(stored) {
            return Ok(());
        }
        if meaning.is_empty() {
            return self.differs(name, self.delete(name, &found)).await;
        }
        self.check_in_plan(name, text.as_bytes()).await?;
        self.differs(name, self.put(name, text.into())).await
    }

    /// Sets `IgnorePublicAcls` at the destination. MinIO accepts `public-read` on uploads and
    /// ignores it, so applications may send it for objects that must stay private. The source has
    /// no such setting, so the report does not count this as a changed setting.
    async fn ignore_public_acls(&self, root: &str) -> Result<(), CallError> {
        let stored = self.of_destination(PUBLIC_ACCESS_BLOCK).await?;
        let mut block = XmlElement::parse(&stored).unwrap_or_default();
        let message = "it honours public ACLs, which MinIO ignores; `run` sets IgnorePublicAcls";
        if block.text_of(IGNORE_ACLS) == "true" || !self.report.difference(self.subject(), message)
        {
            return Ok(());
        }
        root.clone_into(&mut block.name);
        block.children.retain(|child| child.name != IGNORE_ACLS);
        block.children.push(ignore_acls_element());
        self.put(PUBLIC_ACCESS_BLOCK, block.to_xml().into()).await
    }

    /// Makes `plan` fail for a document that the destination would refuse.
    async fn check_in_plan(&self, name: &str, document: &[u8]) -> Result<(), CallError> {
        if self.report.mode != PassMode::Plan || document.is_empty() {
            return Ok(());
        }
        let file = match name {
            PUBLIC_ACCESS_BLOCK => "public-access-block.xml",
            "ownershipControls" => "ownership-controls.xml",
            "encryption" => "bucket-encryption.xml",
            POLICY => "policy.json",
            _ => &format!("{name}.xml"),
        };
        let dialect = if self.source.has_minio_policy() { "minio" } else { "aws" };
        let query = [("file", file), ("dialect", dialect)];
        let document = Bytes::copy_from_slice(document);
        check_at_destination(self.destination, &query, document, self.report).await
    }

    /// Reports a setting whose operation the source does not implement.
    fn unsupported(&self, name: &str) -> Result<(), CallError> {
        if !self.source.server.is_minio {
            let message = format!("the source does not implement the {name} setting");
            self.report.warn(self.subject(), &message);
        } else if !NOT_IN_MINIO.contains(&name) {
            return Err(CallError::Invalid("the source does not show it".to_owned()));
        }
        Ok(())
    }

    /// Removes from a setting what the destination cannot take, and reports it. Returns false if
    /// nothing of the setting can be imported yet.
    fn adapt(&self, name: &str, setting: &mut XmlElement) -> bool {
        match name {
            "tagging" if remove_system_tags(setting) => {
                self.report.warn(self.subject(), "its tags that start with aws: are not imported");
            }
            // A bucket without default encryption has an empty setting.
            "encryption" if !setting.children.is_empty() => {
                let key = kms_key_in(setting);
                let of_key = key.as_deref().and_then(|key| self.prerequisites.missing_key(key));
                if let Some(need) = of_key.or_else(|| self.prerequisites.missing_root_key()) {
                    self.report.problem(self.subject(), &format!("its default encryption {need}"));
                    return false;
                }
                if let (Some(key), Some(replacement)) = (key, &self.prerequisites.kms_key) {
                    key.clone_from(replacement);
                }
            }
            NOTIFICATION => {
                setting.children.retain(|rule| self.can_notify(rule));
                setting.children.iter_mut().for_each(remove_region);
                remove_repeated_ids(setting);
            }
            _ => {}
        }
        true
    }

    /// Removes the transitions that the destination cannot take, and reports them.
    async fn adapt_lifecycle(&self, rules: &mut XmlElement) {
        rules.children.iter_mut().for_each(remove_empty_alternatives);
        let is_missing = |tier: &str| self.prerequisites.lacks_tier(tier);
        let removed = remove_transitions(rules, &is_missing);
        for tier in removed {
            let why = match is_missing(&tier) {
                true => {
                    let url = self.url_of_tier(&tier).await.unwrap_or_else(|| "URL".to_owned());
                    format!("until you run `adminctl tier add {tier} {url}` and repeat the pass")
                }
                false => "where a rule has an earlier one".to_owned(),
            };
            let message = format!("its transitions to {tier} are not imported {why}");
            self.report.warn(self.subject(), &message);
        }
    }

    /// The bucket of a running MinIO's tier, if the source shows it.
    async fn url_of_tier(&self, name: &str) -> Option<String> {
        if !self.source.server.is_minio || self.source.local.is_some() {
            return None;
        }
        let listed = self.source.server.get("/minio/admin/v3/tier", &[]).await.ok()?;
        let tiers: Vec<Value> = parse_json(&listed).ok()?;
        let tier = tiers.iter().find(|tier| tier["Name"] == name)?;
        ["MinIO", "S3"].into_iter().find_map(|kind| {
            let endpoint = tier[kind]["Endpoint"].as_str()?.trim_end_matches('/');
            Some(format!("{endpoint}/{}", tier[kind]["Bucket"].as_str()?))
        })
    }

    /// Returns false, and reports the rule, if Holdfast has no such kind of target or the
    /// destination is known to lack the rule's target.
    fn can_notify(&self, rule: &XmlElement) -> bool {
        let Some(target) = target_of(rule) else {
            let message = format!(
                "its notification rule for {} is not imported, because Holdfast has only webhook, \
                 Kafka and NATS targets",
                arn_of(rule)
            );
            self.report.warn(self.subject(), &message);
            return false;
        };
        let is_missing = self.prerequisites.lacks_target(target);
        if is_missing {
            let message = format!(
                "its notification rule needs the target {target}; add that target to Holdfast \
                 first, or pass --skip-setting notification"
            );
            self.report.problem(self.subject(), &message);
        }
        !is_missing
    }

    async fn policy(&self, lacks_block: bool) -> Result<(), CallError> {
        let Some(wanted) = self.of_source(POLICY).await? else { return self.unsupported(POLICY) };
        if !wanted.is_empty() {
            parse_json::<Value>(&wanted)?;
        }
        let meaning = |text: &[u8]| serde_json::from_slice(text).ok().as_ref().map(meaning_of_json);
        if meaning(&wanted) == meaning(&self.of_destination(POLICY).await?) {
            return Ok(());
        }
        self.check_in_plan(POLICY, &wanted).await?;
        let change = async {
            match meaning(&wanted) {
                None => self.delete(POLICY, &wanted).await,
                Some(_) if lacks_block => Err(CallError::Invalid(format!(
                    "it could make the bucket public without the {PUBLIC_ACCESS_BLOCK} setting"
                ))),
                Some(_) if self.source.has_minio_policy() => self.policy_of_minio(&wanted).await,
                Some(_) => self.put(POLICY, wanted.clone()).await,
            }
        };
        self.differs(POLICY, change).await
    }

    /// Deletes a setting at the destination, because the source's document `found` sets nothing. It
    /// first checks that a second read returns the same document, and that the source has not been
    /// replaced.
    async fn delete(&self, name: &'static str, found: &Bytes) -> Result<(), CallError> {
        self.confirm_removal(self.of_source(name).await?.as_ref() == Some(found)).await?;
        // S3 has no request that deletes notification rules.
        if name == NOTIFICATION {
            return self.put(name, "<NotificationConfiguration/>".into()).await;
        }
        let call = self.destination.call(Method::DELETE).query(name, "");
        self.destination.http.fetch(&call, Bytes::new()).await.map(drop)
    }

    async fn confirm_removal(&self, is_still_unset: bool) -> Result<(), CallError> {
        if is_still_unset {
            return check_unchanged(self.source, self.destination).await;
        }
        Err(CallError::Invalid("it changed between two reads, so repeat the pass".to_owned()))
    }

    async fn put(&self, name: &'static str, text: Bytes) -> Result<(), CallError> {
        let call = self.destination.call(Method::PUT).query(name, "");
        let call = with_md5(call, Md5::digest(&text).into());
        self.destination.http.fetch(&call, text).await.map(drop)
    }

    /// Sends the policy in MinIO's archive format, because only then does the destination evaluate
    /// it by MinIO's rules.
    async fn policy_of_minio(&self, policy: &[u8]) -> Result<(), CallError> {
        let bucket = self.source.name;
        let file = (format!("{bucket}/policy.json"), String::from_utf8_lossy(policy).into_owned());
        let archive = holdfast_archive::write_foreign(&[file]).into();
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
        let read = async || match &self.source.local {
            Some(local) => match local.document(QUOTA)?.filter(|json| !json.is_empty()) {
                None => Ok(0),
                Some(json) => quota_in(Ok(json)),
            },
            None => quota_in(self.source.server.get(QUOTA_PATH, &[("bucket", bucket)]).await),
        };
        let wanted = read().await?;
        let call = S3Call::new(Method::GET, QUOTA_PATH).query("bucket", bucket);
        let stored = self.destination.http.fetch(&call, Bytes::new()).await;
        if wanted == quota_in(stored)? {
            return Ok(());
        }
        let change = async {
            if wanted == 0 {
                self.confirm_removal(read().await? == 0).await?;
            }
            let bytes = wanted.to_string();
            let query = [("bucket", bucket), ("bytes", bytes.as_str())];
            let set = self.admin.call(routes::QUOTA, &query).await;
            set.map(drop).map_err(|error| CallError::Invalid(error.to_string()))
        };
        self.differs(QUOTA, change).await
    }

    /// A setting's document: empty if it is not set, `None` if the source does not support it.
    async fn of_source(&self, name: &'static str) -> Result<Option<Bytes>, CallError> {
        if let Some(bucket) = &self.source.local {
            return bucket.document(name);
        }
        match self.source.server.get(&format!("/{}", self.source.name), &[(name, "")]).await {
            // A server that does not know a setting may send a listing.
            Ok(text) if expect_root(&text, "ListBucketResult").is_ok() => Ok(None),
            Ok(text) => Ok(Some(text)),
            Err(error) if error.is_unset_at_source() => Ok(Some(Bytes::new())),
            Err(error) => match error.status_from(ServerRole::Source) {
                Some(405 | 501) => Ok(None),
                _ => Err(error),
            },
        }
    }

    /// A setting's document; empty if it is not set.
    async fn of_destination(&self, name: &'static str) -> Result<Bytes, CallError> {
        let call = self.destination.call(Method::GET).query(name, "");
        match self.destination.http.fetch(&call, Bytes::new()).await {
            Err(error) if error.status_from(ServerRole::Destination) == Some(404) => {
                Ok(Bytes::new())
            }
            text => text,
        }
    }
}

fn ignore_acls_element() -> XmlElement {
    XmlElement { name: IGNORE_ACLS.to_owned(), text: "true".to_owned(), children: Vec::new() }
}

/// The quota in bytes, from either of the two fields of MinIO's document; 0 if there is no quota.
fn quota_in(response: Result<Bytes, CallError>) -> Result<u64, CallError> {
    let document: Value = match response {
        Err(error) if error.is_unset_at_source() => return Ok(0),
        Err(error) if error.status_from(ServerRole::Destination) == Some(404) => return Ok(0),
        json => parse_json(&json?)?,
    };
    let mut fields = ["size", "quota"].into_iter().filter_map(|name| document[name].as_u64());
    Ok(fields.find(|bytes| *bytes > 0).unwrap_or(0))
}
