//! Drives that were physically moved to other nodes.

use std::sync::Arc;

use holdfast_types::{DriveId, DriveState, NodeIndex};

use super::{World, healing::is_whole};
use crate::{DriveLocations, testing::pattern};

/// Two nodes swap all their drives, and writes fail. Once the engine is given the new locations,
/// reads, writes and the status use them. The membership does not change, because it does not
/// depend on locations.
#[tokio::test(start_paused = true)]
async fn drives_are_found_where_they_are() {
    let world = World::new(2, 2);
    let body = pattern(1, 300_000);
    world.put("before", &body).await.unwrap();
    world.settle().await;
    let epoch = world.engine.sets().all()[0].membership().epoch;
    let (one, other) = (&world.nodes[0], &world.nodes[1]);
    let (mine, theirs) = (one.drives(), other.drives());
    let location = |node, drive: &DriveId, at: usize| {
        (*drive, (NodeIndex(node), Arc::from(format!("/mnt/drive{}", at + 1))))
    };
    mine.iter().for_each(|drive| one.carry(*drive, other));
    theirs.iter().for_each(|drive| other.carry(*drive, one));
    assert!(world.put("lost", &body).await.is_err());

    let of = |node, drives: &[DriveId]| -> DriveLocations {
        drives.iter().enumerate().map(|(at, drive)| location(node, drive, at)).collect()
    };
    let mut locations = of(1, &mine);
    locations.extend(of(0, &theirs));
    world.engine.membership.locate_drives(locations).await;
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    world.put("after", &body).await.unwrap();
    world.settle().await;
    for key in ["before", "after"] {
        assert!(world.get(key).await.unwrap() == body && is_whole(&world, key).await, "{key}");
    }
    let view = world.engine.overview.cluster().await;
    assert_eq!((view.sets[0].epoch, view.sets[0].uneven.as_str()), (epoch.0, ""));
    for drive in &view.drives {
        assert!(drive.state == DriveState::Healthy && drive.moved_from.starts_with("http://node"));
        assert_ne!(drive.node, drive.moved_from[..drive.node.len()], "{drive:?}");
    }

    // One drive returns to its original directory, and the drive that was there is offline.
    other.carry(mine[0], one);
    one.set_down(theirs[0], true);
    world.engine.membership.locate_drives([location(0, &mine[0], 0)].into()).await;
    let view = world.engine.overview.cluster().await;
    assert_eq!(view.sets[0].uneven, "3 at http://node1:9000, 1 at http://node2:9000");
    let of = |id: DriveId| view.drives.iter().find(|drive| drive.drive == id.to_string()).unwrap();
    assert_eq!(of(mine[0]).moved_from, "");
    assert!(of(theirs[0]).detail.contains("its directory now contains"), "{:?}", of(theirs[0]));
}
