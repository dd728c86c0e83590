//! The comparison of one key's listed versions. Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine::{
    api::ListedVersion,
    attributes::{AttributeTimes, ObjectAttributes},
};
use holdfast_s3_gateway::destinations::DestinationKind;
use holdfast_types::VersionId;

use super::scope::DestinationScope;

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
    /// Only the destination has it, as the settings allow.
    Kept,
    /// It changed between all comparisons, while the feed kept up.
    Changing,
    Missing,
    /// It is missing because the destination cannot store its key.
    Unstorable,
    Extra,
    /// The named property differs.
    Different(&'static str),
    /// One side cannot read the body.
    Unreadable(String),
}

/// One version on both sides.
pub(super) struct ComparedVersion {
    pub(super) listed: Option<ListedVersion>,
    pub(super) original: Option<VersionSummary>,
    pub(super) copy: Option<VersionSummary>,
    pub(super) verdict: VersionVerdict,
    /// Those of an original that differs. They reveal a change that was undone.
    pub(super) times: AttributeTimes,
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

    /// Empties what this kind of destination does not keep or list.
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
    pub(super) fn id(&self) -> VersionId {
        self.original.as_ref().or(self.copy.as_ref()).map_or(VersionId::NULL, |it| it.id)
    }

    pub(super) const fn differs(&self) -> bool {
        use VersionVerdict::{Changing, Equal, Kept, Skipped};
        !matches!(self.verdict, Equal | Skipped | Kept | Changing)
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
    let times = AttributeTimes::default();
    for listed in originals {
        let is_encrypted = listed.object.envelope.is_some();
        let original = VersionSummary::of(listed).kept_by(scope.kind, is_encrypted);
        let copy = unmatched.remove(&original.id).map(|it| it.kept_by(scope.kind, is_encrypted));
        let verdict = match &copy {
            _ if !scope.selects(listed) => VersionVerdict::Skipped,
            Some(copy) => original.compare(copy),
            None if expired.contains(&listed.object.version) => VersionVerdict::Skipped,
            None => VersionVerdict::Missing,
        };
        let listed = Some(listed.clone());
        compared.push(ComparedVersion { listed, original: Some(original), copy, verdict, times });
    }
    check_order(&mut compared, copies);
    compared.extend(unmatched.into_values().map(|copy| {
        let is_allowed = scope.allows_extra(key, copy.is_marker);
        let verdict = if is_allowed { VersionVerdict::Kept } else { VersionVerdict::Extra };
        ComparedVersion { listed: None, original: None, copy: Some(copy), verdict, times }
    }));
    compared
}

/// Marks the first version that the destination lists at another place, or twice.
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
    use holdfast_engine::{api::ListedObject, meta::ListedMeta};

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
}
