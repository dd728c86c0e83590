//! Settings that must be the same on all nodes.

use std::collections::BTreeMap;

use holdfast_fabric::SharedSettings;
use holdfast_website::WebsiteDomain;

use super::{Config, RootKeys, openid};

impl Config {
    /// The settings that must be the same on all nodes, because a client may reach any node.
    #[must_use]
    pub fn shared_settings(&self, root: &RootKeys) -> SharedSettings {
        let mut domains = self.domains.clone();
        domains.sort_unstable();
        let targets = self.event_targets.targets.iter().map(|(name, it)| (name.to_string(), &it.0));
        let targets: Vec<_> = targets.collect();
        let website_domain = self.website_domain.as_ref().map_or("", WebsiteDomain::as_str);
        let mut origins = self.cors_origins.clone().unwrap_or_default();
        origins.sort_unstable();
        let mut settings = BTreeMap::from([
            ("HOLDFAST_ROOT_USER", root.user.clone()),
            ("HOLDFAST_ROOT_PASSWORD", root.password.clone()),
            ("HOLDFAST_DOMAIN", domains.join(",")),
            ("HOLDFAST_WEBSITE_DOMAIN", website_domain.to_owned()),
            ("HOLDFAST_ENCRYPTION", format!("{:?}", self.kms.mode)),
            ("HOLDFAST_CORS_ALLOW_ORIGIN", origins.join(",")),
            ("HOLDFAST_HUB_BUCKET", self.hub_bucket.clone().unwrap_or_default()),
            ("HOLDFAST_LDAP_*", self.ldap.as_ref().map(super::ldap::shared).unwrap_or_default()),
            ("HOLDFAST_PUBLIC_ACCESS", self.allows_public.to_string()),
            ("HOLDFAST_STS_MAX_DURATION", format!("{:?}", self.sts_duration_max)),
            ("MINIO_NOTIFY_*", format!("{targets:?}")),
            ("HOLDFAST_SCALE", self.scale.to_string()),
        ]);
        if let Some(value) = super::public::acls_value(self.ignored_acls) {
            settings.insert("HOLDFAST_PUBLIC_ACCESS", value.to_owned());
        }
        settings.extend(self.kms.shared());
        settings.extend(openid::shared(&self.openid));
        SharedSettings(settings)
    }
}
