//! The order in which drives are queried: healthy drives before slow ones, and local before remote.

use holdfast_register::Candidate;
use holdfast_types::quorum::DRIVES_MAX;

use super::{SetDrives, members::Slot, placement::Route};

/// The shards of a key in the order in which a read queries their drives. Drives that are down are
/// left out, unless fewer than R would remain. Rebuilding and slow drives come last. Local drives
/// come first, and the others node by node, so that few nodes are queried. The order of the nodes
/// varies with the key.
pub(crate) fn for_key(drives: &SetDrives, route: &Route) -> Vec<u8> {
    let health = drives.health.view();
    let mut shards = Vec::with_capacity(drives.n().into());
    shards.extend(drives.asked(route).filter(|shard| !health.is_down(route.slot_of(*shard))));
    if shards.len() < usize::from(drives.quorum.read()) {
        shards = drives.asked(route).collect();
    }
    let mut nodes = [None; DRIVES_MAX as usize];
    drives.members.with(|members| {
        sort_shards(&mut shards, |shard| {
            let slot = route.slot_of(shard);
            let Slot { node, rebuilding, .. } = members.slots[slot];
            let turn = nodes.iter_mut().position(|known| *known.get_or_insert(node) == node);
            let turn = turn.expect("a set has no more nodes than drives") as u8;
            let is_remote = Some(node) != drives.local;
            [rebuilding.into(), health.is_slow(slot).into(), is_remote.into(), turn]
        });
    });
    shards
}

/// Sorts by rank and then by index. Each rank is computed once, in the given order.
fn sort_shards<const N: usize>(shards: &mut [u8], mut rank: impl FnMut(u8) -> [u8; N]) {
    let mut keys = [0_u64; DRIVES_MAX as usize];
    for (key, shard) in keys.iter_mut().zip(&*shards) {
        let digits = rank(*shard).into_iter().chain([*shard]);
        *key = digits.fold(0, |key, digit| key << 8 | u64::from(digit));
    }
    keys[..shards.len()].sort_unstable();
    for (shard, key) in shards.iter_mut().zip(keys) {
        *shard = key as u8;
    }
}

/// The shards of a body in the order in which they are read. The criteria are, from the most
/// important: the drive is up, it is not slow, the shard is a data shard, the drive is known to
/// have it, and the drive is local.
pub(crate) fn for_body(drives: &SetDrives, route: &Route, found: &Candidate, k: u8) -> Vec<u8> {
    let mut shards: Vec<u8> = (0..drives.n()).collect();
    let own = found.entry.geometry.has_data();
    let health = drives.health.view();
    drives.members.with(|members| {
        sort_shards(&mut shards, |shard| {
            let slot = route.slot_of(shard);
            let unsure = own && !found.shards.has(shard);
            let away = Some(members.slots[slot].node) != drives.local;
            [health.is_down(slot), health.is_slow(slot), shard >= k, unsure, away].map(u8::from)
        });
    });
    shards
}

/// The slots in the order in which a scan queries them: local drives first, then node by node, and
/// slow, rebuilding or down drives last. The order varies at random, to spread the work.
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
