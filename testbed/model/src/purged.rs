//! Installs below the purge floor (INV-PURGE-2), and the walks of [`super::bugs::Part::Purged`].
//!
//! The model has one key, so other walks hardly ever meet a live entry below a purge floor. These
//! begin with one, and some of their Installs arrive only after the key was deleted and purged.

use holdfast_register::{Candidate, ReadResult, Recheck, Refusal, Reply, Target};
use holdfast_types::SetEpoch;

use super::{
    config::{Config, Plan},
    drive::{Message, Request},
    finale::Finale,
    replaced::drive_of,
    rng::Rng,
    task::{AnyMachine, Ended, Work},
    world::{Event, World},
};

/// A writer, a client that deletes and may write again, and a reader.
pub fn prepare(config: &mut Config, rng: &mut Rng) {
    let mut deleter = vec![if config.versioned { Plan::DeleteVersion } else { Plan::Delete }];
    if rng.chance(30) {
        deleter.push(Plan::Put);
    }
    config.scripts = vec![vec![Plan::Put], deleter, vec![Plan::Get; 1 + rng.below(4) as usize]];
    config.budgets.heals += 2;
    config.budgets.purges = 1;
}

/// The first client's write is settled on all drives but one. Then the tombstone of another key,
/// with a higher ballot, is purged, and the healer starts.
pub fn begin(world: &mut World) {
    let missed = world.rng.below(world.quorum.n().into()) as u8;
    world.drives[usize::from(missed)].up = false;
    world.apply(Event::Start(0));
    Finale(world).run_quietly();
    world.net.retain(|message| drive_of(message) != missed);
    world.drives[usize::from(missed)].up = true;
    let floor = world.drives.iter().map(|drive| drive.state.highest()).max().unwrap_or_default();
    for drive in &mut world.drives {
        drive.facts.purge_floor = floor;
    }
    for version in world.versions() {
        world.apply(Event::Heal(version.0));
    }
}

/// What is on its way arrives, and what can be purged is: the delayed Installs come last.
pub fn end(world: &mut World) {
    Finale(world).run_quietly();
    let purgeable = world.versions().into_iter().find(|version| world.is_purgeable(*version));
    if let Some(version) = purgeable.filter(|_| world.budgets.purges > 0) {
        world.apply(Event::Purge(version.0));
        Finale(world).run_quietly();
    }
}

/// The healer's Install of `head` at `drive`.
pub(crate) fn install(head: &Candidate, drive: u8, recheck: Option<Recheck>) -> Request {
    let holders = head.shards.with(drive);
    Request::Install { version: head.version, entry: head.entry.clone(), holders, recheck }
}

/// The healer's first Install meets the purge floor, and the healer reads the register again.
pub(crate) fn begin_recheck(world: &mut World, drive: u8, epoch: SetEpoch, head: &Candidate) {
    let id = world.next_seal();
    let request = install(head, drive, Some(Recheck::Begin(id)));
    let target = &mut world.drives[usize::from(drive)];
    let reply = target.up.then(|| target.handle(request, epoch, world.quorum, world.bug));
    if !matches!(reply, Some(Reply::Refused(Refusal::Purged { .. }))) {
        return;
    }
    let operation = head.entry.operation;
    let work = Work::Recheck { drive, identity: target.identity, operation, id };
    let drives = world.known_drives();
    let machine = AnyMachine::Read(world.reader(Target::Version(head.version), drives));
    world.spawn(work, machine, drives, 0, epoch);
}

/// The healer has read again, and installs the entry if it is still the register's value.
pub(crate) fn end_recheck(world: &mut World, at: usize, ended: Ended) {
    let task = world.tasks.swap_remove(at);
    let Work::Recheck { drive, identity, operation, id } = task.work else { return };
    let Ended::Read(Ok(ReadResult::Found(Some(head)))) = ended else { return };
    let shards = world.drives.iter().filter(|drive| drive.up && drive.is_whole(operation));
    if head.entry.operation != operation || shards.count() < usize::from(head.entry.data_shards()) {
        return;
    }
    let request = install(&head, drive, Some(Recheck::Done(id)));
    let message = Message::Request { drive, identity, epoch: task.epoch, request, from: None };
    if world.rng.chance(50) { world.delayed.push(message) } else { world.net.push(message) }
}
