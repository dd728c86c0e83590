//! Compares the data drives of different nodes. An erasure set spans many nodes, so their drives
//! should be alike.

use std::collections::{BTreeMap, BTreeSet};

use crate::{gather::DiskFacts, text::decimal};

/// The properties that drives should have in common, each with the function that reads it.
const TRAITS: [(&str, fn(&DiskFacts) -> String); 3] = [
    ("model", |disk| or_unknown(&disk.model)),
    ("size", |disk| decimal(disk.bytes)),
    ("firmware", |disk| or_unknown(&disk.firmware)),
];

fn or_unknown(text: &str) -> String {
    if text.is_empty() { "unknown".to_owned() } else { text.to_owned() }
}

/// A line for each property in which the nodes' drives differ. Nodes without drives are ignored.
pub(super) fn differences(nodes: &[(&str, Vec<&DiskFacts>)]) -> Vec<String> {
    let look = |(name, of): (&str, fn(&DiskFacts) -> String)| {
        let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (node, drives) in nodes.iter().filter(|(_, drives)| !drives.is_empty()) {
            let values: BTreeSet<String> = drives.iter().map(|disk| of(disk)).collect();
            let shown = values.into_iter().collect::<Vec<_>>().join(" and ");
            groups.entry(shown).or_default().push(node);
        }
        let each = groups.iter().map(|(value, nodes)| format!("{value} on {}", nodes.join(", ")));
        let each: Vec<String> = each.collect();
        (each.len() > 1).then(|| format!("{name} is {}", each.join("; ")))
    };
    TRAITS.into_iter().filter_map(look).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(model: &str, bytes: u64, firmware: &str) -> DiskFacts {
        DiskFacts {
            name: "nvme0n1".to_owned(),
            bytes,
            is_physical: true,
            is_removable: false,
            is_read_only: false,
            is_rotating: false,
            model: model.to_owned(),
            firmware: firmware.to_owned(),
            pci: None,
            partitions: Vec::new(),
            holders: Vec::new(),
            mounts: Vec::new(),
            has_swap: false,
            health: Err("nobody asked it".to_owned()),
        }
    }

    /// Differences in model, size and firmware between two nodes' drives are reported. A different
    /// number of drives is not.
    #[test]
    fn drives_of_two_nodes_are_compared() {
        let usual = disk("A 1", 15_360_950_534_144, "0107");
        let newer = disk("A 1", 15_360_950_534_144, "0108");
        let other = disk("B 2", 7_681_501_126_656, "");
        let beside =
            |drives: Vec<&DiskFacts>| differences(&[("n1", vec![&usual; 2]), ("n2", drives)]);
        assert_eq!(beside(vec![&newer; 2]), ["firmware is 0107 on n1; 0108 on n2"]);
        assert_eq!(beside(vec![&usual, &newer]), ["firmware is 0107 on n1; 0107 and 0108 on n2"]);
        let all = [
            "model is A 1 on n1; B 2 on n2",
            "size is 15.36 TB on n1; 7.68 TB on n2",
            "firmware is 0107 on n1; unknown on n2",
        ];
        assert_eq!(beside(vec![&other]), all);
        assert!(beside(vec![&usual; 3]).is_empty() && beside(Vec::new()).is_empty());
    }
}
