//! Brings the episodes of a plan into effect, and mends them.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;

use super::{
    injector::Injector,
    plan::{Episode, Kind},
    wiping,
};
use crate::{
    fault::{Fault, bring_about},
    machines::{Action, DriveAction, LinkAction, NodeAction},
};

/// Blocks that rot in one episode.
const ROTTEN_BLOCKS: usize = 60;

/// Between episodes at least, when one took longer than planned.
const PAUSE: Duration = Duration::from_secs(1);

/// What was done, by kind.
pub type Done = BTreeMap<Kind, u32>;

/// Runs `episodes` from now on until `end`. A fault that cannot be brought about, or a node that does
/// not come back, is a violation: it was promised that it does.
pub async fn run(
    injector: Injector,
    secret: String,
    episodes: Vec<Episode>,
    nodes: usize,
    end: Instant,
) -> Done {
    let begin = Instant::now();
    let shared = &injector.shared;
    let mut done = Done::new();
    for episode in episodes {
        let at = begin + Duration::from_millis(episode.at_ms);
        if at >= end {
            break;
        }
        tokio::time::sleep_until(at.into()).await;
        // Episodes that took longer than planned push the rest back.
        if Instant::now() >= end {
            break;
        }
        let wiped = match (episode.kind, episode.drives.first()) {
            // A drive that is wiped while another is away or not rebuilt is more than was promised.
            (Kind::Wipe, Some(&(node, drive))) => match wiping::before(shared, node, drive).await {
                Some(wiped) => Some(wiped),
                None => continue,
            },
            _ => None,
        };
        eprintln!("testbed: {:6.1} s {}", begin.elapsed().as_secs_f64(), describe(&episode));
        let kind = episode.kind;
        match act(&injector, &episode, nodes).await {
            Ok(()) => *done.entry(kind).or_default() += 1,
            Err(error) => shared.book.violation(format!("{kind:?}: {error:#}")),
        }
        if let Some(wiped) = wiped
            && let Err(why) = wiping::after(shared, &secret, &wiped).await
        {
            shared.book.violation(why);
        }
        tokio::time::sleep(PAUSE).await;
    }
    done
}

fn describe(episode: &Episode) -> String {
    let Episode { kind, lasts_ms, node, other, drives, .. } = episode;
    match kind {
        Kind::Crash => "crash".to_owned(),
        Kind::Cut => format!("cut {node}-{other} for {lasts_ms} ms"),
        Kind::Hang | Kind::Rot | Kind::Wipe => format!("{kind:?} {drives:?} for {lasts_ms} ms"),
        _ => format!("{kind:?} node {node} {drives:?} for {lasts_ms} ms"),
    }
}

/// One episode, from its beginning to its end.
async fn act(injector: &Injector, episode: &Episode, nodes: usize) -> Result<()> {
    let kind = episode.kind;
    let (begin, mend) = steps(episode, nodes);
    let mut began = Ok(());
    for action in begin {
        began = began.and(injector.apply(action).await);
    }
    tokio::time::sleep(Duration::from_millis(episode.lasts_ms)).await;
    // Whatever failed: what follows must not meet a node that is still away.
    let mut mended = Ok(());
    for action in mend {
        mended = mended.and(injector.apply(action).await);
    }
    if kind == Kind::Crash || (kind == Kind::Dark && dies(episode)) {
        let starts = (1..=nodes).map(|node| Action::Node(node, NodeAction::Start)).collect();
        mended = mended.and(injector.apply_all(starts).await);
    }
    // A drive that has no large shards has nothing that can rot, an index not flushed yet no files.
    if matches!(kind, Kind::Rot | Kind::Scribble) { mended } else { began.and(mended) }
}

/// The actions that begin an episode, and those that end it.
fn steps(episode: &Episode, nodes: usize) -> (Vec<Action>, Vec<Action>) {
    use DriveAction::{Corrupt, Hang, Restore, ScribbleIndex, Wipe};
    use NodeAction::{Kill, Pause, Resume, Start, Stop};
    let others = || (1..=nodes).filter(|other| *other != episode.node);
    let node = |action| vec![Action::Node(episode.node, action)];
    let drives = |action| -> Vec<_> {
        episode.drives.iter().map(|(node, drive)| Action::Drive(*node, *drive, action)).collect()
    };
    let links = |action| -> Vec<_> {
        let peers = others().filter(|peer| episode.kind == Kind::Isolate || *peer == episode.other);
        peers.map(|peer| Action::Link(episode.node, peer, action)).collect()
    };
    let kill_others: Vec<_> = others().map(|other| Action::Node(other, Kill)).collect();
    match episode.kind {
        Kind::Kill => (node(Kill), node(Start)),
        Kind::Stop => (node(Stop), node(Start)),
        Kind::Pause => (node(Pause), node(Resume)),
        Kind::Hang => (drives(Hang), drives(Restore)),
        Kind::Cut | Kind::Isolate => (links(LinkAction::Hold), links(LinkAction::Release)),
        Kind::Scribble => ([node(Stop), drives(ScribbleIndex)].concat(), node(Start)),
        Kind::Dark => {
            // The requests that wait in the drive are either lost, or carried out late.
            let mend = match dies(episode) {
                true => [kill_others, drives(Restore)],
                false => [drives(Restore), node(Start)],
            };
            ([drives(Hang), node(Kill)].concat(), mend.concat())
        }
        Kind::Crash => ([node(Kill), kill_others].concat(), Vec::new()),
        Kind::Rot => (drives(Corrupt(ROTTEN_BLOCKS)), Vec::new()),
        Kind::Wipe => (drives(Wipe), Vec::new()),
    }
}

/// Whether a dark episode ends with the death of all nodes.
const fn dies(episode: &Episode) -> bool {
    episode.lasts_ms.is_multiple_of(2)
}

/// Starts nodes that need each other to be ready, all at the same time.
pub(crate) fn start_all(dir: &Path, nodes: Vec<usize>) -> Result<()> {
    std::thread::scope(|scope| {
        let start = |node| scope.spawn(move || bring_about(dir, Fault::StartNode { node }));
        let starting: Vec<_> = nodes.into_iter().map(start).collect();
        starting.into_iter().try_for_each(|one| one.join().expect("no panic").map(drop))
    })
}
