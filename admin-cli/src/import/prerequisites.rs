//! Checks for the KMS keys, tiers and notification targets that an operator must create at the
//! destination, because an import cannot read their secrets from the source.

use holdfast_types::view::{EventTargetView, KmsView, TierPhase, TierView};

use crate::client::{Client, routes};

/// The ID of the root key of a single node that has no secret.
const UNPROTECTED: &str = "unprotected";

/// The destination's KMS keys, tiers and notification targets. A list is `None` if the importing
/// user may not read it. A missing entry is then noticed only by the write that needs it.
pub(super) struct ImportPrerequisites {
    kms: Option<KmsView>,
    targets: Option<Vec<EventTargetView>>,
    tiers: Option<Vec<TierView>>,
    /// The key that replaces all KMS keys of the source.
    pub(super) kms_key: Option<String>,
}

impl ImportPrerequisites {
    pub(super) async fn read(destination: &Client, kms_key: Option<String>) -> Self {
        let kms = destination.call(routes::KMS, &[]).await.ok();
        let targets = destination.call(routes::EVENTS, &[]).await.ok();
        let tiers = destination.call(routes::TIERS, &[]).await.ok();
        Self { kms, targets, tiers, kms_key }
    }

    /// If the destination lacks the KMS key for data that the source encrypts with `source_key`,
    /// returns a message with the fix.
    pub(super) fn missing_key(&self, source_key: &str) -> Option<String> {
        if let Some(need) = self.missing_root_key() {
            return Some(need);
        }
        let kms = self.kms.as_ref()?;
        let name = self.kms_key.as_deref().unwrap_or(source_key);
        let name = name.strip_prefix("arn:aws:kms:").unwrap_or(name);
        let exists = name.is_empty()
            || name == kms.default_key
            || kms.keys.iter().any(|key| key.name == name);
        (!exists).then(|| {
            format!(
                "needs the KMS key {name}; run `adminctl kms create {name}`, or choose another \
                 key with --kms-key"
            )
        })
    }

    /// If the destination has no root key, and so cannot encrypt, returns a message with the fix.
    pub(super) fn missing_root_key(&self) -> Option<String> {
        let preferred = self.kms.as_ref()?.nodes.first()?.root_keys.first()?;
        let need = "needs a root key; set HOLDFAST_KMS_KEY at the destination, and restart it";
        (preferred == UNPROTECTED).then(|| need.to_owned())
    }

    pub(super) fn lacks_tier(&self, name: &str) -> bool {
        let is_it = |tier: &TierView| {
            tier.settings.name == name && matches!(tier.phase, TierPhase::Open | TierPhase::Closed)
        };
        self.tiers.as_ref().is_some_and(|tiers| !tiers.iter().any(is_it))
    }

    pub(super) fn lacks_target(&self, target: &str) -> bool {
        let is_it = |listed: &EventTargetView| listed.name == target && !listed.source.is_empty();
        self.targets.as_ref().is_some_and(|targets| !targets.iter().any(is_it))
    }
}
