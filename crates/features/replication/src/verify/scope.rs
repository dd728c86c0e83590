//! A destination's *scope*: the versions of a bucket that it should have, and the extra ones that
//! it may have. This module does no I/O.

use std::{collections::BTreeSet, time::Duration};

use holdfast_engine_api::{
    api::ListedVersion,
    attributes::Tags,
    replication::{MirrorScope, ReplicationConfig, ReplicationRule, SiteRole, SiteSetting},
    settings::{BucketSettings, Versioning},
};
use holdfast_s3_gateway::lifecycle::ExpiryForecast;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use holdfast_types::VersionId;

#[derive(Default)]
pub(super) struct DestinationScope {
    pub(super) kind: DestinationKind,
    /// Identifies the scope. It changes whenever the destination may need versions that were not
    /// sent under the earlier settings.
    pub(super) revision: String,
    /// Why the destination gets nothing from this bucket.
    pub(super) idle_reason: Option<&'static str>,
    /// Whether replication may have been paused at some time, so that deletes were not sent. That
    /// is possible once the rules have changed often enough to have been disabled and enabled
    /// again. It is always possible for a mirror, which pauses without any record while its site is
    /// the standby.
    pub(super) may_have_paused: bool,
    /// The destination's lifecycle rules, once they are read.
    pub(super) remote_expiry: Option<ExpiryForecast>,
    /// Whether a repair also fetches the versions that the destination has kept after a deletion at
    /// the source. Such a deletion then does not explain an extra version.
    pub(super) restores_kept: bool,
    local_expiry: Option<ExpiryForecast>,
    id: String,
    /// The bucket's replication configuration, with only the enabled rules of this destination.
    config: ReplicationConfig,
    mirror: Option<MirrorScope>,
    skips_sse_c: bool,
    has_versions: bool,
}

impl DestinationScope {
    pub(super) fn of(
        destination: &RemoteDestination,
        settings: &BucketSettings,
        day: Duration,
    ) -> Self {
        let kind = destination.kind;
        let id = destination.id.clone();
        let site = SiteSetting::of(&settings.texts).unwrap_or_default();
        if site.role == SiteRole::Standby {
            return Self { idle_reason: Some("this site is the standby"), ..Self::default() };
        }
        if kind == DestinationKind::Site {
            let idle_reason = (site.destination != id).then_some("the bucket is local");
            return Self { kind, idle_reason, skips_sse_c: site.skips_sse_c, ..Self::default() };
        }
        let mut config = ReplicationConfig::of(&settings.texts);
        config.rules.retain(|rule| rule.is_enabled && rule.destination == id);
        let entry = config.destination(&id).cloned().unwrap_or_default();
        if config.rules.is_empty() && entry.mirror.is_none() {
            let idle_reason = Some("no enabled rule uses this destination");
            return Self { idle_reason, ..Self::default() };
        }
        // Rules do not forward the writes of an import, so its end needs a repair.
        let phase = if settings.is_importing() { "-importing" } else { "" };
        Self {
            kind,
            revision: format!("{}{phase}", entry.scope),
            may_have_paused: entry.scope >= 2 || entry.mirror.is_some(),
            has_versions: settings.versioning() != Versioning::Unversioned,
            local_expiry: ExpiryForecast::of(settings, day),
            id,
            config,
            mirror: entry.mirror,
            skips_sse_c: entry.skips_sse_c,
            ..Self::default()
        }
    }

    /// The longest prefix that all keys in the scope have.
    pub(super) fn prefix(&self) -> &str {
        let of_rules = self.config.rules.iter().map(|rule| rule.prefix.as_str());
        let prefixes = of_rules.chain(self.mirror.iter().map(|mirror| mirror.prefix.as_str()));
        let common = prefixes.reduce(|one, other| {
            let equal = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
            &one[..equal.map(|(character, _)| character.len_utf8()).sum::<usize>()]
        });
        common.unwrap_or_default()
    }

    /// Whether a version below [`Self::prefix`] is of a kind that the destination gets.
    pub(super) fn selects(&self, version: &ListedVersion) -> bool {
        match self.kind {
            _ if version.object.has_customer_key() && self.skips_sse_c => false,
            DestinationKind::Site | DestinationKind::Mirror => true,
            _ => {
                self.rule(version).is_some_and(|it| it.delete_markers || !version.is_delete_marker)
            }
        }
    }

    /// Whether an earlier replication rule required this version to be sent. `added_micros` is the
    /// time at which the destination was added, and older versions count as existing objects.
    pub(super) fn is_owed(&self, version: &ListedVersion, added_micros: u64) -> bool {
        let is_existing = version.object.meta.modified_micros < added_micros;
        let entry = self.config.destination(&self.id);
        entry.is_some_and(|it| it.is_owed(&version.object.key, is_existing))
    }

    /// The replication rule that applies to a version. Always `None` for a mirror and a site.
    pub(super) fn rule(&self, version: &ListedVersion) -> Option<&ReplicationRule> {
        let tags = version.object.attributes.as_ref().map(|attributes| &attributes.tags);
        self.config.rule_for(&self.id, &version.object.key, tags.unwrap_or(&Tags::new()))
    }

    /// Whether the destination gets versions of this key, given the right tags.
    pub(super) fn covers(&self, key: &str) -> bool {
        match self.kind {
            DestinationKind::Site | DestinationKind::Mirror => key.starts_with(self.prefix()),
            _ => self.rules_of(key).next().is_some(),
        }
    }

    /// Whether a version of this key may stay at the destination when a client deletes it.
    pub(super) fn keeps_deleted(&self, key: &str) -> bool {
        if let Some(mirror) = &self.mirror {
            return !mirror.deletes;
        }
        let untagged = self.config.rule_for(&self.id, key.as_bytes(), &Tags::new());
        self.rules_of(key)
            .any(|rule| !rule.deletes && untagged.is_none_or(|it| it.priority <= rule.priority))
    }

    /// Whether a mirror keeps its copy when the original is deleted and an older version becomes
    /// current at the source.
    pub(super) fn keeps_newer(&self) -> bool {
        !self.restores_kept
            && self.has_versions
            && self.mirror.as_ref().is_some_and(|mirror| !mirror.deletes)
    }

    /// The source's lifecycle rules, if their deletions are not sent.
    pub(super) fn unsent_expiry(&self) -> Option<&ExpiryForecast> {
        self.local_expiry.as_ref().filter(|_| self.mirror.is_none())
    }

    /// Whether a reader of the destination must get this version, which is current at the source.
    /// The sides run their lifecycle rules at different times, so a version that has expired under
    /// the rules of both sides is exempt.
    pub(super) fn must_serve(&self, current: &ListedVersion, now: u64) -> bool {
        let sides = [&self.local_expiry, &self.remote_expiry];
        let expiring = sides.into_iter().flatten().filter(|it| it.has_expired(current, now));
        !current.is_delete_marker && self.selects(current) && expiring.count() < sides.len()
    }

    /// Those of a key's versions that the destination's lifecycle rules would have deleted.
    pub(super) fn expired_there(
        &self,
        versions: &[ListedVersion],
        now: u64,
    ) -> BTreeSet<VersionId> {
        match &self.remote_expiry {
            None => BTreeSet::new(),
            Some(rules) if self.kind == DestinationKind::Mirror => {
                let expired = versions.iter().filter(|current| rules.has_expired(current, now));
                expired.map(|current| current.object.version).collect()
            }
            Some(rules) => rules.removed(versions, now),
        }
    }

    /// Whether the source's lifecycle rules may have put a delete marker on top of `below`.
    pub(super) fn may_have_expired(
        &self,
        key: &str,
        below: Option<&ListedVersion>,
        now: u64,
    ) -> bool {
        let below = below.filter(|version| !version.is_delete_marker);
        self.unsent_expiry().is_some_and(|rules| {
            below.map_or_else(|| rules.covers(key), |version| rules.has_expired(version, now))
        })
    }

    fn rules_of<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a ReplicationRule> {
        self.config.rules.iter().filter(move |rule| key.starts_with(&rule.prefix))
    }
}
