use holdfast_placement::parse_volumes;
use holdfast_types::{ClusterId, seam::SeededRandom};

use super::*;
use crate::{
    cluster::bootstrap::NodeSurvey,
    drives::{
        directory_contents::SurveyedDirectory,
        incarnations::{DriveLocation, Incarnation},
    },
};

const ME: NodeIndex = NodeIndex(0);

/// Three nodes with two directories each.
struct World {
    layout: Layout,
    incarnations: Incarnations,
    /// The contents of each node's directories, or `None` if the node does not respond.
    nodes: Vec<Option<[DirectoryContents; 2]>>,
    is_timed_out: bool,
    is_covered: bool,
}

impl World {
    /// Every drive starts at its location in the layout.
    fn new() -> Self {
        let pools = parse_volumes(&["http://n{1...3}/d{1...2}".to_owned()]).expect("valid");
        let layout = Layout::plan(ClusterId(7), &pools, "", &SeededRandom::new(1));
        let layout = layout.expect("planned");
        let found = |node, path| formatted(planned(&layout, node, path));
        let nodes = (0..3).map(|node| Some([found(node, 1), found(node, 2)])).collect();
        let (incarnations, is_timed_out, is_covered) = (Incarnations::default(), false, false);
        Self { nodes, incarnations, layout, is_timed_out, is_covered }
    }

    fn planned(&self, node: u16, path: usize) -> DriveId {
        planned(&self.layout, node, path)
    }

    fn put(&mut self, node: usize, path: usize, found: DirectoryContents) -> &mut Self {
        self.nodes[node].as_mut().expect("it answers")[path - 1] = found;
        self
    }

    fn opened(&self, drive: DriveId, node: u16, path: usize) {
        let node = format!("http://n{}:9000", node + 1);
        let place = Some(DriveLocation { node, path: format!("/d{path}") });
        self.incarnations
            .learn([(drive, Incarnation { count: self.incarnations.of(drive).count + 1, place })]);
    }

    fn surveys(&self) -> Vec<NodeSurvey> {
        let survey = |(n, directories): (usize, &Option<[DirectoryContents; 2]>)| {
            let directory = |(n, found): (usize, &DirectoryContents)| SurveyedDirectory {
                path: format!("/d{}", n + 1),
                found: found.clone(),
            };
            let drives =
                directories.as_ref().map(|it| it.iter().enumerate().map(directory).collect());
            let url = format!("http://n{}:9000", n + 1);
            NodeSurvey {
                url,
                drives: drives.ok_or_else(|| "no answer".to_owned()),
                parity: Default::default(),
            }
        };
        self.nodes.iter().enumerate().map(survey).collect()
    }

    fn act_with(
        &self,
        seat: &SeatReport,
        standing: Option<Standing>,
        desired: Option<DesiredState>,
    ) -> SeatAction {
        let inventory = DriveInventory::new(&self.layout, self.surveys(), self.is_timed_out);
        let observed = |inventory| ObservedState {
            layout: &self.layout,
            me: ME,
            incarnations: &self.incarnations,
            inventory,
            is_covered: self.is_covered,
        };
        let directories = self.nodes[0].as_ref().expect("it is this node");
        let found = &directories[usize::from(seat.path == "/d2")];
        match observed(None).next_action(seat, found, standing, desired) {
            SeatAction::SurveyAllNodes => {
                observed(Some(&inventory)).next_action(seat, found, standing, desired)
            }
            action => action,
        }
    }

    fn act(&self, seat: &SeatReport) -> SeatAction {
        self.act_with(seat, None, None)
    }

    /// The action for the first directory when it is not served.
    fn first(&self) -> SeatAction {
        self.act(&seat(Some(self.planned(0, 1)), false, SeatProblem::Other))
    }
}

fn planned(layout: &Layout, node: u16, path: usize) -> DriveId {
    let found = layout.slot_at(NodeIndex(node), &format!("/d{path}"));
    found.map(|(set, at)| set.drives[at].drive).expect("planned")
}

fn seat(drive: Option<DriveId>, serves: bool, problem: SeatProblem) -> SeatReport {
    let (path, reason) = ("/d1".to_owned(), String::new());
    SeatReport { path, drive, serves, is_busy: false, problem, reason }
}

fn formatted(drive: DriveId) -> DirectoryContents {
    DirectoryContents::Formatted { drive, cluster: ClusterId(7), document: None }
}

fn explains(action: &SeatAction, part: &str) -> bool {
    matches!(action, SeatAction::Explain(reason) if reason.contains(part))
}

/// Checks the table in the module's documentation for drives that stay on their node: every kind of
/// directory contents, for a seat that is serving and for one that is not.
#[test]
fn what_is_done_about_a_seat() {
    let mut world = World::new();
    let mine = world.planned(0, 1);
    let set = world.layout.slot_of(mine).expect("a member").0.index;
    let up = seat(Some(mine), true, SeatProblem::Other);
    let fails =
        |action: SeatAction| matches!(action, SeatAction::Fail { drive, .. } if drive == mine);
    assert_eq!(world.act_with(&up, Some(Standing::Counting), None), SeatAction::Nothing);
    assert_eq!(
        world.act_with(&up, Some(Standing::Joining), None),
        SeatAction::AdmitToSet(set, mine)
    );
    for found in [formatted(DriveId(9)), DirectoryContents::Blank, DirectoryContents::Remains] {
        assert!(fails(world.put(0, 1, found).act(&up)));
    }
    let unmounted = DirectoryContents::Missing("nothing is mounted there".to_owned());
    assert!(fails(world.put(0, 1, unmounted.clone()).act(&up)));
    let broken = DirectoryContents::Unusable("I/O error".to_owned());
    assert_eq!(world.put(0, 1, broken).act(&up), SeatAction::Nothing);

    let down = seat(Some(mine), false, SeatProblem::Other);
    let replace = |set_aside| SeatAction::Replace { set, gone: mine, set_aside };
    assert_eq!(world.act(&down), SeatAction::Explain("I/O error".to_owned()), "none can be read");
    assert_eq!(world.put(0, 1, DirectoryContents::Blank).act(&down), replace(false));
    assert_eq!(world.put(0, 1, DirectoryContents::Remains).act(&down), replace(true));
    assert!(explains(&world.put(0, 1, unmounted).act(&down), "nothing is mounted"));
    let amnesic = seat(Some(mine), false, SeatProblem::Amnesic);
    let foreign =
        DirectoryContents::Formatted { drive: DriveId(9), cluster: ClusterId(8), document: None };
    let foreign = world.put(0, 1, foreign).act(&down);
    assert!(explains(&foreign, "it belongs to cluster"), "{foreign:?}");
    assert_eq!(world.put(0, 1, formatted(mine)).act(&down), SeatAction::OpenAgain(mine));
    let given_up = seat(Some(mine), false, SeatProblem::Lasting);
    assert_eq!(world.act(&given_up), SeatAction::Nothing, "it would not help");
    assert_eq!(world.act(&amnesic), replace(true));
    let before = seat(Some(DriveId(9)), false, SeatProblem::Other);
    assert_eq!(world.act(&before), SeatAction::Reseat(mine));

    let wanted =
        |seat: &SeatReport, desired| world.act_with(seat, Some(Standing::Counting), Some(desired));
    assert!(fails(wanted(&up, DesiredState::Offline)));
    // The drive keeps serving until that is decided.
    assert_eq!(wanted(&up, DesiredState::Replace), replace(true));
    assert_eq!(wanted(&up, DesiredState::Online), SeatAction::Nothing);
    assert_eq!(wanted(&down, DesiredState::Offline), SeatAction::Nothing);
    assert_eq!(wanted(&down, DesiredState::Online), SeatAction::Reseat(mine));
    assert_eq!(wanted(&down, DesiredState::Replace), replace(true));
    // The node crashed after the decision and before it moved the files. The slot now belongs to a
    // drive that does not exist anywhere.
    let given_up = seat(Some(DriveId(9)), false, SeatProblem::Other);
    let observed = world.put(0, 1, formatted(DriveId(9)));
    let action =
        observed.act_with(&given_up, Some(Standing::Counting), Some(DesiredState::Replace));
    assert_eq!(action, replace(true));

    world.put(0, 1, DirectoryContents::Blank);
    let busy = SeatReport { is_busy: true, ..down };
    assert_eq!(world.act(&busy), SeatAction::Nothing, "its folder is not free");
    let unnamed = SeatReport { path: "/elsewhere".to_owned(), ..amnesic };
    assert!(explains(&world.act(&unnamed), "no drive is missing"));
}

#[test]
fn the_only_drive_of_a_set_is_replaced_only_on_request() {
    let mut alone = World::new();
    let mine_alone = alone.planned(0, 1);
    let sets = alone.layout.pools.iter_mut().flat_map(|pool| &mut pool.sets);
    sets.for_each(|set| set.drives.retain(|slot| slot.drive == mine_alone));
    let forgetful = seat(Some(mine_alone), false, SeatProblem::Amnesic);
    let SeatAction::AwaitAccept(why) = alone.act(&forgetful) else {
        panic!("its files are all there is")
    };
    assert!(why.contains("no other copy exists"));
    let wanted = alone.act_with(&forgetful, None, Some(DesiredState::Replace));
    assert!(matches!(wanted, SeatAction::Replace { set_aside: true, .. }), "a person decides");
}

#[test]
fn a_snapshot_from_before_a_rebuild_is_replaced_unless_the_new_drive_is_beside_it() {
    let mut world = World::new();
    let mine = world.planned(0, 1);
    let set = world.layout.slot_of(mine).expect("a member").0.index;
    let amnesic = seat(Some(mine), false, SeatProblem::Amnesic);
    let stale = world.put(0, 1, formatted(DriveId(9))).act(&amnesic);
    assert_eq!(stale, SeatAction::Replace { set, gone: mine, set_aside: true });
    let beside = world.put(0, 2, formatted(mine)).act(&amnesic);
    assert!(explains(&beside, "replaced while it was offline"), "{beside:?}");
}

/// If a disk of another cluster is mounted over a drive's directory, the advice is to restart the
/// node, not to replace the drive. Regression test: operators whose disks were mounted late were
/// advised to set the files on them aside.
#[test]
fn a_disk_that_was_mounted_late_is_never_set_aside() {
    let mut world = World::new();
    let mine = world.planned(0, 1);
    let found =
        DirectoryContents::Formatted { drive: DriveId(9), cluster: ClusterId(8), document: None };
    world.put(0, 1, found);
    for is_covered in [true, false] {
        world.is_covered = is_covered;
        for serves in [true, false] {
            let action = world.act(&seat(Some(mine), serves, SeatProblem::Other));
            let (SeatAction::Fail { reason, .. } | SeatAction::Explain(reason)) = action else {
                panic!("{action:?}")
            };
            assert_eq!(reason.contains("restart the node"), is_covered, "{reason}");
            assert!(!is_covered || !reason.contains("replace"), "{reason}");
        }
    }
}

/// INV-MEMBER-4: another node's drive is taken over only if it is not also present elsewhere. The
/// cases are an owner that responds, is unreachable or has timed out, a copy left behind, a drive
/// that moved on to a third node, and one that came back.
#[test]
fn a_drive_of_another_node_is_served_here_unless_it_is_there_too() {
    let mut world = World::new();
    let (mine, theirs) = (world.planned(0, 1), world.planned(1, 1));
    world.put(0, 1, formatted(theirs));
    assert!(explains(&world.first(), "http://n2:9000/d1; a copy of a drive must never be used"));
    world.put(1, 1, formatted(mine));
    assert_eq!(world.first(), SeatAction::TakeOver(theirs, NodeIndex(1)), "they changed places");

    world.nodes[1] = None;
    assert!(explains(&world.first(), "http://n2:9000, which is unreachable"));
    world.is_timed_out = true;
    assert_eq!(world.first(), SeatAction::TakeOver(theirs, NodeIndex(1)), "its node died");
    world.opened(theirs, 2, 2);
    assert_eq!(world.first(), SeatAction::TakeOver(theirs, NodeIndex(2)));
    world.put(2, 2, formatted(theirs));
    assert!(explains(&world.first(), "http://n3:9000/d2"), "it moved on, and left a copy");

    world.opened(theirs, 0, 1);
    assert_eq!(world.first(), SeatAction::Reseat(theirs), "where it was last it is opened unasked");

    let world = World::new();
    world.opened(mine, 2, 2);
    assert_eq!(world.first(), SeatAction::TakeOver(mine, NodeIndex(2)), "back from there");
    let older = seat(Some(mine), false, SeatProblem::Amnesic);
    assert!(explains(&world.act(&older), "later opened at http://n3:9000"), "nothing is wiped");
}

/// A new drive takes the slot of a missing drive, never that of a drive that has moved to another
/// directory. While a node is unreachable, the replacement waits for the timeout.
#[test]
fn a_free_directory_goes_to_the_drive_that_is_missing() {
    let mut world = World::new();
    let (mine, theirs, last) = (world.planned(0, 1), world.planned(1, 1), world.planned(2, 2));
    let replace = |world: &World, gone| {
        let set = world.layout.slot_of(gone).expect("a member").0.index;
        SeatAction::Replace { set, gone, set_aside: false }
    };
    world.put(0, 1, DirectoryContents::Blank).put(1, 1, formatted(mine));
    assert_eq!(world.first(), replace(&world, theirs), "whose folder it went to");
    world.put(2, 2, formatted(theirs));
    assert_eq!(world.first(), replace(&world, last), "and so on");
    let gone = world.put(2, 2, DirectoryContents::Blank).first();
    assert_eq!(gone, replace(&world, theirs), "the other free folder leads to another drive");

    world.nodes[2] = None;
    assert!(explains(&world.first(), "may have been moved to http://n3:9000"));
    world.is_timed_out = true;
    assert_eq!(world.first(), replace(&world, theirs));
    world.opened(theirs, 2, 1);
    assert!(explains(&world.first(), "was last at http://n3:9000"), "it is there, however long");

    let mut world = World::new();
    world.put(0, 1, DirectoryContents::Blank).put(1, 1, formatted(mine)).put(
        1,
        2,
        formatted(theirs),
    );
    let spare = world.planned(1, 2);
    assert_eq!(world.first(), replace(&world, spare));
    let displaced = formatted(world.planned(0, 2));
    world.put(0, 2, formatted(spare)).put(2, 1, displaced);
    assert_eq!(world.first(), replace(&world, world.planned(2, 1)));
}

/// After a node's directories were renamed, each empty one is assigned a different missing drive of
/// that node. A missing drive of another node is not assigned to them.
#[test]
fn free_directories_that_the_layout_does_not_know_get_the_missing_drives_of_their_node() {
    let mut world = World::new();
    let (one, two) = (world.planned(0, 1), world.planned(0, 2));
    world.put(1, 1, DirectoryContents::Blank);
    let surveyed = |world: &World, found: [DirectoryContents; 2]| {
        let mut inventory = world.surveys();
        let paths = ["/new/a", "/new/b"].into_iter().zip(found);
        let directory = |(path, found)| SurveyedDirectory { path: str::to_owned(path), found };
        inventory[0].drives = Ok(paths.map(directory).collect());
        DriveInventory::new(&world.layout, inventory, false)
    };
    let missing = |inventory: &DriveInventory, path| {
        let found = inventory.missing_for((ME, path), &world.layout, &world.incarnations);
        found.map(|(set, at)| set.drives[at].drive)
    };
    let inventory = surveyed(&world, [formatted(two), DirectoryContents::Blank]);
    assert_eq!(missing(&inventory, "/new/b"), Some(one));
    let mut both = [one, two];
    both.sort_by_key(|drive| world.layout.slot_of(*drive).map(|(set, at)| (set.index, at)));
    let inventory = surveyed(&world, [DirectoryContents::Remains, DirectoryContents::Blank]);
    assert_eq!(["/new/a", "/new/b"].map(|path| missing(&inventory, path)), both.map(Some));
    let inventory = surveyed(&world, [formatted(two), formatted(one)]);
    assert_eq!(missing(&inventory, "/new/c"), None);
}
