//! Decides which sets `adminctl drive accept` works on, and describes what they may lose.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_drive_api::{CorruptRange, Gap};
use holdfast_engine_api::StoreError;
use holdfast_placement::SetLayout;
use holdfast_register::HolderMask;
use holdfast_types::{
    BucketId, Keyspace, VersionId,
    view::{AcceptPlan, InspectedDrive, LossKind, LossView, SetAcceptance},
};

use super::{buckets, drives::unfilled_ranges};
use crate::{
    bucket::Buckets,
    repair::compare::{ComparedRegister, IndexMerge},
    set::{
        Set,
        membership::{Membership, ReplacedDriveData},
    },
};

/// The inputs of a plan.
pub(super) struct Planner<'a> {
    pub(super) membership: &'a Membership,
    pub(super) buckets: &'a Buckets,
    pub(super) found: &'a [InspectedDrive],
    pub(super) silent: &'a BTreeMap<String, String>,
    pub(super) is_restored: bool,
}

/// The drives of one set.
#[derive(Default)]
struct SetSurvey {
    /// The drives that are closed because they have lost writes.
    refused: Vec<InspectedDrive>,
    /// In a set of one drive: the keys that are lost if the drive's corrupt ranges are given up.
    lost_keys: Vec<LossView>,
    empty: HolderMask,
    /// The nodes and paths of the drives that are out of service for another reason.
    absent: Vec<String>,
    /// The nodes that sent no report, with the reasons.
    silent: BTreeSet<String>,
    is_marked: bool,
}

impl Planner<'_> {
    pub(super) async fn run(self) -> AcceptPlan {
        let mut plan = AcceptPlan::default();
        for set in self.membership.sets.all() {
            self.add_set(set, &mut plan).await;
        }
        plan
    }

    async fn add_set(&self, set: &Set, plan: &mut AcceptPlan) {
        let index = set.index();
        set.drives.fetch_membership().await;
        let ranges = unfilled_ranges(set).await;
        let survey = self.survey(set, &ranges);
        if let Some(node) = survey.silent.first() {
            return plan.obstacles.push(format!(
                "set {index}: no report from {node}; start that node with this release, on empty \
                 disks if its drives are gone"
            ));
        }
        let lost = lost_ranges(set, &ranges, survey.absent.len());
        let quorum = set.quorum();
        let left = quorum.n() - survey.refused.len() as u8 - survey.empty.count();
        let lacks_quorum = left < quorum.write().min(quorum.n() - 1).max(1);
        let documents = lost_documents(set).await;
        let is_needed = !lost.is_empty()
            || !documents.is_empty()
            || (lacks_quorum && !survey.refused.is_empty());
        if !(is_needed || self.is_restored || survey.is_marked) {
            if self.can_rebuild(set, &survey.refused).await {
                return plan.rebuilt.extend(survey.refused.into_iter().map(|it| it.place));
            }
            if !survey.absent.is_empty() {
                return plan.obstacles.push(format!(
                    "set {index} may be able to rebuild its outdated drives once these are back: \
                     {}; bring them back, or replace their disks",
                    survey.absent.join(", ")
                ));
            }
        }
        let names =
            if lost.is_empty() { BTreeMap::new() } else { buckets::names(self.buckets).await };
        let described: BTreeSet<_> = lost.iter().map(|it| describe_range(it, &names)).collect();
        let mut drives = survey.refused;
        let changes: BTreeSet<_> =
            drives.iter_mut().flat_map(|drive| std::mem::take(&mut drive.changes)).collect();
        // `changes` are the writes that the closed drives have lost. If any drive of the set still
        // responds, it may have those writes, so they are left out here. The steps that reconcile
        // the drives report what is really lost.
        let changes = changes.into_iter().filter(|_| ranges.is_empty());
        let lost_keys = survey.lost_keys.into_iter().filter(|_| !lost.is_empty());
        let lost_keys: BTreeSet<_> = lost_keys.map(|it| it.named(&names)).collect();
        plan.sets.push(SetAcceptance {
            set: index.0,
            drives,
            ranges: described.into_iter().collect(),
            changes: documents.into_iter().chain(changes).chain(lost_keys).collect(),
            empty_slots: survey.empty.0,
        });
    }

    fn survey(&self, set: &Set, responding: &BTreeMap<usize, Vec<CorruptRange>>) -> SetSurvey {
        let mut survey = SetSurvey::default();
        for slot in 0..usize::from(set.drives.n()) {
            let node = set.drives.node_of(slot).name();
            survey.silent.extend(self.silent.get(node).map(|why| format!("{node} ({why})")));
            let member = set.drives.slot(slot).drive;
            let found = || self.found.iter().filter(|it| it.drive == member);
            survey.is_marked |= found().any(|it| it.is_marked);
            let copies: Vec<_> = found().filter(|it| !it.loss.is_empty()).collect();
            match copies[..] {
                _ if responding.contains_key(&slot) => {
                    let serving = found().filter(|drive| drive.loss.is_empty());
                    survey.lost_keys.extend(serving.flat_map(|drive| drive.changes.clone()));
                }
                [only] => survey.refused.push(only.clone()),
                [] if found().any(|it| it.is_empty) => survey.empty = survey.empty.with(slot as u8),
                // If several directories hold a copy of the same drive, none is opened, because
                // only one may ever serve (INV-MEMBER-4).
                _ => survey.absent.push(set.drives.address(slot)),
            }
        }
        survey
    }

    /// Whether the set replaces these drives by itself, now or after its current rebuild.
    async fn can_rebuild(&self, set: &Set, refused: &[InspectedDrive]) -> bool {
        for drive in refused {
            let check = self.membership.check_replaceable(
                set.index(),
                drive.drive,
                ReplacedDriveData::Lost,
            );
            if matches!(check.await, Err(StoreError::BelowQuorum { .. })) {
                return false;
            }
        }
        refused.is_empty() || self.membership.check_restorable(set.index()).await.is_ok()
    }
}

/// The cluster documents that have too few shards, even if all absent drives return intact.
async fn lost_documents(set: &Set) -> Vec<LossView> {
    let is_lost = |compared: &ComparedRegister| {
        let Some(head) = compared.head().filter(|head| head.settled) else { return false };
        let entries = compared.held.iter().flat_map(|(_, entries)| entries);
        let missing = entries.filter(|it| it.operation == head.operation && !it.is_whole());
        missing.count() + usize::from(head.data_shards) > usize::from(set.drives.n())
    };
    let space = Keyspace::Document as u8;
    let over = Gap { first: vec![space].into(), end: Some(vec![space + 1].into()) };
    let mut comparison = IndexMerge::new(set, over);
    let mut lost = Vec::new();
    loop {
        let page = comparison.next().await;
        if page.is_empty() {
            return lost;
        }
        for compared in page.into_iter().filter(is_lost) {
            lost.push(LossView::of(&compared.key, compared.version, LossKind::Lost));
        }
    }
}

/// The corrupt key ranges that cannot be refilled from other drives, even if the `absent` drives
/// return intact (INV-FILL-1).
fn lost_ranges(
    set: &Set,
    ranges: &BTreeMap<usize, Vec<CorruptRange>>,
    absent: usize,
) -> Vec<CorruptRange> {
    let knowing = |register: &[u8]| {
        let counting = ranges.iter().filter(|(slot, _)| !set.drives.slot(**slot).rebuilding);
        absent + counting.filter(|(_, own)| !own.iter().any(|it| it.holds(register))).count()
    };
    let all = || ranges.values().flatten();
    let read_quorum = usize::from(set.quorum().read());
    let mut unknown: Vec<&[u8]> =
        all().map(|it| &it.start[..]).filter(|start| knowing(start) < read_quorum).collect();
    // A refill begins with a write to the membership register, which needs W drives.
    let membership = SetLayout::register(set.index()).encode_register(VersionId::NULL);
    if knowing(&membership) < usize::from(set.quorum().write()) {
        unknown.push(&membership);
    }
    all().filter(|range| unknown.iter().any(|register| range.holds(register))).cloned().collect()
}

fn describe_range(range: &CorruptRange, names: &BTreeMap<String, String>) -> String {
    let covers = |space: Keyspace| range.overlaps(&[space as u8], Some(&[space as u8 + 1]));
    let mut parts = Vec::new();
    if covers(Keyspace::Object) {
        let first = object_at(&range.start, names).unwrap_or_else(|| "the first".to_owned());
        let end = object_at(&range.end, names).unwrap_or_else(|| "the last".to_owned());
        parts.push(format!("the objects from {first} to {end}"));
        let is_inside = |id: &str| {
            let Ok(id) = id.parse::<BucketId>() else { return false };
            let first = [&[Keyspace::Object as u8], &id.to_bytes()[..]].concat();
            range.holds(&first) && !range.end.starts_with(&first)
        };
        let inside = names.iter().filter(|(id, _)| is_inside(id));
        parts.extend(inside.map(|(_, name)| format!("the objects of bucket {name}")));
    }
    let others = [
        (covers(Keyspace::Upload) || covers(Keyspace::Part), "incomplete multipart uploads"),
        (covers(Keyspace::Bucket), "names and settings of buckets"),
        (covers(Keyspace::Document), "cluster records such as users and encryption keys"),
        (covers(Keyspace::Feed), "queued events and replication"),
    ];
    parts.extend(others.iter().filter(|(is_lost, _)| *is_lost).map(|(_, it)| (*it).to_owned()));
    parts.join("; ")
}

/// `"BUCKET/KEY"` for the bound of a range, which may be only the beginning of a register's key.
fn object_at(bound: &[u8], names: &BTreeMap<String, String>) -> Option<String> {
    let bound = bound.strip_prefix(&[Keyspace::Object as u8])?;
    let Some((id, rest)) = bound.split_first_chunk() else {
        return Some(format!("bucket ID {}", hex::encode(bound)));
    };
    let id = BucketId::from_bytes(*id).to_string();
    let key = String::from_utf8_lossy(rest.split(|byte| *byte == 0).next().unwrap_or_default());
    Some(format!("\"{}/{}\"", names.get(&id).unwrap_or(&id), key.escape_debug()))
}
