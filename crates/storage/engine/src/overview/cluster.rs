//! Builds the view of the cluster's nodes, pools, sets and drives from the drives' own reports.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_drive_api::{DriveFacts, DriveReply, node::Node};
use holdfast_placement::{DriveSlot, PoolState};
use holdfast_types::{
    DriveCause, DriveId, DriveState, NodeIndex,
    drive_path::volume_of,
    view::{ACCEPT_COMMAND, ClusterView, DriveView, NodeView, PoolView, SetSpaceView, SetView},
};

use super::{reserve, shares::DriveShares};
use crate::{
    drives::{
        members::{LocatedMembership, Slot},
        nodes_within,
    },
    moves::space::MoveNeeds,
    set::{
        Set,
        sets::{DriveResults, Sets},
    },
};

type FactsByDrive = BTreeMap<DriveId, Result<DriveFacts, String>>;

/// Builds the view from each drive's reply to `DriveRequest::Facts`.
pub(super) fn view(
    sets: &Sets,
    answers: DriveResults,
    shares: &mut DriveShares,
    needs: Option<MoveNeeds>,
) -> ClusterView {
    let facts: FactsByDrive =
        answers.into_iter().map(|(drive, answer)| (drive, facts_of(answer))).collect();
    let mut drives: Vec<DriveView> =
        sets.all().iter().flat_map(|s| drive_views(s, &facts)).collect();
    explain_displaced(&mut drives);
    shares.assign(&mut drives, &facts.values().flatten().collect::<Vec<_>>());
    let (mut set_views, mut pools) = (Vec::new(), Vec::new());
    let layout = sets.layout();
    let goal = layout.goal_map();
    let in_service = layout.pools.iter().enumerate();
    for (index, pool) in in_service.filter(|(_, pool)| pool.state == PoolState::Active) {
        let weight = goal.weight(index);
        let tolerance = pool.tolerance();
        let mut view = PoolView { index: index as u32, weight, tolerance, ..PoolView::default() };
        for set in layout.remaining_sets(index) {
            let mine = drives.iter().filter(|drive| drive.set == u32::from(set.index.0));
            let mine: Vec<&DriveView> = mine.collect();
            view.sets += 1;
            view.drives += set.drives.len() as u32;
            set_views.push(set_view(&sets.every()[set.index.get()], index as u32, &mine, &facts));
        }
        pools.push(view);
    }
    let mut view = ClusterView {
        cluster: layout.cluster.to_string(),
        layout_generation: layout.generation,
        level: sets.level(),
        nodes: node_views(sets, &facts),
        pools,
        sets: set_views,
        drives,
        ..ClusterView::default()
    };
    view.pools = view.pools.iter().map(|pool| with_capacity(&view, pool)).collect();
    reserve::apply(&mut view, layout, needs);
    view.total = view.capacity();
    view
}

fn with_capacity(view: &ClusterView, pool: &PoolView) -> PoolView {
    let sum = view.capacity_of(|set| set.pool == pool.index);
    PoolView {
        capacity_bytes: sum.capacity_bytes,
        used_bytes: sum.used_bytes,
        usable_bytes: sum.usable_bytes,
        usable_free_bytes: sum.usable_free_bytes,
        ..pool.clone()
    }
}

fn node_views(sets: &Sets, facts: &FactsByDrive) -> Vec<NodeView> {
    let memberships: Vec<_> = sets.all().iter().map(|set| set.drives.members.now()).collect();
    let view = |(index, spec): (usize, &holdfast_placement::NodeSpec)| {
        let slots = memberships.iter().flat_map(|membership| &membership.slots);
        let mine: Vec<_> = slots.filter(|slot| slot.node.get() == index).collect();
        let answers = mine.iter().any(|slot| matches!(facts.get(&slot.drive), Some(Ok(_))));
        let (node, drives) = (spec.url.clone(), mine.len() as u32);
        NodeView { index: index as u32, node, answers, drives, detail: String::new() }
    };
    let is_in_service = |node: &NodeView| {
        let mut homes = memberships.iter().flat_map(|membership| &membership.set.drives);
        node.drives > 0 || homes.any(|home| u32::from(home.node.0) == node.index)
    };
    sets.layout().nodes.iter().enumerate().map(view).filter(is_in_service).collect()
}

fn facts_of(answer: Result<DriveReply, String>) -> Result<DriveFacts, String> {
    match answer? {
        DriveReply::Facts(facts) => Ok(facts),
        _ => Err("unexpected reply".to_owned()),
    }
}

/// The views of a set's drives. A drive that did not reply is shown as offline.
fn drive_views(set: &Set, facts: &FactsByDrive) -> Vec<DriveView> {
    let drives = &set.drives;
    let members = drives.members.now();
    let url = |node: NodeIndex| drives.nodes[node.get()].name();
    let view = |(slot, home): (&Slot, &DriveSlot)| {
        let is_home = slot.node == home.node && *slot.path == *home.path;
        let moved_from = || format!("{}{}", url(home.node), home.path);
        let said = facts.get(&slot.drive);
        let heard = said.and_then(|facts| facts.as_ref().ok());
        let why = said.and_then(|facts| facts.as_ref().err().cloned()).unwrap_or_default();
        DriveView {
            node: url(slot.node).to_owned(),
            drive: slot.drive.to_string(),
            path: slot.path.to_string(),
            state: heard.map_or(DriveState::Offline, |facts| facts.state),
            set: drives.index.0.into(),
            capacity_bytes: heard.map_or(0, |facts| facts.capacity_bytes),
            used_bytes: heard.map_or(0, |facts| facts.used_bytes),
            free_bytes: heard.map_or(0, |facts| facts.free_bytes),
            detail: heard.map_or(why, |facts| facts.reason.clone()),
            cause: Some(heard.map(|facts| facts.cause).unwrap_or_default()),
            moved_from: if is_home { String::new() } else { moved_from() },
            io: heard.map_or_else(Default::default, |facts| facts.device.io),
            share: None,
        }
    };
    members.slots.iter().zip(&members.set.drives).map(view).collect()
}

/// Sets the cause for each drive that is out of service and whose last known directory now holds
/// another serving drive. The node cannot report that cause, because it knows nothing of the
/// displaced drive.
fn explain_displaced(drives: &mut [DriveView]) {
    let place = |view: &DriveView| (view.node.clone(), view.path.clone());
    let serving = drives.iter().filter(|view| view.state.serves());
    let taken: BTreeMap<_, _> = serving.map(|view| (place(view), view.drive.clone())).collect();
    for view in drives.iter_mut().filter(|view| !view.state.serves()) {
        if let Some(other) = taken.get(&place(view)) {
            view.cause = Some(DriveCause::Other);
            view.detail = format!(
                "its directory now contains drive {other}; mount this drive, or an empty disk to \
                 replace it, in the directory that became free"
            );
        }
    }
}

/// Describes how many of a set's drives each node has. Empty if all have the same number, as the
/// layout intends (INV-PLACE-3).
fn uneven(members: &LocatedMembership, nodes: &[Arc<dyn Node>]) -> String {
    let mut counts: BTreeMap<NodeIndex, u32> =
        members.set.drives.iter().map(|home| (home.node, 0)).collect();
    for slot in &members.slots {
        *counts.entry(slot.node).or_default() += 1;
    }
    let first = counts.values().next().copied();
    if counts.values().all(|count| Some(*count) == first) {
        return String::new();
    }
    let each =
        counts.iter().map(|(node, count)| format!("{count} at {}", nodes[node.get()].name()));
    each.collect::<Vec<_>>().join(", ")
}

fn set_view(set: &Set, pool: u32, drives: &[&DriveView], facts: &FactsByDrive) -> SetView {
    let quorum = set.quorum();
    let members = set.drives.members.now();
    let count =
        |is: &dyn Fn(&DriveView) -> bool| drives.iter().filter(|drive| is(drive)).count() as u8;
    let works = |drive: &DriveView| drive.state.serves() && !hangs(set, drive);
    // A drive that is being rebuilt accepts writes, but does not count towards read quorums yet.
    let counting = count(&|drive| works(drive) && drive.state != DriveState::Rebuilding);
    let writable = count(&|drive| works(drive) && !is_full(drive));
    let left = |have: u8, need: u8| have.checked_sub(need).map(u32::from);
    let write_failures_left = left(writable, quorum.write()).min(left(counting, quorum.read()));
    let read_failures_left = left(counting, quorum.n() - quorum.parity());
    let nodes = |left| nodes_within(drives.iter().filter(|it| works(it)).map(|it| &it.node), left);
    let (cure, dead_drives) =
        if write_failures_left.is_none() { cure(set, pool, drives) } else { Default::default() };
    let reports = members.slots.iter().filter_map(|slot| facts.get(&slot.drive)?.as_ref().ok());
    let serving = reports.filter(|facts| facts.state.serves());
    let narrow = serving.filter_map(|facts| Some(facts.device.footprint?.narrow_bytes));
    SetView {
        set: set.index().0.into(),
        pool,
        drives: quorum.n().into(),
        parity: Some(quorum.parity()),
        drives_serving: count(&works).into(),
        drives_rebuilding: members.set.rebuilding().count() as u32,
        epoch: members.epoch.0,
        write_failures_left,
        read_failures_left,
        write_node_failures_left: write_failures_left.map(nodes),
        read_node_failures_left: read_failures_left.map(nodes),
        uneven: uneven(&members, &set.drives.nodes),
        cure,
        can_recover: !dead_drives.is_empty(),
        dead_drives,
        space: SetSpaceView { reencode_bytes: narrow.max().unwrap_or(0), ..Default::default() },
        ..SetView::default()
    }
}

/// Whether a drive has no free space, so that it accepts only deletes. A drive that is being
/// reopened reports a capacity of 0, and is not full.
const fn is_full(drive: &DriveView) -> bool {
    drive.free_bytes == 0 && drive.capacity_bytes > 0
}

/// Whether a drive reports that it is serving, but does not reply to other requests in time.
fn hangs(set: &Set, drive: &DriveView) -> bool {
    let (members, health) = (set.drives.members.now(), &set.drives.health);
    let slot = members.set.drives.iter().position(|slot| slot.drive.to_string() == drive.drive);
    drive.state.serves() && slot.is_some_and(|slot| health.is_down(slot) || health.is_stuck(slot))
}

/// Advice for a set that accepts no writes. If it is `adminctl set recover`, also returns the IDs
/// of the drives to give up.
fn cure(set: &Set, pool: u32, drives: &[&DriveView]) -> (String, Vec<String>) {
    let (quorum, members) = (set.quorum(), set.drives.members.now());
    let gone: Vec<&DriveView> =
        drives.iter().filter(|drive| !drive.state.serves()).copied().collect();
    // Slots that are being rebuilt have already lost their data, so `--dead` omits them.
    let rebuilding: Vec<String> =
        members.set.rebuilding().map(|slot| members.set.drives[slot].drive.to_string()).collect();
    let named =
        gone.iter().map(|drive| &drive.drive[..]).filter(|id| !rebuilding.iter().any(|r| r == id));
    let named: Vec<String> = named.map(str::to_owned).collect();
    let left = quorum.n() - gone.len() as u8;
    let (count, index) = (gone.len(), set.index());
    let refused = gone.iter().filter(|drive| drive.has_cause(DriveCause::LostWrites)).count();
    let hanging = drives.iter().filter(|drive| hangs(set, drive)).count();
    let mut dead_drives = Vec::new();
    let cure = if gone.iter().any(|drive| drive.has_cause(DriveCause::Operator)) {
        "drives were taken offline; bring them back with `adminctl drive online ID`".to_owned()
    } else if refused > 0 {
        format!(
            "recent writes are missing on {refused} of its drives, because of a restore or a \
             damaged log; {ACCEPT_COMMAND} shows what may be lost, and continues without it"
        )
    } else if left < quorum.read() {
        format!(
            "{count} of its drives are out of service, and too few are left to recover without \
             them; bring some back or, if they are permanently lost, see what `adminctl pool \
             abandon {pool} --set {index} --dry-run` would give up"
        )
    } else if let ([missing], 2) = (&gone[..], quorum.n())
        && rebuilding.iter().all(|id| *id == missing.drive)
    {
        // The other drive has every object, and admits a blank one without `set recover`.
        format!(
            "a mirror needs both of its drives for writes; bring {}{} back, or mount an empty disk \
             there, which is rebuilt from the other one",
            missing.node,
            volume_of(&missing.path)
        )
    } else if left < quorum.write() && !named.is_empty() {
        dead_drives = named;
        let named = dead_drives.join(" ");
        format!(
            "{count} of its drives are out of service, more than it tolerates; bring them back \
             (`adminctl drive list` shows the causes) or, if they are permanently lost, give up \
             the objects that need them with: adminctl set recover {index} --dead {named}"
        )
    } else if hanging > 0 {
        format!(
            "{hanging} of its drives do not respond in time; check their devices, restart their \
             nodes or replace them"
        )
    } else if drives.iter().any(|drive| drive.space().lacks_inodes && is_full(drive)) {
        "drives have no free inodes: delete other files in their file systems".to_owned()
    } else if drives.iter().any(|drive| drive.state.serves() && is_full(drive)) {
        "drives are full; `adminctl status` shows how to make space".to_owned()
    } else if count > 0 {
        "too few of its drives are healthy; bring back the drives that are out of service"
            .to_owned()
    } else {
        "a drive is being rebuilt; writes resume automatically".to_owned()
    };
    (cure, dead_drives)
}
