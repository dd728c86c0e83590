//! The comparison of one key's listed versions. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{
    api::ListedVersion,
    attributes::{AttributeTimes, ObjectAttributes},
    replication::VersionChange,
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::{HybridTime, VersionId};

use super::scope::DestinationScope;
use crate::mirror_state::is_later_copy;

/// What is compared of a version. A field that the destination does not keep is empty on both
/// sides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VersionSummary {
    pub(super) id: VersionId,
    pub(super) is_marker: bool,
    pub(super) size: u64,
    pub(super) etag: String,
    pub(super) modified_millis: u64,
    /// See [`ObjectAttributes::digest`].
    pub(super) attributes: String,
    /// The SHA-256 of the body, if it was read.
    pub(super) content: [u8; 32],
    /// Whether this copy is being fetched back from the destination because the source still has
    /// the version but cannot read its body.
    pub(super) is_last_body: bool,
}

/// The versions of one key on both sides, newest first.
pub(super) struct PairedVersions {
    pub(super) key: String,
    pub(super) originals: Vec<ListedVersion>,
    pub(super) copies: Vec<VersionSummary>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VersionVerdict {
    Equal,
    /// The destination need not have it.
    Skipped,
    /// Its key does not start with any prefix that is replicated to the destination.
    OutsidePrefix,
    /// Only the destination has it, and a deletion at the source explains that.
    Kept,
    /// A change in flight explains the difference: the version changed between the last two
    /// comparisons while the feed kept up, or the running repair holds back its delete.
    Changing,
    Missing,
    /// It is missing because the destination cannot store its key.
    Unstorable,
    /// The version is current at the source, but the destination lacks it, and the destination's
    /// lifecycle rules would have deleted it.
    Expired,
    Extra,
    /// A mirror has a copy of a later object, which the source has deleted or lost.
    Later,
    /// A delete marker at the destination, which hides the source's current object.
    Hiding,
    /// The named property differs.
    Different(&'static str),
    /// The source cannot read the body.
    UnreadableOriginal(String),
    /// The destination cannot read the body.
    Unreadable {
        why: String,
        is_archived: bool,
    },
}

/// One version on both sides.
pub(super) struct ComparedVersion {
    pub(super) listed: Option<ListedVersion>,
    pub(super) original: Option<VersionSummary>,
    pub(super) copy: Option<VersionSummary>,
    pub(super) verdict: VersionVerdict,
    /// The attribute times of an original that differs. They reveal a change that was made and
    /// undone between two comparisons.
    pub(super) times: AttributeTimes,
    /// For a version that only one side has: whether the other side probably had it once.
    pub(super) was_shared: bool,
    /// Whether the version has tags that the destination cannot store.
    pub(super) lacks_tags: bool,
    /// For an object that only the mirror has: the order of its original.
    pub(super) copy_order: Option<HybridTime>,
}

impl VersionSummary {
    fn of(version: &ListedVersion) -> Self {
        let object = &version.object;
        Self {
            id: object.version,
            is_marker: version.is_delete_marker,
            size: object.meta.size,
            etag: object.meta.etag.clone(),
            modified_millis: object.meta.modified_micros / 1000,
            attributes: object
                .attributes
                .as_ref()
                .map(ObjectAttributes::digest)
                .unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Clears the fields that this kind of destination does not keep or list.
    fn kept_by(self, kind: DestinationKind, is_encrypted: bool) -> Self {
        let Self { id, is_marker, size, modified_millis, .. } = self;
        let bare = Self { id, is_marker, size, ..Self::default() };
        match kind {
            DestinationKind::Mirror => Self { id: VersionId::NULL, ..bare },
            DestinationKind::Minio if is_marker || is_encrypted => bare,
            DestinationKind::Minio => Self { etag: self.etag, ..bare },
            _ if is_marker => Self { modified_millis, ..bare },
            _ => self,
        }
    }

    pub(super) fn compare(&self, copy: &Self) -> VersionVerdict {
        let checks = [
            (self.is_marker == copy.is_marker, "type (object or delete marker)"),
            (self.size == copy.size, "size"),
            (self.etag == copy.etag, "ETag"),
            (self.modified_millis == copy.modified_millis, "modification time"),
            (self.attributes == copy.attributes, "metadata, tags, ACL or lock"),
            (self.content == copy.content, "content"),
        ];
        let failed = checks.into_iter().find(|(is_equal, _)| !is_equal);
        failed.map_or(VersionVerdict::Equal, |(_, name)| VersionVerdict::Different(name))
    }
}

impl ComparedVersion {
    fn new(copy: Option<VersionSummary>, verdict: VersionVerdict) -> Self {
        Self {
            listed: None,
            original: None,
            copy,
            verdict,
            times: AttributeTimes::default(),
            was_shared: false,
            lacks_tags: false,
            copy_order: None,
        }
    }

    pub(super) const fn is_missing(&self) -> bool {
        matches!(self.verdict, VersionVerdict::Missing | VersionVerdict::Expired)
    }

    pub(super) fn id(&self) -> VersionId {
        self.original.as_ref().or(self.copy.as_ref()).map_or(VersionId::NULL, |it| it.id)
    }

    pub(super) const fn differs(&self) -> bool {
        use VersionVerdict::{Changing, Equal, Kept, OutsidePrefix, Skipped};
        !matches!(self.verdict, Equal | Skipped | OutsidePrefix | Kept | Changing)
    }

    /// Whether a waiting delete of the key explains the difference. A mirror's copy or a `null`
    /// version survives a delete that is older, such as one from a restored source's old backlog.
    pub(super) fn is_explained_by(&self, delete: &VersionChange, is_mirror: bool) -> bool {
        if is_mirror {
            return self.copy_order.is_none_or(|order| !is_later_copy(order, delete));
        }
        let deleted_millis = delete.time_micros.max(delete.order.micros()) / 1000;
        let is_later_null =
            |copy: &VersionSummary| copy.id.is_null() && copy.modified_millis > deleted_millis;
        self.id() == delete.version && !self.copy.as_ref().is_some_and(is_later_null)
    }

    /// Whether neither side has changed since an earlier comparison.
    pub(super) fn is_unchanged_since(&self, earlier: &Self) -> bool {
        let object = self.listed.as_ref().map(|it| &it.object);
        object == earlier.listed.as_ref().map(|it| &it.object)
            && self.times == earlier.times
            && self.copy == earlier.copy
    }
}

pub(super) fn compare_listed(
    scope: &DestinationScope,
    versions: &PairedVersions,
    now_micros: u64,
) -> Vec<ComparedVersion> {
    let PairedVersions { key, originals, copies } = versions;
    let expired = scope.expired_there(originals, now_micros);
    let mut unmatched: BTreeMap<_, _> = copies.iter().map(|it| (it.id, it.clone())).collect();
    let mut compared = Vec::new();
    for listed in originals {
        let is_encrypted = listed.object.envelope.is_some();
        let original = VersionSummary::of(listed).kept_by(scope.kind, is_encrypted);
        let copy = unmatched.remove(&original.id).map(|it| it.kept_by(scope.kind, is_encrypted));
        let verdict = match &copy {
            _ if !scope.covers(key) => VersionVerdict::OutsidePrefix,
            _ if !scope.selects(listed) => VersionVerdict::Skipped,
            Some(copy) => original.compare(copy),
            None if !expired.contains(&listed.object.version) => VersionVerdict::Missing,
            None if listed.is_latest && scope.must_serve(listed, now_micros) => {
                VersionVerdict::Expired
            }
            None => VersionVerdict::Skipped,
        };
        let listed = Some(listed.clone());
        compared.push(ComparedVersion {
            listed,
            original: Some(original),
            ..ComparedVersion::new(copy, verdict)
        });
    }
    check_order(&mut compared, copies);
    compared.extend(copies.iter().filter_map(|copy| unmatched.remove(&copy.id)).map(|copy| {
        let verdict = classify_extra(scope, versions, &copy, now_micros);
        ComparedVersion::new(Some(copy), verdict)
    }));
    compared
}

/// The verdict on a version that only the destination has, provided that the source once had it.
fn classify_extra(
    scope: &DestinationScope,
    versions: &PairedVersions,
    copy: &VersionSummary,
    now_micros: u64,
) -> VersionVerdict {
    let PairedVersions { key, originals, copies } = versions;
    let current = originals.first();
    let is_current_there = copies.first() == Some(copy);
    let modified = copy.modified_millis * 1000;
    let size = (!copy.is_marker).then_some(copy.size);
    // Lifecycle rules never make an older version current.
    let has_expired_here = (!is_current_there || current.is_none_or(|it| it.is_delete_marker))
        && scope
            .unsent_expiry()
            .is_some_and(|rules| rules.may_have_removed(key, size, modified, now_micros));
    let has_expired_there =
        copy.is_marker && scope.remote_expiry.as_ref().is_some_and(|rules| rules.covers(key));
    let hides = copy.is_marker
        && is_current_there
        && current.is_some_and(|it| scope.must_serve(it, now_micros));
    let was_deleted = !scope.restores_kept && (scope.keeps_deleted(key) || has_expired_here);
    if !scope.covers(key) {
        VersionVerdict::OutsidePrefix
    } else if !(was_deleted || has_expired_there) {
        VersionVerdict::Extra
    } else if hides {
        VersionVerdict::Hiding
    } else {
        VersionVerdict::Kept
    }
}

/// Marks the first version that the destination lists in a different order than the source, or
/// twice.
fn check_order(compared: &mut [ComparedVersion], copies: &[VersionSummary]) {
    let equal = compared.iter().filter(|it| it.verdict == VersionVerdict::Equal);
    let order: Vec<VersionId> = equal.map(ComparedVersion::id).collect();
    let shared: BTreeSet<&VersionId> = order.iter().collect();
    let mut listed = copies.iter().map(|copy| copy.id).filter(|id| shared.contains(id)).enumerate();
    if let Some((_, id)) = listed.find(|(at, id)| order.get(*at) != Some(id))
        && let Some(misplaced) = compared.iter_mut().find(|it| it.id() == id)
    {
        misplaced.verdict = VersionVerdict::Different("order");
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::{api::ListedObject, meta::ListedMeta};

    use super::{VersionVerdict::*, *};

    fn verdicts(originals: &[u128], copies: &[u128]) -> Vec<VersionVerdict> {
        let listed = |id: &u128| {
            let object = ListedObject {
                key: "k".into(),
                version: VersionId(*id),
                meta: ListedMeta::default(),
                attributes: None,
                envelope: None,
            };
            ListedVersion { object, is_latest: false, is_delete_marker: false }
        };
        let versions = PairedVersions {
            key: "k".to_owned(),
            originals: originals.iter().map(listed).collect(),
            copies: copies.iter().map(|id| VersionSummary::of(&listed(id))).collect(),
        };
        let mut scope = DestinationScope::default();
        scope.kind = DestinationKind::Site;
        compare_listed(&scope, &versions, 0).into_iter().map(|it| it.verdict).collect()
    }

    #[test]
    fn order_and_duplicates_are_differences_but_gaps_do_not_disturb_the_order() {
        assert_eq!(verdicts(&[1, 2, 3], &[4, 1, 3]), [Equal, Missing, Equal, Extra]);
        assert_eq!(verdicts(&[1, 2], &[2, 1]), [Equal, Different("order")]);
        assert_eq!(verdicts(&[1], &[1, 1]), [Different("order")]);
    }

    #[test]
    fn a_waiting_delete_does_not_explain_a_later_null_version() {
        let is_explained = |id, modified_millis, order_micros| {
            let order = HybridTime::from_micros(order_micros);
            let delete =
                VersionChange { version: id, order, time_micros: 5_500, ..Default::default() };
            let copy = VersionSummary { id, modified_millis, ..Default::default() };
            ComparedVersion::new(Some(copy), Extra).is_explained_by(&delete, false)
        };
        assert!(!is_explained(VersionId::NULL, 6, 5_500));
        assert!(is_explained(VersionId::NULL, 5, 1_000));
        assert!(is_explained(VersionId::NULL, 6, 7_000), "the writer's clock was ahead");
        assert!(is_explained(VersionId(1), 6, 5_500));
    }
}
