//! Parses and caches the bucket settings that control access.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

pub(crate) use holdfast_engine_api::attributes::Acl;
use holdfast_engine_api::{settings::BucketSettings, shared_settings::SITE_LOCAL};
use holdfast_iam::{Grantee, Policy, directory::UserOrGroup};
use holdfast_services::settings_cache::SettingsCache;
use serde::{Deserialize, Serialize};

use crate::{cors::CorsRules, hub_bucket::HUB};

/// The names under which the store keeps a bucket's settings.
pub(crate) mod names {
    /// The policy, as the client wrote it.
    pub(crate) const POLICY: &str = "policy";
    /// A canned ACL, such as `public-read`.
    pub(crate) const ACL: &str = "acl";
    /// [`PublicAccessBlock`](super::PublicAccessBlock) as JSON.
    pub(crate) const PUBLIC_ACCESS_BLOCK: &str = "public-access-block";
    /// `BucketOwnerEnforced`, `BucketOwnerPreferred` or `ObjectWriter`.
    pub(crate) const OWNERSHIP: &str = "ownership";
    /// [`CorsRules`](crate::cors::CorsRules) as JSON.
    pub(crate) const CORS: &str = "cors";
    /// [Lifecycle rules](crate::lifecycle) as XML.
    pub(crate) const LIFECYCLE: &str = "lifecycle";
    /// The bucket's tags as JSON, sorted by name.
    pub(crate) const TAGGING: &str = "tagging";
    /// The user who created the bucket. Root's buckets do not have this setting.
    pub(crate) const OWNER: &str = "owner";
    /// That user's creation time in microseconds since 1970, which distinguishes them from a later
    /// user of the same name.
    pub(crate) const OWNER_SINCE: &str = "owner-since";
}

/// The four switches of S3's "Block public access".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PublicAccessBlock {
    /// New public ACLs are refused.
    pub(crate) block_acls: bool,
    /// Public ACLs grant nothing.
    pub(crate) ignore_acls: bool,
    /// New public policies are refused.
    pub(crate) block_policy: bool,
    /// A public policy grants nothing to anonymous clients or to users other than the owner.
    pub(crate) restrict_buckets: bool,
}

impl PublicAccessBlock {
    pub(crate) const ALL: Self =
        Self { block_acls: true, ignore_acls: true, block_policy: true, restrict_buckets: true };
}

/// The buckets in which public ACLs have no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IgnoredAcls {
    /// All buckets, whatever their own settings say.
    Everywhere,
    /// New buckets, until their owners turn `IgnorePublicAcls` off. Applications that were written
    /// for MinIO send `public-read` for objects that must stay private.
    #[default]
    InNewBuckets,
    /// Only the buckets whose owners turn `IgnorePublicAcls` on.
    OnRequest,
}

/// A bucket's access settings, parsed once and shared by all requests.
#[derive(Debug, Default)]
pub(crate) struct BucketRules {
    pub(crate) policy: Option<Policy>,
    pub(crate) is_policy_public: bool,
    pub(crate) acl: Acl,
    /// Whether ACLs are disabled, both for the bucket and for its objects.
    pub(crate) is_owner_enforced: bool,
    pub(crate) block: PublicAccessBlock,
    pub(crate) cors: CorsRules,
    /// The name of the user who created the bucket; empty for root. That user is its owner, unless
    /// `Authorizer::owner_name` says otherwise.
    pub(crate) creator: String,
    pub(crate) owner_since: Option<u64>,
    /// Why a setting cannot be parsed. If this is set, only root and the other site of a primary
    /// and standby pair have access.
    pub(crate) flaw: Option<String>,
    /// Whether the bucket is left out of the replication between two sites.
    pub(crate) is_local: bool,
}

impl BucketRules {
    pub(crate) fn of(settings: &BTreeMap<String, String>) -> Self {
        let mut rules = Self::default();
        let get = |name| settings.get(name).map(String::as_str);
        let mut flaws = Vec::new();
        if let Some(text) = get(names::POLICY) {
            match Policy::stored(text) {
                Ok(policy) => {
                    rules.is_policy_public = policy.is_public();
                    rules.policy = Some(policy);
                }
                Err(error) => flaws.push(format!("its policy cannot be read: {error}")),
            }
        }
        match Acl::named(get(names::ACL).unwrap_or_default()) {
            Some(acl) => rules.acl = acl,
            None => flaws.push("its ACL is unknown".to_owned()),
        }
        rules.is_owner_enforced = get(names::OWNERSHIP) == Some("BucketOwnerEnforced");
        let mut json = |name| {
            let text = get(name)?;
            serde_json::from_str::<serde_json::Value>(text)
                .map_err(|error| flaws.push(format!("its {name} cannot be read: {error}")))
                .ok()
        };
        let (block, cors) = (json(names::PUBLIC_ACCESS_BLOCK), json(names::CORS));
        rules.block = match block.map(serde_json::from_value) {
            None => PublicAccessBlock::default(),
            Some(block) => block.unwrap_or(PublicAccessBlock::ALL),
        };
        rules.cors = cors.and_then(|rules| serde_json::from_value(rules).ok()).unwrap_or_default();
        // Root owns the hub's bucket, also at a node that lacks `HOLDFAST_HUB_BUCKET`.
        let creator = get(names::OWNER).filter(|_| get(HUB).is_none());
        rules.creator = creator.unwrap_or_default().to_owned();
        rules.owner_since = get(names::OWNER_SINCE).and_then(|text| text.parse().ok());
        rules.is_local = get(SITE_LOCAL).is_some();
        rules.flaw = (!flaws.is_empty()).then(|| flaws.join("; "));
        rules
    }
}

/// The users and groups who get access to a bucket with these settings by their names alone.
#[must_use]
pub fn bucket_grantees(settings: &BTreeMap<String, String>) -> Vec<UserOrGroup> {
    let BucketRules { policy, creator, owner_since, .. } = BucketRules::of(settings);
    let grantees = policy.iter().flat_map(Policy::grantees).map(|grantee| match grantee {
        Grantee::User(name) => UserOrGroup::User(name.to_owned()),
        Grantee::Group(name) => UserOrGroup::Group(name.to_owned()),
    });
    let mut grantees = Vec::from_iter(grantees);
    if owner_since.is_none() && !creator.is_empty() {
        grantees.push(UserOrGroup::User(creator));
    }
    grantees
}

/// Caches the parsed rules of the buckets that requests have used.
#[derive(Debug, Default)]
pub(crate) struct RuleCache(SettingsCache<BucketRules>);

impl RuleCache {
    pub(crate) fn of(&self, settings: &BucketSettings) -> Arc<BucketRules> {
        static NONE: LazyLock<Arc<BucketRules>> = LazyLock::new(Arc::default);
        if settings.texts.is_empty() {
            return NONE.clone();
        }
        self.0.of(settings, || BucketRules::of(&settings.texts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A setting that cannot be parsed is recorded in `flaw`, which locks users out of the bucket.
    #[test]
    fn damaged_settings_are_told() {
        let of = |name: &str, text: &str| {
            BucketRules::of(&BTreeMap::from([(name.to_owned(), text.to_owned())]))
        };
        for (name, text) in [
            (names::POLICY, "{"),
            (names::ACL, "public-raed"),
            (names::PUBLIC_ACCESS_BLOCK, "["),
            (names::CORS, "?"),
        ] {
            assert!(of(name, text).flaw.is_some(), "{name}");
        }
        assert_eq!(of(names::ACL, "public-read").acl, Acl::PublicRead);
        let block = of(names::PUBLIC_ACCESS_BLOCK, r#"{"ignore_acls":true}"#).block;
        assert!(block.ignore_acls && !block.block_policy);
    }
}
