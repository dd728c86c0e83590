//! Decides which destinations get a write, from the bucket's settings alone. The table shows, for
//! each cause of a write, whether the write can be sent to the destination of a rule, to a mirror
//! and to the standby site. Rules and mirrors also have filters of their own.
//!
//! | Cause | Rule | Mirror | Standby site |
//! |---|---|---|---|
//! | A client | yes | yes | yes |
//! | Lifecycle | no | yes | yes |
//! | A forced delete | no | no | yes |
//! | A replica | only a delete that removed a version or that object lock refused | yes | yes |

use std::borrow::Cow;

use holdfast_types::{
    BucketId,
    sabotage::{Bug, planted},
};

use crate::{
    error::StoreError,
    events::ObjectChange,
    meta::{Mode, ObjectMeta, ReplicationStatus},
    settings::{BucketSettings, Versioning},
    site_setting::{SiteRole, SiteSetting},
};

use super::{
    change::{ChangeKind, ReplicationNote, VersionChange},
    config::{BucketDestination, MirrorScope, ReplicationConfig},
    progress::{DestinationProgress, DueVersion},
};

/// Why an entry is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCause {
    /// A client's request.
    Client,
    /// A lifecycle rule.
    Lifecycle,
    /// MinIO's deletion of a whole prefix or bucket.
    ForcedDelete,
    /// A version that another store has sent.
    Replica,
}

/// The parsed settings of a bucket that has destinations.
#[derive(Debug)]
pub struct ReplicationPolicy {
    config: ReplicationConfig,
    site: Option<SiteSetting>,
    has_versions: bool,
    is_importing: bool,
}

/// A write to a bucket that has destinations.
pub struct ReplicatedWrite<'a> {
    /// The bucket's policy.
    pub policy: &'a ReplicationPolicy,
    /// The bucket's name.
    pub bucket: &'a str,
    /// The bucket's incarnation.
    pub bucket_id: BucketId,
    /// The time of the write, in microseconds since the Unix epoch.
    pub time_micros: u64,
    /// The origin of the write.
    pub cause: WriteCause,
}

/// Checks that a key may be written with SSE-C, which no sender can decrypt.
///
/// # Errors
/// [`StoreError::InvalidRequest`] if a destination would miss the object, and its operator has not
/// accepted that.
pub fn check_sse_c(settings: &BucketSettings, key: &[u8]) -> Result<(), StoreError> {
    let Some(policy) = ReplicationPolicy::of(settings) else { return Ok(()) };
    let mut strict = policy.config.destinations.iter().filter(|it| !it.skips_sse_c);
    if strict.any(|it| policy.covers(it, key)) || policy.site.is_some_and(|it| !it.skips_sse_c) {
        let message = "this key is replicated, which is not possible with SSE-C; use SSE-S3 or \
                       SSE-KMS, or have the operator add the destination with --exclude-sse-c";
        return Err(StoreError::InvalidRequest { message: message.to_owned() });
    }
    Ok(())
}

impl ReplicationPolicy {
    /// `None` if the bucket sends nothing.
    pub fn of(settings: &BucketSettings) -> Option<Self> {
        let site = SiteSetting::of(&settings.texts);
        if site.as_ref().is_some_and(|site| site.role == SiteRole::Standby) {
            return None;
        }
        let site = site.filter(|site| !site.destination.is_empty());
        let config = ReplicationConfig::of(&settings.texts);
        (site.is_some() || !config.destinations.is_empty()).then(|| Self {
            config,
            site,
            has_versions: settings.versioning() != Versioning::Unversioned,
            is_importing: settings.is_importing(),
        })
    }

    /// Drops a version's statuses for destinations that the bucket no longer has.
    pub fn forget_removed(&self, meta: &mut ObjectMeta) {
        meta.retain_statuses(|id| self.config.destination(id).is_some());
    }

    /// All destinations, including the standby site. The standby counts as a mirror of all keys,
    /// because versions store a replication status neither for mirrors nor for the standby.
    fn destinations(&self) -> impl Iterator<Item = Cow<'_, BucketDestination>> {
        let standby = self.site.as_ref().map(|site| BucketDestination {
            id: site.destination.clone(),
            mirror: Some(MirrorScope::default()),
            skips_sse_c: site.skips_sse_c,
            ..BucketDestination::default()
        });
        self.config.destinations.iter().map(Cow::Borrowed).chain(standby.map(Cow::Owned))
    }

    /// The IDs of all destinations, including the standby site.
    pub(super) fn destination_ids(&self) -> Vec<String> {
        self.destinations().map(|it| it.id.clone()).collect()
    }

    /// Whether a version may still have to be sent to a destination. A disabled rule counts,
    /// because it sends the version once it is enabled.
    #[must_use]
    pub fn may_lack(&self, id: &str, progress: &DestinationProgress, due: &DueVersion<'_>) -> bool {
        let DueVersion { key, meta, .. } = *due;
        let Some(destination) = self.destinations().find(|it| it.id == id) else { return false };
        if is_excluded(&destination, meta) || progress.is_released(due) {
            return false;
        }
        let is_unsent = progress.is_unsent(due);
        if destination.mirror.is_some() {
            return self.covers(&destination, key) && (is_unsent || !progress.covers(due));
        }
        let mut rules = self.config.rules_of(id).filter(|rule| rule.matches_key(key));
        let is_selected = self.config.rule_for(id, key, &meta.tags).is_some();
        match meta.status_at(id) {
            Some(ReplicationStatus::Completed) => {
                is_selected && (is_unsent || progress.complete_micros.is_none())
            }
            Some(_) => rules.next().is_some(),
            // A version without a status is sent only by a repair, which compares the bucket with
            // its destination.
            None if is_selected => is_unsent || !(progress.is_compared || progress.covers(due)),
            None => !due.is_delete_marker && rules.any(|it| it.matches_tags(&meta.tags)),
        }
    }

    /// Whether a destination gets the versions of a key, if their tags match.
    fn covers(&self, destination: &BucketDestination, key: &[u8]) -> bool {
        match &destination.mirror {
            Some(mirror) => key.starts_with(mirror.prefix.as_bytes()),
            None => self.config.rules_by_prefix(&destination.id, key).next().is_some(),
        }
    }
}

impl ReplicatedWrite<'_> {
    /// The note for this change to a version, or `None` if no destination gets it. Marks the
    /// version as pending for each destination that gets it through a rule. For a delete, `removal`
    /// describes the deleted version, because the tombstone does not.
    pub fn note(
        &self,
        key: &[u8],
        change: ObjectChange,
        meta: &mut ObjectMeta,
        removal: VersionChange,
    ) -> Option<ReplicationNote> {
        let ReplicationPolicy { config, site, .. } = self.policy;
        // An SSE-C object is not replicated. Its change is still queued for mirrors and the
        // standby, because they may have the object that was overwritten.
        let mut destinations: Vec<String> = site.iter().map(|it| it.destination.clone()).collect();
        for destination in config.destinations.iter().filter(|it| self.policy.covers(it, key)) {
            let BucketDestination { id, mirror, .. } = destination;
            if let Some(mirror) = mirror {
                destinations.extend(self.is_mirrored(mirror, change).then(|| id.clone()));
            } else if !is_excluded(destination, meta) && self.matches_rule(id, key, change, meta) {
                meta.mark_pending(id);
                destinations.push(id.clone());
            }
        }
        let kind = match change {
            ObjectChange::Created | ObjectChange::MarkerCreated => ChangeKind::Written,
            ObjectChange::Removed => ChangeKind::Removed,
            _ => ChangeKind::Revised,
        };
        let Self { bucket, bucket_id, time_micros, .. } = *self;
        let change =
            VersionChange { bucket: bucket.to_owned(), bucket_id, time_micros, kind, ..removal };
        (!destinations.is_empty()).then(|| ReplicationNote { destinations, change: change.into() })
    }

    fn is_mirrored(&self, mirror: &MirrorScope, change: ObjectChange) -> bool {
        match change {
            _ if self.cause == WriteCause::ForcedDelete => false,
            ObjectChange::Created | ObjectChange::Tags => true,
            ObjectChange::MarkerCreated => mirror.deletes,
            // Deleting a version may make an older one current, which the mirror must then get.
            ObjectChange::Removed => mirror.deletes || self.policy.has_versions,
            ObjectChange::Acl | ObjectChange::Retention | ObjectChange::LegalHold => false,
        }
    }

    fn matches_rule(&self, id: &str, key: &[u8], change: ObjectChange, meta: &ObjectMeta) -> bool {
        let config = &self.policy.config;
        // A destination keeps getting the changes of a version whose tags no longer match.
        let earlier = || {
            meta.status_at(id)?;
            config.rules_by_prefix(id, key).max_by_key(|rule| rule.priority)
        };
        let Some(rule) = config.rule_for(id, key, &meta.tags).or_else(earlier) else {
            return false;
        };
        match (self.cause, change) {
            (WriteCause::Client, ObjectChange::Created) => true,
            (WriteCause::Client, ObjectChange::MarkerCreated) => rule.delete_markers,
            (WriteCause::Client, ObjectChange::Removed) => rule.deletes,
            // A replica write has the change `Retention` only if a lock has refused a replica
            // delete.
            (WriteCause::Client, _) | (WriteCause::Replica, ObjectChange::Retention) => {
                rule.replica_changes || meta.origin.is_none()
            }
            // The destination may have a copy of the version that came from this bucket: this
            // bucket may have sent the version back, or passed it on in a repair. So the delete is
            // sent there too.
            (WriteCause::Replica, ObjectChange::Removed) if rule.deletes => {
                tracing::debug!(rare_path = "replica echo", "a replica delete is sent back");
                !self.policy.is_importing && !planted(Bug::ReplicaDeleteNotEchoed)
            }
            _ => false,
        }
    }
}

fn is_excluded(destination: &BucketDestination, meta: &ObjectMeta) -> bool {
    destination.skips_sse_c && meta.envelope().is_some_and(|it| it.mode() == Mode::Customer)
}
