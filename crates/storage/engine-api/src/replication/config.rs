//! The setting [`REPLICATION`]: a bucket's destinations, which operators add, and its rules.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    attributes::Tags,
    error::StoreError,
    settings::{REPLICATION, Versioning},
};

/// Where a bucket's objects are replicated to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationConfig {
    /// The mirrors, and the destinations that rules may name.
    pub destinations: Vec<BucketDestination>,
    /// The rules of PutBucketReplication.
    pub rules: Vec<ReplicationRule>,
    /// S3's `Role`, which is stored and returned but not used.
    pub role: String,
}

/// The properties of a destination that object writes need. Its address and keys are stored
/// elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketDestination {
    /// Its ID.
    pub id: String,
    /// The name of the remote bucket.
    pub bucket: String,
    /// Whether SSE-C objects are accepted and stay local, instead of being refused.
    pub skips_sse_c: bool,
    /// Set for a mirror, which has no rules.
    pub mirror: Option<MirrorScope>,
    /// A revision number, which increases with every change of this destination or its rules.
    pub scope: u64,
    /// The prefixes of its earlier enabled rules, and whether they included existing objects.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_prefixes: BTreeMap<String, bool>,
}

/// The objects and changes that a mirror gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorScope {
    /// The mirror gets the keys that begin with this prefix.
    pub prefix: String,
    /// Whether it gets deletes.
    pub deletes: bool,
}

/// Selects objects for one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicationRule {
    /// The rule's ID, which is unique in its bucket.
    pub id: String,
    /// The ID of the destination.
    pub destination: String,
    /// Whether it applies.
    pub is_enabled: bool,
    /// Of the matching rules for one destination, the one with the highest priority applies.
    pub priority: i32,
    /// The rule matches the keys that begin with this prefix.
    pub prefix: String,
    /// The rule matches the versions that have all of these tags. Delete markers have no tags.
    pub tags: Tags,
    /// Whether new delete markers are sent.
    pub delete_markers: bool,
    /// Whether permanent deletes of versions and markers are sent.
    pub deletes: bool,
    /// Whether versions from before the rule are sent.
    pub existing_objects: bool,
    /// Whether local changes to the tags, ACL and lock of a replica are sent.
    pub replica_changes: bool,
    /// The storage class that the client named, or empty.
    pub storage_class: String,
    /// The destination as the client named it, or empty.
    pub arn: String,
}

impl BucketDestination {
    /// The name by which rules refer to it.
    #[must_use]
    pub fn arn(&self) -> String {
        format!("arn:minio:replication::{}:{}", self.id, self.bucket)
    }

    /// Whether an earlier rule covered a version, regardless of tags. A later rule must then send
    /// it, even if that rule excludes existing objects. `is_existing` means that the version is
    /// older than the destination.
    #[must_use]
    pub fn is_owed(&self, key: &[u8], is_existing: bool) -> bool {
        self.earlier_prefixes.iter().any(|(prefix, has_existing)| {
            key.starts_with(prefix.as_bytes()) && (*has_existing || !is_existing)
        })
    }

    fn keep_prefixes(&mut self, before: &ReplicationConfig, after: &ReplicationConfig) {
        for rule in before.rules_of(&self.id).filter(|rule| rule.is_enabled) {
            *self.earlier_prefixes.entry(rule.prefix.clone()).or_default() |= rule.existing_objects;
        }
        // Keep only the earlier prefixes that overlap a new rule. If the destination has no rules
        // left, keep all of them, because clients also pause replication by deleting the rules.
        let kept: Vec<&String> = after.rules_of(&self.id).map(|rule| &rule.prefix).collect();
        self.earlier_prefixes.retain(|old, _| {
            kept.is_empty() || kept.iter().any(|new| new.starts_with(old) || old.starts_with(*new))
        });
    }
}

impl ReplicationRule {
    pub(super) fn matches_key(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix.as_bytes())
    }

    pub(super) fn matches_tags(&self, tags: &Tags) -> bool {
        self.tags.iter().all(|(name, value)| tags.get(name) == Some(value))
    }
}

impl ReplicationConfig {
    /// Reads the setting; empty if the bucket has none.
    #[must_use]
    pub fn of(texts: &BTreeMap<String, String>) -> Self {
        texts.get(REPLICATION).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Writes the setting, or removes it if it is empty.
    pub fn store(&self, texts: &mut BTreeMap<String, String>) {
        if self.destinations.is_empty() && self.rules.is_empty() {
            texts.remove(REPLICATION);
            return;
        }
        let before = Self::of(texts);
        let mut stored = self.clone();
        for new in &mut stored.destinations {
            let Some(old) = before.destination(&new.id) else { continue };
            new.scope = old.scope;
            if *new != *old || self.rules_of(&old.id).ne(before.rules_of(&old.id)) {
                new.scope += 1;
                new.keep_prefixes(&before, self);
            }
        }
        let text = serde_json::to_string(&stored).expect("the value serializes to JSON");
        texts.insert(REPLICATION.to_owned(), text);
    }

    /// The destination with this ID.
    #[must_use]
    pub fn destination(&self, id: &str) -> Option<&BucketDestination> {
        self.destinations.iter().find(|destination| destination.id == id)
    }

    /// The prefixes of the keys that a destination gets, including those of disabled rules.
    #[must_use]
    pub fn prefixes(&self, id: &str) -> Vec<&str> {
        let mirror = self.destination(id).and_then(|it| it.mirror.as_ref());
        let of_rules = self.rules_of(id).map(|rule| rule.prefix.as_str());
        of_rules.chain(mirror.map(|it| it.prefix.as_str())).collect()
    }

    /// Removes a destination with its rules.
    pub fn remove_destination(&mut self, id: &str) {
        self.destinations.retain(|destination| destination.id != id);
        self.rules.retain(|rule| rule.destination != id);
    }

    /// The rule that decides what a destination gets of a version.
    #[must_use]
    pub fn rule_for(&self, destination: &str, key: &[u8], tags: &Tags) -> Option<&ReplicationRule> {
        self.rules_by_prefix(destination, key)
            .filter(|rule| rule.matches_tags(tags))
            .max_by_key(|rule| rule.priority)
    }

    /// The enabled rules of a destination that may match a key, whatever its tags are.
    pub(super) fn rules_by_prefix<'a>(
        &'a self,
        destination: &str,
        key: &[u8],
    ) -> impl Iterator<Item = &'a ReplicationRule> {
        self.rules_of(destination).filter(move |rule| rule.is_enabled && rule.matches_key(key))
    }

    pub(super) fn rules_of<'a>(
        &'a self,
        destination: &str,
    ) -> impl Iterator<Item = &'a ReplicationRule> {
        self.rules.iter().filter(move |rule| rule.destination == destination)
    }

    /// Checks the settings that a bucket is about to get.
    pub(crate) fn check(
        before: Versioning,
        texts: &BTreeMap<String, String>,
    ) -> Result<(), StoreError> {
        let Some(text) = texts.get(REPLICATION) else { return Ok(()) };
        let invalid = |message| StoreError::InvalidRequest { message };
        let config: Self = serde_json::from_str(text)
            .map_err(|error| invalid(format!("cannot read the replication setting: {error}")))?;
        let mut ids = BTreeSet::new();
        for ReplicationRule { id, destination, .. } in &config.rules {
            if !ids.insert(id) {
                return Err(invalid(format!("two replication rules have the ID {id:?}")));
            }
            if config.destination(destination).is_none_or(|it| it.mirror.is_some()) {
                let problem = "is a mirror, or is not a destination of this bucket";
                return Err(invalid(format!("rule {id:?} names {destination}, which {problem}")));
            }
        }
        if config.rules.is_empty() || Versioning::of(texts) == Versioning::Enabled {
            Ok(())
        } else if before == Versioning::Enabled {
            let message = "remove the bucket's replication rules before you suspend its versioning";
            Err(StoreError::InvalidBucketState { message: message.to_owned() })
        } else {
            Err(invalid("enable the bucket's versioning before you add replication rules".into()))
        }
    }
}
