//! Programs, messages and what may happen to them: a deterministic executor. A program is an async
//! function, polled whenever something came for it; dropping it is the crash of its coordinator.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    rc::Rc,
    task::{Context, Waker},
};

use super::{
    super::{bugs::Bug, rng::Rng},
    coordinator::{Coordinator, Reconsidered},
    state::{Event, Shared, State, Waiting},
};

type Program = Pin<Box<dyn Future<Output = ()>>>;

/// A run: the state and its programs.
pub(crate) struct Sim {
    pub shared: Shared,
    programs: BTreeMap<u32, Program>,
}

impl Sim {
    /// A set of fresh drives.
    pub fn new(quorum: holdfast_types::Quorum, bug: Option<Bug>, rng: Rng, traced: bool) -> Self {
        let state = State::new(quorum, bug, rng, traced);
        Self { shared: Rc::new(RefCell::new(state)), programs: BTreeMap::new() }
    }

    /// Begins a program. Its clock deviates when `skewed`.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        skewed: bool,
        program: impl FnOnce(Coordinator) -> F,
    ) {
        let coordinator = {
            let mut state = self.shared.borrow_mut();
            // Never the id of one before: it makes the ballots unique.
            state.tasks += 1;
            let task = state.tasks;
            state.waiting.insert(task, Waiting::default());
            let skew = if skewed { state.rng.below(6_000_000) as i64 - 3_000_000 } else { 0 };
            Coordinator {
                shared: self.shared.clone(),
                task,
                skew,
                decided_map: 1,
                reconsider: |_, changed| {
                    Box::pin(async move { Some(Reconsidered::Continue(changed)) })
                },
            }
        };
        let task = coordinator.task;
        self.programs.insert(task, Box::pin(program(coordinator)));
        self.poll(task);
    }

    fn poll(&mut self, task: u32) {
        let Some(program) = self.programs.get_mut(&task) else { return };
        let mut context = Context::from_waker(Waker::noop());
        if program.as_mut().poll(&mut context).is_ready() {
            self.end(task);
        }
    }

    fn end(&mut self, task: u32) {
        self.programs.remove(&task);
        self.shared.borrow_mut().waiting.remove(&task);
    }

    fn apply(&mut self, event: Event) {
        let task = self.shared.borrow_mut().apply(event);
        if let Event::Crash(task) = event {
            self.end(task);
        }
        if let Some(task) = task {
            self.poll(task);
        }
    }

    fn is_broken(&self) -> bool {
        self.shared.borrow().violation.is_some()
    }

    /// Events at random until the programs are over; how many.
    pub fn walk(&mut self, most: u32) -> u32 {
        let mut choices = Vec::new();
        for events in 0..most {
            let event = {
                let mut state = self.shared.borrow_mut();
                state.events(&mut choices);
                let total: u64 = choices.iter().map(|(weight, _)| weight).sum();
                if total == 0 || self.programs.is_empty() {
                    return events;
                }
                let mut pick = state.rng.below(total);
                choices.iter().find(|(weight, _)| {
                    let here = pick < *weight;
                    pick = pick.saturating_sub(*weight);
                    here
                })
            };
            let Some((_, event)) = event else { return events };
            self.apply(*event);
            if self.is_broken() {
                return events;
            }
        }
        most
    }

    /// Coordinators are gone, some late messages arrive, all drives are up.
    pub fn calm(&mut self) {
        for task in self.programs.keys().copied().collect::<Vec<_>>() {
            self.end(task);
        }
        loop {
            let at = {
                let mut state = self.shared.borrow_mut();
                let count = state.net.len() as u64;
                (count > 0 && state.rng.chance(85)).then(|| state.rng.below(count) as usize)
            };
            let Some(at) = at else { break };
            self.apply(Event::Deliver(at));
        }
        self.shared.borrow_mut().net.clear();
        let n = self.shared.borrow().drives.len() as u8;
        for drive in 0..n {
            self.apply(Event::Up(drive));
        }
        self.shared.borrow_mut().quiet = true;
    }

    /// Lets the programs come to their end without any mishap.
    pub(crate) fn quietly(&mut self) {
        for _ in 0..20_000 {
            let event = {
                let state = self.shared.borrow();
                let waiting = || state.waiting.iter();
                if !state.net.is_empty() {
                    Some(Event::Deliver(0))
                } else if let Some((task, _)) = waiting().find(|(_, w)| w.grace) {
                    Some(Event::Grace(*task))
                } else if let Some((task, w)) = waiting().find(|(_, w)| !w.calls.is_empty()) {
                    Some(Event::Timeout(*task, w.calls[0]))
                } else {
                    waiting().find(|(_, w)| w.asleep).map(|(task, _)| Event::Wake(*task))
                }
            };
            let Some(event) = event else { return };
            self.apply(event);
            if self.is_broken() {
                return;
            }
        }
        self.shared.borrow_mut().violate("the quiet end does not come".to_owned());
    }
}
