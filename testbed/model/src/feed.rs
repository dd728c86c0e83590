//! The feed (INV-FEED-1 and 3), and the walks of [`super::bugs::Part::Events`].
//!
//! Every write has a note. A record of the feed is an ordinary register, which the other parts
//! check, so storing an event is one step here. A coordinator can die before and after that step.

use holdfast_register::{Basis, Candidate, Command, Judgement, Settlement, judge};
use holdfast_types::{Entry, EntryKind, VersionId, note::note_in};

use super::{
    bugs::Bug,
    config::Config,
    finale::Finale,
    history::ClientResult,
    ids::id_of,
    task::{Task, Work},
    world::{Event, World},
};

/// More coordinators die, and more is resolved and healed, than in other walks.
pub(crate) const fn prepare(config: &mut Config) {
    config.budgets.crashes += 2;
    config.budgets.sweeps += 1;
    config.budgets.heals += 1;
}

fn store(world: &mut World, entry: &Entry) {
    let by_ballot = world.bug == Some(Bug::SequencerOfBallot);
    let sequencer = if by_ballot { entry.ballot } else { entry.order };
    let id = id_of(entry.operation);
    world.say(|| format!("the event of {id} is stored with {:?}", sequencer.time));
    world.feed.events.insert((sequencer, id, entry.kind));
}

/// A writer has learned that its entry took effect. It tells its client after [`Event::Record`].
pub(crate) fn written(world: &mut World, at: usize, entry: Entry) {
    let Task { id, epoch, .. } = world.tasks[at];
    world.feed.owed.insert(id, entry);
    match (world.bug, world.tasks[at].machine.settlement()) {
        (Some(Bug::AckBeforeEvent), _) => world.tell_done(at),
        (Some(Bug::SettleBeforeEvent), Some(settlement)) => world.send_settle(settlement, epoch),
        _ => {}
    }
}

/// The resolver has found what a register holds.
pub(crate) fn resolved(world: &mut World, at: usize, head: Option<Candidate>) {
    let task = &mut world.tasks[at];
    let owes = task.machine.settlement().is_some_and(|settlement| settlement.owes_event);
    match head.filter(|_| owes && world.bug != Some(Bug::ResolverSkipsEvent)) {
        Some(head) => drop(world.feed.owed.insert(task.id, head.entry)),
        None => task.over = true,
    }
}

/// A task stores the event that it owes.
pub(crate) fn record(world: &mut World, task: u32) {
    let (Some(at), Some(entry)) = (world.task(task), world.feed.owed.remove(&task)) else { return };
    store(world, &entry);
    world.feed.stored.insert(task, entry.operation);
    if !world.tasks[at].over {
        world.tell_done(at);
        world.tasks[at].over = true;
    }
}

/// What a task may settle.
pub(crate) fn settlement(world: &World, task: &Task) -> Option<Settlement> {
    let settles_anyway = match task.work {
        Work::Sweep => world.bug == Some(Bug::ResolverSkipsEvent),
        _ => world.bug == Some(Bug::AdopterSettlesNote),
    };
    task.machine.settlement().filter(|settlement| {
        let is_stored = world.feed.stored.get(&task.id) == Some(&settlement.operation);
        !settlement.owes_event || is_stored || settles_anyway
    })
}

/// A repair is about to install an entry, or to tell a drive that it is settled.
pub(crate) fn before_install(world: &mut World, head: &Candidate) {
    if head.owes_event() && world.bug != Some(Bug::InstallSkipsEvent) {
        store(world, &head.entry);
    }
}

/// Notes the order under which a writer sends its entry.
pub(crate) fn before_send(world: &mut World, at: usize, commands: &[(u8, Command)]) {
    if let Some((_, Command::Accept { entry, .. })) = commands.first()
        && world.feed.is_on
        && world.tasks[at].is_own(entry.operation)
    {
        world.feed.sent.insert((id_of(entry.operation), entry.order));
        if world.bug == Some(Bug::EventBeforeChosen) {
            store(world, entry);
        }
    }
}

/// The resolvers work off what the drives list as unsettled. Then the feed is judged.
pub(crate) fn end(world: &mut World) {
    for version in world.versions() {
        let registers = world.drives.iter().filter_map(|it| it.state.registers.get(&version));
        if registers.filter_map(|register| register.head()).any(|head| !head.settled) {
            world.apply(Event::Sweep(version.0));
            Finale(world).run_quietly();
        }
    }
    if let Some(broken) = check_writes(world).or_else(|| check_state(world))
        && !world.excused
    {
        world.violate(broken);
    }
}

/// An acknowledged write has its event, a refused one has none, and a sequencer is an order of
/// its write. A write that was overwritten may have been sent under several.
fn check_writes(world: &World) -> Option<String> {
    let mut events = world.feed.events.iter();
    if let Some((_, id, _)) =
        events.find(|(order, id, _)| !world.feed.sent.contains(&(*id, *order)))
    {
        return Some(format!("an event of {id} has a sequencer that is not its order"));
    }
    world.history.ops.iter().enumerate().find_map(|(id, op)| {
        let events = world.feed.events.iter().filter(|(_, of, _)| *of == id).count();
        match (op.result, events) {
            (ClientResult::Done, 0) => Some(format!("{id} was acknowledged, but has no event")),
            (ClientResult::Void | ClientResult::Kept(_), 1..) => {
                Some(format!("{id} was refused, but has an event"))
            }
            _ => None,
        }
    })
}

/// Whatever the registers hold in the end has its event, acknowledged or not. Without versions,
/// the highest sequencer names the key's state.
fn check_state(world: &World) -> Option<String> {
    let answers = world.all_answers();
    let head_of = |version| match judge(Basis::Reads, world.quorum, &answers, version) {
        Judgement::Found(head) => Some(head.entry),
        Judgement::Absent | Judgement::Unknown { .. } => None,
    };
    for entry in world.versions().into_iter().filter_map(head_of) {
        let id = id_of(entry.operation);
        let own = world.feed.events.iter().filter(|(_, of, _)| *of == id);
        let sequencers: Vec<_> = own.map(|(order, ..)| *order).collect();
        if note_in(&entry.metadata).is_some() && sequencers != [entry.order] {
            return Some(format!("{id} took effect for good, but its events are {sequencers:?}"));
        }
    }
    let state = head_of(VersionId::NULL).filter(|entry| entry.kind == EntryKind::Put);
    let state = state.map(|entry| id_of(entry.operation));
    let last = world.feed.events.last().filter(|(.., kind)| *kind == EntryKind::Put);
    let named = last.map(|(_, id, _)| *id);
    (!world.config.versioned && named != state)
        .then(|| format!("the highest sequencer names {named:?}, but the key holds {state:?}"))
}
