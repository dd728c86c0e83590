//! Which drives are asked first: drives that are well before slow ones, drives of this node before others.

use holdfast_register::Candidate;

use super::{SetDrives, members::Slot, placement::Route};

/// Shards of a key whose drives are up, in the order in which they are asked what they hold: slow ones last, local
/// ones first, then node by node, so that few nodes are asked; which nodes come first varies with the key.
pub(crate) fn for_key(drives: &SetDrives, route: &Route) -> Vec<u8> {
    let mut shards = drives.up(route);
    if shards.len() < usize::from(drives.quorum.read()) {
        shards = drives.asked(route).collect();
    }
    let members = drives.members.now();
    let member_of = |shard: u8| &members.slots[route.slot_of(shard)];
    let mut nodes: Vec<_> = Vec::new();
    for shard in &shards {
        let node = member_of(*shard).node;
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    let rank = |shard: u8| {
        let Slot { node, rebuilding, .. } = *member_of(shard);
        let turn = nodes.iter().position(|known| *known == node);
        let health = (rebuilding, drives.health.is_slow(route.slot_of(shard)));
        (health, Some(node) != drives.local, turn, shard)
    };
    shards.sort_by_key(|shard| rank(*shard));
    shards
}

/// Shards of a body in the order in which they are read: those of drives that are up and known to hold theirs first,
/// then data shards before parity, then local ones.
pub(crate) fn for_body(drives: &SetDrives, route: &Route, found: &Candidate, k: u8) -> Vec<u8> {
    let mut shards: Vec<u8> = (0..drives.n()).collect();
    let own = found.entry.geometry.has_data();
    let rank = |shard: u8| {
        let slot = route.slot_of(shard);
        let health = (drives.health.is_down(slot), drives.health.is_slow(slot));
        let unsure = own && !found.shards.has(shard);
        let away = Some(drives.slot(slot).node) != drives.local;
        (health, shard >= k, unsure, away, shard)
    };
    shards.sort_by_key(|shard| rank(*shard));
    shards
}

/// Slots in the order in which they are asked for a page: local ones first, then node by node, those that are slow or
/// down last. Which nodes and drives come first varies, so that all have their share of the work.
pub(crate) fn for_page(drives: &SetDrives) -> Vec<usize> {
    let mut slots: Vec<usize> = (0..usize::from(drives.n())).collect();
    let members = drives.members.now();
    let turn = drives.random.next_u64() as usize % slots.len();
    slots.rotate_left(turn);
    let rank = |slot: usize| {
        let Slot { node, rebuilding, .. } = members.slots[slot];
        let health = (drives.health.is_down(slot), rebuilding, drives.health.is_slow(slot));
        let node_turn = (usize::from(node.0) + turn) % drives.nodes.len();
        (health, Some(node) != drives.local, node_turn)
    };
    slots.sort_by_key(|slot| rank(*slot));
    slots
}
