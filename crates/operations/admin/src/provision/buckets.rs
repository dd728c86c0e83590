//! The differences between a bucket and its entry in a provisioning file.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{
    StoreError,
    bucket_lock::BucketLock,
    eviction::EvictingQuota,
    settings::{LEADING_SLASH, OBJECT_LOCK, VERSIONING, Versioning},
    settings_check::check_change,
};
use holdfast_iam::{Policy, StoredPolicy};
use holdfast_provision::{
    AnonymousAccess, BucketSpec, Difference, LineError, Located, SettingSpec,
};
use holdfast_s3_gateway::{
    admin::{
        bucket_documents::POLICY,
        error::{AdminResult, invalid},
    },
    is_bucket_name, is_new_bucket_name,
    lifecycle::tiers_in_rules,
};

use super::error::ProvisionError;
use crate::{leading_slash, operations::Admin, quota};

pub(super) type StoredSettings = BTreeMap<String, String>;

/// A bucket's stored settings, and the validated ones that replace them.
pub(super) struct BucketPlan {
    name: String,
    is_new: bool,
    old: StoredSettings,
    new: StoredSettings,
}

/// The settings of a bucket; `None` if it does not exist and may be created.
pub(super) async fn stored_settings(
    admin: &Admin,
    Located { line, value: name }: &Located<String>,
) -> Result<Option<StoredSettings>, ProvisionError> {
    let why = if is_bucket_name(name) {
        match admin.store.settings(name).await {
            Ok(settings) => return Ok(Some(settings.texts.clone())),
            Err(StoreError::NoSuchBucket { .. }) if is_new_bucket_name(name) => return Ok(None),
            Err(StoreError::NoSuchBucket { .. }) => "the name is reserved; choose another one",
            Err(error) => return Err(error.into()),
        }
    } else {
        "use 3 to 63 lowercase letters, digits, dots and hyphens"
    };
    let cause = format!("invalid bucket name {name:?}: {why}");
    Err(ProvisionError::Invalid(LineError { line: *line, cause }))
}

impl BucketPlan {
    pub(super) async fn from_stored(
        admin: &Admin,
        spec: &BucketSpec,
        stored: Option<StoredSettings>,
    ) -> Result<Self, ProvisionError> {
        let name = spec.name.value.as_str();
        let is_new = stored.is_none();
        let old = stored.unwrap_or_else(|| admin.settings_editor.new_bucket_settings());
        let mut plan = Self { name: name.to_owned(), is_new, new: old.clone(), old };
        for setting in &spec.settings {
            match plan.set(admin, &setting.value).await {
                Err(error) if !error.is_temporary() => {
                    let cause = format!("bucket {name}: {}", error.message());
                    return Err(ProvisionError::Invalid(LineError { line: setting.line, cause }));
                }
                outcome => outcome?,
            }
        }
        Ok(plan)
    }

    async fn set(&mut self, admin: &Admin, setting: &SettingSpec) -> AdminResult<()> {
        match setting {
            SettingSpec::Xml { file, text } => {
                admin.settings_editor.set(&self.name, &mut self.new, file, text.as_deref()).await?;
            }
            SettingSpec::Policy(json) => self.set_policy(admin, Some(json)).await?,
            SettingSpec::Anonymous(access) => self.set_anonymous(admin, *access).await?,
            SettingSpec::Versioning(false) if !self.new.contains_key(VERSIONING) => {}
            SettingSpec::Versioning(is_on) => {
                let state = if *is_on { Versioning::Enabled } else { Versioning::Suspended };
                self.new.extend(state.status().map(|it| (VERSIONING.to_owned(), it.to_owned())));
            }
            SettingSpec::ObjectLock(true) => {
                let lock = self.new.entry(OBJECT_LOCK.to_owned());
                lock.or_insert_with(|| BucketLock::default().to_string());
            }
            SettingSpec::ObjectLock(false) => {
                self.new.remove(OBJECT_LOCK);
            }
            SettingSpec::Quota(bytes) => quota::edit(&mut self.new, *bytes, false),
            SettingSpec::EvictingQuota(bytes) => {
                quota::edit(&mut self.new, *bytes, true);
                if self.new_evicting_quota().is_some() {
                    quota::check_evicting(admin, &self.name).await?;
                }
            }
            SettingSpec::DropsLeadingSlash(drops) => {
                leading_slash::edit(&mut self.new, *drops);
                if self.starts_to_drop_slashes() && !self.is_new {
                    leading_slash::check_keys(admin, &self.name).await?;
                }
            }
        }
        Ok(check_change(&self.old, &self.new)?)
    }

    async fn set_anonymous(&mut self, admin: &Admin, access: AnonymousAccess) -> AdminResult<()> {
        match policy_in(&self.old) {
            // The values files of MinIO's Helm chart usually say `none`. That concerns only
            // anonymous clients, so a private policy stays.
            Some(old) if access == AnonymousAccess::None && !old.is_public() => Ok(()),
            Some(old) if old.has_deny() => Err(invalid(
                "InvalidArgument",
                "this would remove the Deny statements of its policy; write the whole policy \
                 document here, or remove the field",
            )),
            _ => self.set_policy(admin, access.policy(&self.name).as_deref()).await,
        }
    }

    async fn set_policy(&mut self, admin: &Admin, json: Option<&str>) -> AdminResult<()> {
        if policy_in(&self.old).zip(json).is_some_and(|(old, json)| old.has_document(json)) {
            return Ok(());
        }
        admin.settings_editor.set(&self.name, &mut self.new, POLICY.file, json).await
    }

    /// Fails if the plan gives the lifecycle rules a tier that is not among `tiers`.
    pub(super) fn check_tiers(
        &self,
        line: usize,
        tiers: &BTreeSet<String>,
    ) -> Result<(), ProvisionError> {
        let added = &tiers_in_rules(&self.new) - &tiers_in_rules(&self.old);
        let Some(tier) = added.difference(tiers).next() else { return Ok(()) };
        let cause = format!("bucket {}: there is no tier {tier}; list it in `tiers`", self.name);
        Err(ProvisionError::Invalid(LineError { line, cause }))
    }

    /// The names of the settings that differ.
    fn changed(&self) -> BTreeSet<&String> {
        let names = self.old.keys().chain(self.new.keys());
        names.filter(|name| self.old.get(*name) != self.new.get(*name)).collect()
    }

    /// Stores all differences at once. Concurrent changes to other settings are kept.
    pub(super) async fn write(&self, admin: &Admin) -> Result<(), StoreError> {
        if self.is_new {
            return admin.site().create_bucket(&self.name, "", self.new.clone()).await;
        }
        if self.old == self.new {
            return Ok(());
        }
        let edit = |texts: &mut StoredSettings| {
            for name in self.changed() {
                match self.new.get(name) {
                    Some(text) => texts.insert(name.clone(), text.clone()),
                    None => texts.remove(name),
                };
            }
            Ok(())
        };
        admin.store.configure(&self.name, &edit).await?;
        if self.starts_to_drop_slashes() {
            leading_slash::confirm(admin, &self.name).await?;
        }
        Ok(())
    }

    /// Whether this plan replaces or removes the policy of `bucket`.
    pub(super) fn changes_policy_of(&self, bucket: &str) -> bool {
        self.name == bucket && self.old.get(POLICY.setting) != self.new.get(POLICY.setting)
    }

    fn starts_to_drop_slashes(&self) -> bool {
        self.new.contains_key(LEADING_SLASH) && !self.old.contains_key(LEADING_SLASH)
    }

    fn new_evicting_quota(&self) -> Option<EvictingQuota> {
        EvictingQuota::of(&self.new).filter(|new| EvictingQuota::of(&self.old) != Some(*new))
    }

    pub(super) fn differences(&self) -> Vec<Difference> {
        let subject = format!("bucket {}", self.name);
        let difference =
            |action, old, new| Difference { subject: subject.clone(), action, old, new };
        let creation = self.is_new.then(|| difference("create".to_owned(), None, None));
        let settings = self.changed().into_iter().map(|name| {
            let shown = |texts: &StoredSettings| {
                let text = texts.get(name)?.as_str();
                let is_policy = name == POLICY.setting;
                let text = if is_policy { StoredPolicy::read(text).document() } else { text };
                Some(text.trim().to_owned())
            };
            let verb = if self.new.contains_key(name) { "set" } else { "remove" };
            difference(format!("{verb} {name}"), shown(&self.old), shown(&self.new))
        });
        creation.into_iter().chain(settings).collect()
    }

    /// Sentences for the operator if the bucket gets a public policy, or a quota that evicts.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let eviction = self.new_evicting_quota().map(|it| quota::describe_eviction(&self.name, it));
        self.policy_warning().into_iter().chain(eviction)
    }

    fn policy_warning(&self) -> Option<String> {
        let is_changed = self.old.get(POLICY.setting) != self.new.get(POLICY.setting);
        let policy = policy_in(&self.new).filter(|policy| is_changed && policy.is_public())?;
        let meanings = [
            (AnonymousAccess::Download, "list and read"),
            (AnonymousAccess::Upload, "write and delete"),
            (AnonymousAccess::Public, "list, read, write and delete"),
        ];
        let predefined = meanings.into_iter().find(|(access, _)| {
            access.policy(&self.name).is_some_and(|json| policy.has_document(&json))
        });
        let verbs = predefined.map_or("access", |(_, verbs)| verbs);
        Some(format!("the policy of bucket {} lets anonymous clients {verbs} objects", self.name))
    }
}

/// The text of a bucket's policy in a form that is the same at every level, and so at both sites.
pub(super) fn canonical_policy(texts: &StoredSettings) -> Option<String> {
    Some(StoredPolicy::read(texts.get(POLICY.setting)?).canonical())
}

pub(super) fn policy_in(texts: &StoredSettings) -> Option<Policy> {
    Policy::stored(texts.get(POLICY.setting)?).ok()
}
