//! Keys with many versions (INV-VERSION-1 to 4), and the walks of [`super::bugs::Part::Versions`].
//!
//! Fronts end early only behind settled versions, which the other walks seldom have. These begin
//! with a few, and with a drive that missed some of what happened to them.

use holdfast_register::{
    Command, Destination, KeyExtent, KeyView, UnconditionalWrite, entries_mut,
};
use holdfast_types::{Ballot, EntryKind, HybridTime, VersionId, WriterId};

use super::{
    bugs::Bug,
    config::{Config, Plan},
    drive::Message,
    feed,
    finale::Finale,
    history::{Ask, Id},
    ids::{SHAPES_MAX, is_clients},
    replaced::drive_of,
    rng::Rng,
    task::{AnyMachine, Task, Work},
    world::{Event, World},
};

/// A first client that makes the key's history, and a few that do anything.
pub fn prepare(config: &mut Config, rng: &mut Rng) {
    use Plan::{Create, DeleteVersion, Expire, Get, GetVersion, Put, Replace};
    const PLANS: [Plan; 12] = [
        Put,
        Put,
        Put,
        Put,
        DeleteVersion,
        DeleteVersion,
        Expire,
        Create,
        Replace,
        Get,
        Get,
        GetVersion,
    ];
    if config.quorum.n() == 3 && rng.chance(10) {
        config.scripts = vec![Vec::new(), vec![Get; 2], vec![Put], vec![Put]];
        return;
    }
    let mut first = vec![Put; rng.below(4) as usize];
    first.extend(vec![DeleteVersion; rng.below(3) as usize]);
    config.scripts = vec![first, vec![Get; 1 + rng.below(3) as usize]];
    for _ in 0..2 + rng.below(3) {
        let steps = 1 + rng.below(2);
        config.scripts.push((0..steps).map(|_| PLANS[rng.below(12) as usize]).collect());
    }
}

/// A few versions, and clients that expire, delete and read them at the same time.
pub(crate) fn prepare_expiry(config: &mut Config, rng: &mut Rng) {
    use Plan::{DeleteVersion, ExpireBehind, Get, GetVersion, Put};
    config.scripts = vec![
        vec![Put; 2 + rng.below(2) as usize],
        vec![Get; 1 + rng.below(3) as usize],
        vec![ExpireBehind; 2],
        vec![DeleteVersion, Get],
    ];
    for _ in 0..rng.below(3) {
        let plans = [Put, DeleteVersion, ExpireBehind, GetVersion];
        config.scripts.push(vec![plans[rng.below(4) as usize]]);
    }
}

/// The first client's script runs undisturbed, but one drive or another misses each step.
pub fn begin(world: &mut World) {
    if world.config.scripts[1..] == [vec![Plan::Get; 2], vec![Plan::Put], vec![Plan::Put]] {
        begin_with_late_read(world);
    }
    while world.clients[0].next < world.clients[0].script.len() {
        let missed = world.rng.below(world.quorum.n().into()) as usize;
        world.drives[missed].up = world.rng.chance(40);
        world.apply(Event::Start(0));
        Finale(world).run_quietly();
        world.drives[missed].up = true;
    }
}

/// A read has asked one drive, and its other request is delayed. Meanwhile that other drive
/// misses a version, and alone accepts one from a slow clock, which a sweep then adopts. Walks come
/// here once in millions of runs.
fn begin_with_late_read(world: &mut World) {
    world.apply(Event::Start(1));
    world.apply(Event::Deliver(0));
    let late = world.net.iter().find(|message| matches!(message, Message::Request { .. }));
    let Some(late) = late.map(|message| usize::from(drive_of(message))) else { return };
    let reader = std::mem::take(&mut world.tasks);
    let delayed = std::mem::take(&mut world.net);
    let run = |world: &mut World, event: Event, is_up: &dyn Fn(usize) -> bool| {
        world.drives.iter_mut().enumerate().for_each(|(at, drive)| drive.up = is_up(at));
        world.apply(event);
        Finale(world).run_quietly();
        world.drives.iter_mut().for_each(|drive| drive.up = true);
    };
    world.clients[3].skew = world.clients[2].skew - 1_000_000;
    run(world, Event::Start(2), &|at| at != late);
    run(world, Event::Start(3), &|at| at == late);
    let version = world.version_of(world.history.ops.len() - 1);
    run(world, Event::Sweep(version.0), &|at| at != (late + 1) % 3);
    world.tasks.extend(reader);
    world.net.extend(delayed);
}

/// Picks one in `every` operations, without a draw that would change what other seeds do.
pub(crate) fn is_every(world: &World, id: Id, every: u64) -> bool {
    let mixed = (id as u64 + 1) * 0x9e37_79b9 + world.swarm.salt * 0x85eb_ca6b;
    world.config.drawn && (mixed >> 9).is_multiple_of(every)
}

/// In some runs versioning is suspended for some of the writes.
pub(crate) fn choose_versioning(world: &mut World, id: Id) {
    if world.config.versioned && world.swarm.empty > 0 && is_every(world, id, 3) {
        world.history.nulls |= 1 << id;
    }
}

/// Where a PUT to a bucket with versions goes.
pub(crate) fn destination(world: &World, id: Id) -> Destination {
    if world.history.is_null(id) {
        return Destination::NullVersion;
    }
    if world.bug != Some(Bug::OldOrder) {
        return Destination::NewVersion;
    }
    let time = HybridTime::from_micros(world.now_micros);
    let drawn = VersionId::of(Ballot { generation: 1, time, writer: WriterId(id as u128) });
    world.placed.get(&id).map_or(drawn, |registers| registers[0]).into()
}

/// Notes the register that a client's new version is sent to.
pub(crate) fn note_placed(world: &mut World, at: usize, commands: &[(u8, Command)]) {
    let task = &world.tasks[at];
    if let (Work::Client { id, .. }, Some((_, Command::Accept { version, entry, .. }))) =
        (&task.work, commands.first())
        && task.is_own(entry.operation)
        && entry.kind == EntryKind::Put
        && !version.is_null()
    {
        let registers = world.placed.entry(*id).or_default();
        if registers.last() != Some(version) {
            registers.push(*version);
        }
    }
}

/// An overtaken write begins anew as another operation. False when it gives up.
pub(crate) fn begin_anew(world: &mut World, at: usize) -> bool {
    let task = &mut world.tasks[at];
    let Work::Client { id, .. } = task.work else { return false };
    if task.shape + 1 >= SHAPES_MAX || world.budgets.redraws == 0 {
        return false;
    }
    task.shape += 1;
    let Task { drives, shape, epoch, .. } = *task;
    if let Some(settlement) = feed::settlement(world, &world.tasks[at]) {
        world.send_settle(settlement, epoch);
    }
    let machine = world.machine_for(id, world.history.ops[id].ask, drives, shape);
    world.replace(at, machine);
    true
}

/// Whether a planted bug does something else in place of the seal of an overtaken version.
pub(crate) fn skips_seal(world: &mut World, at: usize, commands: &[(u8, Command)]) -> bool {
    let task = &world.tasks[at];
    let Work::Client { id, .. } = task.work else { return false };
    let Some((_, Command::Accept { version, entry, .. })) = commands.first() else { return false };
    if version.is_null() || *version != world.version_of(id) || is_clients(entry.operation) {
        return false;
    }
    if matches!(task.machine, AnyMachine::Conditional(_)) {
        return world.bug == Some(Bug::NoSeal) && begin_anew(world, at);
    }
    match world.bug {
        Some(Bug::KeepsId) => {
            let drives = task.drives;
            let (_, entry) = world.draft(id, world.history.ops[id].ask, drives);
            world.replace(
                at,
                AnyMachine::Blind(UnconditionalWrite::new(drives, *version, entry, drives.up)),
            );
            true
        }
        Some(Bug::SealNotAwaited) => {
            let epoch = task.epoch;
            for (drive, command) in commands {
                let request = world.request(&world.tasks[at], command.clone());
                world.post(*drive, epoch, request.expect("a seal needs no shards"), None);
            }
            begin_anew(world, at)
        }
        Some(Bug::NoVersionSeal) => begin_anew(world, at),
        _ => false,
    }
}

/// Whether the version that an expiry is deciding on is live, and not the latest.
pub(crate) fn is_noncurrent(machine: &AnyMachine) -> bool {
    let AnyMachine::Conditional(machine) = machine else { return false };
    machine.versions().iter().skip(1).any(|live| live.version == machine.version())
}

/// The command that a task sends, after [`Bug::AnchorUnpromised`] has had its say.
pub(crate) fn unpromised(world: &World, at: usize, command: Command) -> Command {
    let task = &world.tasks[at];
    let is_affected = world.bug == Some(Bug::AnchorUnpromised)
        && matches!(task.work, Work::Client { id, .. }
            if matches!(world.history.ops[id].ask, Ask::ExpireBehind(..)))
        && matches!(task.machine.extent(), KeyExtent::Through(_));
    if is_affected && matches!(command, Command::Prepare { .. }) { Command::Read } else { command }
}

/// What planted bugs make of a front.
pub(crate) fn distort(bug: Option<Bug>, machine: &AnyMachine, view: &mut KeyView) {
    match bug {
        Some(Bug::EndAsAbsence) => view.more = false,
        Some(Bug::NoCommonBound) if matches!(machine, AnyMachine::Read(_)) => {
            view.promise = Ballot::ceiling(1, HybridTime::MAX);
        }
        Some(Bug::NullLeftOut) if view.registers.len() > 1 => {
            let is_settled = entries_mut(&mut view.registers).last().is_some_and(|h| h.settled);
            view.registers.retain(|version, _| !(is_settled && version.is_null()));
        }
        _ => {}
    }
}
