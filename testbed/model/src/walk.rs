//! Random walks: which of the events that may happen does.

use holdfast_types::Quorum;

use super::{
    bugs::{Bug, Part},
    choices,
    config::{self, Config},
    feed,
    finale::Finale,
    purged, replaced,
    rng::Rng,
    versions,
    world::World,
};

/// Events of one run before its end begins.
const EVENTS_MAX: u32 = 900;

/// What a run came to.
#[derive(Clone, Debug)]
pub struct Report {
    /// What happened in it.
    pub events: u32,
    /// The property that broke.
    pub violation: Option<String>,
    /// Whether more was lost than is promised, so that the run was not judged.
    pub excused: bool,
    /// A line for each event, when they were asked for.
    pub trace: Vec<String>,
}

/// The run of a seed. The configuration is the seed's, too.
pub fn run(part: Part, seed: u64, bug: Option<Bug>, traced: bool) -> Report {
    let mut rng = Rng::new(seed);
    let mut config = Config::draw(config_of(part, seed), quorum_of(part, seed), &mut rng);
    if part == Part::Replaced {
        replaced::prepare(&mut config, &mut rng);
    }
    if part == Part::Joined {
        config.budgets.wipes = 2;
    }
    if part == Part::Purged {
        purged::prepare(&mut config, &mut rng);
    }
    if part == Part::Versions {
        versions::prepare(&mut config, &mut rng);
    }
    if part == Part::Expiry {
        versions::prepare_expiry(&mut config, &mut rng);
    }
    if part == Part::Events {
        feed::prepare(&mut config);
    }
    config.withdraws = part == Part::Withdrawals;
    let mut world = World::new(config, bug, rng);
    world.feed.is_on = part == Part::Events;
    world.trace = traced.then(Vec::new);
    if part == Part::Replaced {
        replaced::begin(&mut world);
    }
    if part == Part::Purged {
        purged::begin(&mut world);
    }
    if matches!(part, Part::Versions | Part::Expiry) {
        versions::begin(&mut world);
    }
    let mut events = 0;
    let mut choices = Vec::new();
    while events < EVENTS_MAX && !world.is_idle() && world.violation.is_none() {
        choices::weigh(&world, &mut choices);
        let total: u64 = choices.iter().map(|(weight, _)| weight).sum();
        if total == 0 {
            break;
        }
        let mut pick = world.rng.below(total);
        let chosen = choices.iter().find(|(weight, _)| {
            let here = pick < *weight;
            pick = pick.saturating_sub(*weight);
            here
        });
        let Some((_, event)) = chosen else { break };
        world.apply(*event);
        events += 1;
    }
    if part == Part::Purged {
        purged::end(&mut world);
    }
    if world.violation.is_none() {
        Finale(&mut world).play();
    }
    if part == Part::Events && world.violation.is_none() {
        feed::end(&mut world);
    }
    let World { violation, excused, trace, .. } = world;
    Report { events, violation, excused, trace: trace.unwrap_or_default() }
}

/// The set of a seed's run.
pub(crate) fn quorum_of(part: Part, seed: u64) -> Quorum {
    // Two drives can join together only with a parity of 2 or more.
    config::quorum_of(seed, config_of(part, seed), if part == Part::Joined { 2 } else { 1 })
}

/// The configuration that a seed's run has.
pub(crate) fn config_of(part: Part, seed: u64) -> u64 {
    match part {
        Part::Rot => config::COUNT + seed % config::ROTTEN,
        Part::Events | Part::Withdrawals => seed % (config::COUNT + config::ROTTEN + config::AHEAD),
        Part::Replaced => config::REPLACED + seed % 3,
        // Smaller sets admit only one new drive at a time (INV-MEMBER-7).
        Part::Joined => config::REPLACED + 2 + seed % 2 * 3,
        // The versioned half of each kind of faults.
        Part::Versions | Part::Expiry => seed / 3 % 6 * 6 + 3 + seed % 3,
        Part::Ahead => config::COUNT + config::ROTTEN + seed % config::AHEAD,
        _ => seed % config::COUNT,
    }
}
