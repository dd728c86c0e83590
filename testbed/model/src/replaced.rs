//! Where the walks of [`super::bugs::Part::Replaced`] begin: a drive is replaced that took a write which is
//! acknowledged and not settled yet, and another write is about to come.
//!
//! A walk that begins with idle drives comes here once in some million runs: the roll-forward, a reader or the next
//! write nearly always settles the first one before.

use super::{
    config::{Config, Plan},
    drive::Message,
    rng::Rng,
    world::{Event, World},
};

/// Two writers of the key, and readers.
pub fn prepare(config: &mut Config, rng: &mut Rng) {
    config.scripts = vec![vec![Plan::Put], vec![Plan::Put]];
    for _ in 0..1 + rng.below(2) {
        config.scripts.push(vec![Plan::Get; 1 + rng.below(3) as usize]);
    }
}

/// The first client's write reaches all drives but one, and its coordinator is gone before it settles
/// anything. One of the drives that took it is replaced and has its floor.
pub fn begin(world: &mut World) {
    let n = world.quorum.n();
    let missed = world.rng.below(n.into()) as u8;
    world.apply(Event::Start(0));
    while let Some(at) = world.net.iter().position(|message| drive_of(message) != missed) {
        world.apply(Event::Deliver(at));
    }
    world.net.clear();
    for id in world.tasks.iter().map(|task| task.id).collect::<Vec<_>>() {
        world.grace(id);
        world.crash(id);
    }
    world.net.clear();
    let new = (missed + 1 + world.rng.below(u64::from(n) - 1) as u8) % n;
    world.apply(Event::Wipe(new));
    for from in (0..n).filter(|from| *from != new) {
        world.apply(Event::Collect(new, from));
    }
}

pub(crate) const fn drive_of(message: &Message) -> u8 {
    match message {
        Message::Request { drive, .. } | Message::Reply { drive, .. } => *drive,
    }
}
