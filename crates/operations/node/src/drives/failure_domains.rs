//! Warns about drives that look independent but would fail together: drives on one disk, drives in
//! memory, and pools that have one host each.
//!
//! The reconciler logs the warnings, and `adminctl cluster info` shows them. The functions are
//! pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_placement::Layout;
use holdfast_types::{NodeIndex, drive_path::volume_of, node_url::host_of};

use crate::drives::incarnations::Incarnations;

/// The disks that hold more than one volume, by host and disk name. Each value lists the node and
/// path of every volume on that disk.
type SharedDisks = BTreeMap<(String, String), Vec<(NodeIndex, String)>>;

/// The warnings that node `me` logs. They leave out the shared disks of other nodes.
#[must_use]
pub fn of_node(layout: &Layout, incarnations: &Incarnations, me: NodeIndex) -> Vec<String> {
    let mine = disks(layout, incarnations, |node| node == me);
    let shared = mine.iter().map(|(at, drives)| tell(layout, at, drives));
    shared.chain(lone_hosts(layout)).chain(in_memory(layout, incarnations)).collect()
}

/// The warnings about the whole cluster. They cover only drives whose disks have been reported.
#[must_use]
pub fn of_cluster(layout: &Layout, incarnations: &Incarnations) -> Vec<String> {
    let all = disks(layout, incarnations, |_| true);
    let shared = all.iter().map(|(at, drives)| tell(layout, at, drives));
    shared.chain(lone_hosts(layout)).chain(in_memory(layout, incarnations)).collect()
}

fn disks(
    layout: &Layout,
    incarnations: &Incarnations,
    counts: impl Fn(NodeIndex) -> bool,
) -> SharedDisks {
    let mut disks = SharedDisks::new();
    for slot in layout.active_sets().flat_map(|set| &set.drives) {
        let place = incarnations.place_of(layout, slot.drive).filter(|(node, _)| counts(*node));
        if let (Some((node, path)), Some(site)) = (place, incarnations.disk_location_of(slot.drive))
        {
            let host = host_of(&layout.nodes[node.get()].url).to_owned();
            let volumes = disks.entry((host, site.disk)).or_default();
            // The two drives of a volume whose pool is being widened are in different sets.
            let volume = (node, volume_of(&path).to_owned());
            if !volumes.contains(&volume) {
                volumes.push(volume);
            }
        }
    }
    disks.retain(|_, drives| drives.len() > 1);
    disks
}

fn tell(
    layout: &Layout,
    (host, disk): &(String, String),
    drives: &[(NodeIndex, String)],
) -> String {
    let slots = layout.active_sets().flat_map(|set| &set.drives);
    let all = slots.map(|slot| (slot.node, volume_of(&slot.path))).collect::<BTreeSet<_>>().len();
    let kind = if disk.contains(':') { "file system" } else { "disk" };
    let (count, first) = (drives.len(), &drives[0].1);
    let lost = if count == all { "everything is" } else { "all of them are" };
    format!(
        "{count} drives of {host} are on one {kind} ({disk}), starting with {first}: {lost} lost \
         if that {kind} fails; give each drive a dedicated disk"
    )
}

/// Warns of drives in memory, which a power failure empties all at once.
fn in_memory(layout: &Layout, incarnations: &Incarnations) -> Option<String> {
    let drives: Vec<_> = incarnations.drives_in_memory(layout).collect();
    let (node, path) = incarnations.place_of(layout, *drives.first()?)?;
    Some(format!(
        "drives in memory lose their data when their machine stops: the cluster has {}, the first \
         at {}{path}; use disks for data that must be kept",
        drives.len(),
        layout.nodes[node.get()].url
    ))
}

/// Warns if several hosts each form a pool of their own, because each object in those pools is then
/// stored on a single host.
fn lone_hosts(layout: &Layout) -> Option<String> {
    let hosts = layout.unretired_pools().map(|pool| {
        let drives = pool.sets.iter().flat_map(|set| &set.drives);
        let hosts = drives.map(|slot| host_of(&layout.nodes[slot.node.get()].url));
        hosts.collect::<BTreeSet<_>>()
    });
    let hosts: Vec<_> = hosts.collect();
    let lone: BTreeSet<_> = hosts.iter().filter(|hosts| hosts.len() == 1).flatten().collect();
    (lone.len() > 1).then(|| {
        format!(
            "{} hosts each form a separate pool, so a host's data is unavailable while that host \
             is down; to form one pool, put the volumes of all hosts in one argument \
             (http://node{{1...4}}:9000/mnt/holdfast{{1...4}})",
            lone.len()
        )
    })
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::{ClusterId, seam::SeededRandom};

    use super::*;
    use crate::drives::incarnations::{DriveLocation, Incarnation};

    fn planned(volumes: &[&str]) -> Layout {
        let volumes: Vec<_> = volumes.iter().map(|&volume| volume.to_owned()).collect();
        let pools = parse_volumes(&volumes).expect("valid");
        Layout::plan(ClusterId(7), &pools, "http://me:1", &SeededRandom::new(1)).expect("planned")
    }

    /// The incarnations that the nodes would report if each drive were on the disk that `disk`
    /// returns.
    fn incarnations(layout: &Layout, disk: impl Fn(&str) -> String) -> Incarnations {
        let incarnations = Incarnations::default();
        for slot in layout.sets().flat_map(|set| &set.drives) {
            let node = layout.nodes[slot.node.get()].url.clone();
            let place = DriveLocation { node, path: slot.path.clone() };
            incarnations.learn([(slot.drive, Incarnation { count: 1, place: Some(place) })]);
            let site = crate::drives::disk_locations::DiskLocation {
                within: "/".to_owned(),
                disk: disk(&slot.path),
            };
            incarnations.learn_disk_location(slot.drive, 1, site);
        }
        incarnations
    }

    /// Goal: exactly the drives that would fail together are reported. Method: a disk that is
    /// shared by all drives of a host, by two of them, by none, and by the drives of two nodes on
    /// one host.
    #[test]
    fn drives_on_one_disk_are_told() {
        let one = planned(&["/d{1...4}"]);
        let warnings = of_cluster(&one, &incarnations(&one, |_| "sda".to_owned()));
        assert!(warnings[0].contains("4 drives of me are on one disk (sda)"), "{warnings:?}");
        assert!(warnings[0].contains("everything is lost if that disk fails"), "{warnings:?}");
        let apart = incarnations(&one, str::to_owned);
        assert_eq!(of_cluster(&one, &apart), Vec::<String>::new());

        let two = planned(&["http://n{1...2}/d{1...4}"]);
        let pairs = |path: &str| if path < "/d3" { "0:31".to_owned() } else { path.to_owned() };
        let pairs = incarnations(&two, pairs);
        let warnings = of_cluster(&two, &pairs);
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("2 drives of n1 are on one file system"), "{warnings:?}");
        assert!(warnings[0].contains("all of them are lost"), "{warnings:?}");
        assert_eq!(of_node(&two, &pairs, NodeIndex(1)), warnings[1..]);
        let ports = planned(&["http://n1:1/a", "http://n1:1/b", "http://n1:2/c", "http://n1:2/d"]);
        let warnings = of_cluster(&ports, &incarnations(&ports, |_| "sda".to_owned()));
        assert!(warnings[0].starts_with("4 drives of n1 "), "{warnings:?}");
    }

    #[test]
    fn drives_in_memory_are_reported() {
        let layout = planned(&["/d{1...4}"]);
        let disk = |path: &str| if path == "/d3" { "tmpfs:0:31" } else { path }.to_owned();
        let warnings = of_cluster(&layout, &incarnations(&layout, disk));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("has 1, the first at http://me:1/d3"), "{warnings:?}");
    }

    /// Hosts that each form a separate pool cause a warning. A pool that spans hosts does not, and
    /// neither do several pools on a single node.
    #[test]
    fn a_pool_for_each_host_is_told() {
        let lone = planned(&["http://n1/d{1...4}", "http://n2/d{1...4}"]);
        let warnings = of_cluster(&lone, &Incarnations::default());
        assert!(warnings[0].contains("2 hosts each form a separate pool"), "{warnings:?}");
        let none = Vec::<String>::new();
        for volumes in [&["http://n{1...2}/d{1...4}"][..], &["/d{1...2}", "/e{1...2}"]] {
            assert_eq!(of_cluster(&planned(volumes), &Incarnations::default()), none);
        }
    }
}
